/**
 * RPCs for the operators of a store: what is wrong, its jobs and its data, who holds locks, and its load. The
 * dashboard uses them. `AdminResponses.ts` has the responses about the contents of a store.
 *
 * Values are shown as JSON. The store has a description of their Schemas, so the server can decode them without the
 * code of the applications that wrote them. A call that the caller's permissions don't allow fails with `Denied`.
 */
import * as Schema from "effect/Schema"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcGroup from "effect/rpc/RpcGroup"
import { StoreError } from "@weft/domain/StoreError"
import * as Responses from "./AdminResponses.ts"
import * as Reports from "./ReportResponses.ts"

export * from "./AdminResponses.ts"
export * from "./ReportResponses.ts"

/** A node of a Raft cluster, as one node sees it. */
export const Member = Schema.Struct({
  id: Schema.String,
  address: Schema.String,
  role: Schema.Literals(["leader", "follower", "candidate", "learner", "unknown"]),
  isSelf: Schema.Boolean,
  isConnected: Schema.Boolean,
  /**
   * The last entry of its log that is known to be the same as the leader's. The leader knows this for all members, any
   * other node only for itself.
   */
  matchIndex: Schema.optionalKey(Schema.Number)
})
export type Member = typeof Member.Type

/** The state of a Raft node. */
export const Cluster = Schema.Struct({
  /** The name of the cluster, if it has one. */
  name: Schema.optionalKey(Schema.String),
  /** Distinguishes this cluster from all others. It changes with each recovery. */
  identity: Schema.optionalKey(Schema.String),
  /** What is wrong, as far as this node knows, in words. */
  problems: Schema.optionalKey(Schema.Array(Schema.String)),
  /** The node's current Raft term. */
  term: Schema.Number,
  /** Whether the node knows of a leader. */
  hasLeader: Schema.Boolean,
  /** The index of the last log entry that the node knows to be committed. */
  commitIndex: Schema.Number,
  /** The index of the last log entry that the node has applied. */
  appliedIndex: Schema.Number,
  members: Schema.Array(Member)
})
/** The state of a Raft cluster, as one node sees it. */
export type Cluster = typeof Cluster.Type

/** What this process measures. All counts begin at 0 when it starts. Times are in milliseconds. */
export const Load = Schema.Struct({
  reads: Schema.Number,
  conflicts: Schema.Number,
  connections: Schema.Number,
  /** The latency of the commits in the last second. `undefined` without commits. */
  commitMillis: Schema.optionalKey(Schema.Struct({ p50: Schema.Number, p99: Schema.Number }))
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
  /**
   * The number of commits by all processes since the first overview. Commits around a change of epoch are not counted.
   */
  commits: Schema.Number,
  memoryBytes: Schema.Number,
  load: Load,
  cluster: Schema.optionalKey(Cluster)
})
export type Overview = typeof Overview.Type

const rpcWithPayload = <const Tag extends string, Payload extends Schema.Struct.Fields, Success extends Schema.Top>(
  tag: Tag,
  payload: Payload,
  success: Success
) => Rpc.make(tag, { payload: Schema.Struct(payload), success, error: StoreError })

const rpcWithoutPayload = <const Tag extends string, Success extends Schema.Top>(tag: Tag, success: Success) =>
  Rpc.make(tag, { success, error: StoreError })

const collection = Schema.String
const queue = Schema.String
const id = Schema.String
/** The `next` that the previous page has returned. */
const cursor = Schema.optional(Schema.String)
/** Unless this is `true`, each `Redacted` part of a value is `{ "$weft": "redacted" }`, and no search looks into it. */
const reveal = Schema.optional(Schema.Boolean)
/** A bulk action goes on if its caller disconnects. `bulkId` is any unique text, by which `Admin.progress` finds it. */
const bulk = {
  bulkId: Schema.optional(Schema.String.check(Schema.isMaxLength(100))),
  seenAt: Schema.optional(Responses.Moment)
}
/** The zone of the days that a search or an edit names, and of a search's times without one. Default: UTC. */
const timeZone = Schema.optional(Schema.String)
const jobSelection = { list: Responses.JobList, search: Schema.optionalKey(Responses.JobSearch), timeZone, reveal }
const letterSelection = { collection, search: Responses.LetterSearch, timeZone, reveal }

