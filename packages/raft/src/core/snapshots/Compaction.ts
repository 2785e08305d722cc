/**
 * Decides when to make a snapshot and how much of the log to drop (Raft paper, section 7). A snapshot is due after a
 * number of entries, after a number of bytes, or on request. Entries that a live follower still needs are kept within
 * `keepEntries` and `keepBytes`. Otherwise the follower would need a whole snapshot after every short interruption.
 *
 * Snapshots of a large state are expensive. So the log must also be long compared to the state (thesis 5.1.3), and the
 * leader keeps more of it. Otherwise a busy node with a large state would make snapshots all the time, and a new
 * follower would need another one before it has caught up.
 */
import { entryBytes } from "../replication/Log.ts"
import { isActive, type State } from "../State.ts"
import type { Index } from "../Types.ts"

/** While a snapshot is being sent, the next one is made only above this multiple of `snapshotBytes`. */
const MAX_DELAY_FACTOR = 4

/** A log shorter than this part of the state is not worth a snapshot. */
const STATE_FRACTION = 1 / 4

/** Up to this many bytes, keeping the log is cheaper than making or sending a snapshot of the state. */
const cheapLogBytes = ({ limits, snapshot }: State): number =>
  Math.min((snapshot?.bytes ?? 0) * STATE_FRACTION, limits.snapshotBytes * MAX_DELAY_FACTOR)

const isSendingSnapshot = (s: State): boolean => {
  for (const peer of s.peers) if (peer.transfer !== undefined && isActive(s, peer)) return true
  return false
}

/** True if a snapshot is due and everything applied is durable. */
export const isSnapshotDue = (s: State): boolean => {
  if (s.requestedSnapshot > 0 || s.installing !== undefined || s.needsSnapshot || s.failed) return false
  const entries = s.applied - (s.snapshot?.index ?? 0)
  if (entries <= 0 || s.applied > s.durable || s.now < s.snapshotNotBefore) return false
  if (s.isCompactionRequested) return true
  const { snapshotBytes, snapshotEntries } = s.limits
  const bytes = s.bytesSinceSnapshot
  if ((entries < snapshotEntries && bytes < snapshotBytes) || bytes < cheapLogBytes(s)) return false
  return !isSendingSnapshot(s) || bytes >= snapshotBytes * MAX_DELAY_FACTOR
}

/** Requests a snapshot if one is due. Returns the index that it is for, or 0 if none is due. */
export const requestSnapshot = (s: State): Index => {
  if (!isSnapshotDue(s)) return 0
  s.isCompactionRequested = false
  s.requestedSnapshot = s.applied
  return s.applied
}

const bytesBetween = (s: State, from: Index, to: Index): number => {
  let bytes = 0
  for (let index = Math.max(from, s.log.compactedTo + 1); index <= to; index++) bytes += entryBytes(s.log.at(index))
  return bytes
}

/** The requested snapshot failed or is no newer than the current one. Retry, but not immediately. */
export const snapshotFailed = (s: State): void => {
  s.requestedSnapshot = 0
  s.snapshotNotBefore = s.now + s.limits.electionTicks
}

/** A snapshot of `index` is durable and may replace the log up to there. */
export const snapshotMade = (s: State, index: Index, bytes: number): void => {
  // Nothing has failed here. The call ends the request, and sets the delay that applies if the snapshot is of no use.
  snapshotFailed(s)
  if (index <= (s.snapshot?.index ?? 0) || index > s.applied || index <= s.log.compactedTo) return
  s.snapshotNotBefore = s.now
  const at = s.configurations.at(index)
  s.snapshot = {
    index,
    term: s.log.termAt(index),
    configuration: at.configuration,
    configurationIndex: at.index,
    bytes
  }
  s.configurations.compactTo(index)
  s.bytesSinceSnapshot = bytesBetween(s, index + 1, s.applied)
  s.keptBytes = s.log.bytes - s.bytesSinceSnapshot - bytesBetween(s, s.applied + 1, s.log.lastIndex)
  compactLog(s)
}

/**
 * Returns the index up to which no live follower needs entries any more. A node that does not lead doesn't know that,
 * so it returns 0, and keeps as much as the limits allow.
 */
const lastUnneededIndex = (s: State): Index => {
  if (s.role !== "leader") return 0
  let lowest = Infinity
  for (const peer of s.peers) {
    if (peer.transfer !== undefined) lowest = Math.min(lowest, peer.transfer.meta.index)
    else if (isActive(s, peer)) lowest = Math.min(lowest, peer.match)
  }
  return lowest
}

/** Drops the log up to the snapshot, except for the entries to keep. */
export const compactLog = (s: State): void => {
  const { limits, log, snapshot } = s
  if (snapshot === undefined || log.compactedTo >= snapshot.index) return
  const lastUnneeded = lastUnneededIndex(s)
  const cheap = s.role === "leader" ? cheapLogBytes(s) : 0
  // The common case first: no live follower needs entries below the snapshot.
  let target = lastUnneeded >= snapshot.index ? snapshot.index : log.compactedTo
  let kept = target === log.compactedTo ? s.keptBytes : 0
  while (target < snapshot.index) {
    const within = snapshot.index - target <= limits.keepEntries && kept <= limits.keepBytes
    if (target >= lastUnneeded && (within || kept < cheap)) break
    target++
    kept -= entryBytes(log.at(target))
  }
  if (target === log.compactedTo) return
  s.keptBytes = Math.max(0, kept)
  log.compactTo(target)
  s.compactPending = target
}
