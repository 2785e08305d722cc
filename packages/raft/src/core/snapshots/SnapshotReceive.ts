/**
 * Receives a snapshot from the leader (Raft paper, figure 13). Its chunks go to the driver in order, and are
 * acknowledged once the disk has taken them. So the leader sends no faster than this disk stores. After the last one,
 * the driver installs the snapshot in one durable step. Until it has reported that, this node appends nothing, casts no
 * votes and does not campaign.
 */
import { sendOnceVoteDurable } from "../replication/Persistence.ts"
import { lowestUsefulSnapshot } from "../replication/Follower.ts"
import { invariant } from "../invariant.ts"
import { handleNewConfiguration } from "../membership/Membership.ts"
import { isLost, firstHole, giveUpLog, removeInstalledHoles } from "../replication/Repair.ts"
import { replyBySnapshot } from "../clients/Requests.ts"
import type { IncomingSnapshot, State } from "../State.ts"
import type { Index, NodeId, ChunkStored, SnapshotMeta, SnapshotChunk } from "../Types.ts"

const reply = (s: State, to: NodeId, index: Index, offset: number, installed: boolean, sentAt: number): void => {
  sendOnceVoteDurable(s, { _tag: "SnapshotReply", from: s.id, to, term: s.term, index, offset, installed, sentAt })
}

/** True if the snapshot adds nothing: this node already has everything in it, and can read it. */
const isOld = (s: State, meta: SnapshotMeta): boolean => {
  if (s.needsSnapshot) return meta.index < lowestUsefulSnapshot(s)
  const hole = firstHole(s)
  return meta.index <= s.commit && (hole === undefined || hole.firstLost > meta.index)
}

export const receiveSnapshotChunk = (s: State, message: SnapshotChunk): void => {
  if (s.installing !== undefined) return
  const { meta } = message
  if (isOld(s, meta)) {
    s.incomingSnapshot = undefined
    return reply(s, message.from, meta.index, 0, !s.needsSnapshot, message.sentAt)
  }
  const { data, from, offset, sentAt } = message
  const isSame = s.incomingSnapshot?.meta.index === meta.index && s.incomingSnapshot.meta.term === meta.term
  if (!isSame || offset === 0) s.incomingSnapshot = { meta, from, offset: 0, reportedOffset: 0, sentAt }
  const incoming = s.incomingSnapshot as IncomingSnapshot
  incoming.sentAt = sentAt
  if (offset !== incoming.offset) return requestFrom(s, incoming, incoming.offset)
  s.chunks.push({ meta, offset, data })
  incoming.offset += data.length
  if (!message.done) return
  const term = s.log.termAt(meta.index)
  const isEntryLost = isLost(s, meta.index)
  const keepLog = meta.index <= s.log.lastIndex && term === meta.term && !isEntryLost
  if (isEntryLost) giveUpLog(s)
  s.installing = { meta, keepLog, from, sentAt }
  s.install = { meta, keepLog }
}

/** Tells the leader which byte this node needs next. */
const requestFrom = (s: State, incoming: IncomingSnapshot, offset: number): void => {
  incoming.reportedOffset = offset
  reply(s, incoming.from, incoming.meta.index, offset, false, incoming.sentAt)
}

/** The disk has taken a chunk. The last one is not acknowledged before the install, because that may fail. */
export const chunkStored = (s: State, { end, index }: ChunkStored): void => {
  const incoming = s.incomingSnapshot
  if (incoming === undefined || incoming.meta.index !== index) return
  const stored = Math.min(end, incoming.offset)
  if (stored > incoming.reportedOffset && stored < incoming.meta.bytes) requestFrom(s, incoming, stored)
}

/** Returns the install in progress, which must be that of `index`. */
const installingOf = ({ installing }: State, index: Index): NonNullable<State["installing"]> => {
  invariant(
    installing !== undefined && installing.meta.index === index,
    "only an install that was asked for is reported",
    () => `${index}`
  )
  return installing
}

/** The snapshot is installed: it is durable, and the state machine is restored from it. */
export const snapshotInstalled = (s: State, index: Index): void => {
  const installing = installingOf(s, index)
  const { keepLog, meta } = installing
  s.installing = undefined
  s.incomingSnapshot = undefined
  if (keepLog) {
    s.log.compactTo(index)
    s.log.compactedTerm = meta.term
    if (s.log.lastIndex === index) s.log.lastTerm = meta.term
    s.durable = Math.max(s.durable, index)
  } else {
    s.log.reset(index, meta.term)
    s.durable = index
    s.dirtyFrom = Infinity
    for (const write of s.writes) write.lastIndex = index
  }
  s.submittedIndex = Math.max(keepLog ? s.submittedIndex : 0, index)
  removeInstalledHoles(s, index, keepLog)
  s.needsSnapshot = false
  s.configurations.install({ index: meta.configurationIndex, configuration: meta.configuration }, index, keepLog)
  handleNewConfiguration(s)
  s.snapshot = meta
  s.bytesSinceSnapshot = 0
  s.keptBytes = 0
  // If the log was dropped because of corruption, the commit index may have been beyond the snapshot, and goes back
  // here. The node does not vote until the leader has sent those entries again (`recoverTo`).
  s.commit = keepLog ? Math.max(s.commit, index) : index
  s.applied = index
  s.matchedIndex = Math.max(s.matchedIndex, index)
  s.requestedSnapshot = 0
  replyBySnapshot(s, index, meta.term)
  reply(s, installing.from, index, meta.bytes, true, installing.sentAt)
}

/** Received bytes were incomplete or corrupted. Nothing has changed. The next chunk restarts the transfer. */
export const installFailed = (s: State, index: Index): void => {
  // Only checks the invariant that this install was in progress.
  installingOf(s, index)
  s.installing = undefined
  s.incomingSnapshot = undefined
}
