/**
 * Knows how long ago the copy of a view was current, and makes readers wait or fail if that is too long.
 *
 * A view that hears of no change can't tell a quiet store from one that it no longer reaches. So the store must give a
 * sign of life. A view that nobody reads asks for none, and so costs nothing while it is idle.
 */
import type * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Result from "effect/Result"
import type * as Scope from "effect/Scope"
import { unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Engine } from "../engine/Engine.ts"

/** The longest wait of a reader for a copy that is too old, in milliseconds. */
const maxWaitMillis = 5_000

/**
 * A change that came during a read reaches the view shortly after that read. Until then the view only seems to be
 * current, so a sign of life counts no sooner than this after a read, in milliseconds.
 */
const settleMillis = 1_000

export class CopyAge {
  readonly #engine: Engine
  readonly #maxMillis: number
  readonly #clock: Clock.Clock
  readonly #scope: Scope.Scope
  /** When the copy was last known to be current. This is a wall time, which goes on while the machine sleeps. */
  #currentMillis = -Infinity
  /** When the last read ended. `undefined` while the view knows of a change that its copy lacks. */
  #lastRead: { readonly endMillis: number } | undefined = undefined
  #isAsking = false
  /** Set when a reader has failed. Later readers then fail without a wait, so that they don't pile up in an outage. */
  #error: StoreError | undefined = undefined
  /** Released when a read or the wait for a sign of life has ended. */
  readonly #news = Latch.makeUnsafe()

  constructor(engine: Engine, maxMillis: number, clock: Clock.Clock, scope: Scope.Scope) {
    this.#engine = engine
    this.#maxMillis = maxMillis
    this.#clock = clock
    this.#scope = scope
  }

  markOutdated(): void {
    this.#lastRead = undefined
  }

  /** Runs the read that renews the copy. Its result was current at some time after the read began. */
  whileReading<A, R>(read: Effect.Effect<A, StoreError, R>): Effect.Effect<A, StoreError, R> {
    return Effect.suspend(() => {
      this.markOutdated()
      const startMillis = this.#now()
      return Effect.tap(read, () => {
        this.#lastRead = { endMillis: this.#now() }
        this.#renew(startMillis)
        return this.#news.release
      })
    })
  }

  /** Succeeds when the copy was current at most `maxAge` before the call. Otherwise fails with `Unavailable`. */
  readonly untilRecent: Effect.Effect<void, StoreError> = Effect.suspend(() => {
    const startMillis = this.#now()
    if (Math.abs(startMillis - this.#currentMillis) <= this.#maxMillis / 2) return Effect.void
    // If the copy seems to be from the future, the clock was set back, and the age of the copy is unknown.
    const isRecent = () => this.#currentMillis >= startMillis - this.#maxMillis && this.#currentMillis <= this.#now()
    const wait: Effect.Effect<void, StoreError> = Effect.flatMap(this.#askForSignOfLife, () => {
      if (isRecent()) return Effect.void
      return this.#error === undefined ? Effect.andThen(this.#news.await, wait) : Effect.fail(this.#error)
    })
    if (isRecent()) return wait
    const orElse = () => Effect.fail((this.#error = this.#tooOld()))
    return Effect.timeoutOrElse(wait, { duration: maxWaitMillis, orElse })
  })

  readonly #askForSignOfLife: Effect.Effect<unknown> = Effect.suspend(() => {
    const lastRead = this.#lastRead
    if (this.#isAsking || lastRead === undefined) return Effect.void
    this.#isAsking = true
    const asked = Effect.gen({ self: this }, function* () {
      const leftMillis = Math.min(settleMillis, this.#maxMillis / 2) - Math.abs(this.#now() - lastRead.endMillis)
      if (leftMillis > 0) yield* Effect.sleep(leftMillis)
      const startMillis = this.#now()
      const answer = yield* Effect.result(this.#engine.backend.read({ keys: [], ranges: [] }))
      this.#isAsking = false
      if (Result.isFailure(answer)) this.#error = answer.failure
      else if (this.#lastRead === lastRead) this.#renew(startMillis)
      yield* this.#news.release
    })
    return Effect.forkIn(asked, this.#scope, { startImmediately: true })
  })

  #now(): number {
    return this.#clock.currentTimeMillisUnsafe()
  }

  #renew(millis: number): void {
    this.#currentMillis = millis
    this.#error = undefined
  }

  #tooOld(): StoreError {
    const seconds = Math.round(Math.abs(this.#now() - this.#currentMillis) / 1000)
    return unavailable(
      `A view has not been current for ${seconds} s, and its maxAge is ${this.#maxMillis / 1000} s. The store does not answer, ` +
        "or changes faster than the view can read. Try again, use view.ref for the old value, or use follow for a large map"
    )
  }
}
