/** Serves the RPCs of the admin web page from the store of the context. */
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as PubSub from "effect/PubSub"
import * as Result from "effect/Result"
import * as Schedule from "effect/Schedule"
import type * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import type { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/Catalog"
import type { Store } from "@weft/domain/Store"
import { InvalidInput, make as storeError, StoreError } from "@weft/domain/StoreError"
import * as SpaceStatus from "@weft/tuplespace/SpaceStatus"
import { AdminRpcs, type CollectionStatus, type Load, maxRows, type Overview } from "../protocol/AdminRpcs.ts"
import { type Part, partsOf } from "./contents.ts"
import { lockRequests } from "./lockRequests.ts"
import { overviewOf } from "./overview.ts"

/** `load` has what the server has measured. */
export const layerHandlers = (
  load: Effect.Effect<Load>
): Layer.Layer<Rpc.ToHandler<RpcGroup.Rpcs<typeof AdminRpcs>>, never, Backend | Store> =>
  AdminRpcs.toLayer(
    Effect.gen(function* () {
      const store = yield* Effect.context<Store>()
      const overviews = yield* sampleEachSecond(yield* overviewOf(load))
      const withStore = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.provideContext(self, store)
      return AdminRpcs.of({
        "Admin.overview": ({ past }) => overviews(past),
        "Admin.collections": () => withStore(collections),
        "Admin.rows": ({ after, collection, limit, part }) =>
          withStore(
            Effect.flatMap(partOf(collection, part), ({ rows }) =>
              catchThrown(() => rows({ after, limit: Math.min(limit, maxRows) }))
            )
          ),
        "Admin.change": ({ action, collection, id, part }) =>
          withStore(
            Effect.flatMap(partOf(collection, part), (found) => {
              const change = found[action]
              return change === undefined ? Effect.fail(unsupportedAction(action, part)) : catchThrown(() => change(id))
            })
          ),
        "Admin.locks": () => withStore(lockRequests),
        "Admin.spaces": () => withStore(spaces)
      })
    })
  )

/** Seconds of which a server remembers the state, for pages that are opened later. */
const maxPast = 300

/** Reads the state each second. Returns streams that begin with past states. */
const sampleEachSecond = Effect.fnUntraced(function* (overview: Effect.Effect<Overview, StoreError>) {
  const samples = yield* PubSub.sliding<Result.Result<Overview, StoreError>>(16)
  const pastOverviews: Array<Overview> = []
  const sample = Effect.flatMap(Effect.result(overview), (result) => {
    // Only the plots need the past.
    if (Result.isSuccess(result)) pastOverviews.push({ ...result.success, contended: [] })
    if (pastOverviews.length > maxPast) pastOverviews.shift()
    return PubSub.publish(samples, result)
  })
  yield* Effect.forkScoped(Effect.repeat(sample, Schedule.spaced("1 second")))
  return (past: number) =>
    Stream.suspend(() =>
      Stream.concat(
        Stream.fromIterable(past > 0 ? pastOverviews.slice(-past) : []),
        Stream.mapEffect(Stream.fromPubSub(samples), Effect.fromResult)
      )
    )
})

/** Some operations throw a `StoreError` at once, if an id is invalid. */
const catchThrown = <A>(run: () => Effect.Effect<A, StoreError, Store>): Effect.Effect<A, StoreError, Store> =>
  Effect.suspend(() => {
    try {
      return run()
    } catch (error) {
      if (error instanceof StoreError) return Effect.fail(error)
      throw error
    }
  })

/** A user may have stored a pattern that would block the server. The page only reads and removes, so it needs none. */
const withoutPatterns = Effect.provideService(Catalog.StoredChecks, "bounded")

const collections = Effect.flatMap(withoutPatterns(Catalog.list), (entries) =>
  Effect.forEach(
    entries.filter((entry) => !isSpace(entry)),
    (entry): Effect.Effect<CollectionStatus, StoreError, Store> => {
      if (entry.kind === "unreadable") {
        return Effect.succeed({ name: entry.name, kind: "unknown", parts: [], problem: entry.reason })
      }
      const parts = Effect.forEach(partsOf(entry), ({ count, name, remove, retry }) =>
        Effect.map(count ?? Effect.succeed(undefined), (number) => ({
          name,
          ...(number === undefined ? {} : { count: number }),
          actions: [
            ...(retry === undefined ? [] : ["retry" as const]),
            ...(remove === undefined ? [] : ["remove" as const])
          ]
        }))
      )
      return Effect.map(parts, (parts): CollectionStatus => ({ name: entry.name, kind: entry.kind, parts })).pipe(
        // Corrupted data of one collection must not hide the others.
        Effect.catchReason("StoreError", "Corrupt", ({ message }) =>
          Effect.succeed({ name: entry.name, kind: entry.kind, parts: [], problem: message })
        )
      )
    }
  )
)

const partOf = (collection: string, part: string): Effect.Effect<Part, StoreError, Store> =>
  Effect.flatMap(withoutPatterns(Catalog.get(collection)), (entry) => {
    const parts = Option.isSome(entry) && entry.value.kind !== "unreadable" ? partsOf(entry.value) : []
    const found = parts.find(({ name }) => name === part)
    return found === undefined
      ? Effect.fail(
          storeError(
            new InvalidInput({ message: `${JSON.stringify(collection)} has no readable part called "${part}"` })
          )
        )
      : Effect.succeed(found)
  })

const unsupportedAction = (action: string, part: string) =>
  storeError(new InvalidInput({ message: `Rows of "${part}" have no ${action}. Nothing was changed` }))

/** The stored kind of a tuple space also has the names of its predicates. */
const isSpace = (entry: Catalog.Entry | Catalog.Unreadable): boolean =>
  entry.kind === "unreadable" && entry.storedKind.startsWith("TupleSpace(")

const spaces = Effect.flatMap(withoutPatterns(Catalog.list), (entries) =>
  Effect.forEach(entries.filter(isSpace), ({ name }) =>
    Effect.map(SpaceStatus.get(name), ({ takers, tuples }) => ({
      name,
      tuples,
      waiting: takers.slice(0, maxRows).map(({ stamp, template }) => ({ stamp, template: template.map(toJson) }))
    }))
  )
)

/** Converts one value of a template to JSON. */
const toJson = (value: unknown): Schema.Json =>
  value === null || typeof value === "boolean" || (typeof value === "number" && Number.isFinite(value))
    ? value
    : String(value)
