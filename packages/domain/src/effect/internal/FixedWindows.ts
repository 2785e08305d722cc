/**
 * The fixed windows of rate limits: a map with a window for each key, and beside each window a counter.
 *
 * Many processes take tokens from one window. If each read the window and wrote it back, a token would cost two round
 * trips, and the processes would conflict. So the window stays as it was opened, and each process remembers it. A
 * request for one token adds 1 to the counter without any read. Its commit checks that the window is unchanged, and the
 * reply has the sum. If that is above the limit, the request is refused, and subtracts its token again.
 *
 * All other requests read both cells: those that open or extend a window, those for another number of tokens, and those
 * for a window that this process has found full.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../backend/StoreError.ts"
import { codecOf, Collection } from "../../collections/base/Collection.ts"
import * as Items from "../../collections/base/Items.ts"
import type { Cell } from "../../core/commits/Commit.ts"
import { isOpen, type Step, takeFromWindow, type Window, type WindowRequest } from "../../core/effect/rateLimits.ts"
import type { Key } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import type { Value } from "../../core/values/Value.ts"
import { KeyOf } from "../../schema/Key.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import { versioned } from "../../transaction/run/withVersion.ts"
import { Store } from "../../transaction/Store.ts"
import { eviction } from "../../due/reminders.ts"

/** `atMillis` is the time of the limit at which the window was written. */
const StoredWindow = Schema.Struct({ tokens: Schema.Number, endMillis: Schema.Number, atMillis: Schema.Number })

/** The most windows that a process remembers. Beyond that, it forgets all of them. */
const maxKnownWindows = 10_000

type Answer = readonly [tokens: number, leftMillis: number]

/** The cells of one limit, and what this process has last seen of them. */
interface Limit {
  readonly at: Key
  readonly counter: Key
  known: { readonly window: typeof StoredWindow.Type; readonly cell: Cell } | undefined
  /** The end of the last window that this process has found full. A flood of refused requests then writes nothing. */
  fullUntilMillis: number
}

/** A request that has added its token to the counter of a window. */
interface Counted {
  readonly limit: Limit
  readonly window: Window
  readonly nowMillis: number
}

/** A request that has its answer without a sum. */
interface Answered {
  readonly limit: Limit
  readonly answer: Answer
  readonly written?: { readonly window: typeof StoredWindow.Type; readonly value: Value }
}

export class FixedWindows {
  readonly #key = new KeyOf<string>(Schema.String, "a rate limit")
  readonly #base: Collection<typeof StoredWindow.Type>
  readonly #limits = new Map<string, Limit>()

