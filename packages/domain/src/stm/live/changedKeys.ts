/**
 * Tells live queries which keys have changed between two versions, so that a query can skip a run if it has read none
 * of them (`isUntouched` in `liveQuery.ts`).
 *
 * After a write, each reader of a shared query asks this same question, to check that it is still authorized. Without a
 * cache, each would search all commits in between, also those of other collections. So the last results are kept.
 */
import { sharedByCopies } from "../../backend/copies.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Channel } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Engine } from "../engine/Engine.ts"

/** The maximum number of cached results for one store. */
const maxResults = 32

const resultCaches = sharedByCopies("changedKeys", () => new WeakMap<Engine, Map<string, ReadonlyArray<Key>>>())

/**
 * Returns the keys that the commits after `from`, up to `to`, have changed in the channels of a read set. Returns
 * `undefined` if this process does not know them.
 */
export const changedKeys = (
  engine: Engine,
  from: Version,
  to: Version,
  channels: ReadonlyArray<Channel>
): ReadonlyArray<Key> | undefined => {
  const results = resultCaches.get(engine) ?? new Map<string, ReadonlyArray<Key>>()
  const cacheKey = JSON.stringify([from, to, channels])
  const known = results.get(cacheKey)
  if (known !== undefined) return known
  const commits = (engine.backend.readCache ?? engine.sync)?.recentKeys?.(from, to, channels) ?? []
  if (commits.length === 0) return undefined
  const keys = commits.flat().filter((key) => channels.some((channel) => key.startsWith(channel)))
  if (results.size >= maxResults) results.clear()
  resultCaches.set(engine, results.set(cacheKey, keys))
  return keys
}
