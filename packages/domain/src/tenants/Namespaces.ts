/**
 * One store per tenant. A store opens when it is first needed, is shared while in use, and closes after some idle time.
 * Tenants can't see each other's data. Using a collection of one tenant in a transaction of another is a defect
 * (`NamespaceMismatch`). The stores of one server share their connections. `Partitions` has a fixed number of stores
 * instead, so that workers and reads can cover all.
 *
 * ```ts
 * class Tenants extends Namespaces.Service<Tenants>()("Tenants", {
 *   backend: (tenant: string) => FileBackend.layer({ path: `data/${tenant}.weft` })
 * }) {}
 * program.pipe(Effect.provide(Tenants.get("acme")), Effect.provide(Tenants.layer))
 * ```
 *
 * docs/guide/tenants.md has a whole application.
 */
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as LayerMap from "effect/LayerMap"
import * as Scope from "effect/Scope"
import type { Backend } from "../backend/Backend.ts"
import { buildOnStore, type LayerOption } from "../stm/store/buildOnStore.ts"
import { Store, type StoreOptions } from "../stm/store/Store.ts"

/** Options of `Service`. */
export interface Options<K, E, R, S = never, E2 = never, R2 = never> {
  /** Returns the backend of a namespace. Called each time the namespace opens. */
  readonly backend: (name: K) => Layer.Layer<Backend, E, R>
  /**
   * What runs on each store, such as a server, workers and workflows: a Layer, or a function that returns one for a
   * name. It is built fresh each time a namespace opens, and closed before its store. Its own work does not keep the
   * namespace open. Provide what namespaces share, such as a pool, to the class's `layer` instead. What it logs
   * has the name in the annotation `namespace`.
   */
  readonly layer?: LayerOption<K, S, E2, R2> | undefined
  /** How long an unused namespace stays open. Default: it closes at once. */
  readonly idleTimeToLive?: Duration.Input | undefined
  /** Limits of each namespace's store. */
  readonly store?: StoreOptions | undefined
}

/** Opens the namespaces of one `Service`. */
const make = Effect.fnUntraced(function* <K, E, R, S, E2, R2>(options: Options<K, E, R, S, E2, R2>) {
  const context = yield* Effect.context<R | Exclude<R2, Store>>()
  const open = Effect.fnUntraced(function* (name: K, memoMap: Layer.MemoMap, entry: Scope.Scope) {
    const scope = yield* Scope.fork(all)
    yield* Scope.addFinalizerExit(entry, (exit) => Scope.close(scope, exit))
    const built = yield* Layer.buildWithMemoMap(Store.layer(options.backend(name), options.store), memoMap, scope)
    // Without the option, `S` is `never`.
    if (options.layer === undefined) return built as Context.Context<Store | S>
    return yield* buildOnStore(options.layer, name, Context.get(built, Store), scope)
  })
  const lookup = (name: K): Layer.Layer<Store | S, E | E2> =>
    Layer.fromBuild((memoMap, entry) =>
      open(name, memoMap, entry).pipe(
        // A `LayerMap` keeps a failure for as long as callers keep asking. To invalidate an entry may interrupt this
        // fiber, so another one does it.
        Effect.tapCause(() => Effect.forkDetach(map.invalidate(name), { startImmediately: true })),
        // All namespaces have the same queues and functions, so only this tells their logs apart.
        Effect.annotateLogs("namespace", name),
        // A `LayerMap` adds the services of the first caller, such as its request, its locks or its transaction.
        Effect.setContext(context)
      )
    )
  const map: LayerMap.LayerMap<K, Store | S, E | E2> = yield* LayerMap.make(lookup, {
    idleTimeToLive: options.idleTimeToLive
  })
  // A `LayerMap` closes one entry after the other, and each may wait for its running jobs. This scope closes earlier.
  const all: Scope.Scope = yield* Scope.fork(yield* Effect.scope, "parallel")
  return map
})

/**
 * Makes the base class of a service that opens one store per name. `get(name)` is the Layer of that store, and of the
 * services of the option `layer`.
 *
 * - Errors: `get` fails as the namespace's backend or Layer does when it opens. Nothing stays open then, and the next
 *   `get` tries again.
 * - Conflicts: none between namespaces. No transaction spans two of them.
 * - Cost: each open namespace is a store with its own caches.
 */
export const Service =
  <Self>() =>
  <const Id extends string, K, E, R, S = never, E2 = never, R2 = never>(
    id: Id,
    options: Options<K, E, R, S, E2, R2>
  ): LayerMap.TagClass<Self, Id, K, Store | S, E | E2, R | Exclude<R2, Store>, never, never> => {
    const tag = Context.Service<Self, LayerMap.LayerMap<K, Store | S, E | E2>>()(id)
    const layer = Layer.effect(tag, make(options))
    return Object.assign(tag, {
      // `TagClass` writes the same type with conditions, which TypeScript can't resolve for type parameters.
      layer: layer as Layer.Layer<Self>,
      layerNoDeps: layer,
      get: (name: K) => Layer.unwrap(Effect.map(tag, (map) => map.get(name))),
      contextEffect: (name: K) => Effect.flatMap(tag, (map) => map.contextEffect(name)),
      contextEffectOption: (name: K) => Effect.flatMap(tag, (map) => map.contextEffectOption(name)),
      invalidate: (name: K) => Effect.flatMap(tag, (map) => map.invalidate(name))
    })
  }
