/**
 * Detects a Raft node that has the log of the wrong cluster, or a cluster that has lost its majority. It compares this
 * node's `Profile` (its id, cluster and members) with the profiles of the other nodes, and says what the operator must
 * do. The protocol core ignores nodes of other clusters (`Identity.ts`). These rules explain why, and stop the node
 * that is misplaced before it serves its data. Pure.
 *
 * `PeerFinder.ts` asks the other nodes, and calls `refusalOf` with their responses. A node's `lineage` has the identity
 * of its cluster, and the identities from before each recovery. An empty node has none. A node *abstains* if it casts
 * no vote until a leader has sent it the log.
 */
import { majority } from "../core/election/Quorum.ts"
import { formatIdentity } from "../core/membership/Identity.ts"
import type { Configuration } from "../core/Types.ts"
import type { Profile } from "./AdminRequest.ts"

/** A node that this one has heard from recently. */
export interface Sighting extends Profile {
  /**
   * Set if the node has responded at an address from this node's options. `members`: at the address that `members` has
   * for its name. `join`: at an address from `join`.
   */
  readonly via?: "members" | "join" | undefined
}

/** The input of these rules. */
export interface View {
  readonly self: Profile
  readonly others: ReadonlyArray<Sighting>
  /** The option `members`. */
  readonly members: Configuration["addresses"]
  /** The node has not served anything yet. */
  readonly isStarting: boolean
}

const clusterOf = ({ lineage }: Profile): string => `cluster ${formatIdentity(lineage?.identity ?? 0)}`

const describeNodes = (nodes: ReadonlyArray<Profile>): string =>
  `${nodes.length === 1 ? "node" : "nodes"} ${nodes.map(({ address, id }) => `"${id}" at ${address}`).join(" and ")}`

export const isSameCluster = (a: Profile, b: Profile): boolean =>
  a.lineage !== undefined && a.lineage.identity === b.lineage?.identity

/** True if `later` was recovered from the cluster that `earlier` still belongs to. */
const isRecoveredFrom = (later: Profile, earlier: Profile): boolean =>
  earlier.lineage !== undefined && later.lineage?.predecessors?.includes(earlier.lineage.identity) === true

const isForeign = (self: Profile, other: Profile): boolean =>
  self.lineage !== undefined &&
  other.lineage !== undefined &&
  !isSameCluster(self, other) &&
  !isRecoveredFrom(self, other)

/** True if the cluster of `other` has that member, or waits for its return after a recovery. */
export const expects = (other: Profile, id: string): boolean =>
  other.lineage !== undefined && (Object.hasOwn(other.addresses, id) || other.lineage.absent?.includes(id) === true)

const restartEmptyAdvice =
  "move this node's log away, and start the node again. It then copies the data from the others"

/** Refuses a log whose cluster has never had any of the other nodes in `members`. */
export const wrongLog = (self: Profile, members: View["members"]): string | undefined => {
  const { abstains, addresses, id, lineage } = self
  const others = Object.keys(members).filter((other) => other !== id)
  if (lineage === undefined || abstains || others.length === 0) return undefined
  if (others.some((other) => Object.hasOwn(addresses, other) || lineage.founders.includes(other))) return undefined
  const own = Object.keys(addresses)
  return (
    `its log belongs to ${clusterOf(self)}, ${own.length === 1 ? "which ran alone" : `of ${own.join(", ")}`}, but ` +
    `\`members\` names ${others.join(", ")}. Nothing was changed. To keep this data, name only this node in \`members\`, ` +
    `and start the others with \`join\` and empty logs. Otherwise ${restartEmptyAdvice}`
  )
}

/** Refuses a member of a cluster that was recovered without it. */
export const superseded = (self: Profile, other: Profile): string | undefined =>
  isRecoveredFrom(other, self)
    ? `its log belongs to ${clusterOf(self)}, which was recovered as ${clusterOf(other)} on ${describeNodes([other])}. The log ` +
      `was not changed, and may have commits that the recovery lost. Keep a copy of it. Then ${restartEmptyAdvice}`
    : undefined

/**
 * If this node and others disagree about the cluster, one side must stop. If this node is probably the wrong one,
 * returns the nodes of other clusters that show it. Otherwise returns an empty list.
 */
