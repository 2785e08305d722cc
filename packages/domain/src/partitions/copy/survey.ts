/**
 * The planning pass of `copyFrom`, before it writes anything. Finds the route of each collection, which maps its
 * entries to partitions, and reports all data that has no route.
 */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Line } from "../../admin/archive/Layout.ts"
import { invalidInput } from "../../backend/errors.ts"
import { wholeNumber } from "../../backend/input/numbers.ts"
import * as Description from "../../data/collections/base/Description.ts"
import { indexOf } from "../../data/collections/base/Placement.ts"
import { type KeySpan, keysWithin } from "../../core/keys/Key.ts"
import { shared } from "../../core/SystemKeys.ts"
import * as SchemaCells from "../../data/schema/registry/SchemaCells.ts"
import { keysOf } from "../../data/schema/registry/valueCells.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import { runIn } from "../marker.ts"
import type { Collections, CopyOptions } from "./CopyTypes.ts"
import {
  asWhole,
  byEntry,
  differenceIn,
  divisibleKinds,
  everywhere,
  pagesOf,
  type Route,
  type Stored
} from "./Sources.ts"

type Options = CopyOptions<Collections, Collections>

/** A collection that the copy takes. */
export interface Placed extends Stored {
  readonly route: Route
  readonly sources: ReadonlyArray<StoreShape>
  readonly entries: number
}

/** The kinds whose content from several stores can be merged. Counters add up. */
const mergeableKinds = [...divisibleKinds, "DCounter"]

/** The route of a collection. If it has none, `"local"` says that its `partitionBy` is the reason. */
type RouteChoice = Route | "local" | undefined

/** Returns the route that the `partitionBy` of a collection gives it. */
const routeByOption = (collection: Collections[number], count: number): RouteChoice => {
  const description = Description.of(collection)
  const { partitionBy, refusal } = description?.placement ?? {}
  if (refusal !== undefined) return () => refusal
  if (partitionBy === "local") return "local"
  if (description === undefined || partitionBy === undefined) return undefined
  return description.key === undefined
    ? asWhole(collection.name, () => indexOf(partitionBy(undefined), count))
    : byEntry(description, "key", partitionBy, count)
}

/** Returns the function that finds the route of a collection by the caller's options. */
export const routesOf = Effect.fnUntraced(function* (options: Options, count: number) {
  const { at = {}, byName, collections = [] } = options
  const local = new Map<string, Route>()
  const given = new Map(collections.map((each) => [each.name, each]))
  const pairs = [...(options.byEntry ?? []), ...(options.everywhere ?? []).map((each) => [each, undefined] as const)]
  for (const [collection, keyOf] of pairs) {
    const { name } = collection
    const description = Description.of(collection)
    const [option, kinds] = keyOf === undefined ? ["everywhere", ["DMap", "DSet", "DRef"]] : ["byEntry", divisibleKinds]
    if (description?.placement?.refusal !== undefined) return yield* description.placement.refusal
    if (description?.placement?.partitionBy !== "local" || !kinds.includes(description.kind))
      return yield* invalidInput(
        `The option \`${option}\` of copyFrom can't take ${JSON.stringify(name)}. Nothing was copied. It takes these kinds, with \`partitionBy: "local"\`: ${kinds.join(", ")}. Use \`collections\` or \`at\` for others`
      )
    local.set(name, keyOf === undefined ? everywhere : byEntry(description, "entry", keyOf as never, count))
  }
  for (const [name, index] of Object.entries(at))
    if (!local.has(name))
      local.set(
        name,
        asWhole(name, () => wholeNumber("The index of a partition", index, 0, count - 1))
      )
  return ({ name }: Stored): RouteChoice => {
    const collection = given.get(name) ?? byName?.(name)
    const byOption = collection?.name === name ? routeByOption(collection, count) : undefined
    return typeof byOption === "function" ? byOption : (local.get(name) ?? byOption)
  }
})

const collectionsOf = (store: StoreShape) =>
  runIn(store, (tx) =>
    SchemaCells.readSchemas(tx, SchemaCells.schemasPrefix).map(({ name, text }): Stored => ({
      name,
      kind: JSON.parse(text).kind
    }))
  )

/**
 * If a collection holds work in progress (jobs or workflows), describes it for the error message. Such work names keys
 * that only its handler understands, and often spans several collections. So no function of the caller may place it.
 */
