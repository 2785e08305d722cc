/**
 * The type of a store that a server hands from one wrapper to the next, such as those for permissions and for the audit
 * log.
 *
 * A wrapper must not expose the backend's `sync` or `readCache`, because a caller would get around the wrapper through
 * them. But clients need one thing from these two for their own caches: the keys of recent commits. So a wrapper
 * exposes only `recentKeys`.
 */
import type { Backend, ReadCache } from "@weft/domain/Backend"
import type { Wrapper } from "@weft/domain/internal"

type RecentKeysOf = NonNullable<ReadCache["recentKeys"]>

export type ServedStore = Backend["Service"] & { readonly recentKeys?: RecentKeysOf }

/**
 * What a wrapper returns. It must define each property of a backend, except those that only the server's own process
 * uses.
 */
export type ServedWrapper = Omit<
  Wrapper,
  "sync" | "readCache" | "external" | "inbox" | "hasWriterLease" | "location"
> & {
  readonly recentKeys: RecentKeysOf
}

/** Returns `ReadCache.recentKeys` of a store, wrapped or not. */
export const recentKeysOf =
  (store: ServedStore): RecentKeysOf =>
  (from, to, channels) =>
    (store.recentKeys === undefined ? (store.readCache ?? store.sync) : store)?.recentKeys?.(from, to, channels) ?? []
