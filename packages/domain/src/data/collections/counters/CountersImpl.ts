/**
 * Implements `DCounter.byKey`. A counter that expires has a *period*: a second cell with its expiry time
 * (`CounterCells.ts`).
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { invalidInput, undecodable } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Version } from "../../../core/commits/Version.ts"
import { type Key, prefixEnd, successor } from "../../../core/keys/Key.ts"
import { format, formatEntry } from "../../../core/keys/KeyDecode.ts"
import { toCounter } from "../../../core/values/Value.ts"
import { hasExpired } from "../../expiry/renewals.ts"
import type { KeyOf } from "../../schema/keys/Key.ts"
import { type Range, rangeOf } from "../../schema/keys/KeyRange.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import { assume } from "../../../stm/reads/guesses.ts"
import { attemptOf } from "../../../stm/run/runTransaction.ts"
import { versioned } from "../../../stm/operations/withVersion.ts"
import { type Collection, type SetOptions, timeToLiveOf } from "../base/Collection.ts"
import { type RangePage, rangeOperation } from "../base/inPages.ts"
import * as Items from "../base/Items.ts"
import type { Placement } from "../base/Placement.ts"
import { type Counter, type CounterCells, maxKnownCounters } from "./CounterCells.ts"
import type { ByKey } from "./CounterTypes.ts"
import { schemaContextOf } from "../../../stm/engine/Engine.ts"

/** Throws `StoreError` (`InvalidInput`) unless a counter can hold the number. */
export const checkInteger = (name: string, value: number): number => {
  if (Number.isSafeInteger(value)) return value
  throw invalidInput(
    `counter ${JSON.stringify(name)} holds whole numbers of at most 2^53 - 1, not ${value}. Nothing was written`
  )
}

/** How long `addAndGet` searches the change feed for the sum if the commit's response lacks it, in milliseconds. */
const sumSearchMillis = 10_000

export class CountersImpl<K> implements ByKey<K, any> {
  readonly name: string
  readonly #base: Collection<number>
  readonly #cells: CounterCells
  readonly #key: KeyOf<K>
  readonly #placement: Placement<K>
  /** For each engine, the counters that it has used. */
  readonly #known = new WeakMap<object, Map<Key, Counter>>()

  constructor(cells: CounterCells, key: KeyOf<K>, placement: Placement<K>) {
    this.name = cells.base.name
    this.#base = cells.base
    this.#cells = cells
    this.#key = key
    this.#placement = placement
  }

  #counterOf(tx: TxView, key: K, check: "check" | "checkRemoval" = "check"): Counter {
    const { store } = tx
    const count = this.#key.encode(this.#base.items, key, schemaContextOf(tx))
    this.#placement[check](tx, key, count)
    let known = this.#known.get(store)
    if (known === undefined || known.size > maxKnownCounters) this.#known.set(store, (known = new Map()))
    let counter = known.get(count)
    if (counter === undefined) known.set(count, (counter = this.#cells.counterAt(count)))
    return counter
  }

  #counterToStore(tx: TxView, key: K): Counter {
    this.#key.refuseEncrypted(key, schemaContextOf(tx))
    return this.#counterOf(tx, key)
  }

