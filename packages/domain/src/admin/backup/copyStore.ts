/**
 * Reads a whole store at one version while others write, as records for a backup (`Backup.ts`) or a move (`Mirror.ts`).
 *
 * It reads pages in key order, each at the store's current version. Meanwhile it follows the change stream. After each
 * page it adds the changes of all keys that it has already copied. So the records are always a consistent snapshot of
 * the copied keys, and after the last page of the whole store.
 *
 * The store's `scan` would keep the version of its first page instead, and need memory for all changes to keys that it
 * has not reached. This module needs memory only for the changes during one page, however long the backup takes.
 *
 * SQL adds rows to the inbox without a commit, so the change stream does not report them. A row that is added after its
 * page was read would be missed. So the inbox is read last, and the version of that read is the version of the backup.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type { Backend } from "../../backend/Backend.ts"
import { unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { storeNow } from "../../backend/time/storeTime.ts"
import type { Change, Entry, Range } from "../../core/commits/Commit.ts"
import { makeRecord } from "../../core/commits/shortLived.ts"
import type { Version } from "../../core/commits/Version.ts"
import * as InboxCells from "../../core/InboxCells.ts"
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import { identityOf } from "../../core/StoreIdentity.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { findStore } from "../../backend/identity/identityCells.ts"
import { refusalBy } from "../../stm/store/restoreMarker.ts"
import { scan } from "../../stm/store/scan.ts"
import { Past } from "../../stm/past/Past.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import { type BackupRecord, bytesOf, type Frame } from "./backupFormat.ts"

export const allKeys = { start: "", end: prefixEnd("") }

/** The first page is small. Later ones grow up to `maxPageCells` cells, as long as they stay below `pageBytes`. */
const maxPageCells = 512
const pageBytes = 1024 * 1024

/** The maximum size of the changes that wait to be written, in bytes. Above it, reading the change stream pauses. */
const maxBufferedBytes = 16 * 1024 * 1024

/** What a buffered change costs besides its key and value, in bytes. */
const overheadBytes = 300

/** The error of a backup that could not keep up with the writers. */
export const fellBehind = unavailable(
  "The store discarded commits before the backup had copied them, because others write faster than it reads. No backup was made, and the store is unchanged. " +
    "Try again, write the backup to a faster disk, or let the store keep more commits (the limit recentCommits)"
)

export const epochChanged = unavailable(
  "The store began a new epoch during the backup, so it may have lost commits. No backup was made. Try again"
)

/** Follows the change stream, and keeps the latest change of each key until it is taken. */
export class ChangeBuffer {
  /** All changes up to this version have come. */
  version: Version
  private changes = new Map<Key, BackupRecord>()
  private bytes = 0
  private error: StoreError | undefined = undefined
  private last: Effect.Effect<Version> = Effect.succeed(Number.POSITIVE_INFINITY)
  private readonly updated = Latch.makeUnsafe()
  private readonly hasCapacity = Latch.makeUnsafe(true)

  constructor(version: Version) {
    this.version = version
  }

  follow(backend: Backend["Service"]): Effect.Effect<void> {
    const changes = backend.changes({ from: this.version, ranges: [allKeys], values: true, progress: true })
    return Stream.runForEachArray(changes, (some) => Effect.flatMap(this.last, (last) => this.add(some, last))).pipe(
      Effect.catch((error) => {
        this.error = error
        return Effect.asVoid(this.updated.open)
      })
    )
  }

  /** Makes the buffer end at the version that `last` returns. Until that version is known, it takes no more changes. */
  endAt(last: Effect.Effect<Version>): void {
    this.last = last
  }

  private add(changes: ReadonlyArray<Change>, last: Version): Effect.Effect<void, StoreError> {
    for (const change of changes) {
      if (this.version >= last) break
      if (change._tag === "Gap") return Effect.fail(change.reason === "epoch" ? epochChanged : fellBehind)
      for (const { after, key } of change._tag === "Commit" && change.version <= last ? change.changes : []) {
        const [older, record] = [this.changes.get(key), { key, value: after?.value }]
        this.bytes += bytesOf(record) + (older === undefined ? overheadBytes : -bytesOf(older))
        this.changes.set(key, record)
      }
      this.version = change.version
    }
    if (this.bytes > maxBufferedBytes) this.hasCapacity.closeUnsafe()
    this.updated.openUnsafe()
    return this.hasCapacity.await
  }

