/**
 * Tracks the requests of this node's clients, from the proposal to the reply. A waiting request is identified by index
 * AND term, so another leader's entry at the same index does not complete it. A truncated entry is not lost yet,
 * because a later leader may still have it. So the response waits until its index or an entry of a later term is
 * committed.
 *
 * The leader appends a proposal to its log. A follower *forwards* it to the leader, learns its index from the reply,
 * and then waits for that entry like the leader does.
 */
import { decodeNumber, encodeConfiguration } from "../membership/Configurations.ts"
import { isWellFormed } from "../encoding/EntryCodec.ts"
import { appendToLog } from "../replication/Persistence.ts"
import { ENTRY_OVERHEAD_BYTES, noData, TERM_UNKNOWN } from "../replication/Log.ts"
import { isIdentityPending, type State, type WaitingRequest } from "../State.ts"
import type {
  Configuration,
  Entry,
  Forward,
  ForwardReply,
  Index,
  NodeId,
  Proposal,
  Propose,
  RefusedReason,
  Term
} from "../Types.ts"

export const refuse = (s: State, requestId: number, reason: RefusedReason): void => {
  s.replies.push({ _tag: "Refused", requestId, reason, leader: s.leader })
}

/** Returns the reason if every leader would refuse this proposal. */
const permanentRefusal = (s: State, proposal: Proposal): RefusedReason | undefined => {
  if (!isWellFormed(proposal)) return "Malformed"
  return proposal.data.length > s.limits.maxCommandBytes ? "TooLarge" : undefined
}

/** Returns why this leader refuses a proposal now, if it does. */
const currentRefusal = (s: State, proposal: Proposal): RefusedReason | undefined => {
  const { limits } = s
  if (s.transfer !== undefined) return "Transferring"
  if (isIdentityPending(s)) return "NotReady"
  const bytes = proposal.data.length
  if (s.log.lastIndex - s.commit >= limits.maxUncommittedEntries) return "Busy"
  if (s.uncommittedBytes > 0 && s.uncommittedBytes + bytes > limits.maxUncommittedBytes) return "Busy"
  return proposal.kind === "version" ? versionRefusal(s, proposal.data) : undefined
}

/** Identifies a command of a session. */
export const commandKey = ({ sequence, session }: Proposal | Entry): string => `${session}/${sequence}`

/**
 * Appends a proposal at the leader, a long command as consecutive fragments. Returns the index of the last entry. If
 * the client retries a command that is not committed yet, returns the index of the first copy. Otherwise a slow cluster
 * would get more and more copies, and become slower.
 */
const appendProposal = (s: State, proposal: Proposal): Index => {
  if (proposal.kind !== "command" || proposal.session === 0) return appendFragments(s, proposal)
  const key = commandKey(proposal)
  const index = s.openCommands.get(key) ?? appendFragments(s, proposal)
  s.openCommands.set(key, index)
  return index
}

const appendFragments = (s: State, proposal: Proposal): Index => {
  const max = s.limits.maxEntryBytes
  let { data } = proposal
  if (proposal.kind === "command") {
    while (data.length > max) {
      appendEntry(s, "fragment", 0, 0, 0, data.subarray(0, max))
      data = data.subarray(max)
    }
  }
  return appendEntry(s, proposal.kind, proposal.session, proposal.sequence, proposal.resolved, data)
}

const appendEntry = (
  s: State,
  kind: "fragment" | Proposal["kind"],
  session: number,
  sequence: number,
  resolved: number,
  data: Uint8Array
): Index => {
  const index = s.log.lastIndex + 1
  appendToLog(s, { index, term: s.term, kind, session, sequence, resolved, data })
  s.uncommittedBytes += data.length + ENTRY_OVERHEAD_BYTES
  s.isReplicationDue = true
  return index
}

/** Appends a configuration entry. It is in force from now on. */
export const appendConfiguration = (s: State, configuration: Configuration): Index => {
  const index = s.log.lastIndex + 1
  const data = encodeConfiguration(configuration)
  appendToLog(s, { index, term: s.term, kind: "configuration", session: 0, sequence: 0, resolved: 0, data })
  s.uncommittedBytes += data.length + ENTRY_OVERHEAD_BYTES
  s.isReplicationDue = true
  return index
}

