/**
 * Handles what a follower receives from its leader: log entries and heartbeats (Raft paper, figure 2).
 *
 * Only a conflict of terms truncates the log: a log that is longer than the leader's message is not wrong. Entries that
 * the disk has lost are neither a match nor a conflict. They are a *hole* in the log, which the leader's entries fill
 * (`Repair.ts`).
 */
import { commitTo } from "./Commit.ts"
import { decodeConfiguration } from "../membership/Configurations.ts"
import { appendToLog, sendOnceVoteDurable, sendOnceWritesDurable, isLogSubmitted } from "./Persistence.ts"
import { handleNewConfiguration } from "../membership/Membership.ts"
import * as Repair from "./Repair.ts"
import type { Hole, State } from "../State.ts"
import type { Append, Commit, Entry, Heartbeat, Index, NodeId, Term } from "../Types.ts"

/** Resets the timers after a message from this term's leader. */
export const noteLeaderContact = (s: State): void => {
  s.contactAt = s.now
  s.electionAt = s.now + s.electionTimeout
  s.repairRounds = 0
}

const refuseAppend = (
  s: State,
  message: { readonly from: NodeId; readonly sentAt: number },
  prevIndex: Index,
  hintIndex: Index,
  hintTerm: Term,
  corrupted: boolean
): void => {
  sendOnceVoteDurable(s, {
    _tag: "AppendReply",
    from: s.id,
    to: message.from,
    term: s.term,
    ok: false,
    index: prevIndex,
    hintIndex,
    hintTerm,
    corrupted,
    wantsSnapshot: false,
    sentAt: message.sentAt,
    supports: s.supports,
    recovering: s.recoverTo > 0
  })
}

/** Acknowledges the log before the hole, and asks for everything from the first missing entry on. */
const refuseForCorruption = (s: State, message: Append | Heartbeat, { firstLost, firstMissing }: Hole): void =>
  refuseAppend(s, message, firstLost - 1, firstMissing - 1, Math.max(0, s.log.termAt(firstMissing - 1)), true)

/**
 * Returns the lowest index that a snapshot from the leader must have to be of use here. An older one would leave a gap
 * before this node's log, or be older than the snapshot on its disk.
 */
export const lowestUsefulSnapshot = (s: State): Index => Math.max(s.log.compactedTo, s.snapshot?.index ?? 0)

/** Asks for a new snapshot, because the bytes of this node's own are lost. The disk accepts none that is older. */
const refuseForSnapshot = (s: State, message: Append | Heartbeat): void => {
  sendOnceVoteDurable(s, {
    _tag: "AppendReply",
    from: s.id,
    to: message.from,
    term: s.term,
    ok: false,
    index: 0,
    hintIndex: lowestUsefulSnapshot(s),
    hintTerm: 0,
    corrupted: false,
    wantsSnapshot: true,
    sentAt: message.sentAt,
    supports: s.supports,
    recovering: s.recoverTo > 0
  })
}

/** Handles AppendEntries: refuses it if the log does not match at `prevIndex`, else stores its entries and commits. */
export const receiveAppend = (s: State, message: Append): void => {
  if (s.installing !== undefined) return
  if (s.needsSnapshot) return refuseForSnapshot(s, message)
  const { log } = s
  const hole = Repair.firstHole(s)
  if (hole !== undefined && message.prevIndex >= hole.firstMissing) return refuseForCorruption(s, message, hole)
  const last = message.prevIndex + message.entries.length
  // Entries below the compacted prefix are committed, and therefore equal.
  if (last <= log.compactedTo) return acknowledge(s, message, log.compactedTo)
  if (message.prevIndex >= log.compactedTo && log.termAt(message.prevIndex) !== message.prevTerm) {
    let at = Math.min(message.prevIndex, log.lastIndex)
    while (at > log.compactedTo && log.termAt(at) > message.prevTerm) at--
    return refuseAppend(s, message, message.prevIndex, at, log.termAt(at), false)
  }
  mergeEntries(s, message.entries)
  Repair.closeHoles(s, last)
  const remainingHole = Repair.firstHole(s)
  s.matchedIndex = Math.max(
    s.matchedIndex,
    remainingHole === undefined ? last : Math.min(last, remainingHole.firstLost - 1)
  )
  Repair.endRecovery(s)
  if (remainingHole === undefined) acknowledge(s, message, last)
  else refuseForCorruption(s, message, remainingHole)
  commitTo(s, Math.min(message.commit, last))
}