  /** Waits until the changes up to `version` have come, or the buffer is full. */
  waitFor(version: Version): Effect.Effect<void, StoreError> {
    return Effect.suspend(() => {
      if (this.version >= version || this.bytes > maxBufferedBytes) return Effect.void
      if (this.error !== undefined) return Effect.fail(this.error)
      this.updated.closeUnsafe()
      return Effect.andThen(this.updated.await, this.waitFor(version))
    })
  }

  /** Returns the changes of the keys before `end`, and the version that they reach. Empties the buffer. */
  take(end: Key = allKeys.end): { readonly records: ReadonlyArray<BackupRecord>; readonly version: Version } {
    const taken = { records: [...this.changes.values()].filter(({ key }) => key < end), version: this.version }
    this.changes = new Map()
    this.bytes = 0
    this.hasCapacity.openUnsafe()
    return taken
  }
}

/** Cells from `start` up to the key `end`, which is excluded. */
export interface Page {
  readonly start: Key
  readonly records: ReadonlyArray<BackupRecord>
  readonly end: Key
  readonly version: Version
}

/**
 * How far the copy is. The records so far give all keys before `from` as of `version`. `page` is set if the next page
 * was read already, but the change stream has not reached its version yet.
 */
interface Position {
  readonly from: Key
  readonly version: Version
  readonly page?: Page | undefined
}

/**
 * Returns a function that reads the page at a position, up to `last`. The first page has up to `nextPageCells` cells.
 */
export const pageReader = (backend: Pick<Backend["Service"], "read">, last = allKeys.end, nextPageCells = 16) => {
  const read = (position: Position): Effect.Effect<Page, StoreError> => {
    const page = inSmallSteps(nextPageCells, (limit) =>
      Effect.map(
        backend.read({ keys: [], ranges: [{ start: position.from, end: last, limit }] }),
        ({ ranges, version }) => {
          const records = ranges[0]!.map(({ cell, key }) => makeRecord(key, cell.value))
          const end = records.length < limit ? last : successor(records.at(-1)!.key)
          const bytes = records.reduce((sum, record) => sum + bytesOf(record), 1)
          nextPageCells = Math.min(maxPageCells, 2 * limit, Math.ceil((limit * pageBytes) / bytes))
          return { start: position.from, records, end, version }
        }
      )
    )
    // A server that serves reads from its own replica may be behind the change stream. Its page would lack changes
    // that the buffer has dropped already, so such a page is read again.
    return Effect.filterOrElse(
      page,
      ({ version }) => version >= position.version,
      () => Effect.andThen(Effect.yieldNow, read(position))
    )
  }
  return read
}

/** Reads a range in pages, each at the store's current version, and not before `minVersion`. */
export const forEachPage = Effect.fnUntraced(function* (
  backend: Backend["Service"],
  { end, start }: Range,
  use: (page: Page) => Effect.Effect<unknown, StoreError>,
  options: { readonly firstCells?: number; readonly minVersion?: () => Version } = {}
) {
  const read = pageReader(backend, end, options.firstCells)
  for (let from = start; from < end;) {
    const page = yield* read({ from, version: options.minVersion?.() ?? 0 })
    yield* use(page)
    from = page.end
  }
})

const frameWithoutInbox = (records: ReadonlyArray<BackupRecord>): Frame => ({
  _tag: "Records",
  records: records.filter(({ key }) => !key.startsWith(InboxCells.all.start))
})

const inboxFrame = (rows: ReadonlyArray<Entry>): Frame => ({
  _tag: "Records",
  records: rows.map(({ cell, key }) => makeRecord(key, cell.value))
})

const endFrame = (backend: Backend["Service"], version: Version): Stream.Stream<Frame, StoreError> =>
  Stream.fromEffect(
    Effect.zipWith(storeNow(backend), findStore(backend), (takenMillis, found): Frame => ({
      _tag: "End",
      version,
      takenMillis,
      identity: identityOf(found)
    }))
  )

/** Streams the last frames, when all pages are read: the inbox, and the other changes up to its version. */
const lastFrames = (backend: Backend["Service"], buffer: ChangeBuffer): Stream.Stream<Frame, StoreError> => {
  const last = Deferred.makeUnsafe<Version>()
  buffer.endAt(Deferred.await(last))
  const changesUpTo = (version: Version) =>
    Stream.paginate(version, () =>
      Effect.map(Effect.andThen(Deferred.succeed(last, version), buffer.waitFor(version)), () => {
        const taken = buffer.take()
        return [
          [frameWithoutInbox(taken.records)],
          taken.version < version ? Option.some(version) : Option.none()
        ] as const
      })
    )
  const inbox = Effect.map(Past.make(backend), (past) =>
    scan([InboxCells.all], { name: "backup", backend, past, least: buffer.version })
  )
  return Stream.flatMap(Stream.unwrap(inbox), ({ entries, isFirst, isLast, version }) =>
    (isFirst ? changesUpTo(version) : Stream.empty).pipe(
      Stream.concat(Stream.succeed(inboxFrame(entries))),
      Stream.concat(isLast ? endFrame(backend, version) : Stream.empty)
    )
  )
}

