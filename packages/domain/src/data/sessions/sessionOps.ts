/**
 * Opens, renews and ends sessions, and runs the cleanup after them. A session shows that a process is alive, and
 * records what to release when it dies. Each function is synchronous and is one step of a transaction. The other files
 * of this folder decide when to run them, and `core/sessions/SessionCells.ts` describes the cells.
 */
import type { Range } from "../../core/commits/Commit.ts"
import { epochOf } from "../../core/commits/Version.ts"
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import * as TokenRules from "../../core/locks/TokenRules.ts"
import * as Cells from "../../core/sessions/SessionCells.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { restrictedTo } from "../../stm/kernel/refusals.ts"
import { type Item, retry, type TxView } from "../../stm/kernel/TxView.ts"
import type { Recovery } from "../leases/Recovery.ts"
import { countSuspects, isEmptyAction, removeEmptyAction, runAction } from "./cleanup.ts"

/** Returns whether the session still exists. Adds it to the read set. */
export const exists = (tx: TxView, sid: string): boolean => tx.get(Cells.existsKey(sid)) !== undefined

export const open = (tx: TxView, sid: string, leaseMillis?: number, name?: string, atMillis?: number): void => {
  tx.set(Cells.existsKey(sid), Cells.existsValue(leaseMillis, name))
  tx.set(Cells.heartbeatKey(sid), Cells.heartbeatValue(0, atMillis))
}

const firstSessionRange = (tx: TxView) => ({ ...Cells.rangeOf(Cells.prefixes.exists, restrictedTo(tx)), limit: 1 })

/** Fetches in one round trip what `tokenOrigin` and `refuseDuringRestore` read, and the caller's own keys and ranges. */
export const prefetchOpening = (tx: TxView, keys: ReadonlyArray<Key> = [], ranges: ReadonlyArray<Range> = []): void =>
  tx.prefetch([TokenRules.originKey, restoreMarker, ...keys], [firstSessionRange(tx), ...ranges])

/**
 * Returns the *origin* of the fencing tokens for a session that is about to open. Tokens are counted from that origin,
 * which is a cell of the store (`TokenRules.ts`).
 *
 * In a new epoch, the origin is set anew from the wall time. That also happens whenever the store has no session. The
 * store may have been replaced by an older copy without a new epoch, and its tokens would otherwise repeat. A process
 * that is connected as a user of a server may not set the origin. It waits until the server has done so for its own
 * session.
 */
export const tokenOrigin = (tx: TxView, nowMicros: number): TokenRules.TokenOrigin => {
  const user = restrictedTo(tx)
  const anySession = firstSessionRange(tx)
  prefetchOpening(tx)
  const value = tx.get(TokenRules.originKey)
  const before = value && TokenRules.originOf(value)
  const version = tx.version
  const isCurrentEpoch = before !== undefined && epochOf(before.version) === epochOf(version)
  if (isCurrentEpoch && (user !== undefined || tx.range(anySession).length > 0)) return before
  if (user !== undefined) throw retry
  const origin = TokenRules.nextOrigin(before, version, nowMicros)
  tx.set(TokenRules.originKey, TokenRules.originValue(origin))
  return origin
}

/** Writes a heartbeat. Returns false if the session has ended. */
export const heartbeat = (tx: TxView, sid: string, count: number, atMillis?: number): boolean => {
  if (!exists(tx, sid)) return false
  tx.set(Cells.heartbeatKey(sid), Cells.heartbeatValue(count, atMillis))
  return true
}

export const close = (tx: TxView, sid: string): void => {
  tx.delete(Cells.existsKey(sid))
  tx.delete(Cells.heartbeatKey(sid))
}

/**
 * Ends a session at the request of its owner. Returns whether the session has cleanup actions.
 *
 * `isPlanned` says that the session ends gracefully, so that its unfinished work does not count as crashed. Any
 * process may run the cleanup, so this fact is stored. Its cell is itself a cleanup action that does nothing, so the
 * cleanup removes it.
 */
export const closeOwn = (tx: TxView, sid: string, isPlanned: boolean): boolean => {
  const start = Cells.cleanupPrefix(sid)
  const anyAction = { start, end: prefixEnd(start), limit: 1 }
  tx.prefetch([Cells.existsKey(sid)], [anyAction])
  const [isOpen, hasActions] = [exists(tx, sid), tx.range(anyAction).length > 0]
  if (isOpen) close(tx, sid)
  if (isOpen && hasActions && isPlanned)
    tx.set(Cells.plannedEndKey(sid), Cells.cleanupValue({ kind: "remove", keys: [] }))
  return hasActions
}

/**
 * Cleanup actions that `closeIfEmpty` reads together. The first of them usually shows that a session holds
 * something.
 */
const actionsPerRead = 16

/** The range that `closeIfEmpty` reads first. */
export const firstActionsOf = (sid: string): Range => {
  const start = Cells.cleanupPrefix(sid)
  return { start, end: prefixEnd(start), limit: actionsPerRead }
}

/**
 * Ends a session and removes its cleanup actions, unless one of them holds something. Returns whether it did. Unless the
 * caller knows that the session `hasNoJobs`, this reads all active jobs of the queues in which it has worked.
 */
export const closeIfEmpty = (tx: TxView, sid: string, hasNoJobs: boolean): boolean => {
  const prefix = Cells.cleanupPrefix(sid)
  const actions: Array<Item> = []
  for (let start = prefix; ; start = successor(actions.at(-1)!.key)) {
    const page = tx.range({ start, end: prefixEnd(prefix), limit: actionsPerRead })
    if (!page.every(({ key, value }) => isEmptyAction(tx, key, value, hasNoJobs))) return false
    actions.push(...page)
    if (page.length < actionsPerRead) break
  }
  close(tx, sid)
  for (const { key, value } of actions) removeEmptyAction(tx, key, value)
  return true
}

/** Ends a session. Returns false if its heartbeat has changed since `seenHeartbeat`, or if it has ended already. */
export const remove = (tx: TxView, sid: string, seenHeartbeat: number): boolean => {
  const seen = tx.get(Cells.heartbeatKey(sid))
  if (seen === undefined || Cells.heartbeatOf(seen) !== seenHeartbeat || !exists(tx, sid)) return false
  close(tx, sid)
  return true
}

/**
 * Runs at most `max` cleanup actions of an ended session. Returns how many, or `max` if more is left. Idempotent. Skips
 * actions of a kind that only a newer version of Weft knows, so that a process of that version can run them.
 */
export const runCleanup = (tx: TxView, sid: string, max: number, recovery: Recovery): number => {
  if (exists(tx, sid)) return 0
  const end = prefixEnd(Cells.cleanupPrefix(sid))
  for (let start = Cells.cleanupPrefix(sid); ;) {
    const items = tx.range({ start, end, limit: max })
    const cleanup = { max, suspects: countSuspects(tx, items, max), recovery }
    let unknown = 0
    for (const { key, value } of items) {
      const result = runAction(tx, key, value, cleanup)
      if (result === "more") return max
      if (result === "unknown") unknown++
    }
    if (unknown < items.length) return items.length
    if (items.length < max) return 0
    start = successor(items.at(-1)!.key)
  }
}
