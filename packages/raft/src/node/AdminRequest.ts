/**
 * The requests that one Raft node sends to another besides the messages of the protocol. Most are about the members of
 * the cluster, and the leader handles them. Each is idempotent, so a lost response needs no special care.
 */
import * as Schema from "effect/Schema"
import type { Configuration, NodeId } from "../core/Types.ts"
import { Refused } from "../RaftError.ts"

/**
 * The next step of a node that joins: it becomes a learner, and once it has the log, a voter. Also announces a new
 * address. The node repeats the request until there is nothing left to change.
 */
const Join = Schema.TaggedStruct("Join", {
  id: Schema.String,
  address: Schema.String,
  /** The node stays a learner. */
  observer: Schema.Boolean,
  /** The voter that this node replaces, in the same step in which it becomes one. */
  replaces: Schema.optionalKey(Schema.String),
  /** The node was a member before. If it is not a member now, it was removed, and is not added again. */
  wasMember: Schema.optionalKey(Schema.Boolean)
})

const Remove = Schema.TaggedStruct("Remove", { id: Schema.String })

const Transfer = Schema.TaggedStruct("Transfer", { to: Schema.optionalKey(Schema.String) })

/**
 * For `RaftNode.awaitAll`. Any member replies to this request itself, as soon as it has applied everything that was
 * committed before.
 */
const CatchUp = Schema.TaggedStruct("CatchUp", {})

/** Asks a member which of its limits it is near (`nearLimits.ts`). It handles this request itself. */
const NearLimits = Schema.TaggedStruct("NearLimits", {})

const NearLimit = Schema.Struct({ level: Schema.Literals(["error", "warning"]), message: Schema.String })
export type NearLimit = typeof NearLimit.Type

/** What a node says about itself. */
const Profile = Schema.Struct({
  id: Schema.String,
  address: Schema.String,
  /** Missing until the node knows the identity of its cluster. */
  lineage: Schema.optionalKey(
    Schema.Struct({
      identity: Schema.Int,
      founders: Schema.Array(Schema.String),
      absent: Schema.optionalKey(Schema.Array(Schema.String)),
      predecessors: Schema.optionalKey(Schema.Array(Schema.Int))
    })
  ),
  voters: Schema.Array(Schema.String),
  /** The members, each at the newest address that the node knows. */
  addresses: Schema.Record(Schema.String, Schema.String),
  hasLeader: Schema.Boolean,
  /** The node casts no vote until a leader has sent it the log. */
  abstains: Schema.Boolean,
  /** The node was started with `join`. */
  joins: Schema.Boolean
})
export type Profile = typeof Profile.Type

/** Asks a node who it is. Any node replies with its own profile, also to a node of another cluster. */
const Identify = Schema.TaggedStruct("Identify", { profile: Profile })

export const AdminRequest = Schema.Union([Join, Remove, Transfer, CatchUp, NearLimits, Identify])
export type AdminRequest = typeof AdminRequest.Type

/** The request has succeeded. `changed` is false if everything was already as requested. */
const Done = Schema.TaggedStruct("Done", {
  changed: Schema.Boolean,
  leader: Schema.optionalKey(Schema.String),
  addresses: Schema.Record(Schema.String, Schema.String),
  profile: Schema.optionalKey(Profile),
  nearLimits: Schema.optionalKey(Schema.Array(NearLimit))
})

/** `leader`: address of the node to ask instead, if known. */
const Denied = Schema.TaggedStruct("Denied", {
  because: Refused.fields.because,
  leader: Schema.optionalKey(Schema.String)
})

export const AdminReply = Schema.Union([Done, Denied])
export type AdminReply = typeof AdminReply.Type

export const requestCodec = Schema.fromJsonString(Schema.toCodecJson(AdminRequest))
export const replyCodec = Schema.fromJsonString(Schema.toCodecJson(AdminReply))

interface MemberChange {
  readonly voters: ReadonlyArray<NodeId>
  readonly learners: ReadonlyArray<NodeId>
  readonly addresses: Configuration["addresses"]
}

/** Returns the members that a request asks for, or `undefined` if nothing has to change. Pure. */
export const requestedChange = (
  { addresses, learners, voters }: Configuration,
  request: typeof Join.Type | typeof Remove.Type
): MemberChange | undefined => {
  const { id } = request
  const without = (ids: ReadonlyArray<NodeId>, ...removed: ReadonlyArray<NodeId | undefined>) =>
    ids.filter((one) => !removed.includes(one))
  const isVoter = voters.includes(id)
  const isLearner = learners.includes(id)
  if (request._tag === "Remove") {
    if (!isVoter && !isLearner) return undefined
    return { voters: without(voters, id), learners: without(learners, id), addresses }
  }
  const announced = { ...addresses, [id]: request.address }
  if (!isVoter && !isLearner)
    return request.wasMember === true ? undefined : { voters, learners: [...learners, id], addresses: announced }
  if (addresses[id] !== request.address) return { voters, learners, addresses: announced }
  if (isVoter || request.observer) return undefined
  return { voters: [...without(voters, request.replaces), id], learners: without(learners, id), addresses }
}
