/**
 * Implements Effect's `Persistence` on a Weft store. It keeps results for `PersistedCache` and for requests with
 * `persisted`.
 *
 * ```ts
 * const layer = Persistence.layer.pipe(Layer.provide(WeftPersistence.layerBacking()))
 * ```
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Persistence from "effect/persistence/Persistence"
import * as Schema from "effect/Schema"
import type { StoreError } from "../backend/StoreError.ts"
import { checkOptions } from "../backend/input/knownOptions.ts"
import * as DMap from "../data/collections/map/DMap.ts"
import * as JsonCodec from "../data/schema/json/JsonCodec.ts"
import { Store } from "../stm/store/Store.ts"
import { withoutCommit, withOwnCommits } from "../stm/operations/ownCommits.ts"
import * as Tx from "../stm/Tx.ts"
import { shortKey } from "./internal/shortKey.ts"
import { tenantGuard } from "./internal/tenantGuard.ts"

/** Options of `layerBacking`. */
export interface Options {
  /** Name of the map that holds the results. Default `effect/results`. */
  readonly name?: string | undefined
  /** Lets tenants use these results although they are built on another store. Default: `false`, which refuses them. */
  readonly shared?: boolean | undefined
}

/**
 * Provides the `BackingPersistence` that `Persistence.layer` needs. Expired results are deleted. `setMany`
 * sets all entries or none. All callers share the results, so it never joins a caller's transaction.
 */
export const layerBacking = (options: Options = {}): Layer.Layer<Persistence.BackingPersistence, never, Store> => {
  checkOptions("WeftPersistence.layerBacking", options, { name: true, shared: true })
  const { name = "effect/results" } = options
  const results = DMap.make(name, {
    partitionBy: "local",
    key: Schema.Tuple([Schema.String, Schema.String]), // store, key
    value: Schema.fromJsonString(JsonCodec.of(Schema.Unknown))
  })
  const set = (storeId: string, [key, value, timeToLive = Duration.infinity]: Entry) =>
    Effect.flatMap(shortKey(key), (short) => results.set([storeId, short], value, { timeToLive }))

  return Layer.effect(
    Persistence.BackingPersistence,
    Effect.map(Store, (store) => {
      const guard = tenantGuard("WeftPersistence.layerBacking", store, options.shared)
      const run = <A>(self: Effect.Effect<A, StoreError, Store>) =>
        Effect.mapError(
          Effect.provideService(
            withOwnCommits("WeftPersistence", self, () => withoutCommit(self, Store)),
            Store,
            store
          ).pipe(guard),
          (cause) => new Persistence.PersistenceError({ message: cause.message, cause })
        )
      const make = (storeId: string): Persistence.BackingPersistenceStore => {
        const get = (key: string) =>
          run(
            // `set` has stored nothing but objects.
            Effect.map(
              Effect.flatMap(shortKey(key), (short) => results.get([storeId, short])),
              (found) => Option.getOrUndefined(found) as object | undefined
            )
          )
        return {
          get,
          getMany: (keys) => Effect.forEach(keys, get, { concurrency: "unbounded" }),
          set: (...entry) => run(Effect.asVoid(set(storeId, entry))),
          setMany: (entries) =>
            run(Tx.transact(Effect.forEach(entries, (entry) => set(storeId, entry), { discard: true }))),
          remove: (key) =>
            run(Effect.asVoid(Effect.flatMap(shortKey(key), (short) => results.removeMany([[storeId, short]])))),
          clear: run(Effect.asVoid(results.removeRange({ prefix: [storeId] })))
        }
      }
      return { make: (storeId) => Effect.succeed(make(storeId)) }
    })
  )
}

type Entry = readonly [key: string, value: object, timeToLive: Duration.Duration | undefined]
