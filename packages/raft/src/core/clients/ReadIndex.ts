/**
 * Serves linearizable reads without a log entry for each (Raft thesis, 6.4). The leader notes its commit index and
 * sends heartbeats. Once a majority has responded, it is certain that it still leads. It serves the reads when it has
 * applied the log up to that index. All reads of a cycle share one round of heartbeats. Before a leader has committed an
 * entry of its own term it does not know the commit index, so reads wait. Followers ask the leader for an index and
 * read from their own state.
 */
import { hasLease } from "./Lease.ts"
import type { Progress } from "../replication/Progress.ts"
import { reachedByQuorum } from "../election/Quorum.ts"
import { sendHeartbeats } from "../replication/Heartbeats.ts"
import type { LeaderRead, ReadRound, State } from "../State.ts"
import type { Index, Read, ReadIndex, ReadIndexReply } from "../Types.ts"

/** Number of reads that have no response yet. */
const waitingReads = (s: State): number => {
  let count = s.newReads.length + s.confirmedReads.length + s.readsToForward.length
  for (const round of s.rounds) count += round.reads.length
  for (const batch of s.batches.values()) count += batch.reads.length
  return count
}

const refuseRead = (s: State, requestId: number): void => void s.reads.push({ requestId, index: undefined })

/** Starts a read of this node's client. */
export const startRead = (s: State, input: Read): void => {
  if (s.failed || waitingReads(s) >= s.limits.maxReads) return refuseRead(s, input.requestId)
  if (s.role === "leader") {
    if (input.mode === "lease" && hasLease(s)) awaitApplied(s, input.requestId, s.commit)
    else s.newReads.push({ requestId: input.requestId, remote: undefined, until: s.now + s.limits.requestTicks })
  } else if (s.leader === undefined) refuseRead(s, input.requestId)
  else s.readsToForward.push(input.requestId)
}

/** A follower asks for one index for a batch of reads. */
export const receiveReadIndex = (s: State, message: ReadIndex): void => {
  const remote = { peer: message.from, batch: message.batch, runId: message.runId }
  const entry: LeaderRead = { requestId: 0, remote, until: s.now + s.limits.requestTicks }
  if (s.role !== "leader" || waitingReads(s) >= s.limits.maxReads) return finishRead(s, entry, 0)
  s.newReads.push(entry)
}

/** Replies to a read with its index; 0 refuses it. */
const finishRead = (s: State, one: LeaderRead, index: Index): void => {
  const { remote } = one
  if (remote !== undefined) {
    const { batch, runId, peer } = remote
    s.messages.push({ _tag: "ReadIndexReply", from: s.id, to: peer, term: s.term, batch, runId, index })
    // The follower can serve its reads only when it knows that `index` is committed, so it must be told immediately.
    const progress = s.progress.get(peer)
    if (progress !== undefined) progress.commitWanted = Math.max(progress.commitWanted, index)
    s.isReplicationDue = true
  } else if (index === 0) refuseRead(s, one.requestId)
  else awaitApplied(s, one.requestId, index)
}

const awaitApplied = (s: State, requestId: number, index: Index): void => {
  s.confirmedReads.push({ requestId, index, until: s.now + s.limits.requestTicks })
}

/** The leader has replied with an index for a batch of reads, or has refused them. */
export const receiveReadIndexReply = (s: State, message: ReadIndexReply): void => {
  if (message.runId !== s.runId) return
  const batch = s.batches.get(message.batch)
  if (batch === undefined) return
  s.batches.delete(message.batch)
  for (const requestId of batch.reads) {
    if (message.index === 0) refuseRead(s, requestId)
    else awaitApplied(s, requestId, message.index)
  }
}

/** Refuses a batch of reads, because its request to the leader was dropped or has timed out. */
export const refuseBatch = (s: State, id: number): void => {
  for (const requestId of s.batches.get(id)?.reads ?? []) refuseRead(s, requestId)
  s.batches.delete(id)
}

/** Ends the cycle. A leader starts one round for its new reads, a follower sends one request for its own. */
export const confirmNewReads = (s: State): void => {
  if (s.role === "leader" && s.newReads.length > 0 && s.commit >= s.termStart) {
    const reads = s.newReads
    s.newReads = []
    s.round++
    // The cast is right, because a leader's `progress` always includes itself.
    ;(s.self as Progress).round = s.round
    s.rounds.push({ round: s.round, index: s.commit, reads })
    sendHeartbeats(s, "voters")
    finishConfirmedRounds(s)
  }
  if (s.readsToForward.length > 0) {
    const batch = ++s.lastBatch
    s.batches.set(batch, { reads: s.readsToForward, until: s.now + s.limits.requestTicks })
    s.readsToForward = []
    if (s.leader !== undefined && s.leader !== s.id) {
      s.messages.push({ _tag: "ReadIndex", from: s.id, to: s.leader, term: s.term, batch, runId: s.runId })
    }
  }
}

/** Finishes the rounds that a majority of every set of voters has acknowledged. */
export const finishConfirmedRounds = (s: State): void => {
  if (s.rounds.length === 0) return
  const reached = reachedByQuorum(s.voterSets, (peer: Progress) => peer.round)
  let done = 0
  while (done < s.rounds.length && (s.rounds[done] as ReadRound).round <= reached) {
    const round = s.rounds[done] as ReadRound
    for (const one of round.reads) finishRead(s, one, round.index)
    done++
  }
  if (done > 0) s.rounds.splice(0, done)
}

/** Replies to the reads whose index has been applied. */
export const replyToAppliedReads = (s: State): void => {
  if (s.confirmedReads.length === 0) return
  const later: typeof s.confirmedReads = []
  for (const one of s.confirmedReads) {
    if (one.index <= s.applied) s.reads.push({ requestId: one.requestId, index: one.index })
    else later.push(one)
  }
  s.confirmedReads = later
}

/** Refuses reads that have no index yet, because this node no longer leads or has lost its leader. */
export const refuseUnconfirmedReads = (s: State): void => {
  for (const one of s.newReads) finishRead(s, one, 0)
  for (const round of s.rounds) for (const one of round.reads) finishRead(s, one, 0)
  s.newReads = []
  s.rounds = []
  for (const requestId of s.readsToForward) refuseRead(s, requestId)
  for (const batch of s.batches.values()) for (const requestId of batch.reads) refuseRead(s, requestId)
  s.readsToForward = []
  s.batches.clear()
}

/** Refuses reads that have timed out. */
export const expireReads = (s: State): void => {
  for (const [id, batch] of s.batches) {
    if (batch.until > s.now) break
    refuseBatch(s, id)
  }
  if (s.newReads.some((one) => one.until <= s.now)) {
    const late = s.newReads.filter((one) => one.until <= s.now)
    s.newReads = s.newReads.filter((one) => one.until > s.now)
    for (const one of late) finishRead(s, one, 0)
  }
  if (s.confirmedReads.some((one) => one.until <= s.now)) {
    for (const one of s.confirmedReads) if (one.until <= s.now) refuseRead(s, one.requestId)
    s.confirmedReads = s.confirmedReads.filter((one) => one.until > s.now)
  }
  while (s.rounds.length > 0 && (s.rounds[0] as ReadRound).reads.every((one) => one.until <= s.now)) {
    for (const one of (s.rounds.shift() as ReadRound).reads) finishRead(s, one, 0)
  }
}
