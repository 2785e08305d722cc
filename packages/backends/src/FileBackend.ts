/**
 * A store in one SQLite file, for any number of processes on one machine.
 *
 * An acknowledged commit survives a crash of the process and a power cut, as long as the disk keeps what `fdatasync`
 * reported as written. A relaxed commit, such as the release of a lock, is acknowledged before the next sync. Until
 * that sync, it survives a crash of the process, but not a power cut.
 * If a sync fails, the store closes: it acknowledges neither that commit nor any later one. If the disk is full, it
 * rejects each commit as a whole, and works again when there is space.
 *
 * A commit writes one row and waits for one sync. Commits that arrive during a sync share the next one. A read checks
 * for new commits of other processes (about 2 microseconds). Then it is served from memory or with one query.
 */
import { existsSync } from "node:fs"
import * as Clock from "effect/Clock"
import * as Config from "effect/Config"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type { PlatformError } from "effect/PlatformError"
import * as Schedule from "effect/Schedule"
import * as Scope from "effect/Scope"
import type * as Stream from "effect/Stream"
import { Backend, type Capabilities, type ChangesRequest, type Limits } from "@weft/domain/Backend"
import { checkFormat } from "@weft/domain/BackendKit"
import type * as Backup from "@weft/domain/Backup"
import { rules } from "@weft/domain/core/commits/Apply"
import type { Change, ReadRequest } from "@weft/domain/core/commits/Commit"
import * as MachineLimits from "@weft/domain/core/commits/Limits"
import * as Version from "@weft/domain/core/commits/Version"
import { feed, withProgress } from "@weft/domain/core/machine/MachineReads"
import { ReadCacheBytes } from "@weft/domain/internal/client"
import type * as StoreError from "@weft/domain/StoreError"
import { Database, defaultWalPages } from "./internal/file/Database.ts"
import { FileStore, defaultMaxLogBytes } from "./internal/file/FileStore.ts"
import { checkedBackup } from "./internal/file/maintenance/checkedBackup.ts"
import { compactionSteps } from "./internal/file/maintenance/compaction.ts"
import * as Maintainer from "./internal/file/maintenance/Maintainer.ts"
import type { Integrity } from "./internal/file/maintenance/maintenance.ts"
import { Replacement } from "./internal/file/maintenance/Replacement.ts"
import { FileMode } from "./Settings.ts"
import { refuseBadPath } from "./internal/file/openFile.ts"
import type { Journal } from "./internal/file/Presence.ts"
import { defaultFlushCells } from "./internal/file/UnflushedCells.ts"
import { defaultPollMillis } from "./internal/file/ProcessSignals.ts"
import { lockRetryMillis, Writer } from "./internal/file/Writer.ts"
import * as SqliteError from "./internal/file/sqliteError.ts"
import { MayCreate, noStore } from "./internal/shared/creation.ts"
import { changesAfter, outcome } from "./internal/shared/storeMethods.ts"

export type { Integrity } from "./internal/file/maintenance/maintenance.ts"

export interface Options {
  /**
   * Path of the file. Its directory must exist. The store also creates files beside it: `-wal`, `-shm`, `-wake`,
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
   * existing file keeps its permissions, and the files beside it get the same.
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
  /** How often to check for commits of other processes if no file event arrives, in milliseconds. 250 by default. */
  readonly pollMillis?: number | undefined
  readonly limits?: Partial<Limits> | undefined
}

/** Default of `cacheBytes`, in bytes. */
export const defaultCacheBytes = 64 * 1024 * 1024

/** Default of `pageBytes`, in bytes. */
export const defaultPageBytes = 4096

