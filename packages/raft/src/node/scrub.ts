/**
 * Implements `RaftNode.scrub`: reads all data of a Raft node from its disk, because a disk can corrupt data that nobody
 * reads. If something is corrupted, the node still has it in memory, and writes it again.
 */
import * as Effect from "effect/Effect"
import type { Driver } from "../driver/Driver.ts"
import type { Done, EntriesRead, LogStorage } from "../LogStorage.ts"
import type { LogStorageError } from "../LogStorageError.ts"
import { withoutSession } from "./NodeRequests.ts"

/** Entries to read at a time. */
const entriesPerRead = 100

/** Bytes of the snapshot to read at a time. */
const bytesPerRead = 256 * 1024

const read = <A>(start: (done: Done<A>) => void): Effect.Effect<A, LogStorageError> =>
  Effect.callback((resume) => start((result) => resume(Effect.fromResult(result))))

/** Reports corrupted entries to the driver, which writes them again. Returns their number. */
const scrubEntries = Effect.fnUntraced(function* (driver: Driver, storage: LogStorage) {
  let count = 0
  const last = driver.raft.durableIndex
  for (let from = driver.raft.firstIndex; from <= last; from += entriesPerRead) {
    const range = { from, to: Math.min(last, from + entriesPerRead - 1) }
    const { corrupted } = yield* read<EntriesRead>((done) => storage.readEntries(range, done))
    for (const { from, to } of corrupted) {
      count += to - from + 1
      driver.hint({ _tag: "CorruptionFound", from, to })
    }
  }
  return count
})

/** Lets the driver handle what the disk has reported before. */
const nextIteration = Effect.callback<void>((resume) => void setImmediate(() => resume(Effect.void)))

const isSnapshotCorrupted = Effect.fnUntraced(function* (driver: Driver, storage: LogStorage) {
  const { snapshot } = driver.raft.snapshot()
  if (snapshot === undefined) return false
  const { bytes, index } = snapshot
  const length = Math.min(bytesPerRead, storage.limits.maxChunkBytes)
  for (let offset = 0; offset < bytes; offset += length) {
    const chunk = yield* read<Uint8Array | undefined>((done) => storage.readChunk({ index, offset, length }, done))
    if (chunk !== undefined) continue
    yield* nextIteration
    // A chunk is also missing if a newer snapshot has replaced this one. This is not corruption.
    return driver.raft.snapshotIndex === index && driver.raft.snapshot().installing === 0
  }
  return false
})

/**
 * Replaces a corrupted snapshot. A new snapshot needs a new entry in the log, so this proposes one without an effect:
 * it closes a session that does not exist.
 */
const replaceSnapshot = (driver: Driver): Effect.Effect<void> =>
  Effect.suspend(() => {
    driver.hint({ _tag: "Compact" })
    // Without a leader, the proposal is refused. The first entry of the next leader then serves as the new entry.
    driver.propose({ kind: "closeSession", ...withoutSession, data: new Uint8Array(0) }, () => {})
    return Effect.logWarning(
      `raft node "${driver.raft.id}": the snapshot on its disk is corrupted. The node takes a new one. Check the disk`
    )
  })

/** Returns how many entries were corrupted. A corrupted snapshot counts as one. */
export const scrub = Effect.fnUntraced(function* (driver: Driver, storage: LogStorage) {
  const entries = yield* scrubEntries(driver, storage)
  if (!(yield* isSnapshotCorrupted(driver, storage))) return entries
  yield* replaceSnapshot(driver)
  return entries + 1
})
