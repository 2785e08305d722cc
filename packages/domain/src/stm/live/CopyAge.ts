/**
 * Enforces the `maxAge` of a view (`View.ts`), which keeps a local copy of what it has read. This class knows how long
 * ago that copy was current, and makes readers wait or fail if that is too long.
 *
 * A view that receives no change can't tell a quiet store from a broken stream of changes. So the store must confirm
 * that the copy is current. A view that nobody reads asks for no confirmation, and so costs nothing while it is idle.
 */
import type * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Result from "effect/Result"
import type * as Scope from "effect/Scope"
import { unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { onRealTimers } from "../../backend/time/hostClock.ts"

/** The longest wait of a reader for a copy that is too old, in milliseconds. */
const maxWaitMillis = 5_000

export class CopyAge {
  /** Asks the store whether the copy is current. */
  private readonly confirm: Effect.Effect<boolean, StoreError>
  private readonly maxMillis: number
  private readonly clock: Clock.Clock
  private readonly scope: Scope.Scope
  /** When the copy was last known to be current. This is a wall time, which continues while the machine sleeps. */
  private lastCurrentMillis = -Infinity
  /**
   * A new object for each read, by which a confirmation can tell whether the copy was read again meanwhile. `undefined`
   * while the view knows of a change that its copy lacks.
   */
  private lastRead: object | undefined = undefined
  private isAsking = false
  /** Set when a reader has failed. Later readers then fail without a wait, so that they don't pile up in an outage. */
  private error: StoreError | undefined = undefined
  /** Opens when a read or the wait for a confirmation has ended, and is then replaced. */
  private nextChange = Latch.makeUnsafe()

  constructor(confirm: Effect.Effect<boolean, StoreError>, maxMillis: number, clock: Clock.Clock, scope: Scope.Scope) {
    this.confirm = confirm
    this.maxMillis = maxMillis
    this.clock = clock
    this.scope = scope
  }

  markOutdated(): void {
    this.lastRead = undefined
  }

  /** Runs the read that renews the copy. Its result was current at some time after the read began. */
  whileReading<A, R>(read: Effect.Effect<A, StoreError, R>): Effect.Effect<A, StoreError, R> {
    return Effect.suspend(() => {
      this.markOutdated()
      const startMillis = this.now()
      return Effect.tap(read, () => {
        this.lastRead = {}
        this.renew(startMillis)
        return this.noteChange()
      })
    })
  }

  /** Succeeds when the copy was current at most `maxAge` before the call. Otherwise fails with `Unavailable`. */
  readonly untilRecent: Effect.Effect<void, StoreError> = Effect.suspend(() => {
    const startMillis = this.now()
    // Beyond half of `maxAge`, the store is asked. A reader waits for the response only if the whole `maxAge` is over.
    if (Math.abs(startMillis - this.lastCurrentMillis) <= this.maxMillis / 2) return Effect.void
    // If the copy seems to be from the future, the clock was set back, and the age of the copy is unknown.
    const isRecent = () =>
      this.lastCurrentMillis >= startMillis - this.maxMillis && this.lastCurrentMillis <= this.now()
    const wait: Effect.Effect<void, StoreError> = Effect.suspend(() => {
      // The fiber may yield at each of the next steps, and must not miss a change meanwhile.
      const { nextChange } = this
      return Effect.flatMap(this.askStore, () => {
        if (isRecent()) return Effect.void
        return this.error === undefined ? Effect.andThen(nextChange.await, wait) : Effect.fail(this.error)
      })
    })
    if (isRecent()) return wait
    const orElse = () => Effect.fail((this.error = this.tooOld()))
    return onRealTimers(Effect.timeoutOrElse(wait, { duration: maxWaitMillis, orElse }))
  })

  /** Starts a confirmation in the background, unless one is running or the copy is known to be outdated. */
  private readonly askStore: Effect.Effect<unknown> = Effect.suspend(() => {
    const lastRead = this.lastRead
    if (this.isAsking || lastRead === undefined) return Effect.void
    this.isAsking = true
    const asked = Effect.gen({ self: this }, function* () {
      const startMillis = this.now()
      const response = yield* Effect.result(this.confirm)
      this.isAsking = false
      if (Result.isFailure(response)) this.error = response.failure
      else if (this.lastRead === lastRead) {
        if (response.success) this.renew(startMillis)
        else this.markOutdated()
      }
      yield* this.noteChange()
    })
    return Effect.forkIn(asked, this.scope, { startImmediately: true })
  })

  private noteChange(): Effect.Effect<unknown> {
    const { nextChange } = this
    this.nextChange = Latch.makeUnsafe()
    return nextChange.open
  }

  private now(): number {
    return this.clock.currentTimeMillisUnsafe()
  }

  private renew(millis: number): void {
    this.lastCurrentMillis = millis
    this.error = undefined
  }

  private tooOld(): StoreError {
    const seconds = Math.round(Math.abs(this.now() - this.lastCurrentMillis) / 1000)
    return unavailable(
      `A view has not been current for ${seconds} s, and its maxAge is ${this.maxMillis / 1000} s. The store is not responding, ` +
        "or changes faster than the view can read. Try again, use view.ref for the old value, or use follow for a large map"
    )
  }
}
