/** The error of a node's log, as when its file is in use, is corrupted, or is on a full disk. */
import * as Schema from "effect/Schema"
import { typeId } from "./core/typeId.ts"
import { LogStorageReason } from "./storage/reasons.ts"

/** Every failure of a log storage. Handle the cases by `reason` (`Effect.catchReason`). */
export class LogStorageError extends Schema.TaggedError<LogStorageError>()("LogStorageError", {
  /** Path or name of the log. */
  storage: Schema.String,
  /** The storage call that failed. */
  operation: Schema.Literals([
    "open",
    "persist",
    "storeChunk",
    "install",
    "adopt",
    "readChunk",
    "readEntries",
    "close"
  ]),
  /** What happened, discriminated by `_tag`. */
  reason: LogStorageReason
}) {
  /** Whether a value is of this class. Unlike `instanceof`, it also knows those of a second copy of Weft. */
  static readonly is = typeId(this, "LogStorageError")
  override get message(): string {
    return `log storage ${this.storage}: ${this.operation}: ${this.reason.message}`
  }
}