/** Time between two frames of a copy that waits for its end. */
const followMillis = 100

/** Streams the changes until `awaitEndVersion` has returned a version, and the buffer has reached that version. */
const changesUntil = (
  awaitEndVersion: Effect.Effect<Version, StoreError>,
  buffer: ChangeBuffer
): Stream.Stream<Frame, StoreError> =>
  Stream.unwrap(
    Effect.map(Effect.forkScoped(awaitEndVersion), (fiber) => {
      const step = Effect.gen(function* () {
        const version = Option.getOrUndefined(yield* Effect.timeoutOption(Fiber.join(fiber), followMillis))
        if (version !== undefined) yield* buffer.waitFor(version)
        const taken = buffer.take()
        const isDone = version !== undefined && taken.version >= version
        return [[frameWithoutInbox(taken.records)], isDone ? Option.none() : Option.some(undefined)] as const
      })
      return Stream.paginate(undefined, () => step)
    })
  )

/** A state of a store: its version, and the rows of its inbox, which no version tells. */
export interface Moment {
  readonly version: Version
  readonly inbox: ReadonlyArray<Entry>
}

/** Streams the last frames of a copy, when all its pages are read. */
type Ending = (backend: Backend["Service"], buffer: ChangeBuffer) => Stream.Stream<Frame, StoreError>

/** Follows the changes while `beforeEnd` runs. Ends at the version that it returns, or at a later one. */
export const endAfter =
  (beforeEnd: Effect.Effect<Version, StoreError>): Ending =>
  (backend, buffer) =>
    Stream.concat(
      changesUntil(beforeEnd, buffer),
      Stream.suspend(() => lastFrames(backend, buffer))
    )

/**
 * Follows the changes while `choose` runs. Ends at exactly the moment that it returns, at whose version it must have
 * ended the buffer. Without a moment, ends at the present.
 */
export const endAtMoment =
  (choose: (buffer: ChangeBuffer) => Effect.Effect<Moment | undefined>): Ending =>
  (backend, buffer) => {
    let moment: Moment | undefined
    const chosen = Effect.map(choose(buffer), (it) => (moment = it)?.version ?? buffer.version)
    const rest = () =>
      moment === undefined
        ? lastFrames(backend, buffer)
        : Stream.concat(Stream.succeed(inboxFrame(moment.inbox)), endFrame(backend, moment.version))
    return Stream.concat(changesUntil(chosen, buffer), Stream.suspend(rest))
  }

/** Streams the frames of a backup. A user who may not read all keys gets `Denied` before the first one. */
export const copyStore = (backend: Backend["Service"], ending: Ending = lastFrames): Stream.Stream<Frame, StoreError> =>
  Stream.unwrap(
    Effect.gen(function* () {
      const first = yield* backend.read({ keys: [restoreMarker], ranges: [{ ...allKeys, limit: 1 }] })
      if (first.cells[0] !== undefined) return yield* refusalBy(first.cells[0].value)
      const buffer = new ChangeBuffer(first.version)
      yield* Effect.forkScoped(buffer.follow(backend), { startImmediately: true })
      const readPage = pageReader(backend)
      const step = Effect.fnUntraced(function* (position: Position) {
        const page = position.page ?? (yield* readPage(position))
        yield* buffer.waitFor(page.version)
        // If the buffer has filled up before it reached the page's version, its changes are written alone, and the page
        // waits for the next step.
        const hasCaughtUp = buffer.version >= page.version
        const from = hasCaughtUp ? page.end : position.from
        const { records, version } = buffer.take(from)
        const frames = [frameWithoutInbox(hasCaughtUp ? [...page.records, ...records] : records)]
        const next: Position = { from, version, page: hasCaughtUp ? undefined : page }
        return [frames, from === allKeys.end ? Option.none() : Option.some(next)] as const
      })
      return Stream.paginate<Position, Frame, StoreError>({ from: allKeys.start, version: first.version }, step).pipe(
        Stream.concat(Stream.suspend(() => ending(backend, buffer)))
      )
    })
  )
