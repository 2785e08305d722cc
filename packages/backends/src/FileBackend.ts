/** Opens a store in one SQLite file. `public/FileBackend.ts` documents these functions, and loads them on demand. */
import { existsSync } from "node:fs"
import * as Clock from "effect/Clock"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type * as Stream from "effect/Stream"
import { Backend, type Capabilities, type ChangesRequest, type Limits } from "@weft/domain/Backend"
import { checkEffect } from "@weft/domain/unstable"
import { rules } from "@weft/domain/core/commits/Apply"
import type { Change, ReadRequest } from "@weft/domain/core/commits/Commit"
import * as MachineLimits from "@weft/domain/core/commits/Limits"
import * as Version from "@weft/domain/core/commits/Version"
import { feed, withProgress } from "@weft/domain/core/machine/MachineReads"
import { ReadCacheBytes, requireKnownOptions } from "@weft/domain/internal/client"
import { convertOptions, wholeMillis } from "@weft/domain/internal/durations"
import type * as StoreError from "@weft/domain/StoreError"
import { DefaultLimits, givenLimits, type LimitOptions } from "@weft/domain/internal/DefaultLimits"
import type { FileStore } from "./internal/file/FileStore.ts"
import { open, retryWhileBusy } from "./internal/file/openStore.ts"
import type { Journal } from "./internal/file/Presence.ts"
import { defaultPollMillis } from "./internal/file/ProcessSignals.ts"
import { lockRetryMillis, Writer } from "./internal/file/Writer.ts"
import * as SqliteError from "./internal/file/sqliteError.ts"
import { BeforeFileOpens } from "./internal/shared/BeforeFileOpens.ts"
import { MayCreate, noStore } from "./internal/shared/creation.ts"
import { atPath } from "./internal/shared/places.ts"
import { diskProblems } from "./internal/shared/disk.ts"
import { changesAfter, outcome } from "./internal/shared/storeMethods.ts"

/** The path of a file store, and its settings. */
export interface Options {
  /**
   * Path of the file. Its directory must exist. The store also creates files next to it: `-wal`, `-shm`, `-wake`,
   * `-lease`, `-open` and `-rollback`. The latest commits are in `-wal`, so move or mount only the whole directory.
   */
  readonly path: string
  /**
   * `"wal"` (the default) is the fastest, but needs a local file system. `"rollback"` also works on network file
   * systems with POSIX locks (NFS 4, CephFS). Readers and writers then wait for each other.
   */
  readonly journal?: Journal | undefined
  /**
   * Permissions of a new file. `0o600` by default: only its owner may use it. Use `0o660` to share it with a group. An
   * existing file keeps its permissions, and the files next to it get the same.
   */
  readonly mode?: number | undefined
  /** Memory for cached cells (keys with their values), in bytes. 64 MiB by default. */
  readonly cacheBytes?: number | undefined
  /** Maximum size of the log of recent commits, in bytes. 256 MiB by default. */
  readonly maxLogBytes?: number | undefined
  /** Cells that may be in the log only. When there are more, they are flushed to their table. 16,384 by default. */
  readonly flushCells?: number | undefined
  /** Page size of a new file, in bytes. 4,096 by default. */
  readonly pageBytes?: number | undefined
  /** Pages in the write-ahead log that trigger a checkpoint. 1,000 by default. */
  readonly walPages?: number | undefined
  /**
   * How often to check for commits of other processes if no file event arrives. A shorter interval costs CPU while
   * idle, and a longer one adds latency where file events are lost. Default: 250 ms.
   */
  readonly pollInterval?: Duration.Input | undefined
  /** Overrides the store's size and retention limits. docs/guide/limits.md lists them. */
  readonly limits?: LimitOptions | undefined
}

const optionNames = {
  path: true,
  journal: true,
  mode: true,
  cacheBytes: true,
  maxLogBytes: true,
  flushCells: true,
  pageBytes: true,
  walPages: true,
  pollInterval: true,
  limits: true
}

export const layer = (options: Options): Layer.Layer<Backend, StoreError.StoreError> =>
  Layer.effect(Backend, make(options))

