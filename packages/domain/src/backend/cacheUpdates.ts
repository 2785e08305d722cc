/** What a `ReadCache` asks for with each call to its store, and what the response tells it. Pure. */
import type { Cell, CommitKeys, Entry, RecentKeys } from "../core/commits/Commit.ts"
import type { Version } from "../core/commits/Version.ts"
import { type Channel, everything, prefixesOf } from "../core/keys/Channels.ts"
import type { Key } from "../core/keys/Key.ts"

/** The maximum number of changed values in a response, and the maximum size of each. */
export const maxSentValues = 512
export const maxSentValueBytes = 2048

/** What a call to the store says about the cache. */
export interface CacheRequest {
  /** The version of the cache. -1 if it has none. */
  readonly since: Version
  /** The cache needs the changed keys in these channels. A store may send more. */
  readonly channels: ReadonlyArray<Channel>
  /**
   * The cache also wants the new cells of the changed keys in these channels. A store may leave out any of these cells.
   */
  readonly valueChannels?: ReadonlyArray<Channel> | undefined
}

/**
 * The commits that a response of the store reports. Commits up to the version `missedUpTo` were made outside this call.
 * Later commits were made by this call.
 */
export interface CacheUpdate {
  readonly version: Version
  /**
   * The commits after `from`, up to `version`. A commit up to `missedUpTo` needs to list only the keys that the cache
   * has asked for, and may be left out if it has none. A later commit lists all its keys.
   *
   * If `from` is later than the version of the cache, the cache drops all cells. So a store that does not know these
   * commits, or has begun a new epoch, leaves this field out.
   */
  readonly recent?:
    | { readonly from: Version; readonly missedUpTo: Version; readonly commits: ReadonlyArray<CommitKeys> }
    | undefined
  /**
   * Cells that the commits up to `missedUpTo` have written. The cache ignores a cell whose commit is not in `recent`.
   */
  readonly values?: ReadonlyArray<Entry> | undefined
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
    const listsAllKeys = from + i >= missedUpTo || asked.has(everything)
    const keys = listsAllKeys ? changed : changed.filter((key) => prefixesOf(key).some((channel) => asked.has(channel)))
    return keys.length === 0 ? [] : { version: from + i + 1, keys }
  })
  return { version, recent: { from, missedUpTo, commits } }
}

/** Adds the values that a cache has asked for to an update. `cellOf` returns a cell of any version, if it has one at hand. */
export const withValues = (
  update: CacheUpdate,
  { valueChannels = [] }: CacheRequest,
  cellOf: (key: Key) => Cell | "unknown" | undefined
): CacheUpdate => {
  if (valueChannels.length === 0 || update.recent === undefined) return update
  const { commits, missedUpTo } = update.recent
  const asked = new Set(valueChannels)
  const values: Array<Entry> = []
  for (const { keys, version } of commits.toReversed()) {
    for (const key of version <= missedUpTo ? keys : []) {
      if (values.length === maxSentValues) return { ...update, values }
      const cell = prefixesOf(key).some((channel) => asked.has(channel)) ? cellOf(key) : undefined
      if (typeof cell === "object" && cell.version === version && cell.value.size <= maxSentValueBytes)
        values.push({ key, cell })
    }
  }
  return { ...update, values }
}