/** Appends new entries, replaces corrupted ones, and truncates at the first conflict of terms. */
const mergeEntries = (s: State, entries: ReadonlyArray<Entry>): void => {
  const { log } = s
  for (const entry of entries) {
    if (entry.index <= log.compactedTo) continue
    if (entry.index <= log.lastIndex) {
      const own = log.at(entry.index)
      if (own.kind === "corrupted") {
        Repair.restoreEntry(s, entry)
        continue
      }
      if (own.term === entry.term) continue
      Repair.truncateLogAndHoles(s, entry.index)
    }
    appendToLog(s, entry)
    if (entry.kind === "configuration") useConfiguration(s, entry)
  }
}

/** Puts a configuration in force from its append (4.1). */
export const useConfiguration = (s: State, entry: Entry): void => {
  s.configurations.append(entry.index, decodeConfiguration(entry.data))
  handleNewConfiguration(s)
}

/** Collects one acknowledgement per cycle. It is sent once everything that it covers is durable. */
const acknowledge = (s: State, message: Append, index: Index): void => {
  if (s.ack === undefined || s.ack.to !== message.from) s.ack = { to: message.from, index, sentAt: message.sentAt }
  else {
    s.ack.index = Math.max(s.ack.index, index)
    s.ack.sentAt = Math.max(s.ack.sentAt, message.sentAt)
  }
}

/**
 * Replies to the leader with the collected acknowledgement. The reply is held until its entries are durable. Call it
 * after `takePersistWork`.
 */
export const sendAcknowledgement = (s: State): void => {
  const { ack } = s
  if (ack === undefined || !isLogSubmitted(s)) return
  s.ack = undefined
  sendOnceWritesDurable(s, {
    _tag: "AppendReply",
    from: s.id,
    to: ack.to,
    term: s.term,
    ok: true,
    index: ack.index,
    hintIndex: 0,
    hintTerm: 0,
    corrupted: false,
    wantsSnapshot: false,
    sentAt: ack.sentAt,
    supports: s.supports,
    recovering: s.recoverTo > 0
  })
}

/** Commits as far as the log is known to equal the leader's. A later message tells the rest. */
export const receiveCommit = (s: State, message: Commit): void => {
  if (s.installing === undefined && !s.needsSnapshot) commitTo(s, Math.min(message.commit, s.matchedIndex))
}

/**
 * True if entries that this node has acknowledged to this leader are missing. Its disk was then lost, or replaced by an
 * old copy.
 */
const lacksAcknowledged = (s: State, { match, matchTerm }: Heartbeat): boolean => {
  if (match > s.log.lastIndex) return true
  const own = s.log.termAt(match)
  return matchTerm > 0 && own >= 0 && own !== matchTerm
}

export const receiveHeartbeat = (s: State, message: Heartbeat): void => {
  if (s.installing === undefined) {
    if (s.needsSnapshot) refuseForSnapshot(s, message)
    else if (lacksAcknowledged(s, message)) Repair.reportLostLog(s, message)
    else {
      commitTo(s, Math.min(message.commit, message.match))
      const hole = Repair.firstHole(s)
      // Report the corruption here, too: a leader with nothing to append would not learn of it.
      if (hole !== undefined) refuseForCorruption(s, message, hole)
    }
    Repair.updateRecovery(s, message)
  }
  sendOnceVoteDurable(s, {
    _tag: "HeartbeatReply",
    from: s.id,
    to: message.from,
    term: s.term,
    round: message.round,
    sentAt: message.sentAt,
    supports: s.supports,
    recovering: s.recoverTo > 0
  })
}
