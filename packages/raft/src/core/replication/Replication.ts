/**
 * Sends the leader's log entries to the other nodes, and handles their responses (Raft paper, 5.3; thesis, 10.2). The
 * leader first processes everything that has arrived, then builds the appends for all of it. It sends them without
 * waiting for earlier responses, within a limit of messages and bytes per peer.
 *
 * A *peer* is another member, with what the leader knows of it (`Progress.ts`). A *probe* is a single append that finds
 * out up to where the two logs agree.
 */
import { advanceCommit } from "./Commit.ts"
import { ENTRY_OVERHEAD_BYTES, TERM_UNKNOWN } from "./Log.ts"
import type { Progress } from "./Progress.ts"
import { finishConfirmedRounds } from "../clients/ReadIndex.ts"
import { appendConfiguration, appendNoop } from "../clients/Requests.ts"
import { resendChunks, sendSnapshot, requestChunks } from "../snapshots/SnapshotSend.ts"
import { isActive, type State } from "../State.ts"
import { continueTransfer } from "../election/Transfer.ts"
import { membersOf } from "../membership/Configurations.ts"
import type { AppendReply, Entry, HeartbeatReply, Index, Term } from "../Types.ts"

/** Appends a new leader's first entry. The next appends send it, which also announces the leader to its peers. */
export const startTerm = (s: State): void => {
  const { configuration } = s.configurations.inForce
  if (configuration.lineage !== undefined || s.newIdentity === undefined) return void (s.termStart = appendNoop(s))
  // The first leader proposes the identity of its cluster: see `Identity.ts`.
  const withIdentity = { ...configuration, lineage: { identity: s.newIdentity, founders: membersOf(configuration) } }
  s.termStart = appendConfiguration(s, withIdentity)
  s.configurations.append(s.termStart, withIdentity)
}

const entriesBytes = (entries: ReadonlyArray<Entry>): number => {
  let bytes = 0
  for (const entry of entries) bytes += entry.data.length + ENTRY_OVERHEAD_BYTES
  return bytes
}

const sendAppend = (s: State, peer: Progress, prevIndex: Index, entries: ReadonlyArray<Entry>): void => {
  s.messages.push({
    _tag: "Append",
    from: s.id,
    to: peer.id,
    term: s.term,
    prevIndex,
    prevTerm: s.log.termAt(prevIndex),
    entries,
    commit: s.commit,
    sentAt: s.now
  })
  peer.appendedAt = s.now
  peer.commitSent = s.commit
}

const replicateTo = (s: State, peer: Progress): void => {
  const { limits, log } = s
  peer.checkInvariant()
  if (peer.state === "snapshot") return
  if (peer.minSnapshotIndex > 0 || peer.next <= log.compactedTo || log.termAt(peer.next - 1) === TERM_UNKNOWN)
    return sendSnapshot(s, peer)
  if (peer.state === "probe") {
    if (peer.isProbing) return
    peer.isProbing = true
    sendAppend(s, peer, peer.next - 1, log.slice(peer.next, limits.maxAppendEntries, limits.maxAppendBytes))
    return
  }
  while (
    peer.next <= log.lastIndex &&
    peer.inflightMessages < limits.windowMessages &&
    (peer.inflightBytes < limits.windowBytes || peer.inflightMessages === 0)
  ) {
    const entries = log.slice(peer.next, limits.maxAppendEntries, limits.maxAppendBytes)
    sendAppend(s, peer, peer.next - 1, entries)
    peer.recordAppend((entries[entries.length - 1] as Entry).index, entriesBytes(entries))
  }
  // A client at that peer waits for an entry that is now committed. Send the commit index without waiting.
  const isWanted = s.announceCommits || peer.commitSent < peer.commitWanted
  if (isWanted && s.commit > peer.commitSent) {
    s.messages.push({ _tag: "Commit", from: s.id, to: peer.id, term: s.term, commit: s.commit })
    peer.commitSent = s.commit
  }
}

/** Sends each peer all entries and snapshots that its state and window allow. */
export const replicateAll = (s: State): void => {
  s.isReplicationDue = false
  for (const peer of s.peers) replicateTo(s, peer)
}

const noteReply = (s: State, peer: Progress, message: AppendReply | HeartbeatReply): void => {
  // What was sent while the peer was unreachable is probably lost.
  if (peer.transfer !== undefined && !isActive(s, peer)) resendChunks(s, peer)
  peer.heardAt = s.now
  peer.ackedSentAt = Math.max(peer.ackedSentAt, message.sentAt)
  peer.supports = message.supports
  peer.recovering = message.recovering
}

