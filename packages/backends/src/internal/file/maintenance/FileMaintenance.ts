/** Checks, salvages, replaces and compacts the file of a store, for the command line. */
import * as Effect from "effect/Effect"
import * as Scope from "effect/Scope"
import { Backend } from "@weft/domain/Backend"
import * as MachineLimits from "@weft/domain/core/commits/Limits"
import type * as StoreError from "@weft/domain/StoreError"
import { compactionSteps } from "./compaction.ts"
import * as Maintainer from "./Maintainer.ts"
import type { Integrity } from "./maintenance.ts"
import { Replacement } from "./Replacement.ts"
import { refuseBadPath } from "../openFile.ts"
import { lockRetryMillis } from "../Writer.ts"
import { open, retryWhileBusy } from "../openStore.ts"
import { make, type Options } from "../../../FileBackend.ts"

/**
 * Checks SQLite's structure, every cell and every log row. The store may be in use. Returns what it has found.
 * `isSmall` blocks this thread instead of starting another one, which takes longer than the check of a small file.
 *
 * - Errors: `InvalidInput` if there is no store at `path`. Otherwise as `FileBackend.layer`.
 * - Cost: reads the whole file once.
 */
export const integrity = (
  options: Pick<Options, "path" | "journal">,
  isSmall = false
): Effect.Effect<Integrity, StoreError.StoreError> =>
  Maintainer.runTask({ _tag: "integrity", path: options.path, journal: options.journal ?? "wal" }, isSmall)

/**
 * Copies all that can still be read of a corrupt store to a new file store, for those who have no backup. `corruptions`
 * says what was left out. No process may have the store open. The original is not changed.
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
 * The new store has the permissions of the old store, and a later epoch. If there is no old store, it has the
 * permissions `mode`.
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
 * - Errors: `InvalidInput` if there is no store at `path`. Otherwise as `FileBackend.layer`.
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

/** Between two steps of `compact`, processes that wait for the file's lock have time to try it. In milliseconds. */
const compactPauseMillis = 3 * lockRetryMillis
