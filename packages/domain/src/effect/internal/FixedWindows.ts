/**
 * The fixed windows of rate limits: a map with a window for each key, and beside each window a counter.
 *
 * Many processes take tokens from one window. If each read the window and wrote it back, a token would cost two round
 * trips, and the processes would conflict. So the window stays as it was opened, and processes keep it in their read
 * caches. A request for one token adds 1 to the counter without reading it, and learns the sum from the reply. If that
 * is above the limit, the request is refused, and subtracts its token again.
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
import { isOpen, type Step, takeFromWindow, type Window, type WindowRequest } from "../../core/effect/rateLimits.ts"
import type { Key } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { toCounter } from "../../core/values/Value.ts"
import { KeyOf } from "../../schema/Key.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import { versionedOf } from "../../transaction/run/withVersion.ts"
import { Store } from "../../transaction/Store.ts"

/** `atMillis` is the time of the limit at which the window was written. */
const StoredWindow = Schema.Struct({ tokens: Schema.Number, endMillis: Schema.Number, atMillis: Schema.Number })

/** The most full windows that a process remembers. Beyond that, it forgets all of them. */
const maxFullWindows = 10_000

type Answer = readonly [tokens: number, leftMillis: number]

/** A request that has added its token to the counter of a window. */
interface Counted {
  readonly window: Window
  readonly nowMillis: number
}

export class FixedWindows {
  readonly #key = new KeyOf<string>(Schema.String, "a rate limit")
  readonly #base: Collection<typeof StoredWindow.Type>
  /** The end of each window that this process has found full. A flood of refused requests then writes nothing. */
  readonly #full = new Map<Key, number>()

  constructor(name: string) {
    this.#base = new Collection<typeof StoredWindow.Type>(
      { name, kind: "DMap", key: this.#key, value: codecOf(StoredWindow) },
      {
        evict: () => Items.evictionOf(this.#base),
        beforeChange: (tx, at, _, after) => void (after === undefined && tx.delete(this.#counterOf(at)))
      }
    )
  }

  /** Answers as `takeFromWindow` does. Call it outside transactions. */
  take(name: string, request: WindowRequest): Effect.Effect<Answer, StoreError, Store> {
    const base = this.#base
    const at = () => this.#key.encode(base.items, name)
    const step = base.operation("take", (tx) => this.#step(tx, at(), request))
    return Effect.flatMap(versionedOf(Store, `${base.name}.take`, step), ({ taken, value }) => {
      if (!("window" in value)) return Effect.succeed(value)
      const counter = this.#counterOf(at())
      const { nowMillis, window } = value
      const sameWindow = (tx: TxView) =>
        Option.getOrUndefined(Option.filter(base.read(tx, at()), ({ endMillis }) => endMillis === window.endMillis))
      const reported = taken?.[0]?.[0]?.cell.value
      // The reply to a commit that was sent twice lacks the sum. The present sum is no lower, so it admits no more. Another
      // request may have moved the counter into the window since, so the window is read again, too.
      const sum =
        reported === undefined
          ? base.operation("count", (tx) => {
              const present = sameWindow(tx)
              return present && present.tokens + tx.counter(counter)
            })
          : Effect.succeed(window.tokens + toCounter(reported)!)
      return Effect.flatMap(sum, (tokens) => {
        if (tokens === undefined) return this.take(name, request)
        const { answer, next } = takeFromWindow({ ...window, tokens: tokens - 1 }, nowMillis, request)
        if (next !== undefined) return Effect.succeed(answer)
        this.#markFull(at(), window)
        return Effect.as(
          base.operation("refund", (tx) => void (sameWindow(tx) && tx.add(counter, -1))),
          answer
        )
      })
    })
  }

  /** The same without the counter's shortcut, which needs the reply to a commit. So it can join a transaction. */
  takeByReading(name: string, request: WindowRequest): Effect.Effect<Answer, StoreError, Store> {
    return this.#base.operation("take", (tx) => this.#read(tx, this.#key.encode(this.#base.items, name), request))
  }

  #step(tx: TxView, at: Key, request: WindowRequest): Answer | Counted {
    const base = this.#base
    const isFull = (this.#full.get(at) ?? 0) > tx.nowMillisAfter(at, undefined)
    if (request.tokens !== 1 || request.limit === undefined || isFull) return this.#read(tx, at, request)
    const stored = Option.getOrUndefined(base.read(tx, at))
    const nowMillis = tx.nowMillisAfter(at, stored?.atMillis)
    // The counter of a window that is over is of no use, and was not fetched.
    if (stored === undefined || !isOpen(stored, nowMillis, request))
      return this.#write(tx, at, takeFromWindow(undefined, nowMillis, request), nowMillis)
    const counter = this.#counterOf(at)
    tx.add(counter, 1)
    // A reply has no sums, but it has the cells that a take has moved. So the counter goes aside, and back again.
    const aside = base.meta + encodePart("aside")
    tx.take(counter, 1, aside)
    tx.take(aside, 1, counter)
    return { window: stored, nowMillis }
  }

  #read(tx: TxView, at: Key, request: WindowRequest): Answer {
    const counter = this.#counterOf(at)
    tx.prefetch([at, counter], [])
    const stored = Option.getOrUndefined(this.#base.read(tx, at))
    const nowMillis = tx.nowMillisAfter(at, stored?.atMillis)
    const before = stored && { ...stored, tokens: stored.tokens + tx.counter(counter) }
    return this.#write(tx, at, takeFromWindow(before, nowMillis, request), nowMillis)
  }

  #write(tx: TxView, at: Key, { answer, next }: Step<Window, Answer>, nowMillis: number): Answer {
    if (next === undefined) return answer
    const value = this.#base.values.encode(tx, { ...next.state, atMillis: nowMillis }, at)
    this.#base.write(tx, at, tx.get(at), value, Math.ceil(next.untilMillis!))
    tx.delete(this.#counterOf(at))
    return answer
  }

  #counterOf(at: Key): Key {
    return this.#base.meta + encodePart("count") + at.slice(this.#base.items.length)
  }

  #markFull(at: Key, { endMillis }: Window): void {
    if (this.#full.size >= maxFullWindows) this.#full.clear()
    this.#full.set(at, endMillis)
  }
}