/** Appends a no-op, the first entry of a term (section 8). */
export const appendNoop = (s: State): Index => {
  const index = s.log.lastIndex + 1
  appendToLog(s, { index, term: s.term, kind: "noop", session: 0, sequence: 0, resolved: 0, data: noData })
  s.isReplicationDue = true
  return index
}

export const propose = (s: State, { atAppend = false, proposal, requestId }: Propose): void => {
  if (s.failed) return refuse(s, requestId, "Failed")
  if (s.requests.length + s.forwards.size >= s.limits.maxRequests) return refuse(s, requestId, "Busy")
  const reason = permanentRefusal(s, proposal) ?? (s.role === "leader" ? currentRefusal(s, proposal) : undefined)
  if (reason !== undefined) return refuse(s, requestId, reason)
  if (s.role === "leader") return handleAppended(s, appendProposal(s, proposal), s.term, requestId, atAppend)
  if (s.leader === undefined) return refuse(s, requestId, "NotLeader")
  const bytes = proposal.data.length + ENTRY_OVERHEAD_BYTES
  if (s.forwardBytes > 0 && s.forwardBytes + bytes > s.limits.maxUncommittedBytes) return refuse(s, requestId, "Busy")
  s.forwards.set(requestId, { term: s.term, until: s.now + s.limits.requestTicks, bytes, atAppend })
  s.forwardBytes += bytes
  s.messages.push({ _tag: "Forward", from: s.id, to: s.leader, term: s.term, requestId, runId: s.runId, proposal })
}

/** Returns false if the forwarded proposal has already ended. */
const removeForward = (s: State, requestId: number): boolean => {
  s.forwardBytes -= s.forwards.get(requestId)?.bytes ?? 0
  return s.forwards.delete(requestId)
}

/**
 * The transport has dropped the proposal, so it is certain that no leader has it. It is refused with `NotLeader`, so
 * that the caller retries it, perhaps with a new leader.
 */
export const forwardDropped = (s: State, { requestId }: Forward): void => {
  if (removeForward(s, requestId)) refuse(s, requestId, "NotLeader")
}

/**
 * Handles a follower's proposal. The reply has its index; the follower replies to its client after applying the entry.
 */
export const receiveForward = (s: State, message: Forward): void => {
  const reason =
    s.role === "leader" ? (permanentRefusal(s, message.proposal) ?? currentRefusal(s, message.proposal)) : "NotLeader"
  const index = reason === undefined ? appendProposal(s, message.proposal) : 0
  if (reason === undefined) {
    const peer = s.progress.get(message.from)
    if (peer !== undefined) peer.commitWanted = index
  }
  s.messages.push({
    _tag: "ForwardReply",
    from: s.id,
    to: message.from,
    term: s.term,
    requestId: message.requestId,
    runId: message.runId,
    index,
    entryTerm: s.term,
    refused: reason
  })
}

export const receiveForwardReply = (s: State, message: ForwardReply): void => {
  const atAppend = s.forwards.get(message.requestId)?.atAppend === true
  if (message.runId !== s.runId || !removeForward(s, message.requestId)) return
  if (message.refused !== undefined) return refuse(s, message.requestId, message.refused)
  handleAppended(s, message.index, message.entryTerm, message.requestId, atAppend)
}

/** The leader has the proposal in its log. With `atAppend`, replies immediately. Otherwise waits for the commit. */
const handleAppended = (s: State, index: Index, term: Term, requestId: number, atAppend: boolean): void => {
  if (atAppend) s.replies.push({ _tag: "Appended", requestId, index, term })
  else awaitCommit(s, index, term, requestId)
}

/** Waits for (index, term). The list is sorted by term, then by index, which is the order in which requests end. */
export const awaitEntry = (s: State, index: Index, term: Term, requestId: number): void => {
  const { requests } = s
  let at = requests.length
  while (at > 0 && isAfter(requests.at(at - 1), index, term)) at--
  if (at === requests.length) requests.push({ index, term, requestId })
  else requests.insert(at, { index, term, requestId })
}

