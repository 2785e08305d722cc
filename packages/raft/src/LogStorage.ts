/**
 * Defines how a Raft node stores its data: its term and vote, the log entries and the snapshots. Read it before you write
 * another storage. `SqliteLogStorage` and `MemoryLogStorage` are the existing ones.
 * This is the entry `@weft/raft/unstable`. Its names may change in any version.
 *
 * Data is durable before the node tells others anything that depends on it. The interface uses plain callbacks, like the
 * driver that calls it, and `LogStorageFactory` wraps it in Effect. Each of these rules has a test in the exported suite
 * `@weft/raft/testing/LogStorageSuite`:
 * - **Durability**: once `persist` reports success, a crash loses nothing of it. With `durable: false` this holds only
 *   while the process lives.
 * - **Atomicity**: after a crash, a write (`PersistWork`) is there completely or not at all. If it is there, so are all
 *   writes before it. The same holds for `install`.
 * - **Order**: calls take effect, and their callbacks run, in the order of the calls. A callback may run before the
 *   call returns.
 * - **No holes**: entries are appended at the last index + 1. Anything else is `Refused` and changes nothing.
 * - **Incomplete writes are not corruption**: a write that was never acknowledged and is only partly on the disk is removed
 *   silently. Acknowledged entries that cannot be read are reported in `restored.corrupted` and never dropped, because
 *   that could lose a committed entry (Alagappan et al., FAST 2018). They are reported again at each opening until they
 *   are stored again.
 * - **A failed write is final**: all later calls fail with `Ended`. After a failed sync, the operating system may have
 *   dropped the data, and a second sync could report success all the same. The process must stop; the next one reads
 *   what is really on the disk. `Refused`, `TooLarge` and `ChunksMismatch` are not failures, because nothing was
 *   written.
 * - **Compaction is cheap**: after reopening, `restored` no longer contains the dropped prefix. The space is freed in
 *   small steps by later writes, so that no write waits for it.
 */
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import type {
  ArrivedChunk,
  CorruptedRange,
  IndexRange,
  Entry,
  Index,
  Install,
  PersistWork,
  Restored,
  SnapshotMeta
} from "./core/Types.ts"
import { type FailureReason, isFinalReason } from "./storage/FailureReason.ts"
import { typeId } from "./core/typeId.ts"

export type {
  ArrivedChunk,
  CorruptedRange,
  Entry,
  HardState,
  IndexRange,
  Install,
  PersistWork,
  Restored,
  SnapshotMeta
} from "./core/Types.ts"

/** The file has a newer format than this version of Weft can read. Nothing was changed. */
export class FormatNewer extends Schema.TaggedError<FormatNewer>()("FormatNewer", {
  found: Schema.Number,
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
export class Refused extends Schema.TaggedError<Refused>()("Refused", { rule: Schema.String, detail: Schema.String }) {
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

const LogStorageReason = Schema.Union([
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

/** Every failure of a log storage. Handle the cases by `reason` (`Effect.catchReason`). */
export class LogStorageError extends Schema.TaggedError<LogStorageError>()("LogStorageError", {
  /** Path or name of the log. */
  storage: Schema.String,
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
  reason: LogStorageReason
}) {
  /** Whether a value is of this class. Unlike `instanceof`, it also knows those of a second copy of Weft. */
  static readonly is = typeId(this, "LogStorageError")
  override get message(): string {
    return `log storage ${this.storage}: ${this.operation}: ${this.reason.message}`
  }
}

export type Operation = LogStorageError["operation"]

/** True if the handle can no longer be used and the node must stop. Other errors changed nothing. */
export const isFinal = (error: LogStorageError): boolean => isFinalReason(error.reason)

/**
 * Receives the result of a call. Called once, in the order of the calls, possibly before the call returns. Calls after the
 * end (`Ended`, `Closed`) are answered at once, possibly before earlier ones that are still in progress.
 */
export type Done<A> = (result: Result.Result<A, LogStorageError>) => void

export interface StorageLimits {
  /**
   * Bytes of one entry's data, except for configurations. Default 16 MiB. The core splits commands into much smaller
   * parts.
   */
  readonly maxEntryBytes: number
  /** Bytes of one snapshot chunk. Default 16 MiB. */
  readonly maxChunkBytes: number
}

export const defaultStorageLimits: StorageLimits = {
  maxEntryBytes: 16 * 1024 * 1024,
  maxChunkBytes: 16 * 1024 * 1024
}

/** Where a snapshot's chunks come from until it is complete: `arrived` from the leader, `made` by this node. */
export type Stage = "arrived" | "made"

/** Result of `readEntries`: the readable entries in order, and the unreadable ranges. */
export interface EntriesRead {
  readonly entries: ReadonlyArray<Entry>
  readonly corrupted: ReadonlyArray<CorruptedRange>
}

export interface ChunkRequest {
  /** Index of the snapshot. A newer snapshot may have replaced it. */
  readonly index: Index
  readonly offset: number
  /** Maximum number of bytes. Fewer are returned only at the end. */
  readonly length: number
}

export interface LogStorage {
  /** Path or name of the log, for error messages. */
  readonly name: string
  /** False if the data is lost when the process ends. */
  readonly durable: boolean
  /** The contents at opening. Read it before the first `persist`, which may free its entries. */
  readonly restored: Restored
  readonly limits: StorageLimits

  /**
   * Writes durably, in order. Each `PersistWork` is atomic. It stores the hard state (term and vote), then applies
   * `truncateFrom`, then `entries`, then `compactTo`, which is at most the index of the current snapshot. Entries
   * continue the log after its last index, or replace corrupted ones. If one work of a call is refused, the whole call
   * is. Cost: one sync for all waiting calls.
   */
  readonly persist: (works: ReadonlyArray<PersistWork>, done: Done<void>) => void

  /**
   * Stores a snapshot chunk. Each starts where the last one ended; offset 0 starts again. Need not be durable yet. A
   * node does not know the length of a snapshot that it is making, so `meta.bytes` may be too high until `adopt`.
   */
  readonly storeChunk: (stage: Stage, chunk: ArrivedChunk, done: Done<void>) => void

  /** Makes the `arrived` snapshot the current one and drops the log entries that it covers, atomically and durably. */
  readonly install: (install: Install, done: Done<void>) => void

  /** Makes the snapshot `made` on this node the current one, atomically and durably. The log stays; see `compactTo`. */
  readonly adopt: (meta: SnapshotMeta, done: Done<void>) => void

  /** Reads bytes of the current snapshot. `undefined`: another one has replaced it, or these bytes are corrupted. */
  readonly readChunk: (request: ChunkRequest, done: Done<Uint8Array | undefined>) => void

  /** Reads entries from the disk again and verifies them (scrubbing). The range is limited to the stored entries. */
  readonly readEntries: (range: IndexRange, done: Done<EntriesRead>) => void

  /** Closes the log after all earlier calls. Later calls fail with `Closed`. */
  readonly close: (done: Done<void>) => void
}

/** Opens the log of one node, and closes it with the scope. */
export class LogStorageFactory extends Context.Service<
  LogStorageFactory,
  { readonly open: Effect.Effect<LogStorage, LogStorageError, Scope.Scope> }
>()("@weft/raft/LogStorageFactory") {}

/** The successful result for `Done<void>`. */
export const succeeded: Result.Result<void, never> = Result.succeed(undefined)
