/**
 * Reads whole collections that are too large for one read, as they were at one version.
 *
 * Stores keep few old versions or none, so a later page may be read at a newer version than the first page. There are
 * two ways to deal with that. `scan` holds the version of the first page, and so can pass on each page immediately.
 * `scanToEnd` follows the store's stream of changes instead, and returns the pages together with what has changed up to
 * the last one.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type { ReadReply } from "../../backend/Backend.ts"
import { unavailable } from "../../backend/errors.ts"
import type { Reads } from "../../backend/retryingReads.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { onRealTimers } from "../../backend/time/hostClock.ts"
import type { Cell, Change, Entry, KeyChange } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import { type Key, type KeySpan, successor } from "../../core/keys/Key.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { limitsOf } from "../kernel/refusals.ts"
import type { Item, TxView } from "../kernel/TxView.ts"
import type { HeldVersion, Source } from "../past/HeldVersion.ts"
import type { Past } from "../past/Past.ts"
import { bytesOfEntry, PageLength } from "./PageLength.ts"
import { refusalBy } from "./restoreMarker.ts"
import { StepLimit } from "./StepLimit.ts"

/** The maximum number of entries in a page. */
export const pageItems = 1024

/**
 * Returns how many items to read next, after a full page had too few items that are of use. There may be very many
 * expired items, for example after all processes were stopped, so the length doubles. It stays the same if the items
 * are large, because a remote store would refuse a response of twice the size.
 */
export const nextPageLength = (tx: TxView, page: ReadonlyArray<Item>): number => {
  const bytes = page.reduce((sum, { value }) => sum + value.size, 0)
  return bytes < limitsOf(tx).requestBytes / 4 ? 2 * page.length : page.length
}

export interface Page {
  /** The version of the whole scan. */
  readonly version: Version
  /** The index of the range. */
  readonly range: number
  /** Whether this is the first page of its range, and whether it is the last. */
  readonly isFirst: boolean
  readonly isLast: boolean
  /** In the order of the scan. May be empty. */
  readonly entries: ReadonlyArray<Entry>
}

/** Where the next page begins: a range, and a key in it. In reverse, the page begins below that key. */
interface ScanPosition {
  readonly range: number
  readonly from: Key
}

interface PageReply extends ReadReply {
  /** `undefined` after the last page. */
  readonly next: ScanPosition | undefined
}

/** How a scan goes through each range. */
interface Traversal {
  readonly reverse?: boolean | undefined
  /** The maximum number of entries in the first page, for a reader that may need no more. */
  readonly firstPageItems?: number | undefined
}

const startOf = (ranges: ReadonlyArray<KeySpan>, range: number, { reverse }: Traversal): ScanPosition => ({
  range,
  from: reverse === true ? ranges[range]!.end : ranges[range]!.start
})

/**
 * Returns a function that reads the page at a position. It reads at the version `held`, if that is given. Otherwise it
 * reads the present state, and fails while the store is being restored.
 */
const pageReaderOf = (backend: Source, ranges: ReadonlyArray<KeySpan>, traversal: Traversal = {}) => {
  const { firstPageItems = pageItems, reverse } = traversal
  const steps = new StepLimit(pageItems)
  // The values of one range say nothing about those of the next.
  const lengths = ranges.map(() => new PageLength(pageItems))
  return ({ from, range }: ScanPosition, held?: HeldVersion): Effect.Effect<PageReply, StoreError> =>
    steps.run((allowed) => {
      const { end, start } = ranges[range]!
      const most = Math.min(allowed, lengths[range]!.next)
      const limit = from === startOf(ranges, 0, traversal).from ? Math.min(most, firstPageItems) : most
      const page = [reverse === true ? { start, end: from, limit, reverse } : { start: from, end, limit }]
      const after = (entries: ReadonlyArray<Entry>, isLast: boolean): ScanPosition | undefined => {
        if (isLast) return range + 1 < ranges.length ? startOf(ranges, range + 1, traversal) : undefined
        const { key } = entries.at(-1)!
        return { range, from: reverse === true ? key : successor(key) }
      }
      const read =
        held?.read(backend, { keys: [], ranges: page }) ?? backend.read({ keys: [restoreMarker], ranges: page })
      return onRealTimers(read).pipe(
        Effect.filterOrFail(
          ({ cells }) => cells[0] === undefined,
          ({ cells }) => refusalBy(cells[0]!.value)
        ),
        Effect.map((reply) => {
          const all = reply.ranges[0]!
          const entries = lengths[range]!.fit(all, bytesOfEntry)
          return { ...reply, ranges: [entries], next: after(entries, entries === all && all.length < limit) }
        })
      )
    })
}

/**
 * The content of a range at `version`: its `rows`, except for the keys in `changed`, which have the cells given there.
 */
export interface Scanned<A> {
  readonly version: Version
  /**
   * The time just before the last page was read. Use it to decide what has expired. With a later time, a row that was
   * renewed after `version` would wrongly seem to have expired.
   */
  readonly nowMillis: number
  readonly rows: ReadonlyArray<A>
  readonly changed: ReadonlyMap<Key, Cell | undefined>
}

/**
 * Reads a range as it is at the end of the scan, for a caller that keeps all of it. `convert` gets each page with its
 * version. Returns `undefined` if the store's stream of changes has had a gap meanwhile.
 */