/**
 * The last index, at most `index`, whose term is at most `term`. The logs agree at most up to there (back-off, 5.3).
 */
export const lastPossibleMatch = (s: State, index: Index, term: Term): Index => {
  let at = Math.min(index, s.log.lastIndex)
  while (at > s.log.compactedTo && s.log.termAt(at) > term) at--
  return at
}

export const receiveAppendReply = (s: State, message: AppendReply): void => {
  const peer = s.progress.get(message.from)
  if (peer === undefined) return
  noteReply(s, peer, message)
  const wasReplicating = peer.state === "replicate"
  const wasDue = s.isReplicationDue
  s.isReplicationDue = true
  if (message.wantsSnapshot) return replacePeerSnapshot(s, peer, message.hintIndex)
  if (message.corrupted) return handleCorruptedPeer(s, peer, message)
  if (!message.ok) return handleRefusal(s, peer, message)
  if (message.index > s.log.lastIndex) return
  const hasAdvanced = peer.acknowledge(message.index)
  if (peer.state === "probe") peer.becomeReplicate()
  else if (peer.state === "snapshot" && peer.match >= s.log.compactedTo && peer.minSnapshotIndex === 0)
    peer.becomeProbe(peer.match + 1)
  if (!hasAdvanced) return
  if (advanceCommit(s) || s.transfer !== undefined) continueTransfer(s)
  // The response commits nothing new, and the peer was sent the whole log. So there is nothing to send. With three
  // nodes, every second response is like that.
  else if (wasReplicating && peer.next > s.log.lastIndex) s.isReplicationDue = wasDue
}

/**
 * Handles a peer that has lost entries. It may have received all of this leader's log again, and still have a hole
 * beyond that. The missing entries there might be of this leader's term, so the peer must not simply truncate them. The
 * leader then appends a no-op. Each no-op fills one more index, until the peer's hole is closed.
 */
const handleCorruptedPeer = (s: State, peer: Progress, message: AppendReply): void => {
  const { lastIndex, lastTerm } = s.log
  peer.handleLoss(message.index, message.hintIndex, lastIndex, message.sentAt < peer.appendedAt)
  if (message.hintIndex === lastIndex && message.hintTerm === lastTerm && s.transfer === undefined) appendNoop(s)
}

const handleRefusal = (s: State, peer: Progress, message: AppendReply): void => {
  if (peer.state === "snapshot" || message.index <= peer.match) return
  if (peer.state === "replicate") return peer.becomeProbe(peer.match + 1)
  // A response to an older probe does not apply to the current one.
  if (message.index !== peer.next - 1) return
  peer.becomeProbe(Math.min(message.index, lastPossibleMatch(s, message.hintIndex, message.hintTerm) + 1))
}

/**
 * The peer cannot read its own snapshot, and needs one from the leader. That must reach at least the index `atLeast`,
 * where the peer's log begins.
 */
const replacePeerSnapshot = (s: State, peer: Progress, atLeast: Index): void => {
  peer.minSnapshotIndex = Math.max(1, atLeast)
  if (peer.transfer !== undefined && peer.transfer.meta.index >= peer.minSnapshotIndex) return
  peer.becomeProbe(peer.match + 1)
  sendSnapshot(s, peer)
}

export const receiveHeartbeatReply = (s: State, message: HeartbeatReply): void => {
  const peer = s.progress.get(message.from)
  if (peer === undefined) return
  noteReply(s, peer, message)
  if (peer.state === "probe") {
    if (message.sentAt > peer.appendedAt) {
      peer.isProbing = false
      s.isReplicationDue = true
    }
  } else if (peer.state === "replicate" && peer.match < peer.next - 1 && message.sentAt > peer.appendedAt) {
    // The peer has acknowledged a heartbeat that was sent after the last appends, but not these appends. They may be
    // lost. An empty append finds that out, and costs little if they are only slow.
    if (peer.next - 1 >= s.log.compactedTo) sendAppend(s, peer, peer.next - 1, [])
  } else if (peer.state === "snapshot") requestChunks(s, peer)
  if (message.round > peer.round) {
    peer.round = message.round
    finishConfirmedRounds(s)
  }
}
