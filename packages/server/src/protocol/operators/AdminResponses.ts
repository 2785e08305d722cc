/**
 * The Schemas of what `AdminRpcs` and the command line tell about the contents of a store: problems, jobs, workflows,
 * data and processes. `admin/` computes these responses. A time is in milliseconds since 1970, by the store's clock.
 */
import * as Schema from "effect/Schema"

const { Array: List, Boolean: Flag, Json, Literals, Number: Num, optional, String: Text, Struct } = Schema

/** The maximum number of rows on one page. */
export const pageRows = 50

/** The maximum number of rows in a list that has no pages. */
export const maxRows = 200

/** The first page of a search counts its matches, up to this many. */
export const maxCounted = 1_000

/** How many rows match a search. With `hasMore`, the counting has stopped there. */
export const Found = Struct({ count: Num, hasMore: Flag })
export type Found = typeof Found.Type

/** Splits the message of a failure into its errors, the root cause first. */
export const causesOf = (failure: string | undefined): ReadonlyArray<string> =>
  failure?.split(", caused by ").reverse() ?? []

/** When the server began to read a response. Pass it to a bulk action, which then skips what has come since. */
export const Moment = Struct({ version: Schema.Int, millis: Schema.Finite })
export type Moment = typeof Moment.Type

/** How many things a bulk action with this `seenAt` would change. */
export const BulkCount = Struct({ count: Num, seenAt: Moment })
export type BulkCount = typeof BulkCount.Type

/** How far a bulk action has come. Only those on jobs and dead letters count what they have `changed` so far. */
export const BulkProgress = Struct({
  state: Literals(["running", "finished", "stopped"]),
  changed: optional(Num),
  problem: optional(Text)
})
export type BulkProgress = typeof BulkProgress.Type

// What is wrong ------------------------------------------------------------------------------------------------------

export const Problem = Struct({
  /** `paused` means that its work waits because somebody has paused it. */
  kind: Literals(["failing", "overdue", "paused"]),
  /** Functions and queries of a server count as `transaction`. `inbox` is for the jobs that SQL has added. */
  subject: Literals([
    "transaction",
    "job",
    "schedule",
    "workflow",
    "queue",
    "subscription",
    "space",
    "lock",
    "key",
    "inbox",
    "collection",
    "process",
    "store"
  ]),
  /** `warning`: it may be intended, or go away by itself. */
  level: Literals(["error", "warning"]),
  collection: optional(Text),
  /** The name of the transaction, jobs, schedule, subscription, tuples or lock. For a key, a description for people. */
  name: optional(Text),
  /** The list in which the jobs, executions or items are, such as `dead`. */
  list: optional(Text),
  /** The id of the one job, execution or message that the problem is about. */
  item: optional(Text),
  /** The innermost cause of the latest failure. The printed line of the problem begins with it. */
  cause: optional(Text),
  message: Text,
  /** The process, the outer errors, or what to do. */
  detail: optional(Text),
  /** For a workflow, the errors with their stacks: of one execution for each cause in the message that is a defect. */
  stacks: optional(List(Text))
})
export type Problem = typeof Problem.Type

export const JobState = Literals(["waiting", "active", "delayed", "blocked", "completed", "dead", "cancelled"])
export type JobState = typeof JobState.Type

export const Queue = Struct({
  name: Text,
  counts: Schema.Record(JobState, Num),
  /**
   * The delayed jobs that have failed, and wait for their next attempt. The other delayed jobs are scheduled for later
   * (`planned`).
   */
  failing: Num,
  /** For how long the oldest job that is ready to start has waited. */
  oldestAgeMillis: Num,
  isPaused: Flag,
  heldUntilMillis: optional(Num),
  mayWrite: Flag
})
export type Queue = typeof Queue.Type

/**
 * `ready`: it waits for a worker. `stalled`: its last run has failed, and is retried. `failed`: it waits for `resume` or
 * `interrupt`. `ended`: it has a result, which may be an error.
 */
