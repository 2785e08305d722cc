/** What a `ReadCache` asks for with each call to its store, and what the response tells it. Pure. */
import type { CommitKeys, RecentKeys } from "../core/commits/Commit.ts"
import type { Version } from "../core/commits/Version.ts"
import { type Channel, everything, prefixesOf } from "../core/keys/Channels.ts"

/** What a call to the store says about the cache. */
export interface CacheRequest {
  /** The version of the cache. -1 if it has none. */
  readonly since: Version
  /** The cache needs the changed keys that begin with one of these. A store may send more. */
  readonly channels: ReadonlyArray<Channel>
}

/** What a response of the store says about its commits. */
export interface CacheUpdate {
  readonly version: Version
  /**
   * The commits after `from`, up to `version`. Those up to `missedUpTo` need have only the keys that the cache has asked for,
   * and may be left out if there are none. The later ones have all their keys.
   *
   * If they don't reach back to the version of the cache, it drops all cells. So a store that does not know them, or has
   * begun a new epoch, leaves this out.
   */
  readonly recent?:
    | { readonly from: Version; readonly missedUpTo: Version; readonly commits: ReadonlyArray<CommitKeys> }
    | undefined
}

/** Makes the update for a cache from `all`, the keys of the last commits up to `version`. */
export const cacheUpdateOf = (
  channels: ReadonlyArray<Channel>,
  all: RecentKeys,
  version: Version,
  missedUpTo: Version = version
): CacheUpdate => {
  if (all.length === 0) return { version }
  const from = version - all.length
  const asked = new Set(channels)
  const commits = all.flatMap((changed, i) => {
    const isWhole = from + i >= missedUpTo || asked.has(everything)
    const keys = isWhole ? changed : changed.filter((key) => prefixesOf(key).some((channel) => asked.has(channel)))
    return keys.length === 0 ? [] : { version: from + i + 1, keys }
  })
  return { version, recent: { from, missedUpTo, commits } }
}
