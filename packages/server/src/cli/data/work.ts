/**
 * What `weft queue`, `weft tuple` and `weft topic` share: the lists of leased, delayed and dead work, and the commands
 * that retry and remove it.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type * as Argument from "effect/cli/Argument"
import type * as CliError from "effect/cli/CliError"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { dateOf } from "../../admin/columns.ts"
import type { Read } from "../../admin/Viewer.ts"
import { type InFlight, type Listed, withHolders, type Work } from "../../admin/work.ts"
import { name } from "../collections.ts"
import { inStore, onStore, refuse, showStoreError, target } from "../common.ts"
import { limit, optional, reveal, toggle } from "../flags.ts"
import { printRows } from "../output.ts"

export const listFlags = {
  dead: toggle("dead", "Lists dead letters, which failed too often, each with its last error"),
  delayed: toggle("delayed", "Lists what waits for a backoff or a delay, each with its time and its last error"),
  leased: toggle("leased", "Lists what handlers hold now, each with its process"),
  limit
}

interface Letters extends Pick<Work, "toJson"> {
  readonly handle: Omit<Work["handle"], "retryDelayed">
}

type Open<A> = Effect.Effect<A, CliError.UserError | StoreError, Store>

/** Selects items or tuples by the JSON that the command line prints for them. */
export type Filter = (json: unknown) => boolean

/** How many items or tuples a search reads in one page, after its first page. */
const pageSize = 256

/**
 * Reads pages until it has `limit` matches, or has seen all items. The first read uses `limit` as its page size, so an
 * invalid `limit` fails there.
 */
const search = Effect.fnUntraced(function* <A>(
  pageOf: (limit: number, last: A | undefined) => Read<ReadonlyArray<A>>,
  isWanted: (each: A) => boolean,
  limit: number
) {
  const found: Array<A> = []
  let last: A | undefined
  for (let size = limit; ; size = pageSize) {
    const page = yield* pageOf(size, last)
    found.push(...page.filter(isWanted))
    if (found.length >= limit || page.length < size) return found.slice(0, limit)
    last = page.at(-1)
  }
})

export const rowsOf = ({ toJson }: Letters, found: ReadonlyArray<Listed>) =>
  found.map(({ deliveries, dueMillis, failure, holder, unreadable, value }) => ({
    holder,
    due: dueMillis === undefined ? undefined : dateOf(dueMillis),
    deliveries,
    failure,
    value: Option.getOrUndefined(Option.map(value, toJson)),
    unreadable
  }))

const searchDead = ({ handle }: Letters, isWanted: (each: Listed) => boolean, limit: number) =>
  search<Listed>((limit, last) => handle.deadLetters({ limit, after: last?.stamp }), isWanted, limit)

type Lists = Readonly<Record<"dead" | "delayed" | "leased", boolean>>

/** Whether the flags ask for one of the lists of `undeliveredRows`. */
export const wantsUndelivered = ({ dead, delayed, leased }: Lists): boolean => dead || delayed || leased

/** Returns the rows for `--dead`, `--delayed` or `--leased`. Includes unreadable values, because they may match. */
export const undeliveredRows = Effect.fnUntraced(function* (
  work: Work,
  { dead, delayed, leased, limit }: Lists & { readonly limit: number },
  filter: Filter = () => true
) {
  if ([dead, delayed, leased].filter(Boolean).length > 1)
    return yield* refuse("Give only one of --dead, --delayed and --leased.")
  const mayMatch = ({ value }: Listed) => Option.isNone(value) || filter(work.toJson(value.value))
  const searchCells = (list: Work["inFlight"]) =>
    search<InFlight>((limit, last) => list(limit, last?.key), mayMatch, limit)
  const found: ReadonlyArray<Listed> = dead
    ? yield* searchDead(work, mayMatch, limit)
    : yield* delayed ? searchCells(work.delayed) : Effect.flatMap(searchCells(work.inFlight), withHolders)
  return rowsOf(work, found)
})

const defaultDeadLimit = 100

const deadLimit = optional(
  Flag.Int("limit"),
  `Maximum number. Default: ${defaultDeadLimit}, and fails if more are left`
)

/** A filter skips unreadable values, since they may not match. */
const isSelected =
  (work: Letters, filter: Filter | undefined) =>
  ({ value }: Listed): boolean =>
    filter === undefined || (Option.isSome(value) && filter(work.toJson(value.value)))

/** Selects the dead letters to retry or remove: a count without a filter, or else the stamps of the matches. */
const selectDead = Effect.fnUntraced(function* (work: Letters, limit: number, filter: Filter | undefined) {
  if (filter === undefined) return limit
  const found = yield* searchDead(work, isSelected(work, filter), limit)
  return found.map(({ stamp }) => stamp)
})

interface DeadArguments {
  /** Selects dead letters. */
  readonly filter?: Argument.Argument<Filter | undefined> | undefined
  readonly subscription?: Argument.Argument<string>
}

/** Makes the commands `retry` and `remove-dead`. */
export const deadCommands = (
  open: (name: string, subscription?: string) => Open<Letters>,
  { filter, subscription }: DeadArguments
) => {
  const command = (word: string, method: "retryDeadLetters" | "removeDeadLetters", result: string, help: string) =>
    Command.make(
      word,
      { ...target, name, ...(subscription && { subscription }), limit: deadLimit, ...(filter && { filter, reveal }) },
      Effect.fnUntraced(function* ({ filter, json, limit: given, name, subscription, ...options }) {
        const limit = Option.getOrElse(given, () => defaultDeadLimit)
        const write = Effect.gen(function* () {
          const work = yield* open(name, subscription)
          const found = Option.isNone(given) ? yield* searchDead(work, isSelected(work, filter), limit + 1) : undefined
          const which = yield* selectDead(work, Math.min(limit, found?.length || limit), filter)
          let count = yield* work.handle[method](which)
          // One commit retries only as many large letters as fit.
          for (let step = count; typeof which === "number" && count < which && step > 0; count += step)
            step = yield* work.handle[method](which - count)
          return { hasMore: (found?.length ?? 0) > limit, count }
        })
        const { count, hasMore } = yield* onStore(options, write)
        yield* printRows(json, [{ [result]: count }])
        if (hasMore) return yield* refuse(`Stopped after ${limit}, and more are left. Run it again, or add --limit.`)
      }, showStoreError)
    ).pipe(Command.withDescription(help))
  return [
    command("retry", "retryDeadLetters", "retried", "Requeues dead letters"),
    command("remove-dead", "removeDeadLetters", "removed", "Deletes dead letters permanently, oldest first")
  ]
}

/** Makes the command `retry-delayed`, and the `deadCommands`. */
export const workCommands = (
  open: (name: string) => Open<Pick<Work, "handle" | "toJson">>,
  filter?: DeadArguments["filter"]
) => {
  const retryDelayed = Command.make(
    "retry-delayed",
    { ...target, name },
    Effect.fnUntraced(function* ({ json, name }) {
      const { handle } = yield* open(name)
      yield* printRows(json, [{ retried: yield* handle.retryDelayed() }])
    }, inStore)
  ).pipe(Command.withDescription("Ends the backoffs of all that has failed or crashed, so that it starts now"))
  return [retryDelayed, ...deadCommands((name) => open(name), { filter })]
}
