/**
 * Gives a Raft cluster a random identity, and keeps the nodes of other clusters out. Raft takes two entries with the
 * same index and term to be equal. That holds only within one cluster, so without an identity a node could mix the logs
 * of two clusters.
 *
 * The first entry of the first leader proposes the identity (`startTerm`). Like any entry it may be lost, and the next
 * leader then proposes another. Once it is committed, a second configuration records that: the identity is *settled*.
 * Until then the leader accepts no commands. So a log either has a settled identity, or has no data.
 */
import { becomeFollower } from "../election/Role.ts"
import { truncateLogAndHoles } from "../replication/Repair.ts"
import type { State } from "../State.ts"
import { type Lineage, type Message, RECOVER_UNKNOWN } from "../Types.ts"
import { hashOfVoters, wouldFound } from "./Founding.ts"
import { appendAndUse } from "./Membership.ts"

/** Identities are integers from 1 up to this number. */
export const maxIdentity = 2 ** 48 - 1

/** True if two nodes both know the identity of their cluster, and it is not the same. */
export const areDifferent = (a: number | undefined, b: number | undefined): boolean =>
  a !== undefined && b !== undefined && a !== b

/** An identity as people see it. */
export const formatIdentity = (identity: number): string => identity.toString(16).padStart(12, "0")

/**
 * Each message carries its sender's identity in `Message.stamp`, as `identity * 4 + stage`. The *stage* is one of the
 * four values below, and says how certain the identity is. (This is not the stamp of a store's keys.)
 */
const stageCount = 4
const stageProposed = 0
const stageSettled = 1
/**
 * The identity is settled, and the receiver once had the log of this cluster. If the receiver has no data now, it has
 * lost its disk.
 */
const stageSettledWithReceiver = 2
/** The sender asks for votes to found a cluster. In place of an identity, the stamp has the hash of its first members. */
const stageFounding = 3

const foundingStamp = (s: State): number =>
  hashOfVoters(s.configurations.inForce.configuration) * stageCount + stageFounding

const asksForVote = ({ _tag }: Message): boolean => _tag === "Vote" || _tag === "PreVote"

/** Returns the identity and the founders in force (`Lineage`), if the identity can no longer change. */
export const settledLineage = (s: State): Lineage | undefined => {
  const { configuration, index } = s.configurations.inForce
  const { lineage } = configuration
  return lineage !== undefined && (lineage.absent !== undefined || index <= s.commit) ? lineage : undefined
}

/**
 * Runs after each input, and acts only on a leader. Once the identity is committed, it appends the configuration that
 * settles it. That configuration lists the *absent* founders: those that have never had the log. Later, it takes each
 * founder off that list when it has received the log. The list tells whether a node with an empty disk is new, or has
 * lost its data.
 */
export const recordPresence = (s: State): void => {
  const { configuration, index } = s.configurations.inForce
  const { lineage } = configuration
  if (lineage === undefined || lineage.absent?.length === 0) return
  if (s.role !== "leader" || s.commit < s.termStart || index > s.commit || s.transfer !== undefined) return
  const absent = (lineage.absent ?? lineage.founders).filter((id) => {
    const peer = s.progress.get(id)
    // A founder that is not a member does not stay on the list, except after a recovery. The lost nodes are not members
    // then, but are expected to return with empty disks.
    return peer === undefined ? lineage.predecessors !== undefined : peer.match < s.termStart
  })
  if (absent.length !== lineage.absent?.length) appendAndUse(s, { ...configuration, lineage: { ...lineage, absent } })
}

/**
 * Adds the cluster's name and identity. It changes the messages in place, because the core has not returned them yet.
 */
export const stampMessages = (s: State, messages: ReadonlyArray<Message>): ReadonlyArray<Message> => {
  const { cluster } = s
  if (cluster !== undefined) for (const message of messages) (message as { cluster?: string }).cluster = cluster
  const { lineage } = s.configurations.inForce.configuration
  if (wouldFound(s))
    for (const message of messages.filter(asksForVote)) (message as { stamp?: number }).stamp = foundingStamp(s)
  if (lineage === undefined) return messages
  const { absent, identity } = lineage
  const defaultStage = settledLineage(s) === undefined ? stageProposed : stageSettled
  for (const message of messages) {
    const stage = absent === undefined || absent.includes(message.to) ? defaultStage : stageSettledWithReceiver
    ;(message as { stamp?: number }).stamp = identity * stageCount + stage
  }
  return messages
}

/**
 * Called when this node has no data, but learns that its cluster exists. It may have voted and acknowledged entries
 * before it lost its disk. So it casts no vote until a leader has sent it the log.
 */
export const abstain = (s: State): void => {
  // A node with corrupted entries may only seem to lack the identity, because the entry with it is among them.
  // `Repair.ts` has the rules for such a node.
  if (s.recoverTo > 0 || s.holes.length > 0 || settledLineage(s) !== undefined) return
  s.recoverTo = RECOVER_UNKNOWN
  s.isHardStateDirty = true
  s.events.push({ _tag: "LogLost", recoverTo: s.recoverTo })
  becomeFollower(s, s.term, undefined)
}

const isFromLeader = ({ _tag }: Message): boolean =>
  _tag === "Append" || _tag === "Heartbeat" || _tag === "Commit" || _tag === "SnapshotChunk" || _tag === "TimeoutNow"

/**
 * Whether a message is safe to accept from a node that has no settled identity. Such a node may follow this cluster's
 * leader and vote. It must not act as a leader, ask for votes, or supply entries that belong to another identity.
 */
const isHarmless = (message: Message): boolean =>
  message._tag === "EntriesFound" ? message.stamp === undefined : !isFromLeader(message) && !asksForVote(message)

/** Compares the sender's identity with this node's. Returns false if the message must be ignored. */
export const admit = (s: State, message: Message): boolean => {
  const { configuration, index } = s.configurations.inForce
  const { stamp = 0 } = message
  const own = configuration.lineage?.identity ?? 0
  const stage = stamp % stageCount
  // A node that is founding a cluster responds only to founders with the same list of first members. If it voted for
  // founders with different lists, it could help each of them to a cluster of its own.
  if (stage === stageFounding) return wouldFound(s) ? stamp === foundingStamp(s) : settledLineage(s) === undefined
  if (Math.floor(stamp / stageCount) === own) return true
  if (settledLineage(s) !== undefined) return stage === stageProposed && isHarmless(message)
  if (stage === stageSettledWithReceiver) abstain(s)
  // A leader has another identity than the one proposed in this node's log, so that proposal is overruled. Raft's
  // comparison of terms may not remove its entry, because two clusters can have the same terms. So truncate it here.
  const isOverruled = own !== 0 && stamp !== 0 && isFromLeader(message) && message.term >= s.term
  if (!isOverruled || s.holes.length > 0 || s.installing !== undefined) return true
  becomeFollower(s, message.term, message.from)
  truncateLogAndHoles(s, index)
  return true
}