const isAfter = (request: WaitingRequest, index: Index, term: Term): boolean =>
  request.term > term || (request.term === term && request.index > index)

/** Lets a request wait for its entry. Replies immediately if the entry at that index has been applied already. */
const awaitCommit = (s: State, index: Index, term: Term, requestId: number): void => {
  if (index <= s.applied) return reply(s, index, term, s.log.termAt(index), requestId)
  awaitEntry(s, index, term, requestId)
}

const reply = (s: State, index: Index, term: Term, committedTerm: Term, requestId: number): void => {
  if (committedTerm < 0) s.replies.push({ _tag: "Unknown", requestId })
  else s.replies.push({ _tag: committedTerm === term ? "Committed" : "Superseded", requestId, index, term })
}

/**
 * Called when the entry at `index` with this term is committed. Replies to all requests whose outcome that decides.
 * These are the requests up to `index`, and also all requests of earlier terms. Terms never decrease along a log, so
 * their entries can no longer be committed at a higher index. They end now, because on an idle cluster the log might
 * never reach their index.
 */
export const replyToCommitted = (s: State, index: Index, term: Term): void => replyUpTo(s, index, term, term)

/**
 * A snapshot has replaced the log up to (index, term). The requests up to there end as `Unknown`, because the snapshot
 * does not tell which entries it contains.
 */
export const replyBySnapshot = (s: State, index: Index, term: Term): void => replyUpTo(s, index, term, TERM_UNKNOWN)

const replyUpTo = (s: State, index: Index, term: Term, termUpToIndex: Term): void => {
  const { requests } = s
  for (let one = requests.first; one !== undefined && (one.term < term || one.index <= index); one = requests.first) {
    reply(s, one.index, one.term, one.index <= index ? termUpToIndex : term, one.requestId)
    requests.drop()
  }
}

/** Gives up a forwarded proposal. The leader may have appended it. */
const abandonForward = (s: State, requestId: number): void => {
  removeForward(s, requestId)
  s.replies.push({ _tag: "Unknown", requestId })
}

/** Gives up forwards that have timed out. */
export const expireForwards = (s: State): void => {
  for (const [requestId, { until }] of s.forwards) {
    if (until > s.now) break
    abandonForward(s, requestId)
  }
}

/** A new leader is known. Gives up what was forwarded to earlier ones, because a deposed leader rarely replies. */
export const abandonStaleForwards = (s: State): void => {
  for (const [requestId, { term }] of s.forwards) {
    if (term === s.term) continue
    abandonForward(s, requestId)
  }
}

/** Ends a membership change whose last entry this node has not appended. Another leader may still finish it. */
export const abandonChange = (s: State): void => {
  if (s.change === undefined) return
  s.replies.push({ _tag: "Unknown", requestId: s.change.requestId })
  s.change = undefined
}

export const replyToTransfers = (s: State, leader: NodeId): void => {
  if (s.pendingTransfers === undefined || leader === s.id) return
  for (const requestId of s.pendingTransfers.requestIds) s.replies.push({ _tag: "Transferred", requestId, leader })
  s.pendingTransfers = undefined
}

/** Replies to every open request when the node stops. */
export const endAllRequests = (s: State): void => {
  // This ends every request that waits for an entry as `Unknown`.
  replyBySnapshot(s, Infinity, Infinity)
  for (const requestId of s.forwards.keys()) s.replies.push({ _tag: "Unknown", requestId })
  s.forwards.clear()
  s.forwardBytes = 0
  abandonChange(s)
  const transfers = [...(s.transfer?.requestIds ?? []), ...(s.pendingTransfers?.requestIds ?? [])]
  for (const requestId of transfers) s.replies.push({ _tag: "TransferTimedOut", requestId })
  s.transfer = undefined
  s.pendingTransfers = undefined
}

/** Refuses a new code version until every member has reported that it can apply it. A member that cannot would stop. */
const versionRefusal = (s: State, data: Uint8Array): RefusedReason | undefined => {
  const version = decodeNumber(data)
  for (const peer of s.progress.values()) {
    if (!peer.isLeaving && peer.supports < version) return "VersionUnsupported"
  }
  return undefined
}
