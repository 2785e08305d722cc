/** Opens a tenant at its first `get`, shares it while it is in use, and closes it after its idle time. */
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as LayerMap from "effect/LayerMap"
import * as Metric from "effect/Metric"
import * as Scope from "effect/Scope"
import { Backend } from "../backend/Backend.ts"
import type { StoreShape } from "../stm/engine/StoreKey.ts"
import { buildOnStore, type LayerOption } from "../stm/store/buildOnStore.ts"
import { Store } from "../stm/store/Store.ts"
import { metricLabels } from "./metricLabels.ts"

/** Builds the option `layer` on a tenant's store. Returns its services and the store. */
export const buildLayer = <K, S, E, R>(
  layer: LayerOption<K, S, E, R> | undefined,
  name: K,
  store: StoreShape,
  scope: Scope.Scope
): Effect.Effect<Context.Context<Store | S>, E, Exclude<Exclude<R, Store>, Backend>> =>
  layer === undefined
    ? // Without the option, `S` is `never`.
      Effect.succeed(Context.make(Store, store) as Context.Context<Store | S>)
    : Effect.provideService(buildOnStore(layer, name, store, scope), Backend, store.engine.backend)

/** Makes the map of the open tenants of the class `id`. `open` opens one, until its scope closes. */
export const openTenants = Effect.fnUntraced(function* <K, A, E, R>(
  id: string,
  open: (name: K, scope: Scope.Closeable, memoMap: Layer.MemoMap) => Effect.Effect<Context.Context<A>, E, R>,
  idleTimeToLive: Duration.Input | undefined
) {
  const context = yield* Effect.context<R>()
  const openEntry = Effect.fnUntraced(function* (name: K, memoMap: Layer.MemoMap, entry: Scope.Scope) {
    const scope = yield* Scope.fork(all)
    yield* Scope.addFinalizerExit(entry, (exit) => Scope.close(scope, exit))
    const labels = yield* Scope.provide(metricLabels(id, name), scope)
    return yield* Effect.provideService(open(name, scope, memoMap), Metric.CurrentMetricAttributes, labels)
  })
  const lookup = (name: K): Layer.Layer<A, E> =>
    Layer.fromBuild((memoMap, entry) =>
      openEntry(name, memoMap, entry).pipe(
        // A `LayerMap` keeps a failure for as long as callers keep asking. To invalidate an entry may interrupt this
        // fiber, so another one does it.
        Effect.tapCause(() => Effect.forkDetach(map.invalidate(name), { startImmediately: true })),
        // All namespaces have the same queues and functions, so only this tells their logs apart.
        Effect.annotateLogs("namespace", name),
        // A `LayerMap` adds the services of the first caller, such as its request, its locks or its transaction.
        Effect.setContext(context)
      )
    )
  const map: LayerMap.LayerMap<K, A, E> = yield* LayerMap.make(lookup, { idleTimeToLive })
  // A `LayerMap` closes one entry after the other, and each may wait for its running jobs. This scope closes earlier.
  const all: Scope.Scope = yield* Scope.fork(yield* Effect.scope, "parallel")
  return map
})