export const scanToEnd = <A, R>(
  backend: Reads,
  span: KeySpan,
  now: Effect.Effect<number>,
  convert: (entries: ReadonlyArray<Entry>, version: Version) => Effect.Effect<ReadonlyArray<A>, StoreError, R>
): Effect.Effect<Scanned<A> | undefined, StoreError, R> =>
  Effect.gen(function* () {
    const read = pageReaderOf(backend, [span])
    const start: ScanPosition = { range: 0, from: span.start }
    let nowMillis = yield* now
    const first = yield* read(start)
    const changed = new Map<Key, Cell | undefined>()
    let next = first.next
    const changes = new KnownChanges(first.version, ({ after, key }) => {
      if (key >= span.start && key < span.end) changed.set(key, after)
    })
    const following = next === undefined ? undefined : yield* changes.follow(backend, [span])
    const pages = [yield* convert(first.ranges[0]!, first.version)]
    let newest = first.version
    while (next !== undefined && changes.error === undefined) {
      nowMillis = yield* now
      const page: PageReply = yield* read(next)
      // A store that lags, or has lost commits, may return a state from before the first page. No change would
      // correct that page.
      if (page.version < first.version) return undefined
      newest = Math.max(newest, page.version)
      next = page.next
      pages.push(yield* convert(page.ranges[0]!, page.version))
    }
    yield* next === undefined ? changes.waitUntilKnown(newest) : Effect.fail(changes.error!)
    if (following !== undefined) yield* Fiber.interrupt(following)
    return { version: changes.version, nowMillis, rows: pages.flat(), changed }
  }).pipe(
    Effect.scoped,
    Effect.catchIf(
      (error) => error === gapError,
      () => Effect.undefined
    )
  )

interface ScanOptions extends Traversal {
  /** The name under which reports show this scan if it holds its snapshot for long. */
  readonly name: string
  readonly backend: Source
  readonly past: Past
  /** The scan's version is at least this one, even on a server that lags. */
  readonly least?: Version
}

/**
 * Streams the entries of one or more ranges, which must not overlap, in their order. Each range has at least one page.
 * Fails if its snapshot is lost (`past/snapshotErrors.ts`). Needs memory for one page, and for the old cells of the
 * keys that others change before the scan has reached them.
 */
export const scan = (
  ranges: readonly [KeySpan, ...ReadonlyArray<KeySpan>],
  { backend, least = -1, name, past, ...traversal }: ScanOptions
): Stream.Stream<Page, StoreError> => {
  const read = pageReaderOf(backend, ranges, traversal)
  const pages = Effect.gen(function* () {
    const start = startOf(ranges, 0, traversal)
    const first = yield* Effect.repeat(read(start), { while: ({ version }) => version < least })
    const { version } = first
    let ahead = first.next
    // Whether the scan has yet to read a key. Only for such keys must the old cells be kept.
    const mayRead = (key: Key): boolean => {
      const range = ranges.findIndex(({ end, start }) => start <= key && key < end)
      if (ahead === undefined) return false
      const isInRest = traversal.reverse === true ? key < ahead.from : key >= ahead.from
      return range > ahead.range || (range === ahead.range && isInRest)
    }
    const open = Effect.sync(() => past.open(version, { name, ranges, mayRead }))
    const held = ahead && (yield* Effect.acquireRelease(open, (own) => Effect.sync(() => own.close())))
    return Stream.paginate<ScanPosition, Page, StoreError>(start, (position) =>
      Effect.map(position === start ? Effect.succeed(first) : read(position, held), ({ next, ranges: [entries] }) => {
        const { from, range } = position
        const isFirst = from === startOf(ranges, range, traversal).from
        ahead = next
        const page: Page = { version, range, isFirst, isLast: next?.range !== range, entries: entries! }
        return [[page], Option.fromUndefinedOr(next)] as const
      })
    )
  })
  return Stream.unwrap(pages)
}

/** Reports the changes of a store to `onChange` while a scan runs, and tracks the version that they have reached. */
class KnownChanges {
  /** All changes up to here are known. */
  version: Version
  /** Why no further change will be known. */
  error: StoreError | undefined = undefined
  private readonly onChange: (change: KeyChange) => void
  private readonly updated = Latch.makeUnsafe()

  constructor(version: Version, onChange: (change: KeyChange) => void) {
    this.version = version
    this.onChange = onChange
  }

  /** Receives the changes of ranges until the scope closes. */
  follow(backend: Reads, ranges: ReadonlyArray<KeySpan>) {
    const changes = backend.changes({ from: this.version, ranges, values: true, progress: true })
    return Stream.runForEachArray(changes, (all) => Effect.sync(() => all.forEach((change) => this.add(change)))).pipe(
      Effect.catch((error) => Effect.sync(() => this.fail(error))),
      Effect.forkScoped
    )
  }

  private add(change: Change): void {
    // After a gap, some changes are unknown. Later ones must not raise `version` as if all were known.
    if (this.error !== undefined) return
    if (change._tag === "Gap") return this.fail(gapError)
    if (change._tag === "Commit") change.changes.forEach(this.onChange)
    this.version = change.version
    this.updated.openUnsafe()
  }

  private fail(error: StoreError): void {
    this.error = error
    this.updated.openUnsafe()
  }

  /** Waits until all changes up to `version` are known. */
  waitUntilKnown(version: Version): Effect.Effect<void, StoreError> {
    return Effect.suspend(() => {
      if (version <= this.version) return Effect.void
      if (this.error !== undefined) return Effect.fail(this.error)
      this.updated.closeUnsafe()
      return Effect.andThen(this.updated.await, this.waitUntilKnown(version))
    })
  }
}

/** A sentinel error for a gap in the stream of changes. `scanToEnd` catches it, so no caller sees it. */
const gapError = unavailable("The change stream had a gap")
