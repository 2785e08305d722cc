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
 */
import type * as Duration from "effect/Duration"
import type * as Layer from "effect/Layer"
import * as LayerMap from "effect/LayerMap"
import type { Backend } from "../backend/Backend.ts"
import { Store, type StoreOptions } from "./Store.ts"

/** Options of `Service`. */
export interface Options<K, E, R> {
  /** Returns the backend of a namespace. Called each time the namespace opens. */
  readonly backend: (name: K) => Layer.Layer<Backend, E, R>
  /** How long an unused namespace stays open. Default: it closes at once. */
  readonly idleTimeToLive?: Duration.Input | undefined
  /** Limits of each namespace's store. */
  readonly store?: StoreOptions | undefined
}

/**
 * Makes the base class of a service that opens one store per name. `get(name)` is the Layer of that store.
 *
 * - Errors: `get` fails as the namespace's backend does when it opens.
 * - Conflicts: none between namespaces. No transaction spans two of them.
 * - Cost: each open namespace is a store with its own caches.
 */
export const Service =
  <Self>() =>
  <const Id extends string, K, E, R>(
    id: Id,
    options: Options<K, E, R>
  ): LayerMap.TagClass<Self, Id, K, Store, E, R, never, never> =>
    LayerMap.Service<Self>()(id, {
      lookup: (name: K) => Store.layer(options.backend(name), options.store),
      ...(options.idleTimeToLive === undefined ? {} : { idleTimeToLive: options.idleTimeToLive })
    })
