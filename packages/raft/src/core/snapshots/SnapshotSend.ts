/**
 * Sends a snapshot to a node that needs log entries which the leader has dropped (Raft paper, section 7). Several
 * chunks are in flight, within the limits for appends. The peer takes them in order only, so after a loss they are sent
 * again from there. The driver reads the bytes. Its response may come late.
 */
import { advanceCommit } from "../replication/Commit.ts"
import type { Progress, SnapshotTransfer } from "../replication/Progress.ts"
import { appendNoop } from "../clients/Requests.ts"
import type { State } from "../State.ts"
import type { Index, ChunkRead, SnapshotChunk, SnapshotReply } from "../Types.ts"

/** The backoff between two retries grows up to `snapshotRetryTicks` times 2 to this power. */
const MAX_DOUBLINGS = 3

/** Starts a transfer of the newest snapshot. If it does not reach far enough, requests a new one and retries later. */
export const sendSnapshot = (s: State, peer: Progress): void => {
  const meta = s.snapshot
  if (meta === undefined || meta.index < peer.minSnapshotIndex || meta.index < s.log.compactedTo) {
    s.isCompactionRequested = true
    return
  }
  peer.becomeSnapshot(meta, s.now)
  requestChunks(s, peer)
}

/** Requests as many chunks as the window allows. */
export const requestChunks = (s: State, { id, transfer }: Progress): void => {
  if (transfer === undefined) return
  const { snapshotChunkBytes, windowBytes, windowMessages } = s.limits
  const window = Math.max(snapshotChunkBytes, Math.min(windowBytes, windowMessages * snapshotChunkBytes))
  const { acknowledgedOffset, meta } = transfer
  while (
    transfer.requestedOffset < meta.bytes &&
    transfer.requestedOffset + snapshotChunkBytes <= acknowledgedOffset + window
  ) {
    const length = Math.min(snapshotChunkBytes, meta.bytes - transfer.requestedOffset)
    s.chunkReads.push({ to: id, meta, offset: transfer.requestedOffset, length })
    transfer.requestedOffset += length
    transfer.chunksBeingRead++
  }
}

/** Continues at `offset`, because the chunks after it are lost. */
const resendFrom = (s: State, transfer: SnapshotTransfer, offset: number): void => {
  transfer.acknowledgedOffset = Math.min(transfer.acknowledgedOffset, offset)
  transfer.sentOffset = offset
  transfer.requestedOffset = offset
  transfer.progressAt = s.now
}

/**
 * The leader can't read its newest snapshot, so it must make a newer one for the peer. A newer snapshot needs a later
 * entry, so this appends a no-op if the log ends at the old snapshot.
 */
const replaceUnreadable = (s: State, peer: Progress, index: Index): void => {
  peer.minSnapshotIndex = index + 1
  if (s.log.lastIndex === index && s.transfer === undefined) appendNoop(s)
}

/** The driver has read a chunk, or that snapshot no longer exists or is corrupted. */
export const sendChunk = (s: State, input: ChunkRead): void => {
  const peer = s.progress.get(input.to)
  const transfer = peer?.transfer
  if (peer === undefined || transfer === undefined || transfer.meta.index !== input.index) return
  transfer.chunksBeingRead--
  if (input.data === undefined) {
    if (transfer.meta.index === s.snapshot?.index) replaceUnreadable(s, peer, transfer.meta.index)
    peer.becomeProbe(peer.match + 1)
    s.isReplicationDue = true
    return
  }
  // The transfer has gone back to resend chunks since this one was asked for. It will be read again when it is due.
  if (transfer.sentOffset !== input.offset) return
  const { meta, sentOffset: offset } = transfer
  transfer.sentOffset += input.data.length
  transfer.progressAt = s.now
  s.messages.push({
    _tag: "SnapshotChunk",
    from: s.id,
    to: peer.id,
    term: s.term,
    meta,
    offset,
    data: input.data,
    done: transfer.sentOffset >= meta.bytes,
    sentAt: s.now
  })
}

export const receiveSnapshotReply = (s: State, message: SnapshotReply): void => {
  const peer = s.progress.get(message.from)
  if (peer === undefined) return
  peer.heardAt = s.now
  peer.ackedSentAt = Math.max(peer.ackedSentAt, message.sentAt)
  const { transfer } = peer
  if (transfer === undefined || transfer.meta.index !== message.index) return
  s.isReplicationDue = true
  if (message.installed) {
    peer.minSnapshotIndex = 0
    const hasAdvanced = peer.acknowledge(message.index)
    peer.becomeProbe(peer.match + 1)
    if (hasAdvanced) advanceCommit(s)
    return
  }
  if (message.offset > transfer.acknowledgedOffset) {
    transfer.acknowledgedOffset = message.offset
    transfer.sentOffset = Math.max(transfer.sentOffset, message.offset)
    transfer.requestedOffset = Math.max(transfer.requestedOffset, message.offset)
    transfer.progressAt = s.now
    transfer.retries = 0
  } else if (message.sentAt > transfer.retriedAt) {
    resendFrom(s, transfer, message.offset)
    transfer.retriedAt = s.now
  }
  requestChunks(s, peer)
}

/** The transport had no capacity for a chunk. Continues there after the peer's next response. */
export const resendDropped = (s: State, message: SnapshotChunk): void => {
  const transfer = s.progress.get(message.to)?.transfer
  if (transfer === undefined || transfer.meta.index !== message.meta.index || message.offset >= transfer.sentOffset)
    return
  resendFrom(s, transfer, message.offset)
}

/** Sends chunks again that were not acknowledged in time. */
export const resendLateChunks = (s: State): void => {
  for (const peer of s.peers) {
    const { transfer } = peer
    if (transfer === undefined || transfer.chunksBeingRead > 0) continue
    if (s.now - transfer.progressAt < s.limits.snapshotRetryTicks * 2 ** Math.min(transfer.retries, MAX_DOUBLINGS))
      continue
    transfer.retries++
    resendChunks(s, peer)
  }
}

/** Sends everything again that the peer has not acknowledged, because the connection was lost. */
export const resendChunks = (s: State, peer: Progress): void => {
  if (peer.transfer === undefined) return
  resendFrom(s, peer.transfer, peer.transfer.acknowledgedOffset)
  requestChunks(s, peer)
}
