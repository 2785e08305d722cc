/**
 * Reads whole collections that are too large for one read. The result comes in pages, which all show the version of the
 * first page.
 *
 * Stores keep few old versions or none, so a later page may be read at a newer version than the first page. The scan
 * therefore follows the store's stream of changes, and undoes in each page what has changed since the first.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type { Backend, ReadReply } from "../backend/Backend.ts"
import { unavailable } from "../backend/errors.ts"
import type { StoreError } from "../backend/StoreError.ts"
import { restoreNotComplete } from "./restoreMarker.ts"
import type { Cell, Change, Entry } from "../core/commits/Commit.ts"
import type { Version } from "../core/commits/Version.ts"
import { type Key, successor } from "../core/keys/Key.ts"
import { restoreMarker } from "../core/SystemKeys.ts"
import { limitsOf } from "./run/refusals.ts"
import type { Item, TxView } from "./run/TxView.ts"

/** Most entries of a page. */
const pageItems = 1024

/**
 * Whether a response or a transaction was too large for the store. Read or write less at once then. Values can be
 * large, and each item of a map can have many index cells.
 */
export const isTooLarge = ({ reason }: StoreError): boolean => reason._tag === "LimitExceeded"

/**
 * Makes a step that handles up to `limit()` items, at first `most`. If the store refuses the step as too large, it runs
 * again with a quarter of the items. Later runs of the same effect keep the lower limit.
 */
export const inSmallSteps = <A>(
  most: number,
  step: (limit: () => number) => Effect.Effect<A, StoreError, any>
): Effect.Effect<A, StoreError, any> => {
  let limit = most
  const run: Effect.Effect<A, StoreError, any> = Effect.catchIf(
    step(() => limit),
    (error) => isTooLarge(error) && limit > 1,
    () => {
      limit = Math.ceil(limit / 4)
      return run
    }
  )
  return run
}

/**
 * Returns how many items to read next, after a full page had too few items that are of use. There may be very many
 * expired items, for example after all processes were stopped, so the length doubles. It stays the same if the items
 * are large, because a remote store would refuse a response of twice the size.
 */
export const nextPageLength = (tx: TxView, page: ReadonlyArray<Item>): number => {
  const bytes = page.reduce((sum, { value }) => sum + value.size, 0)
  return bytes < limitsOf(tx).requestBytes / 4 ? 2 * page.length : page.length
}

/** Keys from `start` to before `end`. */
export interface KeySpan {
  readonly start: Key
  readonly end: Key
}

export interface Page {
  /** The version of the whole scan. */
  readonly version: Version
  /** The index of the range. */
  readonly range: number
  /** Whether this is the first page of its range, and whether it is the last. */
  readonly isFirst: boolean
  readonly isLast: boolean
  /** In key order. May be empty. */
  readonly entries: ReadonlyArray<Entry>
}

/** Where the next page begins: a range, and a key in it. */
interface ScanPosition {
  readonly range: number
  readonly from: Key
}

/**
 * Streams the entries of one or more ranges, which must not overlap, in their order. Each range has at least one page.
 * Fails with `Unavailable` if others write so much meanwhile that the store forgets what the ranges contained. Needs
 * memory for a page, and for what others change ahead of it.
 */
export const scan = (
  backend: Backend["Service"],
  ranges: readonly [KeySpan, ...ReadonlyArray<KeySpan>]
): Stream.Stream<Page, StoreError> => {
  let limit = pageItems
  const read = (position: ScanPosition, at?: Version): Effect.Effect<ReadReply, StoreError> => {
    const { from, range } = position
    return Effect.catchIf(
      backend.read({
        keys: at === undefined ? [restoreMarker] : [],
        ranges: [{ start: from, end: ranges[range]!.end, limit }],
        at
      }),
      (error) => isTooLarge(error) && limit > 1,
      () => {
        limit = Math.ceil(limit / 4)
        return read(position, at)
      }
    )
  }
  const afterPage = (reply: ReadReply, { range }: ScanPosition): ScanPosition | undefined => {
    const entries = reply.ranges[0]!
    if (entries.length >= limit) return { range, from: successor(entries.at(-1)!.key) }
    return range + 1 < ranges.length ? { range: range + 1, from: ranges[range + 1]!.start } : undefined
  }
  const pages = Effect.gen(function* () {
    const start: ScanPosition = { range: 0, from: ranges[0].start }
    const first = yield* read(start)
    if (first.cells[0] !== undefined) return yield* restoreNotComplete()
    const { version } = first
    const pastContent = new PastContent(version, ranges)
    if (afterPage(first, start) !== undefined) {
      const changes = backend.changes({ from: version, ranges, values: true, progress: true })
      yield* Effect.forkScoped(
        Effect.catch(
          Stream.runForEach(changes, (change) => Effect.sync(() => pastContent.addChange(change))),
          (error) => Effect.sync(() => pastContent.fail(error))
        )
      )
    }
    return Stream.paginate<ScanPosition, Page, StoreError>(start, (position) =>
      Effect.gen(function* () {
        const reply = position === start ? first : yield* read(position, version)
        yield* pastContent.waitUntilKnown(reply.version)
        const next = afterPage(reply, position)
        const { from, range } = position
        const page: Page = {
          version,
          range,
          isFirst: from === ranges[range]!.start,
          isLast: next?.range !== range,
          entries: pastContent.entries(reply, position, next)
        }
        return [[page], Option.fromUndefinedOr(next)] as const
      })
    )
  })
  return Stream.unwrap(pages)
}

