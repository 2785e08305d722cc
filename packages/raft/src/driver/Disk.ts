/**
 * Writes and reads the disk for the driver of a Raft node: log entries and votes, the snapshots that the node makes,
 * and those that it receives. Combines the operations of a log storage (`LogStorage.ts`) for that.
 *
 * Snapshots may be larger than the memory. They are processed in chunks, and the process does all other due work
 * between two of them. The storage keeps the order and combines waiting calls into one sync. A disk failure is final.
 * An incomplete snapshot is not a disk failure: the transfer starts again.
 */
import * as Result from "effect/Result"
import type { ArrivedChunk, Index, Install, PersistWork, ChunkRestore, SnapshotMeta } from "../core/Types.ts"
import type { Replica } from "../core/clients/Replica.ts"
import { isFinal, type LogStorage } from "../LogStorage.ts"
import { LogStorageError } from "../LogStorageError.ts"
import type { DeferPort } from "./Ports.ts"

/** Callbacks for the results of disk operations. */
export interface DiskListener {
  readonly persisted: (write: number) => void
  /** The storage has taken or refused a chunk that ends at byte `end`. */
  readonly chunkStored: (index: Index, end: number) => void
  /** `stored` false: the received chunks are not the complete snapshot. */
  readonly installed: (install: Install, stored: boolean) => void
  readonly snapshotSaved: (meta: SnapshotMeta) => void
  /** `thrown`: the error of the state machine. `undefined`: a newer snapshot has replaced this one. */
  readonly snapshotFailed: (thrown: unknown) => void
  readonly failed: (reason: string) => void
}

/** Bytes of a snapshot that are read at a time. */
const readBytes = 256 * 1024

/** Bytes that the state machine encodes or restores in one iteration of the event loop. They may be thousands of values. */
const iterationBytes = 16 * 1024

/**
 * Restores `replica` from a stored snapshot, chunk by chunk, and then calls `done`: with `true`, with `false` if the
 * snapshot is gone or corrupted, or with the error of the storage or of the state machine.
 */
export const restoreSnapshot = (
  { defer, storage }: { readonly defer: DeferPort; readonly storage: LogStorage },
  meta: SnapshotMeta,
  replica: Replica,
  done: (result: boolean | Error) => void,
  isOver = (): boolean => false
): void => {
  /** Returns false if the step has thrown. */
  const attempt = (step: () => void): boolean => {
    try {
      step()
      return true
    } catch (error) {
      done(error instanceof Error ? error : new Error(String(error)))
      return false
    }
  }
  const readInto = (restore: ChunkRestore, offset: number): void => {
    if (isOver()) return
    if (offset >= meta.bytes) {
      if (attempt(() => restore.finish())) done(true)
      return
    }
    const length = Math.min(readBytes, storage.limits.maxChunkBytes)
    storage.readChunk({ index: meta.index, offset, length }, (result) => {
      if (isOver()) return
      if (Result.isFailure(result)) return done(result.failure)
      const chunk = result.success
      if (chunk === undefined || chunk.length === 0) return done(false)
      add(restore, offset, chunk)
    })
  }
  const add = (restore: ChunkRestore, offset: number, chunk: Uint8Array): void => {
    if (chunk.length === 0) return readInto(restore, offset)
    const part = chunk.subarray(0, iterationBytes)
    if (isOver() || !attempt(() => restore.add(part))) return
    defer(() => add(restore, offset + part.length, chunk.subarray(part.length)))
  }
  attempt(() => readInto(replica.restoreChunks(meta.index), 0))
}

/**
 * Joins or cuts chunks into portions of `size` bytes. Only the last one may be shorter. Yields `undefined` where the
 * caller should yield to the event loop before it takes the next portion.
 */
function* portions(chunks: Iterable<Uint8Array>, size: number): Generator<Uint8Array | undefined> {
  let parts: Array<Uint8Array> = []
  let length = 0
  let bytesInIteration = 0
  for (const chunk of chunks) {
    bytesInIteration += chunk.length
    if (bytesInIteration > iterationBytes) {
      bytesInIteration = 0
      yield undefined
    }
    for (let at = 0; at < chunk.length;) {
      const part = chunk.subarray(at, at + size - length)
      at += part.length
      length += part.length
      parts.push(part)
      if (length < size) continue
      // `Buffer.concat` copies the bytes, which is needed: a log in memory keeps the array, and the state machine may
      // reuse its own buffer.
      yield Buffer.concat(parts)
      parts = []
      length = 0
    }
  }
  if (length > 0) yield Buffer.concat(parts)
}

