/**
 * The Schemas of what a job queue shows of its jobs. Servers, clients, the CLI and the dashboard share them.
 */
import * as Schema from "effect/Schema"

export const states = ["waiting", "delayed", "blocked", "active", "completed", "dead", "cancelled"] as const

export const State = Schema.Literals(states)

export const Counts = Schema.Record(State, Schema.Int)

export const JobRef = Schema.Struct({
  /** The name of the job's queue. */
  queue: Schema.String,
  id: Schema.String
})

export const GroupCounts = Schema.Record(Schema.Literals(["waiting", "delayed", "blocked", "active"]), Schema.Int)

/** At most `max` starts within any `perMillis`. */
export const Rate = Schema.Struct({ max: Schema.Int.check(Schema.isGreaterThan(0)), perMillis: Schema.Finite })

export const Group = Schema.Struct({
  key: Schema.String,
  /** How many jobs of the group may be active concurrently. */
  concurrency: Schema.Int,
  /** At most `max` jobs of the group start per `perMillis`. */
  rateLimit: Schema.optional(Rate)
})

/** Only the groups of workflows are `byPriority` (`byPriority.ts`), so no call takes this Schema. */
export const StoredGroup = Schema.Struct({ ...Group.fields, byPriority: Schema.optionalKey(Schema.Literal(true)) })

export const OnChildFailure = Schema.Literals(["wait", "continue"])

export const FinishedState = Schema.Literals(["completed", "dead", "cancelled"])

export const OnDuplicate = Schema.Literals(["keep", "replace", "debounce"])

export const Added = Schema.Struct({
  id: Schema.String,
  /** What happened to the value. With `kept`, it was dropped. With `next`, it runs after the job with this id. */
  outcome: Schema.Literals(["added", "kept", "replaced", "debounced", "next"])
})

export const Overlap = Schema.Literals(["skip", "allow"])

export const ChildState = Schema.Literals(["pending", "completed", "dead", "cancelled", "removed"])

const maybe = Schema.UndefinedOr

/** The Schema of `DJobs.Job`. */
export const jobOf = <V extends Schema.Constraint, R extends Schema.Constraint>(value: V, result: R) =>
  Schema.Struct({
    id: Schema.String,
    name: Schema.optionalKey(Schema.String),
    state: State,
    value: Schema.Option(value),
    unreadable: Schema.optional(Schema.String),
    result: Schema.Option(result),
    priority: Schema.Number,
    attempts: Schema.Int,
    failure: maybe(Schema.String),
    progress: Schema.Union([Schema.Undefined, Schema.Json]),
    checkpoint: Schema.optionalKey(Schema.Json),
    addedMillis: Schema.Number,
    readyMillis: Schema.Number,
    startedMillis: maybe(Schema.Number),
    finishedMillis: maybe(Schema.Number),
    repeats: Schema.Boolean,
    maxAttempts: maybe(Schema.Int),
    isCancelling: Schema.Boolean,
    timeoutMillis: maybe(Schema.Number),
    session: maybe(Schema.String),
    group: maybe(Schema.Struct({ ...Group.fields, position: maybe(Schema.Int) })),
    children: Schema.Int,
    parents: Schema.Array(JobRef)
  })

/** The Schema of `DJobs.Child`. */
export const childOf = <R extends Schema.Constraint>(result: R) =>
  Schema.Struct({
    id: Schema.String,
    index: Schema.Int,
    state: ChildState,
    result: Schema.Option(result),
    failure: maybe(Schema.String)
  })

/** The Schema of `DJobs.Failure`. */
export const failureOf = <F extends Schema.Constraint>(error: F) =>
  Schema.Struct({
    attempt: Schema.Int,
    isCrash: Schema.Boolean,
    startedMillis: Schema.Number,
    finishedMillis: Schema.Number,
    session: Schema.String,
    worker: maybe(Schema.String),
    message: Schema.String,
    cause: Schema.String,
    error: Schema.Option(error),
    unreadable: Schema.optional(Schema.String)
  })

const event = {
  /** The id of the job. */
  id: Schema.String,
  /** The time of the commit by the store's clock, in milliseconds since 1970. */
  atMillis: Schema.Number,
  /** The version of the commit. With `index` and `origin`, it forms the position to resume from. */
  version: Schema.Int,
  /** The event's position within its commit. */
  index: Schema.Int,
  /** The id of the commit. */
  origin: Schema.Struct({ client: Schema.String, sequence: Schema.Int })
}

export const JobEvent = Schema.Union([
  Schema.TaggedStruct("Added", { ...event, state: State }),
  Schema.TaggedStruct("Waiting", event),
  Schema.TaggedStruct("Delayed", {
    ...event,
    /** When the job is due, in milliseconds since 1970. */
    readyMillis: Schema.Number
  }),
  Schema.TaggedStruct("Blocked", event),
  Schema.TaggedStruct("Started", event),
  Schema.TaggedStruct("Progress", { ...event, progress: Schema.Json }),
  Schema.TaggedStruct("Failed", { ...event, attempt: Schema.Int, message: Schema.String }),
  Schema.TaggedStruct("Completed", event),
  Schema.TaggedStruct("Dead", { ...event, message: Schema.String }),
  Schema.TaggedStruct("Cancelled", event),
  Schema.TaggedStruct("Removed", event)
])
