/**
 * Splits a call on many entries, such as `setMany` or `entries`, into one operation for each page of them. An operation
 * is synchronous, so a single large one would block the process. Between two pages, the process can do other work
 * (`WorkBudget.ts`).
 *
 * These operations are one transaction, or one branch of the caller's. So the call stays atomic, also towards other
 * fibers of the same body. A call on less than a page stays a single operation.
 */
import * as Effect from "effect/Effect"
import { hasCode } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Range } from "../../../core/commits/Commit.ts"
import { type Key, successor } from "../../../core/keys/Key.ts"
import { typeId } from "../../../core/typeId.ts"
import type { Value } from "../../../core/values/Value.ts"
import { readAroundGaps, type SelectedRange } from "../../schema/keys/KeyRange.ts"
import { pageItems } from "../../../stm/store/scan.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { tooManyWrites } from "../../../stm/kernel/writeLimits.ts"
import { countWork } from "../../../stm/operations/countWork.ts"
import { maxPageBytes } from "../../../stm/operations/pagesByBytes.ts"
import { attemptOf, transact } from "../../../stm/run/runTransaction.ts"
import { BulkInput, iteratorTooLong, maxIteratorBytes } from "./BulkInput.ts"
import type { Collection } from "./Collection.ts"

type Results<A> = Effect.Effect<ReadonlyArray<A>, StoreError, any>

/**
 * How often a `readOnly` call, such as `count`, starts over because the version that it reads is no longer readable.
 * That happens after a move of the store, a new epoch, or a gap in the change feed.
 */
const maxLostSnapshots = 2

/**
 * Runs the steps in one transaction, and joins their results.
 *
 * A call that `discardsRows`, such as `count`, returns much less than it reads, so its read set would take most of its
 * memory. It therefore runs as `readOnly`, which keeps no read set, unless it is part of the caller's transaction.
 */
const inOneTransaction = <A>(
  base: Collection<any>,
  label: string,
  steps: () => Iterable<Results<A>>,
  discardsRows = false
): Results<A> => {
  const body = Effect.gen(function* () {
    const all: Array<A> = []
    for (const step of steps()) for (const each of yield* step) all.push(each)
    return all
  })
  const options = { label: `${base.name}.${label}` }
  return Effect.withFiber((fiber) =>
    discardsRows && attemptOf(fiber) === undefined
      ? Effect.retry(transact(body, base.store, { ...options, readOnly: true }), {
          times: maxLostSnapshots,
          while: (error) => hasCode(error, "SnapshotLost")
        })
      : transact(body, base.store, options)
  )
}

/** Thrown if the values of a page are too large to be encoded together. `fitting` of them are not. */
class PageTooLarge {
  static readonly is = typeId(this, "PageTooLarge")
  readonly fitting: number
  constructor(fitting: number) {
    this.fitting = fitting
  }
}

/**
 * Runs the operation of one page. That encodes all values before it writes one, so the limits on writes would come too
 * late for a page of large values. Such a page is given up, and not refused, because its keys may repeat.
 */
const runPage = <B>({ values }: Collection<any>, tx: TxView, run: () => B): B | PageTooLarge => {
  let bytesLeft = 2 * maxPageBytes
  let count = 0
  const onValue = ({ size }: Value) => {
    if ((bytesLeft -= size) < 0 && count > 0) throw new PageTooLarge(count)
    count++
  }
  try {
    return values.watchEncoding(tx, onValue, run)
  } catch (thrown) {
    if (!PageTooLarge.is(thrown)) throw thrown
    tx.undoWrites()
    return thrown
  }
}

/** What a transaction keeps for each key that it has read, in bytes of memory. */
const readBytes = 300

/**
 * Makes a call on a list of arguments, such as `setMany`. `run` gets each page of them, and returns its results, if
 * any. The writes of the transaction end a list that is too long (`writeLimits.ts`).
 */
export const forPages = <A, B>(
  base: Collection<any>,
  label: string,
  given: Iterable<A> | BulkInput<A>,
  run: (tx: TxView, page: ReadonlyArray<A>) => ReadonlyArray<B> | void,
  kind: "operation" | "checkedOperation" = "operation"
): Results<B> => {
  const input = BulkInput.is(given) ? given : new BulkInput(given)
  const runAll = (tx: TxView, page: ReadonlyArray<A>) => {
    const results = run(tx, page) ?? []
    countWork(tx, page.length)
    return results
  }
  const { items } = input
  if (input.isComplete && items.length <= 1) return base[kind](label, (tx) => runAll(tx, items))
  const step = (page: ReadonlyArray<A>) =>
    base[kind](label, (tx) => (page.length === 1 ? runAll(tx, page) : runPage(base, tx, () => runAll(tx, page))))
  const pageByPage = (firstLength: number) =>
    transact(allPages(input, step, firstLength), base.store, { label: `${base.name}.${label}` })
  if (!input.isComplete || items.length > pageItems) return pageByPage(pageItems)
  return Effect.flatMapEager(step(items), (results) =>
    PageTooLarge.is(results) ? pageByPage(shorter(items.length, results)) : Effect.succeed(results)
  )
}

const shorter = (length: number, { fitting }: PageTooLarge): number => Math.ceil(Math.min(length, fitting) / 2)

