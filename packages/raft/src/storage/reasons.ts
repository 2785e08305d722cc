/** The reasons of a `LogStorageError`. Each says what has happened to the log, and what to do. */
import * as Schema from "effect/Schema"
import type { FailureReason } from "./FailureReason.ts"

/** The file has a newer format than this version of Weft can read. Nothing was changed. */
export class FormatNewer extends Schema.TaggedError<FormatNewer>()("FormatNewer", {
  /** The format version of the file. */
  found: Schema.Number,
  /** The newest format version that this release can read. */
  supported: Schema.Number
}) {
  override get message(): string {
    return `the log has format ${this.found}, but this version of Weft reads only up to ${this.supported}. Start a newer version of Weft`
  }
}

/** The file is not a Weft Raft log. Nothing was changed. */
export class NotALog extends Schema.TaggedError<NotALog>()("NotALog", { detail: Schema.String }) {
  override get message(): string {
    return `this is not a Weft Raft log: ${this.detail}. The file was not changed. Check the path`
  }
}

/** The log is already open, in this process or another. */
export class AlreadyOpen extends Schema.TaggedError<AlreadyOpen>()("AlreadyOpen", {}) {
  override get message(): string {
    return "the log is already open. Two nodes on one disk could vote twice. Stop the other process first"
  }
}

/** Term and vote cannot be read. The node must not start, because it could vote twice in one term. */
export class HardStateCorrupted extends Schema.TaggedError<HardStateCorrupted>()("HardStateCorrupted", {
  detail: Schema.String
}) {
  override get message(): string {
    return (
      `term and vote are unreadable (${this.detail}). The node must not vote again under this name. ` +
      `Keep the files, remove the member, and add it with an empty disk under a new name`
    )
  }
}

/** The disk or the file system failed. This handle cannot be used any more. */
export class IoFailed extends Schema.TaggedError<IoFailed>()("IoFailed", {
  /** The I/O operation that failed, or `full` if the disk has no space. */
  kind: Schema.Literals(["write", "sync", "full", "read", "open"]),
  detail: Schema.String
}) {
  override get message(): string {
    const full = "the disk is full. Free some space, then start the node again"
    return this.kind === "full"
      ? `${full} (${this.detail})`
      : `${this.kind} failed: ${this.detail}. Acknowledged writes are safe. Check the disk, then start the node again`
  }
}

/** An earlier failure, described in `because`, has ended this handle. */
export class Ended extends Schema.TaggedError<Ended>()("Ended", { because: Schema.String }) {
  override get message(): string {
    return `the log storage has stopped after an earlier failure, and nothing more is written: ${this.because}`
  }
}

export class Closed extends Schema.TaggedError<Closed>()("Closed", {}) {
  override get message(): string {
    return "the log storage is closed"
  }
}

/** The call breaks a rule of the contract, which is a bug in the caller. Nothing was changed. */
export class Refused extends Schema.TaggedError<Refused>()("Refused", {
  /** The rule of the `LogStorage` contract that the call broke. */
  rule: Schema.String,
  detail: Schema.String
}) {
  override get message(): string {
    return `refused, nothing was written. Rule: ${this.rule} (${this.detail})`
  }
}

/** The call exceeds a limit. Nothing was changed. */
export class TooLarge extends Schema.TaggedError<TooLarge>()("TooLarge", {
  limit: Schema.Literals(["maxEntryBytes", "maxChunkBytes"]),
  bytes: Schema.Number,
  maxBytes: Schema.Number
}) {
  override get message(): string {
    return `${this.bytes} bytes exceed ${this.limit} (${this.maxBytes} bytes). Nothing was written`
  }
}

/** The stored chunks are not the complete snapshot to install: missing, too long, or corrupted. Send it again. */
export class ChunksMismatch extends Schema.TaggedError<ChunksMismatch>()("ChunksMismatch", {
  index: Schema.Number,
  detail: Schema.String
}) {
  override get message(): string {
    return `the received snapshot up to index ${this.index} is incomplete: ${this.detail}. It must be sent again`
  }
}

export const LogStorageReason = Schema.Union([
  FormatNewer,
  NotALog,
  AlreadyOpen,
  HardStateCorrupted,
  IoFailed,
  Ended,
  Closed,
  Refused,
  TooLarge,
  ChunksMismatch
])
export type LogStorageReason = typeof LogStorageReason.Type

/** Turns the plain data that says why an operation failed into the error that callers get. */
export const reasonOf: (reason: FailureReason) => LogStorageReason = Schema.decodeSync(LogStorageReason)
