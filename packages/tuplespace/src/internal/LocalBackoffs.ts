/**
 * The tuples of a `LocalTupleSpace` that wait for the end of a backoff. Each operation of the space first requeues those
 * that are due. So a timer is needed only while a take or read waits, and an idle space keeps no process alive.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import { OrderedKeys } from "@weft/domain/core/keys/OrderedKeys"
import type { Entry } from "../core/SpaceTable.ts"

interface Backoff<T> {
  readonly entry: Entry<T>
  readonly dueMillis: number
}

const keyOf = ({ dueMillis, entry }: Backoff<unknown>) => encodePart(dueMillis) + encodePart(entry.stamp)

export class LocalBackoffs<T> {
  size = 0
  private readonly byTime = new OrderedKeys<Backoff<T>>()
  /** The services of the fiber that began the last backoff. The timer uses its `Clock`. */
  private context: Context.Context<never> = Context.empty()
  private timer: { readonly backoff: Backoff<T>; readonly fiber: Fiber.Fiber<unknown> } | undefined
  private readonly onTime: Effect.Effect<unknown>

  /** The timer runs `onTime`, which must call `takeDue` and `setTimer`. */
  constructor(onTime: Effect.Effect<unknown>) {
    this.onTime = onTime
  }

  add(entry: Entry<T>, dueMillis: number, context: Context.Context<never>): void {
    const backoff = { entry, dueMillis }
    this.byTime.insert(keyOf(backoff), backoff)
    this.size++
    this.context = context
  }

  /** Removes and returns the tuples that are due, oldest first. */
  takeDue(nowMillis: number): ReadonlyArray<Entry<T>> {
    const due: Array<Entry<T>> = []
    for (let next = this.first(); next !== undefined && next.dueMillis <= nowMillis; next = this.first()) {
      this.byTime.remove(keyOf(next))
      this.size--
      due.push(next.entry)
    }
    return due.sort((a, b) => a.stamp - b.stamp)
  }

  /** Sets the timer for the first backoff, or stops it if nothing waits. */
  setTimer(isAnyWaiting: boolean): void {
    const backoff = isAnyWaiting ? this.first() : undefined
    if (backoff === this.timer?.backoff) return
    this.timer?.fiber.interruptUnsafe()
    this.timer = backoff && { backoff, fiber: Effect.runForkWith(this.context)(this.fireAt(backoff.dueMillis)) }
  }

  private fireAt(dueMillis: number): Effect.Effect<unknown> {
    // A local space uses its own clock. A sleep of 0 might end before `setTimer` has stored the fiber.
    const sleep = Effect.clockWith((clock) => Effect.sleep(Math.max(1, dueMillis - clock.currentTimeMillisUnsafe())))
    return Effect.flatMap(sleep, () => {
      this.timer = undefined
      return this.onTime
    })
  }

  private first(): Backoff<T> | undefined {
    return this.byTime.first("", "\xff")
  }
}
