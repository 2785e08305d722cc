/**
 * Helpers for the tests that every Raft log storage must pass: calls that return promises, sample data, and assertions.
 */
import * as assert from "node:assert/strict"
import { Result } from "effect"
import type {
  CorruptedRange,
  Entry,
  EntryKind,
  HardState,
  PersistWork,
  Restored,
  SnapshotMeta
} from "../../src/core/Types.ts"
import {
  type Done,
  type EntriesRead,
  type IoFailed,
  isFinal,
  type LogStorage,
  type LogStorageReason,
  type Stage
} from "../../src/LogStorage.ts"
import { LogStorageError } from "../../src/LogStorageError.ts"

/** Faults that an implementation can simulate for the suite. Tests that need a missing one are reported as skipped. */
export interface Faults {
  /** With the log closed: makes stored entries unreadable. */
  readonly corruptEntries?: (range: CorruptedRange) => void | Promise<void>
  /** With the log closed: makes bytes of the current snapshot unreadable. */
  readonly corruptSnapshot?: () => void | Promise<void>
  /** With the log closed: makes all copies of term and vote unreadable. */
  readonly corruptHardState?: () => void | Promise<void>
  /** With the log open: makes its next write fail. */
  readonly failNext?: (kind: IoFailed["kind"]) => void
  /** With the log closed: marks the file as written in a newer format. */
  readonly newerFormat?: () => void | Promise<void>
  /** With the log closed: replaces the file with one of another program. */
  readonly foreign?: () => void | Promise<void>
}

/** One log, initially empty. */
export interface LogUnderTest extends Faults {
  /** Opens the log: the first time, after `close`, or after `crash`. */
  readonly open: () => LogStorage | Promise<LogStorage>
  /** Ends the process without closing the log. Writes that were not acknowledged may be lost. */
  readonly crash: () => void | Promise<void>
  /** Deletes all files. */
  readonly dispose: () => void | Promise<void>
}

/** A test that every `LogStorage` must pass. */
export interface Law {
  readonly name: string
  readonly needs?: keyof Faults
  readonly run: (log: LogUnderTest) => Promise<void>
}

const toPromise = <A>(start: (done: Done<A>) => void): Promise<A> =>
  new Promise((resolve, reject) =>
    start((result) => (Result.isSuccess(result) ? resolve(result.success) : reject(result.failure)))
  )

export const persistWork = (fields: Partial<PersistWork>): PersistWork => ({
  write: 0,
  hardState: undefined,
  truncateFrom: 0,
  entries: [],
  compactTo: 0,
  ...fields
})

export const persist = (log: LogStorage, ...works: ReadonlyArray<Partial<PersistWork>>): Promise<void> =>
  toPromise((done) => log.persist(works.map(persistWork), done))

export const close = (log: LogStorage): Promise<void> => toPromise((done) => log.close(done))

export const storeChunk = (
  log: LogStorage,
  stage: Stage,
  chunk: { readonly meta: SnapshotMeta; readonly offset: number; readonly data: Uint8Array }
): Promise<void> => toPromise((done) => log.storeChunk(stage, chunk, done))

/** Stores all bytes of a snapshot in chunks of `size`. */
export const stageChunks = async (
  log: LogStorage,
  stage: Stage,
  snapshot: { readonly meta: SnapshotMeta; readonly data: Uint8Array },
  size = 100
): Promise<void> => {
  const { data, meta } = snapshot
  for (let offset = 0; offset === 0 || offset < data.length; offset += size) {
    await storeChunk(log, stage, { meta, offset, data: data.subarray(offset, offset + size) })
  }
}

export const install = (log: LogStorage, meta: SnapshotMeta, keepLog: boolean): Promise<void> =>
  toPromise((done) => log.install({ meta, keepLog }, done))

/** Makes the snapshot that was stored as `made` the current one. */
export const adopt = (log: LogStorage, meta: SnapshotMeta): Promise<void> => toPromise((done) => log.adopt(meta, done))

/** Makes and adopts a snapshot of the first `index` entries. */
export const makeSnapshot = async (log: LogStorage, index: number, term = 1): Promise<SnapshotMeta> => {
  const made = snapshot(index, term)
  await stageChunks(log, "made", made)
  await adopt(log, made.meta)
  return made.meta
}