const allPages = <A, B>(
  input: BulkInput<A>,
  step: (page: ReadonlyArray<A>) => Effect.Effect<ReadonlyArray<B> | PageTooLarge, StoreError, any>,
  firstLength: number
): Results<B> =>
  Effect.gen(function* () {
    const attempt = yield* Effect.withFiber((fiber) => Effect.succeed(attemptOf(fiber)!))
    const all: Array<B> = []
    // No limit of the store ends an iterator whose items write nothing, such as absent keys to remove.
    let unwrittenBytes = 0
    for (let from = 0, length = firstLength; ;) {
      const { pulledBytes } = input
      const { entries, writeCount } = attempt.journal
      const keyCount = entries.length
      const page = input.page(from, length)
      if (page.length === 0) return all
      const results = yield* step(page)
      if (PageTooLarge.is(results)) {
        length = shorter(page.length, results)
        continue
      }
      for (const each of results) all.push(each)
      from += page.length
      const written = attempt.journal.writeCount
      // If the call is the whole transaction, nothing can take its writes back.
      if (attempt.parent === undefined && written > attempt.engine.limits.requestWrites)
        return yield* tooManyWrites(attempt, "requestWrites", written)
      if (input.isComplete || 2 * (written - writeCount) >= page.length) continue
      unwrittenBytes += input.pulledBytes - pulledBytes + readBytes * (attempt.journal.entries.length - keyCount)
      if (unwrittenBytes > maxIteratorBytes()) return yield* iteratorTooLong(unwrittenBytes)
    }
  })

/** What one operation reads of a range. That operation may run several times. */
export interface RangeSlice {
  /** The key of the last row before this slice, unless it is the first slice. */
  readonly after?: Key | undefined
  /** After `read`: the key of the last row, if more rows may follow. */
  readonly lastKey?: Key | undefined
  /** Narrows `range` to this slice. */
  within(range: SelectedRange): Range
  /**
   * Reads the rows of this slice with `find`, and leaves out those that the `offset` of the range skips. `find` must
   * return as many rows as the limit of its range asks for, unless the range has no more.
   */
  read<R extends { readonly key: Key }>(
    range: SelectedRange,
    find: (cells: Range) => ReadonlyArray<R>
  ): ReadonlyArray<R>
}

/** The slice that is only the first row after those that `offset` skips. A range with the limit 0 has no such row. */
export const firstRow: RangeSlice = {
  within: ({ end, limit = Infinity, offset = 0, reverse, start }) => ({
    start,
    end,
    limit: Math.min(limit, offset + 1),
    reverse
  }),
  read: (range, find) => {
    const rows = readAroundGaps(firstRow.within(range), range.gaps, find)
    return range.offset === undefined ? rows : rows.slice(range.offset)
  }
}

/** One page of a range. */
export class RangePage implements RangeSlice {
  lastKey: Key | undefined = undefined
  /** Whether the call only reads, and returns few of the rows that it scans. `read` sets this for a large offset. */
  discardsRows = false
  readonly after: Key | undefined
  /**
   * The number of rows in earlier pages. It is `undefined` in the first try of `inPages`, whose result is used only if
   * the whole range fits into that one page.
   */
  private readonly earlierRows: number | undefined
  private readonly length: number

  constructor(after?: Key, earlierRows?: number, length = pageItems) {
    this.after = after
    this.length = length
    this.earlierRows = earlierRows
  }

  within({ end, limit = Infinity, reverse, start }: Range): Range {
    const { after } = this
    return {
      start: after === undefined || reverse === true ? start : successor(after),
      end: after === undefined || reverse !== true ? end : after,
      limit: Math.min(this.length, limit - (this.earlierRows ?? 0)),
      reverse
    }
  }

  read<R extends { readonly key: Key }>(
    range: SelectedRange,
    find: (page: Range) => ReadonlyArray<R>
  ): ReadonlyArray<R> {
    const rows = readAroundGaps(this.within(range), range.gaps, find)
    const isLast = rows.length < this.length || range.limit === (this.earlierRows ?? 0) + this.length
    this.lastKey = isLast ? undefined : rows.at(-1)!.key
    this.discardsRows ||= (range.offset ?? 0) >= pageItems
    // The first try has found that the range needs several pages. `inPages` starts over, so these rows are of no use.
    if (!isLast && this.earlierRows === undefined) return []
    const skipped = (range.offset ?? 0) - (this.earlierRows ?? 0)
    return skipped > 0 ? rows.slice(skipped) : rows
  }
}

/**
 * Makes a call that reads a range, such as `entries`. `step` must call `page.read`. Most ranges are short, so the first
 * try is a single operation. If that fills its page, the call starts over, and reads all pages in one transaction.
 */
export const inPages = <A>(base: Collection<any>, label: string, step: (page: RangePage) => Results<A>): Results<A> =>
  Effect.suspend(() => {
    const firstTry = new RangePage()
    return Effect.flatMap(step(firstTry), (results) =>
      firstTry.lastKey === undefined
        ? Effect.succeed(results)
        : inOneTransaction(base, label, () => pageByPage(step), firstTry.discardsRows)
    )
  })

/** Like `inPages`, for a call that only counts the results. It needs memory for a few pages. */
export const countInPages = (
  base: Collection<any>,
  label: string,
  step: (page: RangePage) => Results<unknown>
): Effect.Effect<number, StoreError, any> => {
  const counts = inPages(base, label, (page) => {
    page.discardsRows = true
    return Effect.map(step(page), ({ length }) => [length])
  })
  return Effect.map(counts, (all) => all.reduce((sum, count) => sum + count, 0))
}

function* pageByPage<A>(step: (page: RangePage) => Results<A>): Generator<Results<A>> {
  for (let rows = 0, after: Key | undefined; rows === 0 || after !== undefined; rows += pageItems) {
    const page = new RangePage(after, rows)
    yield step(page)
    after = page.lastKey
  }
}

/** `inPages` for the usual case, in which each page is one operation of the collection. */
export const rangeOperation = <A>(
  base: Collection<any>,
  label: string,
  run: (tx: TxView, page: RangePage) => ReadonlyArray<A>,
  kind: "operation" | "checkedOperation" = "operation"
): Results<A> => inPages(base, label, (page) => base[kind](label, (tx) => run(tx, page)))
