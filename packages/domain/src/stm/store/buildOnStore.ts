/** Builds an application's Layer on one of many stores, for the option `layer` of `Tenants` and `Partitions`. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type * as Scope from "effect/Scope"
import type { StoreShape } from "../engine/StoreKey.ts"
import { Store } from "./Store.ts"

/** A Layer, or a function that returns the Layer for the name or index of a store. */
export type LayerOption<K, A, E, R> = Layer.Layer<A, E, R> | ((key: K) => Layer.Layer<A, E, R>)

/**
 * Returns the Layer's services and the store. A Layer that fails has released all that it acquired.
 *
 * Effect builds a Layer only once for each memo map, whatever is provided to it. `Layer.fresh` is not enough: a
 * `Layer.build` or an `Effect.provide` inside the Layer would still find what was built outside, on another store.
 */
export const buildOnStore = <K, A, E, R>(
  option: LayerOption<K, A, E, R>,
  key: K,
  store: StoreShape,
  scope: Scope.Scope
): Effect.Effect<Context.Context<A | Store>, E, Exclude<R, Store>> =>
  Effect.suspend(() => {
    const layer = Layer.suspend(() => (typeof option === "function" ? option(key) : option))
    return Layer.buildWithMemoMap(layer, Layer.makeMemoMapUnsafe(), scope)
  }).pipe(
    Effect.provideService(Store, store),
    Effect.map((built) => Context.add(Context.omit(Layer.CurrentMemoMap)(built) as Context.Context<A>, Store, store))
  )