const describeWorkInProgress = ({ kind, name }: Stored, queues: ReadonlyArray<string>): string | undefined => {
  const [, executions] = /^(.*)\/(?:journal|inbox|overdue|results|ended|open|watchers|waits|runs\/.*)$/.exec(name) ?? []
  if (executions !== undefined && queues.some((queue) => queue.startsWith(`${executions}/runs/`))) return "workflows"
  return kind === "DJobs" ? "jobs, ended or not, or the controls of their queue" : undefined
}

/** Whether a line of a job queue has only what its workers and relays write again in the new partitions. */
const isBookkeeping = (line: Line) => ["hasOnDead", "parentQueue", "receipt"].some((field) => field in line)

const countEntries = Effect.fnUntraced(function* (
  stores: ReadonlyArray<StoreShape>,
  stored: Stored,
  route: Route | undefined,
  onPage: (entries: number) => Effect.Effect<void>
) {
  const found = { entries: 0, canJoin: true }
  let first: StoreShape | undefined
  yield* Stream.runForEach(pagesOf(stores, stored), (page) => {
    const { kind } = page.source.description
    found.entries += page.lines.filter((line) => !isBookkeeping(line)).length
    if (route === undefined) return Effect.void
    found.canJoin = (first ??= page.store) === page.store || mergeableKinds.includes(kind)
    return Effect.andThen(route(page), onPage(page.lines.length))
  })
  return found
})

/**
 * Reads all of the stores. Fails with `InvalidInput` if they have data that has no route and is not named in `leave`.
 */
export const survey = Effect.fnUntraced(function* (
  stores: ReadonlyArray<StoreShape>,
  routeOf: (stored: Stored) => RouteChoice,
  leave: ReadonlyArray<string>,
  onPage: (collection: string, entries: number) => Effect.Effect<void>
) {
  const all = new Map((yield* Effect.forEach(stores, collectionsOf)).flat().map((each) => [each.name, each]))
  if (all.size === 0) return yield* invalidInput("The source of copyFrom is empty. Nothing was copied. Check its URL")
  const queues = [...all.values()].flatMap(({ kind, name }) => (kind === "DJobs" ? [name] : []))
  const placed: Array<Placed> = []
  const unplaced = new Map<string, string>()
  const noteUnplaced = Effect.fnUntraced(function* (name: string, span: KeySpan, what: string) {
    for (const store of stores)
      if (yield* runIn(store, (tx) => tx.range({ ...span, limit: 1 }).length > 0)) unplaced.set(name, what)
  })
  yield* noteUnplaced("weft.latches", keysWithin(shared.latches), "latches")
  yield* noteUnplaced("weft.barriers", keysWithin(shared.barriers), "barriers")
  for (const stored of all.values()) {
    const { kind, name } = stored
    if (kind === "TupleSpace" || leave.includes(name)) {
      yield* noteUnplaced(name, keysOf(name), `a ${kind}`)
      continue
    }
    const work = describeWorkInProgress(stored, queues)
    const choice = work === undefined ? routeOf(stored) : undefined
    const route = choice === "local" ? undefined : choice
    const difference = route === everywhere ? yield* differenceIn(stores, stored) : undefined
    if (difference !== undefined)
      unplaced.set(name, `${difference}. For \`everywhere\`, make them equal, with a Schema that is deterministic`)
    const sources = route === everywhere ? stores.slice(0, 1) : stores
    const { canJoin, entries } = yield* countEntries(sources, stored, route, (count) => onPage(name, count))
    if (entries === 0) continue
    const why = choice === "local" ? 'is "local", so `collections` and `byName` can\'t place it' : "no option places"
    if (route === undefined) unplaced.set(name, `${work ?? `a ${kind} that ${why}`} (entries: ${entries})`)
    else if (!canJoin) unplaced.set(name, `a ${kind} of which several partitions have their own`)
    else placed.push({ ...stored, route, sources, entries })
  }
  const lines = [...unplaced].flatMap(([name, what]) =>
    leave.includes(name) ? [] : `- ${JSON.stringify(name)}: ${what}`
  )
  if (lines.length === 0) return { placed, left: [...unplaced.keys()] }
  return yield* invalidInput(
    `copyFrom can't place these:\n${lines.join("\n")}\nThe copy is not complete. Let jobs and workflows end in the source, ` +
      'and give collections to `collections` or `byName`. Those that are "local", as Weft\'s own are, need `byEntry`, `everywhere` or `at`. ' +
      "Name all that may stay behind in `leave`"
  )
})