const overrulingNodes = ({ isStarting, members, others, self }: View): ReadonlyArray<Sighting> => {
  const foreign = others.filter((other) => isForeign(self, other))
  const own = others.filter((other) => isSameCluster(self, other))
  // Most addresses of the option `members` lead to another cluster.
  const inMembers = foreign.filter(({ via }) => via === "members")
  if (inMembers.length >= majority(Object.keys(members).length)) return inMembers
  // This node has no leader, or is a single-node cluster. And more nodes of another, working cluster respond at the
  // `join` addresses than nodes of its own cluster respond at any configured address.
  const ownConfigured = own.filter(({ address, id, via }) => via !== undefined || members[id] === address)
  const foreignWithLeader = foreign.filter(({ hasLeader, via }) => via === "join" && hasLeader)
  const isAlone = self.voters.length === 1 && self.voters[0] === self.id
  if ((isAlone || !self.hasLeader) && foreignWithLeader.length > ownConfigured.length) return foreignWithLeader
  // The configured addresses lead only to another cluster. This node could work with its own cluster, but probably has
  // the wrong log.
  const foreignConfigured = foreign.filter(({ via }) => via !== undefined)
  if (isStarting && foreignConfigured.length > 0 && ownConfigured.length === 0 && (isAlone || own.length > 0))
    return foreignConfigured
  // This node is a cluster by itself, but another cluster lists it as a member at this very address. So it was that
  // cluster's only founder, has lost its disk, and has begun anew.
  return isAlone ? foreign.filter(({ addresses }) => addresses[self.id] === self.address) : []
}

const foreignLog = (view: View): string | undefined => {
  const foreign = overrulingNodes(view)
  if (foreign[0] === undefined) return undefined
  return (
    `its log belongs to ${clusterOf(view.self)}, but that of ${describeNodes(foreign)} to ${clusterOf(foreign[0])}. No log was ` +
    `changed. If the others have the right data, check the path and the addresses, or ${restartEmptyAdvice}. If they have ` +
    "lost their disks and started over, stop them, move their logs away, run `weft member recover` for this node, and start it before them"
  )
}

/** Refuses an empty node whose `members` lead to a cluster that does not know it. */
const notAMember = ({ others, self }: View): string | undefined => {
  const found = others.filter(({ lineage, via }) => lineage !== undefined && via === "members")
  if (self.lineage !== undefined || self.joins || found[0] === undefined) return undefined
  if (others.some((other) => expects(other, self.id))) return undefined
  return (
    `${clusterOf(found[0])} already runs on ${describeNodes(found)}, and has no member "${self.id}". No new cluster was ` +
    "started. To add this node to it, set `join` instead of `members`"
  )
}

/**
 * Refuses to continue if a cluster can never elect a leader again. Nodes that have lost their disks vote only after a
 * leader has sent them the log. If the other voters are not a majority, that never happens.
 */
const lostMajority = ({ others, self }: View): string | undefined => {
  const isSurvivor = ({ abstains, lineage }: Profile): boolean => lineage !== undefined && !abstains
  const survivor = self.lineage === undefined ? others.find((one) => isSurvivor(one) && expects(one, self.id)) : self
  if (survivor === undefined) return undefined
  const nodes = [self, ...others].filter((one) => one.lineage === undefined || isSameCluster(survivor, one))
  const voters = survivor.voters.flatMap((voter) => nodes.find(({ id }) => id === voter) ?? [])
  const lost = voters.filter(({ abstains }) => abstains)
  const survivors = voters.filter(isSurvivor)
  const canElect = survivor.voters.length - lost.length >= majority(survivor.voters.length)
  if (canElect || survivors.length === 0 || nodes.some(({ hasLeader }) => hasLeader)) return undefined
  return (
    `${clusterOf(survivor)} has lost its majority: the log is gone on ${describeNodes(lost)}, and left on ${describeNodes(survivors)}. The ` +
    "last commits may be missing there. No log was changed. Put the lost logs back if you can. Otherwise stop all " +
    "nodes, run `weft member recover` for one that has its log, start that one, and then the others"
  )
}

/** Returns why this node must stop, or `undefined`. */
export const refusalOf = (view: View): string | undefined =>
  view.others.map((other) => superseded(view.self, other)).find((why) => why !== undefined) ??
  foreignLog(view) ??
  notAMember(view) ??
  lostMajority(view)

/** Returns what is wrong with another node, for the log and the health check of this one. */
export const problemWith = (self: Profile, other: Profile): string | undefined => {
  if (isRecoveredFrom(self, other))
    return `${describeNodes([other])} still has its log from before the recovery, and is refused. Move that log away, and start the node again`
  return isForeign(self, other)
    ? `${describeNodes([other])} has a log of ${clusterOf(other)}, not of ${clusterOf(self)}, and is refused. Find out which of the two has the right data before you delete a log`
    : undefined
}
