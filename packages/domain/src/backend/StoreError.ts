/**
 * The error of every store operation. `StoreError.reason` says what happened, to which key, what it means for the data
 * and what to do next. Handle one reason with `Effect.catchReason("StoreError", "Unavailable", ...)`.
 *
 * Conflicts between transactions are not errors. They go to the retry policy.
 */
import * as Schema from "effect/Schema"
import { typeId } from "../core/typeId.ts"

/**
 * The cause of `Unavailable` if the store works again only when this process opens it again. Clients of a server get
 * another cause, because the server may start again without them.
 */
export class Stopped extends Error {
  static readonly is = typeId(this, "Stopped")
}

/** The store cannot be reached or is closed. Nothing was written by this call. */
export class Unavailable extends Schema.TaggedError<Unavailable>()("Unavailable", {
  message: Schema.String,
  cause: Schema.optionalKey(Schema.Defect())
}) {}

/**
 * The server gets more work than it can do in time, and has refused this call. Nothing was changed. Retry with a backoff.
 * `limit` is the name of the setting, and `max` its value.
 */
export class Overloaded extends Schema.TaggedError<Overloaded>()("Overloaded", {
  message: Schema.String,
  limit: Schema.String,
  max: Schema.Number
}) {}

/** The commit was sent, but no response came. It took effect once or not at all. `Store.outcome(id)` tells which. */
export class CommitUnknown extends Schema.TaggedError<CommitUnknown>()("CommitUnknown", {
  message: Schema.String,
  client: Schema.String,
  sequence: Schema.Int,
  cause: Schema.optionalKey(Schema.Defect())
}) {}

/** The caller may not do this. Nothing was written. */
export class Denied extends Schema.TaggedError<Denied>()("Denied", {
  message: Schema.String,
  key: Schema.optionalKey(Schema.String)
}) {}

/** A named limit would be exceeded. Nothing was written. */
export class LimitExceeded extends Schema.TaggedError<LimitExceeded>()("LimitExceeded", {
  message: Schema.String,
  limit: Schema.String,
  max: Schema.Number,
  actual: Schema.Number,
  key: Schema.optionalKey(Schema.String)
}) {}

/** A value or an argument is invalid. Nothing was sent to the store. */
export class InvalidInput extends Schema.TaggedError<InvalidInput>()("InvalidInput", {
  message: Schema.String,
  key: Schema.optionalKey(Schema.String)
}) {}

/**
 * A stored value does not decode with the collection's Schema. It is unchanged, except over RPC if only the client can't
 * decode the result of a write. The message then says that the call has taken effect.
 */
export class Undecodable extends Schema.TaggedError<Undecodable>()("Undecodable", {
  message: Schema.String,
  key: Schema.String,
  /** The number of the newer schema that the value was written under, if that is the cause. */
  newerSchema: Schema.optionalKey(Schema.Int)
}) {}

/** Stored bytes are corrupted: a checksum or a format is wrong. They are not returned. */
export class Corrupt extends Schema.TaggedError<Corrupt>()("Corrupt", {
  message: Schema.String,
  key: Schema.optionalKey(Schema.String)
}) {}

/** The collection was stored under a schema that is incompatible with this process's. Nothing was read or written. */
export class SchemaMismatch extends Schema.TaggedError<SchemaMismatch>()("SchemaMismatch", {
  message: Schema.String,
  collection: Schema.String
}) {}

/** Another entry has the same key in a unique index. Nothing was written. */
export class NotUnique extends Schema.TaggedError<NotUnique>()("NotUnique", {
  message: Schema.String,
  index: Schema.String,
  /** The other entry. */
  key: Schema.String
}) {}

/** The installed Effect reads or writes values in another format than Weft's. The store was not opened. */
export class UnsupportedEffect extends Schema.TaggedError<UnsupportedEffect>()("UnsupportedEffect", {
  message: Schema.String
}) {}

export const Reason = Schema.Union([
  Unavailable,
  CommitUnknown,
  Denied,
  LimitExceeded,
  InvalidInput,
  Undecodable,
  Corrupt,
  SchemaMismatch,
  NotUnique,
  UnsupportedEffect,
  Overloaded
])
export type Reason = typeof Reason.Type

/** The limits on how many requests may wait. Exceeding one means that the store is busy, not that a request is large. */
const limitsOfWaiting = ["maxQueuedRequests", "maxWaitingBatches", "maxCalls"]

/** A failed store operation. See `reason`. */
export class StoreError extends Schema.TaggedError<StoreError>()("StoreError", { reason: Reason }) {
  /** Whether a value is of this class. Unlike `instanceof`, it also knows those of a second copy of Weft. */
  static readonly is = typeId(this, "StoreError")
  override get message(): string {
    return `${this.reason._tag}: ${this.reason.message}`
  }
  /** Whether the same call may succeed later. `false` for `CommitUnknown`: ask `Store.outcome` first. */
  get isRetryable(): boolean {
    const { reason } = this
    return reason._tag === "Overloaded" || (reason._tag === "Unavailable" && !Stopped.is(reason.cause))
  }

  /**
   * Whether the store could not be reached, was overloaded, or did not answer. Any other call would have failed, too.
   * Unlike `isRetryable`, it doesn't say that a retry is safe.
   */
  get isOutage(): boolean {
    const { _tag } = this.reason
    return _tag === "Unavailable" || _tag === "Overloaded" || _tag === "CommitUnknown"
  }

  /** Whether it is an outage, or too many requests were waiting. All other errors come again if the call is repeated. */
  get isTemporary(): boolean {
    const { reason } = this
    return this.isOutage || (reason._tag === "LimitExceeded" && limitsOfWaiting.includes(reason.limit))
  }

  /** Whether the store no longer serves this process, however often it asks. Then nothing can wait for a change. */
  get endsWaits(): boolean {
    return this.reason._tag === "Denied" || (this.reason._tag === "Unavailable" && !this.isRetryable)
  }
}

/** Returns the error with this reason, for example `StoreError.make(new StoreError.Unavailable({ message }))`. */
export const make = (reason: Reason): StoreError => new StoreError({ reason })
