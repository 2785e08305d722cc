/**
 * Transfers leadership to another node (Raft thesis, 3.10). The leader stops accepting proposals, brings the target up
 * to date, and asks it to campaign immediately. From then on its lease is void, because the target may win without
 * waiting for it.
 */
import { isVoter } from "../membership/Configurations.ts"
import type { Progress } from "../replication/Progress.ts"
import { refuse } from "../clients/Requests.ts"
import { becomeFollower } from "./Role.ts"
import { isActive, type State } from "../State.ts"
import type { NodeId, Transfer } from "../Types.ts"

/** The most up-to-date active voter of the new set. The lowest id wins a tie. */
const bestVoter = (s: State): Progress | undefined => {
  let best: Progress | undefined
  for (const id of s.configurations.inForce.configuration.voters) {
    const peer = s.progress.get(id)
    if (peer === undefined || peer === s.self || !isActive(s, peer)) continue
    if (best === undefined || peer.match > best.match) best = peer
  }
  return best
}

export const transferLeadership = (s: State, input: Transfer): void => {
  if (s.role !== "leader") return refuse(s, input.requestId, "NotLeader")
  const to = input.to ?? bestVoter(s)?.id
  if (to === undefined || to === s.id || !isVoter(s.configurations.inForce.configuration, to)) {
    return refuse(s, input.requestId, "BadTarget")
  }
  if (s.transfer !== undefined && s.transfer.to !== to) return refuse(s, input.requestId, "Transferring")
  if (s.transfer !== undefined) {
    s.transfer.requestIds.push(input.requestId)
    return
  }
  s.transfer = { to, requestIds: [input.requestId], until: s.now + s.limits.transferTicks, sent: false }
  s.isReplicationDue = true
  continueTransfer(s)
}

const sendTimeoutNow = (s: State, to: NodeId): void => {
  s.isLeaseVoid = true
  s.messages.push({ _tag: "TimeoutNow", from: s.id, to, term: s.term })
}

/** Asks the target to campaign once it has the whole log. Repeated with every heartbeat, in case it was lost. */
export const continueTransfer = (s: State): void => {
  if (s.transfer === undefined || s.transfer.sent) return
  const peer = s.progress.get(s.transfer.to)
  if (peer === undefined || peer.match !== s.log.lastIndex) return
  s.transfer.sent = true
  sendTimeoutNow(s, s.transfer.to)
}

/** On timeout, proposals are accepted again. The lease stays void, because the request may still arrive. */
export const expireTransfers = (s: State): void => {
  if (s.transfer !== undefined && s.now >= s.transfer.until) {
    for (const requestId of s.transfer.requestIds) s.replies.push({ _tag: "TransferTimedOut", requestId })
    s.transfer = undefined
  }
  if (s.pendingTransfers !== undefined && s.now >= s.pendingTransfers.until) {
    for (const requestId of s.pendingTransfers.requestIds) s.replies.push({ _tag: "TransferTimedOut", requestId })
    s.pendingTransfers = undefined
  }
}

/** A leader that must stop leading (hung or failed disk, removed) transfers leadership and steps down. */
export const transferAndStepDown = (s: State): void => {
  const best = bestVoter(s)
  if (best !== undefined) sendTimeoutNow(s, best.id)
  becomeFollower(s, s.term, undefined)
}