export const ExecutionState = Literals(["ready", "running", "suspended", "stalled", "failed", "ended"])
export type ExecutionState = typeof ExecutionState.Type

export const Workflow = Struct({
  /** The workflow's tag. If its workflow engine has a `name`, it is `NAME/TAG`. */
  name: Text,
  tag: Text,
  /** The job queue of its runs. Calls name the workflow by it. */
  queue: Queue,
  counts: Struct({ ready: Num, running: Num, suspended: Num, stalled: Num, failed: Num }),
  /** Of the `among` most recently ended executions, at most 200, `count` have an error or a defect. */
  errors: Struct({ count: Num, among: Num })
})
export type Workflow = typeof Workflow.Type

export const RowAction = Literals(["retry", "remove"])
export type RowAction = typeof RowAction.Type

/** One tab of a collection, such as the entries of a map, or the dead letters of a queue. */
export const Section = Struct({
  name: Text,
  /** `undefined` if counting would have to read everything. */
  count: optional(Num),
  /** Whether the counting has stopped at `count`. */
  hasMore: optional(Flag),
  /** What the caller may do with a row. */
  actions: List(RowAction),
  /** Only for delayed items and tuples: whether the caller may end their backoffs. */
  mayRetryDelayed: optional(Flag)
})
export type Section = typeof Section.Type

export const Collection = Struct({
  name: Text,
  kind: Text,
  sections: List(Section),
  problem: optional(Text),
  /**
   * Set if only the name and the kind were read, so that `sections` is empty. `Admin.collections` returns the sections.
   */
  isOnlyName: optional(Flag)
})
export type Collection = typeof Collection.Type

export const Status = Struct({
  /** `undefined` for an administrator. */
  user: optional(Text),
  /** Whether the caller may change anything that it sees. */
  mayWrite: Flag,
  store: Text,
  /** Whether the dashboard asks for a token. */
  hasLogin: optional(Flag),
  /** Errors first. */
  problems: List(Problem),
  /** All job queues except the queues of workflows. */
  queues: List(Queue),
  workflows: List(Workflow),
  /** All collections except job queues. */
  collections: List(Collection),
  /** The store's time, to which all other times of the dashboard refer. */
  nowMillis: Num,
  seenAt: optional(Moment)
})
export type Status = typeof Status.Type

// Jobs ---------------------------------------------------------------------------------------------------------------

export const Job = Struct({
  id: Text,
  state: JobState,
  name: optional(Text),
  /** In a list of jobs, a long value is cut. */
  value: Json,
  attempts: Num,
  failure: optional(Text),
  group: optional(Text),
  isSchedule: Flag,
  /** Whether it was cancelled or removed, and its handler has yet to end. */
  isCancelling: optional(Flag),
  addedMillis: Num,
  /** When the job became ready to start, or will become ready. */
  readyMillis: Num,
  startedMillis: optional(Num),
  finishedMillis: optional(Num),
  /** The process that runs it. */
  worker: optional(Text)
})
export type Job = typeof Job.Type

/**
 * One of the lists in which a queue shows its jobs. The delayed jobs are split into `failing` (they have failed, and
 * wait for a retry) and `planned`.
 */
export const JobList = Literals([
  "waiting",
  "active",
  "failing",
  "planned",
  "blocked",
  "completed",
  "dead",
  "cancelled"
])
export type JobList = typeof JobList.Type

/**
 * Narrows a list. `value` is a part of any field, or `field=text`. `error` is a part of the last error.
 *
 * A search also selects the jobs that an action removes. So a condition must not be `null` or the empty string, which
 * would match every job.
 */
export const JobSearch = Struct({
  name: Schema.optionalKey(Schema.NonEmptyString),
  value: Schema.optionalKey(Schema.NonEmptyString),
  error: Schema.optionalKey(Schema.NonEmptyString),
  group: Schema.optionalKey(Text)
})
export type JobSearch = typeof JobSearch.Type

