/**
 * Repairs log entries that a disk has lost. They are fetched from other nodes, never truncated. The method follows the
 * paper "Protocol-Aware Recovery for Consensus-Based Storage" (CTRL/PAR, FAST 2018).
 *
 * Corrupted entries are holes in the log. While there is a leader, its appends fill them. The node refuses any append
 * that does not start before its first hole, with a reply that has `corrupted` set, and acknowledges nothing beyond the
 * hole. Without a leader it asks all members. A node with holes still votes if it knows its last index and term, but
 * does not campaign.
 *
 * A hole is *closed* once the entries that fill it are known to belong to the same log as the entries after it. The
 * proof is Raft's Log Matching property: if two logs have an entry with the same index and term, they are equal up to
 * that entry. So one of these must happen:
 * - A leader's append reaches past the hole. If it matches the next intact entry, that is the proof. If it conflicts,
 *   that entry and all after it are truncated.
 * - A peer sends a run of entries that ends in an intact entry of this node.
 *
 * Until then, the entries that fill the hole are in memory only and are not acknowledged. After a crash the node must
 * find the hole again, and not a mixture of two logs.
 *
 * A node whose disk was replaced by an older copy learns it from the leader's `Heartbeat.match`. It asks for the
 * missing entries and casts no vote until it has them (`recoverTo`).
 */
import { decodeConfiguration, membersOf } from "../membership/Configurations.ts"
import { sendOnceVoteDurable, truncateLog } from "./Persistence.ts"
import { entryBytes } from "./Log.ts"
import { handleNewConfiguration } from "../membership/Membership.ts"
import { hasRecentLeader } from "../election/Election.ts"
import type { Hole, State } from "../State.ts"
import {
  RECOVER_UNKNOWN,
  type EntriesFound,
  type EntriesWanted,
  type Entry,
  type Heartbeat,
  type Index,
  type Term
} from "../Types.ts"

/** After this many unsuccessful rounds of asking all members, the node reports that a majority may be corrupted. */
const REPAIR_ROUNDS_BEFORE_REPORT = 3

/** The corrupted entries with the lowest indexes. */
export const firstHole = (s: State): Hole | undefined => s.holes[0]

const announceRepaired = (s: State): void => {
  s.repairRounds = 0
  if (s.holes.length > 0 || !s.isRepairing) return
  s.isRepairing = false
  s.repairReported = false
  s.events.push({ _tag: "CorruptionRepaired" })
}

/** Puts the entry back in memory. It is written to the disk when the hole is closed. */
export const restoreEntry = (s: State, entry: Entry): void => {
  s.log.replaceCorrupted(entry)
  if (entry.kind !== "configuration") return
  s.configurations.insert(entry.index, decodeConfiguration(entry.data))
  handleNewConfiguration(s)
}

/** Adds the hole's entries, which are confirmed, to the next write. */
const queueForDisk = (s: State, hole: Hole, to: Index): void => {
  for (let index = Math.max(hole.firstLost, s.log.compactedTo + 1); index <= to; index++)
    s.repairedEntries.push(s.log.at(index))
}

const closeHole = (s: State, hole: Hole): void => {
  queueForDisk(s, hole, hole.lastLost)
  s.holes.shift()
  announceRepaired(s)
}

/** The highest term that a missing entry can have. Terms never decrease along a log or exceed the node's own. */
const maxMissingTerm = (s: State, hole: Hole): Term => {
  const known = s.log.termAt(Math.min(hole.lastMissing + 1, s.log.lastIndex))
  return known >= 0 ? known : s.restoredTerm
}

/**
 * Truncates the log at a hole whose missing entries can't be in the leader's log. That is so if their term is lower
 * than that of the leader's entry before them, because terms never decrease along a log. Without this, a leader that
 * has nothing to append would leave the hole open forever.
 */
const truncateStale = (s: State, hole: Hole): void => {
  if (hole.firstMissing > s.commit && maxMissingTerm(s, hole) < s.log.termAt(hole.firstMissing - 1))
    truncateLogAndHoles(s, hole.firstMissing)
}

/** A leader's append has confirmed the log up to `matched`. */
export const closeHoles = (s: State, matched: Index): void => {
  const { log } = s
  for (let hole = s.holes[0]; hole !== undefined && matched >= hole.firstMissing - 1; hole = s.holes[0]) {
    hole.firstMissing = Math.min(matched, hole.lastMissing) + 1
    if (hole.firstMissing <= hole.lastMissing) return truncateStale(s, hole)
    const next = hole.lastMissing + 1
    // Entries that are committed here belong to every leader's log.
    if (matched >= next || next > log.lastIndex || next <= s.commit) closeHole(s, hole)
    else if (log.termAt(next) >= log.termAt(hole.lastMissing)) return
    // Terms never decrease along a log. An entry with a lower term than the one before it is in no leader's log.
    else truncateLogAndHoles(s, next)
  }
}

