/**
 * A timer queue: calls a function for each item when the store's clock reaches that item's time, with one timer for
 * all. It never keeps the process alive.
 *
 * `DueWork.ts` sets an alarm for each cleanup task that waits for its time.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import { storeNow } from "../../backend/time/storeTime.ts"
import { inBackground, sleepUntil } from "../../backend/time/timers.ts"
import type { Key } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { OrderedKeys } from "../../core/keys/OrderedKeys.ts"
import type { StoreClient } from "./StoreClient.ts"

export interface Alarm<A> {
  readonly key: Key
  readonly atMillis: number
  readonly item: A
}

export class Alarms<A> {
  private readonly engine: StoreClient
  private readonly clock: Clock.Clock
  private readonly onTime: (item: A, nowMillis: number) => void
  private readonly byTime = new OrderedKeys<Alarm<A>>()
  private readonly firstChanged = Latch.makeUnsafe()
  private count = 0
  private isRunning = false

  constructor(engine: StoreClient, clock: Clock.Clock, onTime: (item: A, nowMillis: number) => void) {
    this.engine = engine
    this.clock = clock
    this.onTime = onTime
  }

  set(item: A, atMillis: number): Alarm<A> {
    const alarm = { key: encodePart(atMillis) + encodePart(this.count++), atMillis, item }
    this.byTime.insert(alarm.key, alarm)
    if (this.first() === alarm) this.wake()
    if (!this.isRunning) {
      this.isRunning = true
      this.fork(this.run())
    }
    return alarm
  }

  cancel(alarm: Alarm<A>): void {
    const wasFirst = this.first() === alarm
    this.byTime.remove(alarm.key)
    if (wasFirst) this.wake()
  }

  /** Runs work in the background, by the clock of these alarms. */
  fork(work: Effect.Effect<void>): void {
    this.engine.fork(Effect.provideService(inBackground(work), Clock.Clock, this.clock))
  }

  /** The caller may be in the middle of an operation, so the timer's fiber continues only afterwards. */
  private wake(): void {
    if (this.isRunning) this.engine.fork(this.firstChanged.open)
  }

  private first(): Alarm<A> | undefined {
    return this.byTime.first("", "\xff")
  }

  private run(): Effect.Effect<void> {
    return Effect.gen({ self: this }, function* () {
      const { backend } = this.engine
      for (let first = this.first(); first !== undefined; first = this.first()) {
        this.firstChanged.closeUnsafe()
        yield* Effect.raceFirst(sleepUntil(backend, first.atMillis), this.firstChanged.await)
        const now = yield* storeNow(backend)
        for (let due = this.first(); due !== undefined && due.atMillis <= now; due = this.first()) {
          this.byTime.remove(due.key)
          this.onTime(due.item, now)
        }
      }
      this.isRunning = false
    })
  }
}