export class Disk {
  readonly storage: LogStorage
  readonly defer: DeferPort
  private readonly listener: DiskListener
  private ended = false
  /** Number of the latest snapshot that was begun. It replaces an earlier one that is still being saved. */
  private lastSave = 0

  constructor(storage: LogStorage, defer: DeferPort, listener: DiskListener) {
    this.storage = storage
    this.defer = defer
    this.listener = listener
  }

  write(work: PersistWork): void {
    this.storage.persist([work], (result) => {
      if (this.ended) return
      if (Result.isFailure(result)) this.fail(result.failure)
      else this.listener.persisted(work.write)
    })
  }

  storeChunk(chunk: ArrivedChunk): void {
    const { index } = chunk.meta
    const end = chunk.offset + chunk.data.length
    this.storage.storeChunk("arrived", chunk, (result) => {
      // If a chunk was refused, the install fails, which starts the transfer again.
      if (!this.hasEndedAfter(result)) this.listener.chunkStored(index, end)
    })
  }

  install(request: Install): void {
    this.storage.install(request, (result) => {
      if (!this.hasEndedAfter(result)) this.listener.installed(request, Result.isSuccess(result))
    })
  }

  /**
   * Saves a snapshot made on this node, in portions of `size` bytes. Takes the next one when the disk has stored the
   * last, so neither the process nor other writes wait long. The length in `meta` is corrected at the end.
   */
  save(meta: SnapshotMeta, chunks: Iterable<Uint8Array>, size: number): void {
    const save = ++this.lastSave
    const rest = portions(chunks, size)
    const isOver = (): boolean => this.ended || save !== this.lastSave
    const storeFrom = (offset: number): void => {
      if (isOver()) return void rest.return(undefined)
      let next: IteratorResult<Uint8Array | undefined>
      try {
        next = rest.next()
      } catch (error) {
        return this.listener.snapshotFailed(error)
      }
      if (next.done === true) return this.adopt({ ...meta, bytes: offset }, isOver)
      const data = next.value
      if (data === undefined) return this.defer(() => storeFrom(offset))
      this.storage.storeChunk("made", { meta, offset, data }, (result) => {
        if (this.hasEndedAfter(result) || isOver()) return
        if (Result.isSuccess(result)) return this.defer(() => storeFrom(offset + data.length))
        rest.return(undefined)
        this.listener.snapshotFailed(undefined)
      })
    }
    storeFrom(0)
  }

  /** Makes the snapshot whose chunks `save` has stored the current one. */
  private adopt(meta: SnapshotMeta, isOver: () => boolean): void {
    this.storage.adopt(meta, (result) => {
      if (this.hasEndedAfter(result) || isOver()) return
      if (Result.isSuccess(result)) this.listener.snapshotSaved(meta)
      else this.listener.snapshotFailed(undefined)
    })
  }

  /**
   * Restores `replica` from the snapshot that was just installed. `done` gets the error of the state machine, if any. A
   * failure of the disk goes to the listener instead.
   */
  restore(meta: SnapshotMeta, replica: Replica, done: (error: Error | undefined) => void): void {
    const finish = (result: boolean | Error): void => {
      if (result === false) this.fail("the installed snapshot cannot be read back")
      else if (LogStorageError.is(result)) this.fail(result)
      else done(result === true ? undefined : result)
    }
    restoreSnapshot(this, meta, replica, finish, () => this.ended)
  }

  readChunk(index: Index, offset: number, length: number, done: (data: Uint8Array | undefined) => void): void {
    this.storage.readChunk({ index, offset, length }, (result) => {
      if (!this.ended && !this.hasEndedAfter(result)) done(Result.isSuccess(result) ? result.success : undefined)
    })
  }

  /** Stops all reports. */
  end(): void {
    this.ended = true
  }

  /** Reports a final failure. Returns true if the disk has ended. */
  private hasEndedAfter(result: Result.Result<unknown, LogStorageError>): boolean {
    if (Result.isFailure(result) && isFinal(result.failure)) this.fail(result.failure)
    return this.ended
  }

  private fail(failure: LogStorageError | string): void {
    if (this.ended) return
    this.ended = true
    this.listener.failed(typeof failure === "string" ? failure : failure.message)
  }
}
