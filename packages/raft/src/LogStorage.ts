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
import type { LogStorageError } from "./LogStorageError.ts"
import { isFinalReason } from "./storage/FailureReason.ts"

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
export * from "./storage/reasons.ts"

/** The storage call that a `LogStorageError` came from. */
export type Operation = LogStorageError["operation"]

/** True if the handle can no longer be used and the node must stop. Other errors changed nothing. */
export const isFinal = (error: LogStorageError): boolean => isFinalReason(error.reason)

/**
 * Receives the result of a call. Called once, in the order of the calls, possibly before the call returns. Calls after
 * the end (`Ended`, `Closed`) complete immediately, possibly before earlier ones that are still in progress.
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

/** 16 MiB per entry and per snapshot chunk. */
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
  /** Position in the snapshot, in bytes. */
  readonly offset: number
  /** Maximum number of bytes. Fewer are returned only at the end. */
  readonly length: number
}

/** The open log of one node. An implementation must pass `@weft/raft/testing/LogStorageSuite`. */
export interface LogStorage {
  /** Path or name of the log, for error messages. */
  readonly name: string
  /** False if the data is lost when the process ends. */
  readonly durable: boolean
  /** The contents at opening. Read it before the first `persist`, which may free its entries. */
  readonly restored: Restored
  /** The maximum sizes of an entry and of a snapshot chunk. */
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
  {
    /** Opens the log until the scope ends. Fails with `LogStorageError`, such as `AlreadyOpen` or `NotALog`. */
    readonly open: Effect.Effect<LogStorage, LogStorageError, Scope.Scope>
  }
>()("@weft/raft/LogStorageFactory") {}

/** The successful result for `Done<void>`. */
export const succeeded: Result.Result<void, never> = Result.succeed(undefined)