export class AdminRpcs extends RpcGroup.make(
  /** What is wrong, and all queues and collections that the caller may read. */
  rpcWithoutPayload("Admin.status", Responses.Status),

  /** What all processes have reported, of one `name` or of all. A user gets only the queues that it may read. */
  rpcWithPayload(
    "Admin.stats",
    {
      span: Reports.Span,
      kind: Reports.WorkKind,
      name: Schema.optional(Schema.String),
      job: Schema.optional(Schema.String)
    },
    Reports.Stats
  ),
  /** For administrators: the keys on which most attempts of all processes have conflicted. */
  rpcWithPayload("Admin.hotKeys", { span: Reports.Span }, Schema.Array(Reports.HotKey)),

  rpcWithPayload("Admin.jobs", { queue, ...jobSelection, cursor }, Responses.Jobs),
  rpcWithPayload("Admin.countJobs", { queue, ...jobSelection }, Responses.BulkCount),
  /** Changes all jobs that `Admin.jobs` finds, except schedules. Returns how many. */
  rpcWithPayload("Admin.changeJobs", { queue, ...jobSelection, ...bulk, action: Responses.JobAction }, Schema.Number),
  rpcWithPayload("Admin.job", { queue, id, reveal }, Schema.NullOr(Responses.JobDetail)),
  rpcWithPayload("Admin.schedules", { queue, cursor, reveal }, Responses.Schedules),
  /** Returns whether it changed a job. With `seen`, it leaves one that has since ended, been retried or been replaced. */
  rpcWithPayload(
    "Admin.changeJob",
    {
      queue,
      id,
      action: Responses.JobAction,
      seen: Schema.optional(Schema.Struct({ state: Responses.JobState, addedMillis: Schema.Number }))
    },
    Schema.Boolean
  ),
  rpcWithPayload("Admin.changeQueue", { queue, action: Responses.QueueAction }, Schema.Void),

  /** `queue` is the job queue of a workflow. With `key`, returns instead the open executions of that key, in any state. */
  rpcWithPayload(
    "Admin.executions",
    { queue, state: Responses.ExecutionState, key: Schema.optional(Schema.String), cursor, reveal },
    Responses.Executions
  ),
  /** `id` may also be the idempotency key. */
  rpcWithPayload("Admin.execution", { queue, id, reveal }, Schema.NullOr(Responses.ExecutionDetail)),
  /**
   * Returns whether there was such an execution to change. `steps` lists the steps that a resume repeats. `failureId`
   * comes from the `ExecutionDetail` that the caller has seen, so that the resume does not apply to a later failure.
   * `keepPayload` and `skipBackoff` are as in `WeftWorkflow.resume`. With `startedMillis`, it leaves a later execution
   * that has the same id.
   */
  rpcWithPayload(
    "Admin.changeExecution",
    {
      queue,
      id,
      action: Responses.ExecutionAction,
      steps: Schema.optional(Schema.Array(Schema.String)),
      keepPayload: Schema.optional(Schema.Boolean),
      skipBackoff: Schema.optional(Schema.Boolean),
      failureId: Schema.optional(Schema.String),
      startedMillis: Schema.optional(Schema.Number)
    },
    Schema.Boolean
  ),
  /** Returns the number of executions that were resumed. Skips those that need the name of a step. */
  rpcWithPayload("Admin.resumeFailed", { queue, ...bulk }, Schema.Number),
  /** Refuses an execution that has not stalled at that work. `startedMillis` and the result are as for a change. */
  rpcWithPayload(
    "Admin.releaseExecution",
    { queue, id, release: Responses.Release, startedMillis: Schema.optional(Schema.Number) },
    Schema.Boolean
  ),
  /** Releases the executions that have stalled at that work, and returns how many. */
  rpcWithPayload("Admin.releaseStalled", { queue, release: Responses.Release, ...bulk }, Schema.Number),
  rpcWithPayload("Admin.countOfKey", { queue, key: Schema.String }, Responses.BulkCount),
  /** Interrupts the open executions of a key, and returns how many. */
  rpcWithPayload("Admin.interruptKey", { queue, key: Schema.String, ...bulk }, Schema.Number),
  /** `null` if this server knows no such bulk action of the caller, as after a restart. */
  rpcWithPayload("Admin.progress", { bulkId: Schema.String }, Schema.NullOr(Responses.BulkProgress)),

  /** The sizes and sections of at most `pageRows` collections. Leaves out those that the caller may not read. */
  rpcWithPayload("Admin.collections", { names: Schema.Array(collection) }, Schema.Array(Responses.Collection)),
  /**
   * One step of a search in the keys, indexes and values of a map. A step reads at most about 1,000 entries, so a caller
   * stops a search by asking for no further step.
   */
  rpcWithPayload(
    "Admin.searchEntries",
    { collection, text: Schema.NonEmptyString, timeZone, cursor, reveal },
    Responses.SearchStep
  ),
  /**
   * A page of rows of one section of a collection, such as its dead letters. The entries of a map are sorted by `by`,
   * or by their keys. `search` is the beginning of a key or index key (`admin/keySearch.ts`).
   */
  rpcWithPayload(
    "Admin.rows",
    {
      collection,
      section: Schema.String,
      cursor,
      search: Schema.optional(Schema.String),
      letterSearch: Schema.optionalKey(Responses.LetterSearch),
      timeZone,
      by: Schema.optional(Responses.By),
      reverse: Schema.optional(Schema.Boolean),
      reveal
    },
    Responses.Rows
  ),
  /** One row of a page of `Admin.rows`, with its whole value as the field `value`. Not for maps. */
  rpcWithPayload(
    "Admin.row",
    { collection, section: Schema.String, cursor, search: Schema.optional(Schema.String), id, reveal },
    Schema.NullOr(Responses.Row)
  ),
  /** Returns whether there was such a row. With the `version` of a `Row` or an `Entry`, refuses one that has changed. */
  rpcWithPayload(
    "Admin.change",
    { collection, section: Schema.String, id, action: Responses.RowAction, version: Schema.optional(Schema.Number) },
    Schema.Boolean
  ),
  rpcWithPayload("Admin.countLetters", letterSelection, Responses.BulkCount),
  /** Changes all dead letters that match, and returns how many. */
  rpcWithPayload("Admin.changeLetters", { ...letterSelection, ...bulk, action: Responses.RowAction }, Schema.Number),
  rpcWithPayload("Admin.countBackoffs", { collection }, Responses.BulkCount),
  /** Ends the backoffs of a queue or a tuple space, and returns their number. */
  rpcWithPayload("Admin.retryDelayed", { collection, ...bulk }, Schema.Number),
  rpcWithPayload("Admin.entry", { collection, id, reveal }, Schema.NullOr(Responses.Entry)),
  /**
   * Replaces the value of a map's entry. Fails with `InvalidInput` if the value does not match its Schema, if it has a
   * redaction marker in place of a secret, or if `version` is outdated. The new value is `value`, or else the JSON in
   * `text`, or else the stored value with the typed `fields`. All three are read by the rule for typed text.
   * Beside `fields`, the `json` ones must be JSON, the `exact` ones get just this string or `null`, and the `absent` ones
   * are removed.
   *
   * `withOutcome` returns the saved entry, and a refusal of its value in place of the error.
   */
  rpcWithPayload(
    "Admin.edit",
    {
      collection,
      id,
      version: Schema.Number,
      value: Schema.optionalKey(Schema.Json),
      text: Schema.optionalKey(Schema.String),
      fields: Schema.optionalKey(Schema.Array(Schema.Tuple([Schema.String, Schema.String]))),
      json: Schema.optionalKey(Schema.Array(Schema.Tuple([Schema.String, Schema.String]))),
      exact: Schema.optionalKey(Schema.Array(Schema.Tuple([Schema.String, Schema.NullOr(Schema.String)]))),
      absent: Schema.optionalKey(Schema.Array(Schema.String)),
      withOutcome: Schema.optionalKey(Schema.Boolean),
      timeZone,
      reveal
    },
    Schema.UndefinedOr(Responses.EditOutcome)
  ),
  rpcWithPayload("Admin.subscriptions", { collection }, Schema.Array(Responses.Subscription)),
  /** Moves a subscription past its next message. Refuses if that message has another id. */
  rpcWithPayload("Admin.skipMessage", { collection, subscription: Schema.String, id }, Schema.Void),

  rpcWithoutPayload("Admin.locks", Responses.Locks),
  rpcWithoutPayload("Admin.clients", Responses.Clients),
  /**
   * For administrators: ends a session, and releases all that it holds. With `stamp` and `index`, only if it still holds
   * the lock of that request. Returns whether it has ended the session.
   */
  rpcWithPayload(
    "Admin.endSession",
    { session: Schema.String, stamp: Schema.optional(Schema.Number), index: Schema.optional(Schema.Number) },
    Schema.Boolean
  ),

  /** For administrators: the states of the last 5 minutes that are newer than `afterMillis`, oldest first. */
  rpcWithPayload("Admin.history", { afterMillis: Schema.Number }, Schema.Array(Overview)),
  /** For administrators: the states of the last `past` seconds, as far as the server has them, then one each second. */
  Rpc.make("Admin.overview", {
    payload: { past: Schema.Number },
    success: Overview,
    error: StoreError,
    stream: true
  })
) {}