/**
 * Opens the store, and creates the file if there is none.
 *
 * - Errors: `InvalidInput` for a path that it cannot use, such as a mount point, and for a file that has lost its `-wal`.
 *   `Denied` without access to the file. `Corrupt` for a damaged file. `Unavailable` for any other reason.
 * - Cost: keeps the file open, with a cache of `cacheBytes`. A commit waits for one sync, which concurrent commits
 *   share.
 *
 * @example
 * ```ts run
 * import { Effect, Schema } from "effect"
 * import { FileBackend } from "@weft/backends"
 * import { DMap, Store } from "@weft/domain"
 *
 * const notes = DMap.make("notes", { key: Schema.String, value: Schema.String })
 * const store = Store.layer(FileBackend.layer({ path: "notes.weft" }))
 *
 * await notes.set("monday", "buy tea").pipe(Effect.provide(store), Effect.runPromise)
 * // This run opens the file again, as another process would.
 * console.log(await notes.values().pipe(Effect.provide(store), Effect.runPromise)) // => [ 'buy tea' ]
 * ```
 */
export const layer = (options: Options): Layer.Layer<Backend, StoreError.StoreError> =>
  Layer.effect(Backend, make(options))

/**
 * Opens the store with settings from the configuration. They have the names of `Options`. `limits` cannot be
 * configured.
 *
 * - Errors: as `layer`, and `ConfigError`.
 * - Cost: as `layer`.
 */
export const layerConfig = (
  config: Config.Config<Options> = options
): Layer.Layer<Backend, StoreError.StoreError | Config.ConfigError> =>
  Layer.effect(Backend, Effect.flatMap(config, make))

const options: Config.Config<Options> = Config.all({
  path: Config.String("path"),
  journal: Config.Literals(["wal", "rollback"], "journal").pipe(Config.withDefault("wal" as const)),
  mode: Config.schema(FileMode, "mode").pipe(Config.withDefault(undefined)),
  cacheBytes: Config.Int("cacheBytes").pipe(Config.withDefault(defaultCacheBytes)),
  maxLogBytes: Config.Int("maxLogBytes").pipe(Config.withDefault(defaultMaxLogBytes)),
  flushCells: Config.Int("flushCells").pipe(Config.withDefault(defaultFlushCells)),
  pageBytes: Config.Int("pageBytes").pipe(Config.withDefault(defaultPageBytes)),
  walPages: Config.Int("walPages").pipe(Config.withDefault(defaultWalPages)),
  pollMillis: Config.Int("pollMillis").pipe(Config.withDefault(defaultPollMillis))
})

/**
 * Opens the store as a `Backend`, until the scope closes.
 *
 * - Errors: as `layer`.
 * - Cost: as `layer`.
 */
export const make = Effect.fnUntraced(function* (options: Options) {
  yield* checkFormat
  if (!(yield* MayCreate) && !existsSync(options.path)) return yield* noStore(`the file ${options.path}`)
  const limits = MachineLimits.make(options.limits)
  const context = yield* Effect.context<never>()
  const warn = (message: string) => void Effect.runForkWith(context)(Effect.logWarning(message))
  const cacheBytes = options.cacheBytes ?? (yield* ReadCacheBytes)
  const atMillis = Math.floor(yield* Clock.currentTimeMillis)
  const writer = yield* Effect.acquireRelease(
    Effect.flatMap(open({ ...options, cacheBytes }, limits), (store) => startWriter(store, options, warn)),
    (writer) => Effect.promise(() => writer.close())
  )
  const { store } = writer
  const checkpoint = { version: store.version, atMillis }
  return Backend.of({
    capabilities: capabilities(limits),
    read: (request) => read(store, writer, request),
    commit: writer.commit,
    changes: (request) => changes(store, writer, request),
    outcome: (id) => outcome(writer.commit, id),
    raiseEpoch: (above) => raiseEpochAbove(writer, above),
    place: () => ({ name: store.placeName, epochBounds: store.log.epochBounds, checkpoint }),
    hasWriterLease: () => writer.hasLease,
    readCache: store.readCache(writer)
  })
})

/**
 * Checks SQLite's structure, every cell and every log row. The store may be in use. Returns what it has found.
 *
 * - Errors: `InvalidInput` if there is no store at `path`. Otherwise as `layer`.
 * - Cost: reads the whole file once.
 */
export const integrity = (
  options: Pick<Options, "path" | "journal">
): Effect.Effect<Integrity, StoreError.StoreError> =>
  Maintainer.runTask({ _tag: "integrity", path: options.path, journal: options.journal ?? "wal" })

