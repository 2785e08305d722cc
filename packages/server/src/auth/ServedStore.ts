/**
 * A store as a server hands it from one wrapper to the next. A wrapper must not pass on `sync` or `readCache`, through which
 * a caller would get around it. Clients need one thing of these for their own caches: the keys of recent commits.
 */
import type { Backend, ReadCache } from "@weft/domain/Backend"

type RecentKeysOf = NonNullable<ReadCache["recentKeys"]>

export type ServedStore = Backend["Service"] & { readonly recentKeys?: RecentKeysOf }

/** Returns `ReadCache.recentKeys` of a store, wrapped or not. */
export const recentKeysOf =
  (store: ServedStore): RecentKeysOf =>
  (from, to, channels) =>
    (store.recentKeys === undefined ? (store.readCache ?? store.sync) : store)?.recentKeys?.(from, to, channels) ?? []
