/**
 * Collects what a Raft node has to write to its disk, and holds messages back until the state that they report is
 * durable (Raft thesis, 10.2.1).
 *
 * The driver performs numbered writes in order. `sendOnceLogDurable` holds a message until everything up to now is
 * durable. `sendOnceVoteDurable` waits for term and vote only, so a heartbeat does not wait for a large append. A
 * truncation also lowers the index that writes in flight can make durable. So a late write never counts for entries
 * that were truncated and written again.
 *
 * While the disk hangs, new messages are dropped instead of held. A hang has no time limit, and the leader asks again
 * with its heartbeats anyway.
 */
import { invariant } from "../invariant.ts"
import type { Fifo, Outbox } from "../Fifo.ts"
import type { HeldMessage, State } from "../State.ts"
import type { Entry, Index, Message, PersistWork } from "../Types.ts"

export const sendOnceLogDurable = (s: State, message: Message): void => void s.newForLog.push(message)

export const sendOnceVoteDurable = (s: State, message: Message): void => void s.newForHardState.push(message)

/** Drops held messages on a new term. They belong to the old term and must not be sent any more. */
export const dropHeldMessages = (s: State): void => {
  s.heldForLog.clear()
  s.heldForHardState.clear()
  s.newForLog.take()
  s.newForHardState.take()
  s.ack = undefined
}

export const appendToLog = (s: State, entry: Entry): void => {
  s.log.append(entry)
  if (entry.index < s.dirtyFrom) s.dirtyFrom = entry.index
}

/** Deletes the log from `from` on: in memory, with the next write, and in the range that writes in flight cover. */
export const truncateLog = (s: State, from: Index): void => {
  invariant(from > s.commit, "a committed entry is never truncated", () => `${from} <= commit ${s.commit}`)
  s.log.truncateFrom(from)
  if (from < s.dirtyFrom) s.dirtyFrom = from
  s.durable = Math.min(s.durable, from - 1)
  for (const write of s.writes) write.lastIndex = Math.min(write.lastIndex, from - 1)
  s.matchedIndex = Math.min(s.matchedIndex, from - 1)
}

/** The log can be written again if it is complete, and no snapshot is about to replace a part of it. */
const isRewriteDue = (s: State): boolean =>
  s.rewriteFrom !== Infinity && s.holes.length === 0 && s.installing === undefined && s.requestedSnapshot === 0

export const hasPersistWork = (s: State): boolean =>
  s.isHardStateDirty ||
  s.dirtyFrom !== Infinity ||
  s.repairedEntries.length > 0 ||
  s.compactPending > 0 ||
  isRewriteDue(s)

/**
 * Handles entries that the disk of a running node has lost, and that are still in memory. Adds the log from the first
 * of them on to the next write. That write truncates the log there first, so the storage accepts it even if it has not
 * noticed the corruption itself. Lost entries that a snapshot covers are dropped instead, because only slow followers
 * could need them.
 *
 * Returns true if entries are rewritten. That must be one atomic write, because it replaces entries that were durable.
 */
const prepareRewrite = (s: State): boolean => {
  if (!isRewriteDue(s)) return false
  const covered = s.snapshot?.index ?? 0
  if (s.rewriteFrom <= covered && s.log.compactedTo < covered) {
    s.log.compactTo(covered)
    s.keptBytes = 0
    s.compactPending = covered
  }
  const from = Math.max(s.rewriteFrom, covered + 1)
  s.rewriteFrom = Infinity
  if (from > s.log.lastIndex) return false
  s.dirtyFrom = Math.min(s.dirtyFrom, from)
  return true
}

const noEntries: ReadonlyArray<Entry> = []

const isContiguous = (entries: ReadonlyArray<Entry>, length = entries.length): boolean =>
  length === 0 || (entries[length - 1] as Entry).index === (entries[0] as Entry).index + length - 1

/**
 * Returns the entries for a write that has both repaired entries and the new `tail` of the log. One write must be a
 * contiguous run of indexes, so there are three cases:
 * - If the repaired entries and the tail are adjacent, they are joined.
 * - Otherwise, everything from the first repaired entry on is written again, in one atomic step.
 * - If a hole lies in between, that is not possible. Only the first run of repaired entries is written now, and the
 *   rest next time. That is safe, because no message that waits for this write reports entries beyond the hole.
 */