  constructor(name: string) {
    this.#base = new Collection<typeof StoredWindow.Type>(
      { name, kind: "DMap", key: this.#key, value: codecOf(StoredWindow) },
      {
        evict: eviction(() => Items.evictionOf(this.#base), { needsHandle: true }),
        beforeChange: (tx, at, _, after) => void (after === undefined && tx.delete(this.#counterOf(at)))
      }
    )
  }

  /** Answers as `takeFromWindow` does. Call it outside transactions. */
  take(name: string, request: WindowRequest): Effect.Effect<Answer, StoreError, Store> {
    const step = (tx: TxView) => this.#step(tx, this.#limitOf(name), request)
    return Effect.flatMap(
      versioned(Store, "take", step, { opening: this.#base.opening }),
      ({ sums, value, version }) => {
        if ("answer" in value) {
          const { answer, limit, written } = value
          if (written !== undefined) limit.known = { window: written.window, cell: { value: written.value, version } }
          return Effect.succeed(answer)
        }
        if (sums !== undefined) return this.#admitOrRefund(value, value.window.tokens + sums[0]!, request)
        // The reply to a commit that was sent twice lacks the sum. The present sum is no lower, so it admits no more. Another
        // request may have moved the counter into the window since, so the window is read again, too.
        const presentSum = this.#base.operation("count", (tx) => {
          const present = this.#sameWindow(tx, value)
          return present && present.tokens + tx.counter(value.limit.counter)
        })
        return Effect.flatMap(presentSum, (tokens) =>
          tokens === undefined ? this.take(name, request) : this.#admitOrRefund(value, tokens, request)
        )
      }
    )
  }

  /** The same without the counter's shortcut, which needs the reply to a commit. So it can join a transaction. */
  takeByReading(name: string, request: WindowRequest): Effect.Effect<Answer, StoreError, Store> {
    return this.#base.operation("take", (tx) => this.#read(tx, this.#limitOf(name), request).answer)
  }

  #step(tx: TxView, limit: Limit, request: WindowRequest): Answered | Counted {
    const { at, known } = limit
    const knownNowMillis = tx.nowMillisAfter(at, known?.window.atMillis)
    const isFull = limit.fullUntilMillis > knownNowMillis
    if (request.tokens !== 1 || request.limit === undefined || isFull) return this.#read(tx, limit, request)
    // Another process has probably replaced a window that is over, and the commit would conflict.
    if (known !== undefined && isOpen(known.window, knownNowMillis, request)) tx.assume(at, known.cell)
    const value = tx.get(at)
    const isKnown = known !== undefined && value === known.cell.value
    const window = isKnown ? known.window : Option.getOrUndefined(this.#base.read(tx, at))
    const nowMillis = tx.nowMillisAfter(at, window?.atMillis)
    // The counter of a window that is over is of no use, and was not fetched.
    if (window === undefined || !isOpen(window, nowMillis, request))
      return this.#write(tx, limit, takeFromWindow(undefined, nowMillis, request), nowMillis)
    if (!isKnown) {
      const cell = tx.acknowledgedCell(at)
      limit.known = cell && { window, cell }
    }
    tx.add(limit.counter, 1)
    return { limit, window, nowMillis }
  }

  /** `tokens` includes the token of this request. */
  #admitOrRefund(counted: Counted, tokens: number, request: WindowRequest): Effect.Effect<Answer, StoreError, Store> {
    const { limit, nowMillis, window } = counted
    const { answer, next } = takeFromWindow({ tokens: tokens - 1, endMillis: window.endMillis }, nowMillis, request)
    if (next !== undefined) return Effect.succeed(answer)
    limit.fullUntilMillis = window.endMillis
    const refund = (tx: TxView) => void (this.#sameWindow(tx, counted) && tx.add(limit.counter, -1))
    return Effect.as(this.#base.operation("refund", refund), answer)
  }

  /** Reads the window in which a token was counted. `undefined` if that window is gone. */
  #sameWindow(tx: TxView, { limit, window }: Counted): Window | undefined {
    const present = Option.getOrUndefined(this.#base.read(tx, limit.at))
    return present?.endMillis === window.endMillis ? present : undefined
  }

  #read(tx: TxView, limit: Limit, request: WindowRequest): Answered {
    const { at, counter } = limit
    tx.prefetch([at, counter], [])
    const stored = Option.getOrUndefined(this.#base.read(tx, at))
    const nowMillis = tx.nowMillisAfter(at, stored?.atMillis)
    const before = stored && { ...stored, tokens: stored.tokens + tx.counter(counter) }
    return this.#write(tx, limit, takeFromWindow(before, nowMillis, request), nowMillis)
  }

  #write(tx: TxView, limit: Limit, { answer, next }: Step<Window, Answer>, nowMillis: number): Answered {
    if (next === undefined) return { limit, answer }
    const { at, counter } = limit
    const window = { ...next.state, atMillis: nowMillis }
    this.#base.write(tx, at, tx.get(at), this.#base.values.encode(tx, window, at), Math.ceil(next.untilMillis!))
    tx.delete(counter)
    limit.known = undefined
    return { limit, answer, written: { window, value: tx.get(at)! } }
  }

  #limitOf(name: string): Limit {
    let limit = this.#limits.get(name)
    if (limit === undefined) {
      const at = this.#key.encode(this.#base.items, name)
      limit = { at, counter: this.#counterOf(at), known: undefined, fullUntilMillis: 0 }
      if (this.#limits.size >= maxKnownWindows) this.#limits.clear()
      this.#limits.set(name, limit)
    }
    return limit
  }

  #counterOf(at: Key): Key {
    return this.#base.meta + encodePart("count") + at.slice(this.#base.items.length)
  }
}