export const readChunk = (
  log: LogStorage,
  index: number,
  offset: number,
  length: number
): Promise<Uint8Array | undefined> => toPromise((done) => log.readChunk({ index, offset, length }, done))

export const readEntries = (log: LogStorage, from: number, to: number): Promise<EntriesRead> =>
  toPromise((done) => log.readEntries({ from, to }, done))

export const hardState = (term: number, vote?: string, more: Partial<HardState> = {}): HardState => ({
  term,
  vote,
  commit: 0,
  recoverTo: 0,
  ...more
})

/** Creates an entry whose bytes depend on its index and term, so that tests notice a mix-up. */
export const entry = (index: number, term = 1, bytes = 12, kind: EntryKind = "command"): Entry => ({
  index,
  term,
  kind,
  session: 0,
  sequence: 0,
  resolved: 0,
  data: Uint8Array.from({ length: bytes }, (_, at) => (index * 31 + term * 7 + at) & 0xff)
})

/** Creates the entries `from` to `to`, both included. */
export const entries = (from: number, to: number, term = 1): ReadonlyArray<Entry> =>
  Array.from({ length: to - from + 1 }, (_, at) => entry(from + at, term))

export const snapshot = (
  index: number,
  term = 1,
  bytes = 250
): { readonly meta: SnapshotMeta; readonly data: Uint8Array } => ({
  meta: {
    index,
    term,
    configuration: {
      voters: ["a", "b", "c"],
      outgoing: [],
      learners: ["d"],
      learnersNext: [],
      addresses: { a: "host:1" }
    },
    configurationIndex: 1,
    bytes
  },
  data: Uint8Array.from({ length: bytes }, (_, at) => (index * 13 + at) & 0xff)
})

/** Closes the log and opens it again. */
export const reopen = async (testLog: LogUnderTest, log: LogStorage): Promise<LogStorage> => {
  await close(log)
  return testLog.open()
}

const withHexData = (found: Entry): unknown => ({ ...found, data: Buffer.from(found.data).toString("hex") })

/** Asserts that entries are equal in every field, whatever type of byte array they use. */
export const sameEntries = (actual: ReadonlyArray<Entry>, expected: ReadonlyArray<Entry>): void => {
  // Compare one by one: printing the difference of two long lists takes minutes.
  const indexes = (some: ReadonlyArray<Entry>): string =>
    `${some.length} entries from ${some[0]?.index} to ${some.at(-1)?.index}`
  assert.equal(indexes(actual), indexes(expected))
  for (const [at, found] of actual.entries()) assert.deepEqual(withHexData(found), withHexData(expected[at]!))
}

/** Asserts that bytes are equal, whatever type of array holds them. */
export const sameBytes = (actual: Uint8Array | undefined, expected: Uint8Array): void => {
  assert.notEqual(actual, undefined)
  assert.equal(Buffer.from(actual!).toString("hex"), Buffer.from(expected).toString("hex"))
}

export const sameRestored = (actual: Restored, expected: Restored): void => {
  sameEntries(actual.entries, expected.entries)
  assert.deepEqual({ ...actual, entries: [] }, { ...expected, entries: [] })
}

/** Asserts that the call fails for this reason, with a message that names the log. Returns the error. */
export const fails = async (call: Promise<unknown>, tag: LogStorageReason["_tag"]): Promise<LogStorageError> => {
  const error = await call.then(
    () => assert.fail(`expected ${tag}, but the call succeeded`),
    (error: unknown) => error
  )
  assert.ok(LogStorageError.is(error), `expected a LogStorageError, got ${String(error)}`)
  assert.equal(error.reason._tag, tag, error.message)
  assert.ok(error.message.includes(error.storage))
  assert.equal(isFinal(error), tag !== "Refused" && tag !== "TooLarge" && tag !== "ChunksMismatch")
  return error
}

/** Asserts that opening fails for this reason. */
export const failsToOpen = (testLog: LogUnderTest, tag: LogStorageReason["_tag"]): Promise<LogStorageError> =>
  fails(
    (async () => testLog.open())().then(async (log) => {
      await close(log)
    }),
    tag
  )