export const sizeOfList = ({ counts, failing }: Pick<Queue, "counts" | "failing">, list: JobList): number =>
  list === "failing" ? failing : list === "planned" ? Math.max(0, counts.delayed - failing) : counts[list]

/** A job moves through the open states by itself. What an action means changes only when it ends, or is retried. */
export const phaseOf = (state: JobState): JobState | "open" =>
  state === "completed" || state === "dead" || state === "cancelled" ? state : "open"

export const Jobs = Struct({
  /** The job whose id is the searched value, in whatever list it is, unless `jobs` has it. Its id makes it no match. */
  withId: optional(Job),
  jobs: List(Job),
  next: optional(Text),
  /** On the first page of a search: how many jobs match. It stops counting at 1,000, or sooner for large jobs. */
  found: optional(Found),
  /** The length of the whole list, without the search. */
  size: optional(Num),
  seenAt: optional(Moment)
})
export type Jobs = typeof Jobs.Type

export const Attempt = Struct({
  attempt: Num,
  isCrash: Flag,
  startedMillis: Num,
  finishedMillis: Num,
  worker: Text,
  message: Text,
  /** The whole cause, with stacks. */
  cause: Text
})
export type Attempt = typeof Attempt.Type

const jobRef = { queue: Text, id: Text }

export const JobDetail = Struct({
  ...Job.fields,
  priority: Num,
  maxAttempts: optional(Num),
  isCancelling: Flag,
  progress: optional(Json),
  result: optional(Json),
  /** The attempts that have failed, the latest first. */
  failures: List(Attempt),
  parents: List(Struct(jobRef)),
  childCount: Num,
  /** At most `maxRows`. The dead ones come first, and the completed ones last. */
  children: List(Struct({ ...jobRef, state: Text, failure: optional(Text) }))
})
export type JobDetail = typeof JobDetail.Type

export const Schedules = Struct({
  schedules: List(
    Struct({ id: Text, times: Text, nextMillis: Num, lastJob: optional(Text), skipped: Num, value: optional(Json) })
  ),
  next: optional(Text)
})
export type Schedules = typeof Schedules.Type

export const JobAction = Literals(["retry", "cancel", "remove"])
export type JobAction = typeof JobAction.Type

export const QueueAction = Literals(["pause", "resume"])
export type QueueAction = typeof QueueAction.Type

// Workflows ----------------------------------------------------------------------------------------------------------

/** `race`: the winner of `DurableDeferred.raceAll`. `data`: a step that waits with `Tx.retry`. */
const EventKind = Literals(["step", "sleep", "signal", "child", "race", "data", "interrupt"])

const OutcomeKind = Literals(["success", "failure", "defect", "interrupted"])

/** Names a parent or a child. `workflow` is the tag of a workflow of the same workflow engine. */
const ExecutionRef = Struct({ workflow: Text, id: Text })

export const Execution = Struct({
  id: Text,
  state: ExecutionState,
  /** In a list of executions, a long payload is cut. */
  payload: optional(Json),
  startedMillis: optional(Num),
  /** The first 16 things that a suspended execution waits for. */
  waitsFor: optional(List(Struct({ kind: EventKind, name: Text }))),
  /** The key of its limit on open executions, and whether it is suspended because that key is full. */
  key: optional(Text),
  waitsForKey: optional(Flag),
  /** When its first sleep or its backoff ends. */
  nextMillis: optional(Num),
  /** Why its last run has failed. */
  failure: optional(Text),
  outcome: optional(OutcomeKind),
  endedMillis: optional(Num)
})
export type Execution = typeof Execution.Type

export const Executions = Struct({ rows: List(Execution), next: optional(Text), seenAt: optional(Moment) })
export type Executions = typeof Executions.Type

/** Something that an execution has done, has received, or waits for. */
export const ExecutionEvent = Struct({
  kind: EventKind,
  name: Text,
  /** `none`: it has no result, and nothing waits for one. */
  outcome: Literals([...OutcomeKind.literals, "waiting", "none"]),
  startMillis: Num,
  /** Only a sleep may end in the future. */
  endMillis: optional(Num),
  attempt: optional(Num),
  /** The result, or the error. */
  value: optional(Json),
  child: optional(ExecutionRef)
})
export type ExecutionEvent = typeof ExecutionEvent.Type

