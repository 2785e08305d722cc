/**
 * RPCs for people who look after a store: its load, the members of its cluster, its collections and their contents, who
 * holds and waits for locks, and who waits for tuples. The web page of a server uses them.
 *
 * Values are shown as JSON. The store has a description of their Schemas, so the server can decode them without the
 * code of the applications that wrote them.
 */
import * as Schema from "effect/Schema"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcGroup from "effect/rpc/RpcGroup"
import { StoreError } from "@weft/domain/StoreError"

/** A node of a Raft cluster, as one node sees it. */
export const Member = Schema.Struct({
  id: Schema.String,
  address: Schema.String,
  role: Schema.Literals(["leader", "follower", "candidate", "learner", "unknown"]),
  isSelf: Schema.Boolean,
  isConnected: Schema.Boolean,
  /**
   * Last entry of its log that is known to be the same as the leader's. Known to the leader, and to each node of
   * itself.
   */
  matchIndex: Schema.optionalKey(Schema.Number)
})
export type Member = typeof Member.Type

/** The state of a Raft node. */
export const Cluster = Schema.Struct({
  name: Schema.optionalKey(Schema.String),
  /** Tells this cluster from all others. It changes with each recovery. */
  identity: Schema.optionalKey(Schema.String),
  /** What is wrong, as far as this node knows, in words. */
  problems: Schema.optionalKey(Schema.Array(Schema.String)),
  term: Schema.Number,
  hasLeader: Schema.Boolean,
  commitIndex: Schema.Number,
  appliedIndex: Schema.Number,
  members: Schema.Array(Member)
})
export type Cluster = typeof Cluster.Type

/** A key that commits lost on, and how often since the server started. */
export const ConflictCount = Schema.Struct({ key: Schema.String, count: Schema.Number })

/** A transaction of this process or a client that had to run again, because others had changed what it read. */
export const Contended = Schema.Struct({
  label: Schema.String,
  attempts: Schema.Number,
  millis: Schema.Number,
  keys: Schema.Array(Schema.String),
  endedMillis: Schema.Number
})

/** What this process measures. All counts begin at 0 when it starts. Times are in milliseconds. */
export const Load = Schema.Struct({
  reads: Schema.Number,
  conflicts: Schema.Number,
  connections: Schema.Number,
  /** Commits of the last second. `undefined` without commits. */
  commitMillis: Schema.optionalKey(Schema.Struct({ p50: Schema.Number, p99: Schema.Number })),
  /** The keys with most conflicts, highest first. */
  conflictKeys: Schema.Array(ConflictCount)
})
export type Load = typeof Load.Type

/** The state of a store at one moment. */
export const Overview = Schema.Struct({
  atMillis: Schema.Number,
  upMillis: Schema.Number,
  /** `reach`: who can share the store. That is one "process", those of one "host", or those of a "network". */
  store: Schema.Struct({ name: Schema.String, durability: Schema.String, reach: Schema.String }),
  /** Rises when the store may have lost commits. */
  epoch: Schema.Number,
  /** Commits of all processes since the first overview, without those around the beginning of an epoch. */
  commits: Schema.Number,
  memoryBytes: Schema.Number,
  load: Load,
  /** The slowest of the latest transactions with conflicts, slowest first. */
  contended: Schema.Array(Contended),
  cluster: Schema.optionalKey(Cluster)
})
export type Overview = typeof Overview.Type

/** A part of a collection that can be looked at: the entries of a map, or the dead jobs of a queue. */
export const Part = Schema.Struct({
  name: Schema.String,
  /** `undefined` if counting would have to read everything. */
  count: Schema.optionalKey(Schema.Number),
  /** What can be done with a row. */
  actions: Schema.Array(Schema.Literals(["retry", "remove"]))
})
export type Part = typeof Part.Type

export const CollectionStatus = Schema.Struct({
  name: Schema.String,
  kind: Schema.String,
  parts: Schema.Array(Part),
  /** Why its contents cannot be shown. */
  problem: Schema.optionalKey(Schema.String)
})
export type CollectionStatus = typeof CollectionStatus.Type

/** A row of a table. */
export const Row = Schema.Struct({
  /** Identifies the row in its part, for actions and for the next page. */
  id: Schema.String,
  cells: Schema.Record(Schema.String, Schema.Json)
})
export type Row = typeof Row.Type

/** Most rows of one response. */
export const maxRows = 200

export const LockRequest = Schema.Struct({
  tree: Schema.String,
  path: Schema.Array(Schema.String),
  mode: Schema.String,
  owner: Schema.String,
  state: Schema.Literals(["holds", "waits"]),
  /** Position in the queue. Smaller is earlier. */
  stamp: Schema.Number
})
export type LockRequest = typeof LockRequest.Type

export const Space = Schema.Struct({
  name: Schema.String,
  /** A space with many tuples counts only the first 1,000. */
  tuples: Schema.Number,
  /** The templates that takers wait with, in the order of their arrival (`stamp`). At most `maxRows`. */
  waiting: Schema.Array(Schema.Struct({ template: Schema.Json, stamp: Schema.Number }))
})
export type Space = typeof Space.Type

const partAddress = { collection: Schema.String, part: Schema.String }

export class AdminRpcs extends RpcGroup.make(
  /** The states of the last `past` seconds, as far as the server has them, then one each second. */
  Rpc.make("Admin.overview", {
    payload: { past: Schema.Number },
    success: Overview,
    error: StoreError,
    stream: true
  }),
  Rpc.make("Admin.collections", { success: Schema.Array(CollectionStatus), error: StoreError }),
  /** Rows of a part, after the row `after`. Some parts show only their first rows. */
  Rpc.make("Admin.rows", {
    payload: { ...partAddress, after: Schema.optionalKey(Schema.String), limit: Schema.Number },
    success: Schema.Array(Row),
    error: StoreError
  }),
  /** Retries or removes a row. Returns `false` if it is not there any more. */
  Rpc.make("Admin.change", {
    payload: { ...partAddress, id: Schema.String, action: Schema.Literals(["retry", "remove"]) },
    success: Schema.Boolean,
    error: StoreError
  }),
  Rpc.make("Admin.locks", { success: Schema.Array(LockRequest), error: StoreError }),
  Rpc.make("Admin.spaces", { success: Schema.Array(Space), error: StoreError })
) {}
