/**
 * The cells that limit how many requests wait in a queue, over all processes of a store.
 *
 * | cell | key | value |
 * |---|---|---|
 * | quota | `(null, "waiters", queue, sid)` | how many requests of the session may wait. Missing means none |
 * | its cleanup | `(null, "session", null, sid, "waiters", queue)` | deletes the quota when the session ends |
 *
 * The quotas of a queue never add up to more than its limit. They grow in blocks, so one commit is enough for many
 * waits.
 */
import type { Key } from "../keys/Key.ts"
import { encodePart } from "../keys/KeyCodec.ts"
import { ownPrefix, userOf } from "../sessions/SessionCells.ts"
import * as SystemKeys from "../SystemKeys.ts"

/**
 * A limit is divided into this many blocks. Each waiting process takes at least one block, so at most this many
 * processes can wait in a queue.
 */
export const maxBlocks = 256

/** Returns the number of requests in a block. */
export const blockSize = (max: number): number => Math.max(1, Math.floor(max / maxBlocks))

/** Prefix of all quotas in a store. */
export const root = SystemKeys.shared.waiterQuotas

/**
 * Prefix of the quotas that count against the same limit as the session `sid`. `queue` identifies the wait queue,
 * whatever kind of lock it belongs to. Each user of a server has a separate prefix, so that one user can't use up the
 * limit of others.
 */
export const queuePrefix = (queue: Key, sid: string): Key => root + encodePart(ownPrefix(userOf(sid)) + queue)

export const quotaKey = (queue: Key, sid: string): Key => queuePrefix(queue, sid) + encodePart(sid)

/**
 * Name of the quota's cleanup action. It sorts after those of locks, so the waiting requests are removed before their
 * quota.
 */
export const actionName = (queue: Key): Key => encodePart("waiters") + encodePart(queue)

/**
 * Returns the quota after it grows by a block, or as much as is left of `max`. `totalQuota` is the sum of all quotas.
 */
export const growQuota = (quota: number, totalQuota: number, max: number): number =>
  quota + Math.max(0, Math.min(blockSize(max), max - totalQuota))

/** Returns the quota to keep if at most `used` was needed lately, in whole blocks. */
export const trimQuota = (quota: number, used: number, max: number): number => {
  const block = blockSize(max)
  return Math.min(quota, Math.ceil(used / block) * block)
}