/** Truncates the log, including holes and configurations after `from`. */
export const truncateLogAndHoles = (s: State, from: Index): void => {
  truncateLog(s, from)
  truncateHoles(s, from)
  if (s.configurations.truncateFrom(from)) handleNewConfiguration(s)
}

/** Adjusts the holes after a truncation at `from`. */
const truncateHoles = (s: State, from: Index): void => {
  if (s.holes.length === 0) return
  s.holes = s.holes.filter((hole) => {
    if (hole.firstLost >= from) return false
    hole.lastMissing = Math.min(hole.lastMissing, from - 1)
    hole.lastLost = Math.min(hole.lastLost, from - 1)
    if (hole.firstMissing < from) return true
    queueForDisk(s, hole, hole.lastLost)
    return false
  })
  announceRepaired(s)
}

/**
 * True if the entry at `index` was lost. If a snapshot ends at that index, the node can't check that its log after it
 * continues that snapshot.
 */
export const isLost = (s: State, index: Index): boolean =>
  s.holes.some((hole) => hole.firstLost <= index && index <= hole.lastMissing)

/**
 * Removes holes after a snapshot up to `index` was installed. If the log was dropped, all holes go. If it was kept, its
 * entry at `index` has matched the snapshot, which confirms the holes up to there.
 */
export const removeInstalledHoles = (s: State, index: Index, keepLog: boolean): void => {
  if (s.holes.length === 0) return
  if (keepLog) for (const hole of s.holes) if (hole.firstLost <= index) queueForDisk(s, hole, hole.lastLost)
  s.holes = s.holes.filter((hole) => keepLog && hole.firstLost > index)
  announceRepaired(s)
}

/**
 * Called when a snapshot will replace the whole log, although that may contain entries which this node has
 * acknowledged. The node casts no votes until it has the leader's log up to the same index again.
 */
export const giveUpLog = (s: State): void => {
  s.recoverTo = s.log.lastIndex
  // Using the previous term lets the next heartbeat lower `recoverTo` if the leader's log is shorter
  // (`updateRecovery`).
  s.recoverTerm = s.term - 1
  s.isHardStateDirty = true
  s.events.push({ _tag: "LogLost", recoverTo: s.recoverTo })
}

/** A running node's disk has lost entries. They are still in memory and are written again, so no peer is asked. */
export const rewriteCorrupted = (s: State, from: Index, to: Index): void => {
  s.events.push({ _tag: "CorruptionFound", from, to })
  if (to > s.log.compactedTo) s.rewriteFrom = Math.min(s.rewriteFrom, from)
}

/** This node acknowledged entries to this term's leader that it does not have: its disk is an old copy. */
export const reportLostLog = (s: State, message: Heartbeat): void => {
  if (s.recoverTo !== message.lastIndex) {
    s.recoverTo = message.lastIndex
    s.recoverTerm = message.term
    s.isHardStateDirty = true
    s.events.push({ _tag: "LogLost", recoverTo: s.recoverTo })
  }
  sendOnceVoteDurable(s, {
    _tag: "AppendReply",
    from: s.id,
    to: message.from,
    term: s.term,
    ok: false,
    index: s.commit,
    // In an old log, only committed entries are certain to match the leader's.
    hintIndex: s.commit,
    hintTerm: Math.max(0, s.log.termAt(s.commit)),
    corrupted: true,
    wantsSnapshot: false,
    sentAt: message.sentAt,
    supports: s.supports,
    recovering: s.recoverTo > 0
  })
}

/**
 * Called for each heartbeat. Learns from the leader up to where this node must get the log before it votes again
 * (`recoverTo`). If a later leader has a shorter log, that length is enough.
 */
export const updateRecovery = (s: State, message: Heartbeat): void => {
  if (s.recoverTo === 0) return
  if (s.recoverTo === RECOVER_UNKNOWN || message.term > s.recoverTerm) {
    s.recoverTo = s.recoverTo === RECOVER_UNKNOWN ? message.lastIndex : Math.min(s.recoverTo, message.lastIndex)
    s.recoverTerm = message.term
    s.isHardStateDirty = true
  }
  endRecovery(s)
}

/**
 * Ends the recovery once the log equals a leader's up to `recoverTo`. The cleared `recoverTo` is stored in the same
 * write as the entries that complete the recovery. With two writes, a crash in between would leave a voter that has the
 * entries but still refuses to vote. The cluster could then be left without a leader.
 */
export const endRecovery = (s: State): void => {
  if (s.recoverTo === 0 || s.matchedIndex < s.recoverTo) return
  s.recoverTo = 0
  s.isHardStateDirty = true
  s.events.push({ _tag: "Recovered" })
}