/**
 * Checks the store as `integrity` does, then writes a backup to the new file `to`, as `Backup.toFile` does. The store
 * may be in use. Fails with `Corrupt` if the check finds corruption, and with `InvalidInput` if the store is missing or
 * `to` exists. Needs the package `@effect/platform-node`.
 *
 * - Cost: reads the whole file twice.
 */
export const backup = ({
  to,
  ...options
}: Options & { readonly to: string }): Effect.Effect<Backup.Summary, StoreError.StoreError | PlatformError> =>
  Effect.flatMap(integrity(options), (found) => checkedBackup(found, layer(options), to))

/**
 * Copies all that can still be read of a corrupt store to a new file store, for those who have no backup. `corruptions`
 * says what was left out. No process may have the store open, and it stays as it is.
 *
 * Sizes in the copy count the entries that were saved. The indexes and totals of a map are built anew at their first use.
 *
 * - Errors: `StoreError` if the store can't be opened, or `to` can't be created.
 * - Cost: reads the whole file, and writes what it can read.
 */
export const salvage = (options: {
  readonly path: string
  readonly to: string
}): Effect.Effect<Integrity, StoreError.StoreError> =>
  Maintainer.runTask({ _tag: "salvage", path: options.path, to: options.to })

/**
 * Makes a new store, lets `fill` write to it, and then moves it to `path` in one step. Use it with `Backup.restore` if the
 * store there is corrupt. If `fill` fails or is killed, nothing changes. No process may have the old store open.
 *
 * The new store has the permissions of the old one, and a later epoch. Without an old one, it has `mode`.
 *
 * - Errors: those of `fill`, and `StoreError` if the old store is in use or the new one can't be made.
 * - Cost: that of `fill`, and disk space for both stores.
 */
export const replace = <A, E, R>(
  options: Options,
  fill: Effect.Effect<A, E, R>
): Effect.Effect<A, E | StoreError.StoreError, Exclude<R, Backend>> => {
  const attempt = <B>(work: () => B) => retryWhileBusy(options.path, "be replaced", work)
  const fillAndMove = Effect.fnUntraced(function* (replacement: Replacement) {
    const result = yield* Effect.acquireUseRelease(
      Scope.make(),
      Effect.fnUntraced(function* (scope) {
        const backend = yield* Scope.provide(make({ ...options, path: replacement.tempFile }), scope)
        const filled = yield* Effect.provideService(fill, Backend, backend)
        // The new store must be in a later epoch than the one that it replaces, whose commits may be lost.
        const lost = yield* attempt(() => replacement.lostVersion())
        if (lost !== undefined) yield* backend.raiseEpoch!(lost)
        return filled
      }),
      Scope.close
    )
    yield* attempt(() => replacement.finish())
    return result
  })
  return Effect.acquireUseRelease(
    attempt(() => new Replacement(options.path, options.mode)),
    fillAndMove,
    (replacement) => Effect.sync(() => replacement.discard())
  )
}

/**
 * Makes the file about as small as its contents. The store may be in use.
 *
 * The log has the values that were overwritten or deleted, so only its last MiB stays. A change stream that is further
 * behind gets a `Gap`.
 *
 * - Errors: `InvalidInput` if there is no store at `path`. Otherwise as `layer`.
 * - Cost: writes all data anew, in short transactions between which others commit. The file may grow meanwhile.
 */
export const compact = (options: Pick<Options, "path" | "journal">): Effect.Effect<void, StoreError.StoreError> => {
  const attempt = <A>(work: () => A) => retryWhileBusy(options.path, "be compacted", work)
  const repeat = (step: () => boolean) =>
    Effect.repeat(Effect.delay(attempt(step), compactPauseMillis), { while: Boolean })
  // Opens the store without limits on its log, because the processes that use it may keep a longer log than the
  // defaults allow. So nothing but the steps of the compaction trims the log.
  const limits = MachineLimits.make({ recentCommits: Number.MAX_SAFE_INTEGER })
  return Effect.acquireUseRelease(
    Effect.andThen(
      attempt(() => refuseBadPath(options.path, { mustExist: true })),
      open({ ...options, maxLogBytes: Infinity }, limits)
    ),
    (store) => Effect.forEach(compactionSteps(store), repeat, { discard: true }),
    (store) => Effect.sync(() => store.close())
  )
}