const work = { kind: Literals(["step", "sleep", "signal", "race", "child", "item"]), name: Text }

/**
 * The work of an execution that its code has `passed` over, and the new work at that place. Without `next`, the code
 * fails there. `mayBeRenamed`: the new work can take over that result.
 */
export const Stall = Struct({ passed: List(Struct({ ...work, mayBeRenamed: Flag })), next: optional(Struct(work)) })
export type Stall = typeof Stall.Type

/** What has become of the work that was passed over, as in `WeftWorkflow.release`. */
export const Release = Schema.Union([
  Struct({ gone: List(Text) }),
  Struct({ renamed: Struct({ from: Text, to: Text }) })
])
export type Release = typeof Release.Type

export const ExecutionDetail = Struct({
  ...Execution.fields,
  /** The execution's value, or its error. */
  result: optional(Json),
  /** The steps that wait for their next attempt, each with the attempt that has failed. */
  backoffs: optional(List(Struct({ step: Text, attempt: Num, error: optional(Json), untilMillis: Num }))),
  /** Set if a resume must name one of these steps. `none` repeats no step. */
  steps: optional(List(Text)),
  stall: optional(Stall),
  /** Set if a child's payload was refused, so that a resume may keep the stored one. */
  canKeepPayload: optional(Flag),
  /**
   * Distinguishes this failure from a later one. Pass it to a resume. It is "" unless the execution has failed, or is
   * suspended in a backoff.
   */
  failureId: Text,
  isInterrupting: Flag,
  /**
   * The compensations that a failure would run. After the execution has ended, those that never ran. They are in no
   * particular order: `timeline` has the order of their steps.
   */
  owed: Schema.Array(Schema.String),
  worker: optional(Text),
  parents: List(ExecutionRef),
  /** In the order of time. The dashboard gets the last `maxRows` of `eventCount`. */
  timeline: List(ExecutionEvent),
  eventCount: Num,
  /** The runs that have failed since it last suspended, the latest first. */
  failures: List(Attempt)
})
export type ExecutionDetail = typeof ExecutionDetail.Type

/** `abort` ends an execution immediately, without its compensations. `remove` deletes one that has ended. */
export const ExecutionAction = Literals(["resume", "interrupt", "abort", "remove"])
export type ExecutionAction = typeof ExecutionAction.Type

// Data ---------------------------------------------------------------------------------------------------------------

/** A row of a table. Times are ISO 8601 strings, and long values are cut. */
export const Row = Struct({
  /** Identifies the row in its section. */
  id: Text,
  /** The columns of the row itself, such as `key`. */
  cells: Schema.Record(Text, Json),
  /** A column for each field of its value, or the one column `value`. */
  fields: Schema.Record(Text, Json),
  /** Only of a message: the subscriptions whose handlers fail on it. */
  failsIn: optional(List(Text)),
  /** For `Admin.change`, if the row's value can change under its id. */
  version: optional(Num)
})
export type Row = typeof Row.Type

/** An order of a map's entries: that of their keys, or of an index. */
export const By = Schema.Union([Schema.Literal("key"), Struct({ index: Text })])
export type By = typeof By.Type

/** Narrows dead letters, as `JobSearch` narrows jobs. Only those of a topic have a `subscription`. */
export const LetterSearch = Struct({
  value: JobSearch.fields.value,
  error: JobSearch.fields.error,
  subscription: Schema.optionalKey(Text)
})
export type LetterSearch = typeof LetterSearch.Type

export const Rows = Struct({
  rows: List(Row),
  next: optional(Text),
  /** On the first page of a search of dead letters. */
  found: optional(Found),
  /** The names of a map's indexes. */
  indexes: optional(List(Text)),
  /** Set if rows may be missing because an index or a search would need the secrets, and these are hidden. */
  needsSecrets: optional(Flag),
  /** Why rows may be missing. */
  warning: optional(Text),
  seenAt: optional(Moment)
})
export type Rows = typeof Rows.Type

