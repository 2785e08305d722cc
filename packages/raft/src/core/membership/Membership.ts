/**
 * Changes the members of a cluster by joint consensus (Raft thesis, 4.3). A change takes two log entries: first a joint
 * configuration, in which the old and the new voters must both agree, and once that is committed, the new one alone.
 * Each is in force from its append. Only one change runs at a time, and none before the leader has committed an entry
 * of its own term.
 */
import { enterJoint, isJoint, isName, isVoter, leaveJoint, normalConfiguration } from "./Configurations.ts"
import type { Progress } from "../replication/Progress.ts"
import { replicateAll } from "../replication/Replication.ts"
import { appendConfiguration, refuse, awaitEntry } from "../clients/Requests.ts"
import { listPeers, rebuildProgress } from "../election/Role.ts"
import { majority } from "../election/Quorum.ts"
import { isActive, isIdentityPending, type State } from "../State.ts"
import { transferAndStepDown } from "../election/Transfer.ts"
import type { ChangeMembership, Configuration, NodeId, RefusedReason } from "../Types.ts"

/** Handles a new configuration in force, whether by append, truncation or snapshot. */
export const handleNewConfiguration = (s: State): void => {
  const { configuration, index } = s.configurations.inForce
  const removed = !isVoter(configuration, s.id) && !configuration.learners.includes(s.id)
  s.events.push({ _tag: "ConfigurationChanged", index, configuration, removed })
  if (s.role !== "leader") return
  rebuildProgress(s)
  s.configurationPending = true
  s.isReplicationDue = true
}

/** Returns why a change is refused, if it is. */
const refusal = (s: State, input: ChangeMembership): RefusedReason | undefined => {
  const { limits } = s
  const { configuration, index } = s.configurations.inForce
  if (s.role !== "leader") return "NotLeader"
  if (s.transfer !== undefined) return "Transferring"
  if (s.commit < s.termStart) return "NotReady"
  if (isJoint(configuration) || index > s.commit || isIdentityPending(s)) return "ChangeInProgress"
  const voters = new Set(input.voters)
  const learners = new Set(input.learners)
  if (voters.size === 0 || voters.size + learners.size > limits.maxMembers) return "BadConfiguration"
  for (const learner of learners) if (voters.has(learner)) return "BadConfiguration"
  const names = [...voters, ...learners, ...Object.values(input.addresses)]
  if (!names.every(isName)) return "BadConfiguration"
  if (new Set([...configuration.voters, ...voters, ...learners]).size > limits.maxMembers) return "BadConfiguration"
  for (const id of voters) if (castsNoVotes(s, configuration, id)) return "NotCaughtUp"
  return input.force ? undefined : catchUpRefusal(s, configuration, voters)
}

/**
 * True if a node would refuse every vote, because it is still recovering its log. As a voter, it could block the
 * cluster forever: no leader can be elected without it, and only a leader can end its recovery. A new node that has
 * not reported yet counts as recovering.
 */
const castsNoVotes = (s: State, configuration: Configuration, id: NodeId): boolean => {
  if (id === s.id) return s.recoverTo > 0
  const recovering = s.progress.get(id)?.recovering
  return recovering ?? !configuration.voters.includes(id)
}

/** Refuses voters that cannot commit anything yet: the cluster would stop in the middle of the change. */
const catchUpRefusal = (
  s: State,
  configuration: Configuration,
  voters: ReadonlySet<NodeId>
): RefusedReason | undefined => {
  let active = 0
  for (const id of voters) {
    // The cast is right: `refusal` has already refused new voters that the leader does not know.
    const peer = s.progress.get(id) as Progress
    if (isActive(s, peer)) active++
    if (configuration.voters.includes(id)) continue
    if (s.log.lastIndex - peer.match > s.limits.maxCatchUpEntries) return "NotCaughtUp"
  }
  return active < majority(voters.size) ? "NoQuorum" : undefined
}

export const changeMembership = (s: State, input: ChangeMembership): void => {
  const reason = refusal(s, input)
  if (reason !== undefined) return refuse(s, input.requestId, reason)
  const current = s.configurations.inForce.configuration
  const addresses = { ...current.addresses, ...input.addresses }
  const target = normalConfiguration({ ...input, addresses, cluster: current.cluster, lineage: current.lineage })
  const votersStay = JSON.stringify(target.voters) === JSON.stringify(current.voters)
  // If the voters stay the same, learners and addresses can change without a joint step.
  const next = votersStay ? target : enterJoint(current, input)
  const index = appendAndUse(s, next)
  if (isJoint(next)) s.change = { requestId: input.requestId, index }
  else awaitEntry(s, index, s.term, input.requestId)
}

/** Appends a configuration and puts it in force. */
export const appendAndUse = (s: State, configuration: Configuration): number => {
  const index = appendConfiguration(s, configuration)
  s.configurations.append(index, configuration)
  handleNewConfiguration(s)
  return index
}

/**
 * Handles the commit of the configuration in force. Any leader leaves a joint configuration immediately, even if
 * another leader began the change. Removed peers are informed. A leader that is no longer a voter transfers leadership
 * (4.2.2).
 */
const handleCommittedConfiguration = (s: State): void => {
  const { configuration, index } = s.configurations.inForce
  if (isJoint(configuration)) {
    const last = appendAndUse(s, leaveJoint(configuration))
    if (s.change !== undefined) awaitEntry(s, last, s.term, s.change.requestId)
    s.change = undefined
    return
  }
  s.configurationPending = false
  for (const peer of s.peers) {
    if (!peer.isLeaving) continue
    peer.commitWanted = index
    peer.leavingUntil = s.now + s.limits.electionTicks
  }
  if (isVoter(configuration, s.id)) return
  for (const peer of s.peers) peer.commitWanted = index
  replicateAll(s)
  transferAndStepDown(s)
}

/** Runs after each input. Continues a membership change once its configuration is committed. */
export const continueMembershipChange = (s: State): void => {
  if (s.role !== "leader" || s.commit < s.termStart) return
  if (s.configurations.inForce.index <= s.commit) handleCommittedConfiguration(s)
}

/** Stops replicating to removed peers that know of their removal, or whose time is up. */
export const forgetRemovedPeers = (s: State): void => {
  const { index } = s.configurations.inForce
  for (const peer of s.peers) {
    if (!peer.isLeaving) continue
    if (s.now >= peer.leavingUntil || (s.commit >= index && peer.match >= index && peer.commitSent >= index)) {
      s.progress.delete(peer.id)
      listPeers(s)
    }
  }
}
