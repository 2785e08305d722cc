/** Opens the `FileStore` at a path, and retries while another process has locked the file. */
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { type Limits } from "@weft/domain/Backend"
import * as Version from "@weft/domain/core/commits/Version"
import type * as StoreError from "@weft/domain/StoreError"
import { Database } from "./Database.ts"
import { FileStore, defaultMaxLogBytes } from "./FileStore.ts"
import type { Journal } from "./Presence.ts"
import { defaultFlushCells } from "./UnflushedCells.ts"
import * as SqliteError from "./sqliteError.ts"

/** Default of `cacheBytes`, in bytes. */
const defaultCacheBytes = 64 * 1024 * 1024

/** Default of `pageBytes`, in bytes. */
const defaultPageBytes = 4096

/** The options of `FileBackend` that opening needs. */
interface Options {
  readonly path: string
  readonly journal?: Journal | undefined
  readonly mode?: number | undefined
  readonly cacheBytes?: number | undefined
  readonly maxLogBytes?: number | undefined
  readonly flushCells?: number | undefined
  readonly pageBytes?: number | undefined
  readonly walPages?: number | undefined
}

/** Retries while another process creates or closes the file. Only the pauses can be interrupted. */
export const open = (options: Options, limits: Limits): Effect.Effect<FileStore, StoreError.StoreError> => {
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
    catch: (error) => new RawError(error)
  })
  const openWithRetries = (left: number): Effect.Effect<FileStore, StoreError.StoreError> =>
    Effect.catch(attempt, ({ error }) =>
      SqliteError.isBusy(error) && left > 0
        ? Effect.andThen(Effect.interruptible(Effect.sleep(openRetryMillis)), openWithRetries(left - 1))
        : Effect.fail(SqliteError.toStoreError(options.path, "be opened", error))
    )
  return Effect.suspend(() => openWithRetries(openRetries))
}

/** Runs work that needs the file's lock. `doing` completes the sentence "The store could not ...". */
export const retryWhileBusy = <A>(
  path: string,
  doing: string,
  work: () => A
): Effect.Effect<A, StoreError.StoreError> =>
  Effect.retry(Effect.try({ try: work, catch: (error) => new RawError(error) }), {
    while: ({ error }) => SqliteError.isBusy(error),
    schedule: Schedule.spaced("2 millis").pipe(Schedule.upTo({ times: openRetries }))
  }).pipe(Effect.mapError(({ error }) => SqliteError.toStoreError(path, doing, error)))

const databaseOptions = (options: Pick<Options, "path" | "journal" | "mode" | "pageBytes" | "walPages">) => ({
  mode: options.mode,
  walPages: options.walPages,
  path: options.path,
  journal: options.journal ?? ("wal" as const),
  pageBytes: options.pageBytes ?? defaultPageBytes
})

/** An error of SQLite or the file system, before it becomes a `StoreError`. */
class RawError {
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