/** Without a leader: asks all members for the missing entries, once per election timeout. */
export const requestMissingEntries = (s: State): void => {
  const hole = s.holes[0]
  if (hole === undefined || s.leader !== undefined || hasRecentLeader(s) || s.now < s.repairAskAt) return
  s.repairAskAt = s.now + s.limits.electionTicks
  // Also ask for the entry before the hole and the one after it, to check that the response matches this log.
  const bottom = Math.max(hole.firstMissing - 1, s.log.compactedTo + 1)
  const top = Math.min(hole.lastMissing + 1, s.log.lastIndex)
  const part = Math.min(top, bottom + s.limits.maxAppendEntries - 1)
  for (const to of membersOf(s.configurations.inForce.configuration)) {
    if (to === s.id) continue
    const ask = { _tag: "EntriesWanted", from: s.id, to, term: s.term, fromIndex: bottom } as const
    s.messages.push({ ...ask, toIndex: top })
    // A response has a limited size, and ends at `toIndex`. For a long hole, also ask for its first part.
    if (part < top) s.messages.push({ ...ask, toIndex: part })
  }
  s.repairRounds++
  if (s.repairRounds <= REPAIR_ROUNDS_BEFORE_REPORT || s.repairReported) return
  s.repairReported = true
  s.events.push({ _tag: "CorruptionOnMajority", from: hole.firstMissing, to: hole.lastMissing })
}

/**
 * Responds to `EntriesWanted` with a contiguous run of entries. If this node has holes itself, the run never crosses
 * the end of one, because the entries on its two sides may still belong to different logs.
 */
export const receiveEntriesWanted = (s: State, message: EntriesWanted): void => {
  const { limits, log } = s
  let top = Math.min(message.toIndex, log.lastIndex)
  while (top > log.compactedTo && log.at(top).kind === "corrupted") top--
  let bottom = top + 1
  let bytes = 0
  while (bottom - 1 >= Math.max(message.fromIndex, log.compactedTo + 1)) {
    const entry = log.at(bottom - 1)
    bytes += entryBytes(entry)
    // Allow two entries even beyond the size limits. The asking node needs one entry to match against its own log, so a
    // single one would fill nothing.
    const full = bottom < top && (bytes > limits.maxAppendBytes || top - bottom + 2 > limits.maxAppendEntries)
    if (entry.kind === "corrupted" || full) break
    if (bottom <= top && s.holes.some((hole) => hole.lastMissing === bottom - 1)) break
    bottom--
  }
  const entries = bottom > top ? [] : log.range(bottom, top)
  s.messages.push({ _tag: "EntriesFound", from: s.id, to: message.from, term: s.term, entries, commit: s.commit })
}

/** Handles the response to `requestMissingEntries`. Fills the first hole if the entries match this log. */
export const receiveEntriesFound = (s: State, message: EntriesFound): void => {
  const hole = s.holes[0]
  const first = message.entries[0]
  const last = message.entries[message.entries.length - 1]
  if (hole === undefined || first === undefined || last === undefined) return
  const { log } = s
  const before = hole.firstMissing - 1
  const missing = hole.lastMissing - hole.firstMissing
  const followsThisLog = message.entries.some(({ index, term }) => index === before && term === log.termAt(before))
  const nextIntact = Math.min(hole.lastMissing + 1, log.lastIndex)
  const endsInThisLog = last.index === nextIntact && log.termAt(nextIntact) === last.term
  // The run ends in this node's log, so it has what the hole contained. But a leader may have filled the start of the
  // hole already, perhaps from another log. A run that would close such a hole must also match the last entry that was
  // filled.
  if (endsInThisLog && (first.index > hole.firstMissing || hole.firstMissing === hole.firstLost || followsThisLog))
    fillFromSameLog(s, hole, message.entries, first.index)
  else if (followsThisLog || before <= Math.max(s.commit, log.compactedTo)) fillFromCommitted(s, hole, message)
  if (hole.lastMissing - hole.firstMissing < missing) s.repairRounds = 0
}

/** Takes a run that ends in an intact entry of this node: by Log Matching, it is what the hole contained. */
const fillFromSameLog = (s: State, hole: Hole, entries: ReadonlyArray<Entry>, first: Index): void => {
  for (const entry of entries) {
    if (entry.index >= hole.firstMissing && entry.index <= hole.lastMissing) restoreEntry(s, entry)
  }
  hole.lastMissing = Math.max(first, hole.firstMissing) - 1
  if (hole.firstMissing > hole.lastMissing) closeHole(s, hole)
}

/** Takes committed entries, which are in every log, if they follow an entry of this node or a committed one. */
const fillFromCommitted = (s: State, hole: Hole, message: EntriesFound): void => {
  for (const entry of message.entries) {
    if (entry.index !== hole.firstMissing || entry.index > hole.lastMissing || entry.index > message.commit) continue
    restoreEntry(s, entry)
    hole.firstMissing++
  }
  if (hole.firstMissing > hole.lastMissing && (hole.lastMissing >= s.log.lastIndex || hole.lastMissing < s.commit))
    closeHole(s, hole)
}