/** One step of a search of a whole map. */
export const SearchStep = Struct({
  /** The matches. An earlier step may have had some of them. */
  rows: List(Row),
  /** How many entries the step has compared with the text. It counts none that an index has found. */
  compared: Num,
  /** The entries whose values can't be read, so they may match. `rows` has the first few. */
  unreadable: Struct({ count: Num, rows: List(Row) }),
  /** The cursor of the next step, unless this was the last. */
  next: optional(Text),
  /** The names of the map's indexes. */
  indexes: List(Text),
  /** Whether the values have secrets, which the step has not searched. */
  skipsSecrets: Flag,
  warning: optional(Text)
})
export type SearchStep = typeof SearchStep.Type

/** A field that an entry has or may have. */
export const EntryField = Struct({
  name: Text,
  isOptional: Flag,
  /** Whether the value can do without it, at least as another struct of its union. */
  mayBeAbsent: Flag,
  isNullable: Flag,
  /** How the editor shows it, and how that text is read. */
  form: Literals(["text", "JSON", "number", "date", "duration", "boolean", "choice"]),
  mayBeSecret: Flag
})
export type EntryField = typeof EntryField.Type

/** One entry of a map, in full. */
export const Entry = Struct({
  /** As tables show it. */
  key: Json,
  value: Json,
  version: Num,
  /** The fields whose numbers are times. */
  timeFields: List(Text),
  fields: optional(List(EntryField)),
  /** Whether its Schema has `Redacted` parts. */
  mayHaveSecrets: optional(Flag),
  /** Why the caller can't edit it. */
  readOnly: optional(Text)
})
export type Entry = typeof Entry.Type

/** The entry as it was saved, or why the part of the value at `path` was refused. */
export const EditOutcome = Schema.Union([
  Struct({ saved: Entry }),
  Struct({ refusal: Text, path: List(Schema.Union([Text, Num])) })
])

export const Subscription = Struct({
  name: Text,
  unread: Num,
  /** Whether there may be more unread messages than were counted. */
  hasMore: Flag,
  /** For how long the oldest of them has waited. */
  lagMillis: optional(Num),
  /** The id of that message, as `weft topic skip` takes it. */
  next: optional(Text),
  /** Set if a handler has failed on that message: how often in workers. `process` does not count. */
  failures: optional(Num),
  /** The last error of those. */
  error: optional(Text)
})
export type Subscription = typeof Subscription.Type

// Processes ----------------------------------------------------------------------------------------------------------

export const LockRequest = Struct({
  tree: Text,
  /** As `weft lock run` takes it: `/reports/2026` or `["accounts",7]`. */
  path: Text,
  /** `read` or `write`, or a mode of a semaphore or of your own. */
  mode: Text,
  owner: Text,
  session: optional(Text),
  state: Literals(["holds", "waits"]),
  /** Position in the queue. Smaller is earlier. */
  stamp: Num,
  /** The order of the requests with the same stamp. */
  index: Num,
  /** When its process asked for it. */
  sinceMillis: optional(Num)
})
export type LockRequest = typeof LockRequest.Type

/** At most `maxRows` of `total`. Holders come first. */
export const Locks = Struct({ requests: List(LockRequest), total: Num })

/** A process that has a session: it runs jobs, takes items or holds locks. */
export const Client = Struct({
  name: Text,
  /** `undefined` for an administrator. */
  user: optional(Text),
  session: Text,
  leaseMillis: optional(Num),
  /** The job queues for which it works. */
  queues: List(Text),
  /** How many locks it holds, and for how many it waits. */
  locks: Num,
  waits: Num,
  /** How many items it is handling. Only the first `maxRows` things that a process holds are counted. */
  items: Num
})
export type Client = typeof Client.Type

/** At most `maxRows` of `total`. */
export const Clients = Struct({ clients: List(Client), total: Num })