/** Runs work that needs the file's lock. `doing` completes the sentence "The store could not ...". */
const retryWhileBusy = <A>(path: string, doing: string, work: () => A): Effect.Effect<A, StoreError.StoreError> =>
  Effect.retry(Effect.try({ try: work, catch: (error) => new Thrown(error) }), {
    while: ({ error }) => SqliteError.isBusy(error),
    schedule: Schedule.spaced("2 millis").pipe(Schedule.upTo({ times: openRetries }))
  }).pipe(Effect.mapError(({ error }) => SqliteError.toStoreError(path, doing, error)))

/** Between two steps of `compact`, processes that wait for the file's lock have time to try it. In milliseconds. */
const compactPauseMillis = 3 * lockRetryMillis

const databaseOptions = (options: Pick<Options, "path" | "journal" | "mode" | "pageBytes" | "walPages">) => ({
  mode: options.mode,
  walPages: options.walPages,
  path: options.path,
  journal: options.journal ?? ("wal" as const),
  pageBytes: options.pageBytes ?? defaultPageBytes
})

const capabilities = (limits: Limits): Capabilities => ({
  name: "file",
  durability: "disk",
  reach: "host",
  rules,
  limits
})

/** Creates the `Writer`, which opens the files by which processes wake each other. If that fails, closes the store. */
const startWriter = (
  store: FileStore,
  { path, pollMillis = defaultPollMillis }: Options,
  warn: (message: string) => void
): Effect.Effect<Writer, StoreError.StoreError> =>
  Effect.try({
    try: () => new Writer(store, pollMillis, warn),
    catch: (error) => {
      store.database.close()
      return SqliteError.toStoreError(path, "be opened", error)
    }
  })

/** Retries while another process creates or closes the file. Only the pauses can be interrupted. */
const open = (options: Options, limits: Limits): Effect.Effect<FileStore, StoreError.StoreError> => {
  const attempt = Effect.try({
    try: () => {
      const database = new Database({ ...databaseOptions(options), version: Version.none })
      try {
        const cacheBytes = options.cacheBytes ?? defaultCacheBytes
        const maxLogBytes = options.maxLogBytes ?? defaultMaxLogBytes
        return new FileStore(database, {
          limits,
          cacheBytes,
          maxLogBytes,
          flushCells: options.flushCells ?? defaultFlushCells
        })
      } catch (error) {
        database.close()
        throw error
      }
    },
    catch: (error) => new Thrown(error)
  })
  const openWithRetries = (left: number): Effect.Effect<FileStore, StoreError.StoreError> =>
    Effect.catch(attempt, ({ error }) =>
      SqliteError.isBusy(error) && left > 0
        ? Effect.andThen(Effect.interruptible(Effect.sleep(openRetryMillis)), openWithRetries(left - 1))
        : Effect.fail(SqliteError.toStoreError(options.path, "be opened", error))
    )
  return Effect.suspend(() => openWithRetries(openRetries))
}

/** An error of SQLite or the file system, before it becomes a `StoreError`. */
class Thrown {
  readonly error: unknown
  constructor(error: unknown) {
    this.error = error
  }
}

/** The pause between two tries to open a busy file, in milliseconds. */
const openRetryMillis = 10

/**
 * How often a busy file is tried again. Opening pauses for `openRetryMillis` each time, so it gives up after about 10
 * seconds. `retryWhileBusy` pauses for 2 milliseconds, so it gives up after about 2 seconds.
 */
const openRetries = 1000

/**
 * Begins the epoch after that of `above`. If no further epoch is left, the store stays in the last one, and skips the
 * versions that lost commits may have had. So a store can always be restored.
 */
const raiseEpochAbove = (writer: Writer, above: Version.Version): Effect.Effect<void, StoreError.StoreError> =>
  retryWhileBusy(writer.store.database.path, "begin a new epoch", () => writer.raiseEpoch(above))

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
 * Returns what a stream wants of the next commits after `from`, or a `Gap`. Returns nothing if there is no new commit.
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