export const make = Effect.fnUntraced(function* (options: Options) {
  yield* requireKnownOptions("FileBackend", options, optionNames)
  yield* checkEffect
  if (!(yield* MayCreate) && !existsSync(options.path)) return yield* noStore(`the file ${options.path}`)
  yield* (yield* BeforeFileOpens)({ path: options.path, journal: options.journal ?? "wal" })
  const pollMillis = yield* convertOptions(() => wholeMillis("pollInterval", options.pollInterval ?? defaultPollMillis))
  const ownLimits = yield* convertOptions(() => givenLimits(options.limits))
  const limits = MachineLimits.make({ ...(yield* DefaultLimits), ...ownLimits })
  const context = yield* Effect.context<never>()
  const warn = (message: string) => void Effect.runForkWith(context)(Effect.logWarning(message))
  const cacheBytes = options.cacheBytes ?? (yield* ReadCacheBytes)
  const atMillis = Math.floor(yield* Clock.currentTimeMillis)
  const writer = yield* Effect.acquireRelease(
    Effect.flatMap(open({ ...options, cacheBytes }, limits), (store) =>
      startWriter(store, options.path, pollMillis, warn)
    ),
    (writer) => Effect.promise(() => writer.close())
  )
  const { store } = writer
  const checkpoint = { version: store.version, atMillis }
  const backend = Backend.of({
    capabilities: capabilities(options.path, limits),
    read: (request) => read(store, writer, request),
    commit: writer.commit,
    changes: (request) => changes(store, writer, request),
    outcome: (id) => outcome(writer.commit, id),
    raiseEpoch: (above) => raiseEpochAbove(writer, above),
    location: () => ({ name: store.locationName, epochBounds: store.log.epochBounds, checkpoint }),
    hasWriterLease: () => writer.hasLease,
    readCache: store.readCache(writer)
  })
  return atPath(options.path, backend)
})

const capabilities = (path: string, limits: Limits): Capabilities => ({
  name: "file",
  durability: "disk",
  reach: "host",
  rules,
  limits,
  problems: diskProblems(path)
})

/** Creates the `Writer`, which opens the files by which processes wake each other. If that fails, closes the store. */
const startWriter = (
  store: FileStore,
  path: string,
  pollMillis: number,
  warn: (message: string) => void
): Effect.Effect<Writer, StoreError.StoreError> =>
  Effect.try({
    try: () => new Writer(store, pollMillis, warn),
    catch: (error) => {
      store.database.close()
      return SqliteError.toStoreError(path, "be opened", error)
    }
  })

/**
 * Begins the epoch after that of `above`. If no further epoch is left, the store stays in the last one, and skips the
 * versions that lost commits may have had. So a store can always be restored.
 */
const raiseEpochAbove = (writer: Writer, above: Version.Version): Effect.Effect<void, StoreError.StoreError> =>
  retryWhileBusy(writer.store.database.path, "start a new epoch", () => writer.raiseEpoch(above))

const read = (store: FileStore, writer: Writer, request: ReadRequest) =>
  retryWhileLocked(writer, () => store.read(request))

/**
 * Runs a read. With a rollback journal, a committing writer blocks readers for a moment, so a busy file is retried for
 * up to `readLockMillis`.
 */
const retryWhileLocked = <A>(writer: Writer, work: () => A, tries = 0): Effect.Effect<A, StoreError.StoreError> =>
  Effect.suspend(() => {
    if (writer.stopReason !== undefined) return Effect.fail(writer.stopReason)
    try {
      return Effect.succeed(work())
    } catch (error) {
      if (SqliteError.isBusy(error) && tries * lockRetryMillis < readLockMillis) {
        return Effect.delay(retryWhileLocked(writer, work, tries + 1), lockRetryMillis)
      }
      return Effect.fail(writer.readFailed(error))
    }
  })

/** How long a read waits for a writer to release the file, in milliseconds. */
const readLockMillis = 30_000

/** Reads the log on demand, so nothing is buffered for a slow subscriber. */
const changes = (
  store: FileStore,
  writer: Writer,
  request: ChangesRequest
): Stream.Stream<Change, StoreError.StoreError> =>
  changesAfter(request.from, (from) => {
    const next = (from: Version.Version): Effect.Effect<ReadonlyArray<Change>, StoreError.StoreError> =>
      Effect.flatMap(
        retryWhileLocked(writer, () => nextChanges(store, request, from)),
        (found) =>
          found.length > 0 ? Effect.succeed(found) : Effect.flatMap(writer.waitForChange(from, request), next)
      )
    return next(from)
  })

/**
 * Returns the requested changes of the next commits after `from`, or a `Gap`. Returns nothing if there is no new
 * commit.
 */
const nextChanges = (store: FileStore, request: ChangesRequest, from: Version.Version): ReadonlyArray<Change> => {
  // A stream that wants no values can be served from memory, which has the keys of the recent commits. That memory
  // stays current, because the `Writer` reads the commits of other processes while a stream waits.
  if (request.values === false && store.recent.remembers(from)) return feed(store.recent, request, from).elements
  store.database.begin()
  try {
    store.refresh()
    // `compact` deletes old rows of the log without adding a new one, so `refresh` does not notice it.
    store.log.noticeTrim()
    const { version } = store
    if (from === version) return []
    if (from > version || Version.epochOf(from) !== Version.epochOf(version)) {
      return [{ _tag: "Gap", from, to: version, reason: "epoch" }]
    }
    if (from < store.lowWatermark) return [{ _tag: "Gap", from, to: version, reason: "trimmed" }]
    const { records, to } = store.commitsAfter(from, request)
    return withProgress(records, { from, values: request.values }, to, store)
  } finally {
    store.database.rollback()
  }
}