const withRepairedEntries = (
  s: State,
  tail: ReadonlyArray<Entry>
): { readonly entries: ReadonlyArray<Entry>; readonly truncateFrom?: Index } => {
  const { dirtyFrom, log } = s
  const byIndex = new Map<Index, Entry>()
  for (const entry of s.repairedEntries)
    if (entry.index < dirtyFrom && entry.index > log.compactedTo) byIndex.set(entry.index, entry)
  const repaired = [...byIndex.values()].sort((a, b) => a.index - b.index)
  s.repairedEntries = []
  const first = repaired[0]?.index
  if (first === undefined) return { entries: tail }
  const joined = [...repaired, ...tail]
  if (isContiguous(joined)) return { entries: joined }
  const rewritten = log.range(first, log.lastIndex)
  if (rewritten.every(({ kind }) => kind !== "corrupted")) return { entries: rewritten, truncateFrom: first }
  invariant(tail.length === 0, "nothing is appended beyond a hole", () => `${dirtyFrom} of ${log.lastIndex}`)
  let length = 1
  while (isContiguous(repaired, length + 1)) length++
  s.repairedEntries = repaired.slice(length)
  return { entries: repaired.slice(0, length) }
}

/**
 * Collects what has not been given to the disk yet into one write. Many entries are split over several writes, so that
 * a slow disk reports progress and is not mistaken for a hung one. There are exceptions. A new term, a vote or the end
 * of a recovery must become durable together with all entries so far. So must repaired entries. And before a snapshot
 * is installed, all entries must have been given to the disk.
 */
export const takePersistWork = (s: State): PersistWork | undefined => {
  if (!hasPersistWork(s)) return undefined
  const { log } = s
  const mustBeWhole = prepareRewrite(s) || s.isHardStateDirty || s.repairedEntries.length > 0 || s.install !== undefined
  const maxBytes = mustBeWhole ? Infinity : s.limits.maxWriteBytes
  const tail = s.dirtyFrom <= log.lastIndex ? log.slice(s.dirtyFrom, Infinity, maxBytes) : noEntries
  const last = tail[tail.length - 1]?.index ?? log.lastIndex
  const truncateFrom = s.dirtyFrom <= s.submittedIndex ? s.dirtyFrom : 0
  const joined = s.repairedEntries.length > 0 ? withRepairedEntries(s, tail) : undefined
  const work: PersistWork = {
    write: ++s.lastWrite,
    hardState:
      s.isHardStateDirty || s.commit > s.commitStored
        ? { term: s.term, vote: s.vote, commit: s.commit, recoverTo: s.recoverTo }
        : undefined,
    truncateFrom: joined?.truncateFrom ?? truncateFrom,
    entries: joined?.entries ?? tail,
    compactTo: s.compactPending
  }
  if (s.isHardStateDirty) s.lastHardStateWrite = work.write
  // Entries after a lost one do not count as durable, even if they are on the disk.
  const lastIndex = Math.min(last, (s.holes[0]?.firstLost ?? Infinity) - 1)
  s.writes.push({ write: work.write, lastIndex, at: s.now })
  s.isHardStateDirty = false
  s.commitStored = s.commit
  s.dirtyFrom = last < log.lastIndex ? last + 1 : Infinity
  s.submittedIndex = last
  s.compactPending = 0
  return work
}

const sendOrHold = (s: State, messages: Outbox<Message>, held: Fifo<HeldMessage>, write: number): void => {
  if (messages.isEmpty) return
  for (const message of messages.take()) {
    if (write <= s.persistedWrite) s.messages.push(message)
    else if (!s.diskHung) held.push({ write, message })
  }
}

/** Holds one message until everything up to now is durable. Call it after `takePersistWork`. */
export const sendOnceWritesDurable = (s: State, message: Message): void => {
  if (s.lastWrite <= s.persistedWrite) s.messages.push(message)
  else if (!s.diskHung) s.heldForLog.push({ write: s.lastWrite, message })
}

/**
 * True if the disk was given the whole log. Until then, messages that report the log can't be tied to a write, because
 * the last part has no write yet.
 */
export const isLogSubmitted = (s: State): boolean => s.dirtyFrom === Infinity

/** Ties the messages held in this cycle to its write. Sends those whose state is already durable. */
export const sendOrHoldMessages = (s: State): void => {
  if (isLogSubmitted(s)) sendOrHold(s, s.newForLog, s.heldForLog, s.lastWrite)
  sendOrHold(s, s.newForHardState, s.heldForHardState, s.lastHardStateWrite)
}

const sendHeldMessages = (s: State, held: Fifo<HeldMessage>): void => {
  for (let one = held.first; one !== undefined && one.write <= s.persistedWrite; one = held.first) {
    s.messages.push(one.message)
    held.drop()
  }
}

/** The driver reports that all writes up to number `write` are durable. */
export const handlePersisted = (s: State, write: number): void => {
  invariant(write <= s.lastWrite, "only a write that was asked for is reported", () => `${write} > ${s.lastWrite}`)
  s.persistedWrite = Math.max(s.persistedWrite, write)
  s.persistedAt = s.now
  const { writes } = s
  for (let one = writes.first; one !== undefined && one.write <= write; one = writes.first) {
    s.durable = Math.max(s.durable, one.lastIndex)
    writes.drop()
  }
  sendHeldMessages(s, s.heldForLog)
  sendHeldMessages(s, s.heldForHardState)
}