  /**
   * Whether a counter has not expired. Expiry is not a commit, and so would wake no waiting transaction. So for a
   * counter that expires later, this asks to wake the transaction at that time.
   */
  #isLive(tx: TxView, counter: Counter, period = this.#cells.periodOf(tx, counter)): boolean {
    if (period === undefined || !hasExpired(tx, period.endMillis)) return true
    this.#base.relyOnExpiry(tx, { key: counter.period, value: tx.get(counter.period)! })
    return false
  }

  /**
   * Adds `delta`, after removing the counter if it has expired. `isAlone` says that the operation is a transaction of
   * its own.
   */
  #add(tx: TxView, counter: Counter, delta: number, options: SetOptions | undefined, isAlone: boolean): void {
    const cells = this.#cells
    checkInteger(this.name, delta)
    this.#base.values.registerSchema(tx)
    const endMillis = this.#base.expiry(tx, timeToLiveOf(options))
    const { known } = counter
    // `assume` saves the read of the period: it guesses that the cell is as this process last saw it, and the commit
    // checks that. A wrong guess costs a conflict, so we don't guess if another process has probably begun a new
    // period. That is so if the period that we know is over, or if we know none although the counter has a time to
    // live.
    const isGuessLikely = known === undefined ? endMillis === undefined : known.period.endMillis > tx.nowMillis()
    if (isAlone && isGuessLikely) assume(tx, counter.period, known?.cell)
    const period = cells.periodOf(tx, counter)
    const isExpired = period !== undefined && !this.#isLive(tx, counter, period)
    if (isExpired) cells.remove(tx, counter)
    if (endMillis !== undefined && (period === undefined || isExpired)) cells.setPeriod(tx, counter, { endMillis })
    tx.add(counter.count, delta)
  }

  readonly get = (key: K) =>
    this.#base.checkedOperation("get", (tx) => {
      const counter = this.#counterOf(tx, key)
      tx.prefetch([counter.count, counter.period], [])
      return this.#isLive(tx, counter) ? tx.counter(counter.count) : 0
    })

  readonly add = (key: K, delta: number, options?: SetOptions) =>
    Effect.withFiber((fiber) => {
      const isAlone = attemptOf(fiber) === undefined
      return this.#base.operation("add", (tx) => this.#add(tx, this.#counterToStore(tx, key), delta, options, isAlone))
    })

  readonly addAndGet = (key: K, delta: number, options?: SetOptions) =>
    Effect.withFiber((fiber) => {
      if (attemptOf(fiber) === undefined && delta !== 0) return this.#addAndGetAlone(key, delta, options)
      return this.#base.operation("addAndGet", (tx) => {
        const counter = this.#counterToStore(tx, key)
        tx.prefetch([counter.count, counter.period], [])
        this.#add(tx, counter, delta, options, false)
        return tx.counter(counter.count)
      })
    })

  /** `addAndGet` outside a transaction. It doesn't read the counter, and takes the sum from the commit's response. */
  #addAndGetAlone(key: K, delta: number, options: SetOptions | undefined): Effect.Effect<number, StoreError, any> {
    const add = (tx: TxView) => {
      const counter = this.#counterToStore(tx, key)
      this.#add(tx, counter, delta, options, true)
      // `isAnew`: this transaction has removed the expired count, so the new sum is just `delta`.
      return { count: counter.count, isAnew: tx.determines(counter.count) }
    }
    const { opening, store } = this.#base
    return Effect.flatMap(versioned(store, "addAndGet", add, { opening }), ({ sums, value, version }) => {
      if (value.isAnew) return Effect.succeed(delta)
      return sums?.length === 1 ? Effect.succeed(sums[0]!) : this.#countAfter(version, value.count)
    })
  }

  /**
   * Returns the count right after the commit `version`. This is for a commit that was sent twice, whose response lacks
   * the sum. The present count may include later additions, so two callers could get the same number. The change feed
   * has the right one.
   */
  #countAfter(version: Version, count: Key): Effect.Effect<number, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const { engine }: StoreShape = yield* this.#base.store
      const ranges = [{ start: count, end: successor(count) }]
      const changes = engine.retryingReads.changes({ from: version - 1, ranges, values: true })
      const head = Stream.runHead(Stream.filter(changes, ({ _tag }) => _tag !== "Progress"))
      // The addition is committed. An error of this read, such as `Unavailable`, would tell the caller that nothing was
      // written. So it is dropped, and the caller gets the error below.
      const first = Option.getOrUndefined(
        yield* Effect.orElseSucceed(Effect.timeout(head, sumSearchMillis), Option.none)
      )
      const after = first?._tag === "Commit" && first.version === version ? first.changes[0]?.after : undefined
      if (after !== undefined) return toCounter(after.value)!
      const message = `The addition to ${formatEntry(count)} was committed, but its response was lost, and the store does not report the sum. Don't add again. \`get\` returns the current value`
      return yield* undecodable(message, { key: format(count), code: "ResultOfWrite" })
    })
  }

  readonly reset = (key: K) =>
    this.#base.operation("reset", (tx) => this.#cells.remove(tx, this.#counterOf(tx, key, "checkRemoval")))

  readonly entries = (range?: Range<K>) => {
    const run = (tx: TxView, page: RangePage) => {
      const { items } = this.#base
      const live = (counts: ReadonlyArray<Item>) => {
        this.#cells.prefetchPeriods(
          tx,
          counts.map(({ key }) => key)
        )
        return counts.filter(({ key }) => this.#isLive(tx, this.#cells.counterAt(key)))
      }
      const context = schemaContextOf(tx)
      const found = page.read(rangeOf(items, this.#key, range, context), (cells) =>
        Items.filteredItems(tx, cells, live)
      )
      return found.map(({ key, value }) => [this.#key.decode(key, items.length, context), toCounter(value)!] as const)
    }
    return rangeOperation(this.#base, "entries", run, "checkedOperation")
  }

  get clear() {
    const { index, items } = this.#base
    const counts = { start: items, end: prefixEnd(items) }
    return Items.clearInSteps(this.#base, {
      size: (tx) => tx.peek({ ...counts, limit: Items.maxClearedItems + 1 }).length,
      ranges: [counts],
      remove: (tx, found) => this.#cells.removeSpan(tx, found),
      clearAll: (tx) => {
        for (const start of [items, index, this.#cells.periods]) tx.deleteRange(start, prefixEnd(start))
      }
    })
  }
}