/** Remembers what cells contained at the version of the first page, if they were changed afterwards. */
class PastContent {
  readonly #version: Version
  readonly #ranges: ReadonlyArray<KeySpan>
  readonly #before = new Map<Key, Cell | undefined>()
  readonly #updated = Latch.makeUnsafe()
  /** All changes up to here are known. */
  #knownVersion: Version
  #error: StoreError | undefined = undefined
  /** The scan has read everything before this position. `undefined` when it has read all ranges. */
  #nextPosition: ScanPosition | undefined

  constructor(version: Version, ranges: ReadonlyArray<KeySpan>) {
    this.#version = this.#knownVersion = version
    this.#ranges = ranges
    this.#nextPosition = { range: 0, from: "" }
  }

  /** Whether a key is still to be read. */
  #isAhead(key: Key): boolean {
    if (this.#nextPosition === undefined) return false
    const { from, range } = this.#nextPosition
    const rangeIndex = this.#ranges.findIndex(({ end, start }) => key >= start && key < end)
    return rangeIndex > range || (rangeIndex === range && key >= from)
  }

  addChange(change: Change): void {
    // After a gap, some old contents are unknown. Later changes must not raise `#knownVersion` as if all were known.
    if (this.#error !== undefined) return
    if (change._tag === "Gap") return this.fail(tooSlow)
    if (change._tag === "Commit") {
      for (const { before, key } of change.changes) {
        if (!this.#before.has(key) && this.#isAhead(key)) this.#before.set(key, before)
      }
    }
    this.#knownVersion = change.version
    this.#updated.openUnsafe()
  }

  fail(error: StoreError): void {
    this.#error = error
    this.#updated.openUnsafe()
  }

  /** Waits until all changes up to `version` are known. */
  waitUntilKnown(version: Version): Effect.Effect<void, StoreError> {
    return Effect.suspend(() => {
      if (version === this.#version || version <= this.#knownVersion) return Effect.void
      if (this.#error !== undefined) return Effect.fail(this.#error)
      this.#updated.closeUnsafe()
      return Effect.andThen(this.#updated.await, this.waitUntilKnown(version))
    })
  }

  /**
   * Returns the entries of a page as they were at the scan's version. The page covers the keys from the given position
   * up to `next`. Forgets the old contents of these keys, which are no longer needed.
   */
  entries(
    { ranges, version }: ReadReply,
    { from, range }: ScanPosition,
    next: ScanPosition | undefined
  ): ReadonlyArray<Entry> {
    this.#nextPosition = next
    const end = next?.range === range ? next.from : this.#ranges[range]!.end
    const changed = [...this.#before].filter(([key]) => key >= from && key < end)
    for (const [key] of changed) this.#before.delete(key)
    if (version === this.#version || changed.length === 0) return ranges[0]!
    const cells = new Map(ranges[0]!.map(({ cell, key }) => [key, cell]))
    for (const [key, cell] of changed) {
      if (cell === undefined) cells.delete(key)
      else cells.set(key, cell)
    }
    return [...cells].map(([key, cell]) => ({ key, cell })).sort((a, b) => (a.key < b.key ? -1 : 1))
  }
}

const tooSlow = unavailable(
  "The store has forgotten what this range contained when the scan began, because others wrote too much meanwhile. Nothing was changed. Try again, or read smaller ranges"
)
