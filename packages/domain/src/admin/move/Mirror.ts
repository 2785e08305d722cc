/**
 * Copies a store to a target, keeps the copy up to date by the change stream, and compares the two while others write.
 *
 * This is the copying part of `Move.ts`. The process that runs the move is the *mover*.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import { corrupt, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { makePair, makeRecord } from "../../core/commits/shortLived.ts"
import type { Version } from "../../core/commits/Version.ts"
import * as InboxCells from "../../core/InboxCells.ts"
import type { Key } from "../../core/keys/Key.ts"
import { format, formatEntry } from "../../core/keys/KeyDecode.ts"
import { moves, restoreMarker, shared } from "../../core/SystemKeys.ts"
import { hasSameBytes } from "../../core/values/Value.ts"
import type { BackupRecord } from "../backup/backupFormat.ts"
import { ChangeBuffer, copyStore, fellBehind, forEachPage, epochChanged, type Page } from "../backup/copyStore.ts"
import { dataRanges, stagedKey } from "../backup/Restorer.ts"
import { overtaken, type Source } from "./Source.ts"
import type { Target } from "./Target.ts"

/** Pages that are read while earlier ones are written. */
const pagesAhead = 4

/** Time between two rounds of copying while the mover waits for something else (`during`), in milliseconds. */
const catchUpIntervalMillis = 100

/**
 * Prefixes that are not copied: the state of moves and restores, and priority cells. They concern only one location.
 */
const uncopiedPrefixes = [moves, restoreMarker, shared.priority]

const isCopied = ({ key }: BackupRecord): boolean => !uncopiedPrefixes.some((prefix) => key.startsWith(prefix))

const write = (target: Target, records: ReadonlyArray<BackupRecord>) =>
  target.write(records.filter(isCopied).map(({ key, value }) => makeRecord(stagedKey(key), value)))

/** Rewords the errors of `copyStore`, which speak of a backup, for a move. */
const asMoveError = (error: StoreError): StoreError => {
  if (error !== fellBehind) return error === epochChanged ? overtaken() : error
  return unavailable(
    "The store discarded commits before the mover had copied them, because others write faster than the target does. The store stays where it is. " +
      "Run the move again under less load, or let the store keep more commits (the limit recentCommits)"
  )
}

/** Called with the number of cells that a step has handled. */
export type OnCells = (cells: number) => Effect.Effect<void>

/** Copies all cells, and returns the version that the target then shows. */
export const copy = (source: Source, target: Target, onCells: OnCells): Effect.Effect<Version, StoreError> =>
  Effect.gen(function* () {
    let version = 0
    yield* Stream.runForEachArray(Stream.buffer(copyStore(source.backend), { capacity: pagesAhead }), (frames) => {
      for (const frame of frames) if (frame._tag === "End") version = frame.version
      const records = frames.flatMap((frame) => (frame._tag === "End" ? [] : frame.records))
      return Effect.flatMap(write(target, records), () => onCells(records.length))
    })
    return version
  }).pipe(Effect.mapError(asMoveError))

export class Mirror {
  private readonly source: Source
  private readonly target: Target
  private readonly changes: ChangeBuffer
  /** The target shows the store as it was at this version. */
  private version: Version

  /** Follows the commits after those that `copy` has copied, until the scope closes. */
  static readonly make = Effect.fnUntraced(function* (source: Source, target: Target, version: Version) {
    const changes = new ChangeBuffer(version)
    const mirror = new Mirror(source, target, changes)
    yield* Effect.forkScoped(changes.follow(source.backend), { startImmediately: true })
    return mirror
  })

  private constructor(source: Source, target: Target, changes: ChangeBuffer) {
    this.source = source
    this.target = target
    this.changes = changes
    this.version = changes.version
  }

  /** Copies the commits up to `version` at least. Returns the keys that they have changed. */
  advanceTo(version: Version): Effect.Effect<ReadonlySet<Key>, StoreError> {
    return Effect.gen({ self: this }, function* () {
      const changed = new Set<Key>()
      while (this.version < version) {
        yield* Effect.mapError(this.changes.waitFor(version), asMoveError)
        const taken = this.changes.take()
        yield* write(this.target, taken.records)
        for (const { key } of taken.records) changed.add(key)
        this.version = taken.version
      }
      return changed
    })
  }

  /** Copies the commits so far. */
  get catchUp(): Effect.Effect<ReadonlySet<Key>, StoreError> {
    return Effect.flatMap(this.source.confirm, (version) => this.advanceTo(version))
  }

  /**
   * Runs `wait`, and keeps copying meanwhile. Otherwise the store could truncate its log before the commits are copied.
   */
  during(wait: Effect.Effect<void, StoreError>): Effect.Effect<void, StoreError> {
    return Effect.gen({ self: this }, function* () {
      const ended = Effect.timeoutOption(Fiber.join(yield* Effect.forkScoped(wait)), catchUpIntervalMillis)
      while ((yield* ended)._tag === "None") yield* this.catchUp
    }).pipe(Effect.scoped)
  }

  /**
   * Copies the rows of the inbox, which SQL adds without a commit, so that no change stream reports them. After each
   * page, it also copies the commits up to that page's version, which may have deleted some of these rows.
   */
  get copyInbox(): Effect.Effect<void, StoreError> {
    return this.forEachPage(InboxCells.all, ({ records, version }) =>
      Effect.andThen(write(this.target, records), this.advanceTo(version))
    )
  }

  /** Reads both locations page by page, and fails if they differ in a key that no commit has changed meanwhile. */
  compare(onCells: OnCells): Effect.Effect<void, StoreError> {
    const comparePage = Effect.fnUntraced({ self: this }, function* (page: Page) {
      const changed = yield* this.advanceTo(page.version)
      const differing = new Map(page.records.map(({ key, value }) => makePair(key, value)))
      const readBack = ({ records }: Page) =>
        Effect.sync(() => {
          for (const { key, value } of records) {
            const expected = differing.get(key)
            if (expected !== undefined && hasSameBytes(expected, value!)) differing.delete(key)
            else differing.set(key, value)
          }
        })
      yield* forEachPage(this.target.backend, page, readBack, { firstCells: page.records.length + changed.size + 1 })
      for (const key of differing.keys()) {
        if (changed.has(key) || key.startsWith(InboxCells.all.start)) continue
        // The cause may be that another mover has taken over and emptied the target. `confirm` then fails with that
        // more accurate error.
        yield* this.source.confirm
        const message = `The target of the move differs from the store at ${formatEntry(key)}. The store stays where it is. Check that nothing else writes to the target or evicts its keys, and run the move again`
        return yield* corrupt(message, { key: format(key) })
      }
      yield* onCells(page.records.length)
    })
    return Effect.forEach(dataRanges, (range) => this.forEachPage(range, comparePage), { discard: true })
  }

  private forEachPage(range: Range, use: (page: Page) => Effect.Effect<unknown, StoreError>) {
    return forEachPage(this.source.backend, range, use, { minVersion: () => this.version })
  }
}
