/**
 * The writes of a reader's own client. The next frame after a write reports it.
 *
 * A page shows an optimistic call on top of its snapshot until that report. If an earlier frame had the change already,
 * the page would show it twice. So frames and optimistic calls take turns: no frame is made while such a call runs.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Latch from "effect/Latch"
import { OnWait } from "@weft/domain/internal"
import { type LiveCall, maxHoldMillis } from "../../protocol/liveFrames.ts"

export class OwnCalls {
  /** Whether an optimistic call was answered since `take`. A result may then have a change that no frame has reported. */
  mayBeAhead = false
  #answered: Array<number> = []
  /** The optimistic calls that may be committing. */
  readonly #holding: Set<number>
  readonly #released = Latch.makeUnsafe()
  /** Closed while a frame is made. Otherwise calls that overlap would hold back all frames. */
  readonly #mayStart = Latch.makeUnsafe(true)
  readonly #onAnswer: () => void

  constructor(running: ReadonlyArray<number>, onAnswer: () => void) {
    this.#holding = new Set(running)
    this.#onAnswer = onAnswer
  }

  get unreported(): number {
    return this.#answered.length
  }

  get isHolding(): boolean {
    return this.#holding.size > 0
  }

  /** Waits until no optimistic call runs, at most for `maxHoldMillis`. */
  get untilReleased(): Effect.Effect<void> {
    this.#released.closeUnsafe()
    const orElse = () => Effect.sync(() => this.#holding.clear())
    return Effect.timeoutOrElse(this.#released.await, { duration: maxHoldMillis, orElse })
  }

  pause(): void {
    this.#mayStart.closeUnsafe()
  }

  resume(): void {
    this.#mayStart.openUnsafe()
  }

  close(): void {
    this.#holding.clear()
    this.#released.openUnsafe()
    this.resume()
  }

  /** Returns the calls that no frame has reported yet. */
  take(): ReadonlyArray<number> {
    this.mayBeAhead = false
    return this.#answered.length === 0 ? none : this.#answered.splice(0)
  }

  /** The caller must see to a frame at the store's present version. */
  addAnswered(calls: ReadonlyArray<number>): void {
    for (const call of calls) {
      this.#answered.push(call)
      this.mayBeAhead = this.#holding.delete(call) || this.mayBeAhead
    }
  }

  /** Lets a frame go on that waits for optimistic calls, if none is left. */
  release(): void {
    if (!this.isHolding) this.#released.openUnsafe()
  }

  /** Runs a write. `handle` must run its argument at the start of each attempt of its transaction. */
  run<A, E, R>(
    { call, isOptimistic }: LiveCall,
    handle: (onAttempt: Effect.Effect<void>) => Effect.Effect<A, E, R>
  ): Effect.Effect<A, E, R> {
    const letGo = () => {
      this.#holding.delete(call)
      this.release()
    }
    const end = (exit: Exit.Exit<A, E>) => {
      if (Exit.isSuccess(exit)) {
        this.addAnswered([call])
        this.#onAnswer()
      }
      return void letGo()
    }
    if (!isOptimistic) return Effect.onExitPrimitive(handle(Effect.void), end)
    // A function that waits by `Tx.retry` commits nothing until its next attempt.
    const hold = Effect.sync(() => void this.#holding.add(call))
    const held = Effect.flatMap(Effect.andThen(hold, OnWait), (onWait) =>
      Effect.provideService(handle(hold), OnWait, () => {
        letGo()
        onWait?.()
      })
    )
    return Effect.onExitPrimitive(Effect.andThen(this.#mayStart.await, held), end)
  }
}

const none: ReadonlyArray<number> = []
