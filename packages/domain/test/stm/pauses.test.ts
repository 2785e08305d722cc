/**
 * The guarantees of priority, timeouts and `onCommit` hold at whichever operation the scheduler preempts a
 * transaction's fiber.
 */
import * as Clock from "effect/Clock"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Scheduler from "effect/Scheduler"
import { describe, expect, it } from "vitest"
import { priorityPrefix } from "../../src/core/commits/Footprint.ts"
import { noReads } from "../../src/core/commits/Reads.ts"
import { prefixEnd } from "../../src/core/keys/Key.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as Tx from "../../src/stm/Tx.ts"
import { atEveryMoment, waitIterations } from "../support/internal/Interruptions.ts"
import { raw, setups } from "./support.ts"

/** Calls `onPause` when it first pauses a fiber. */
class PausingScheduler extends Scheduler.MixedScheduler {
  private onPause: (() => void) | undefined

  constructor(onPause: () => void) {
    super()
    this.onPause = onPause
  }

  override shouldYield(fiber: Fiber.Fiber<unknown, unknown>): boolean {
    if (!super.shouldYield(fiber)) return false
    if (this.onPause !== undefined) queueMicrotask(this.onPause)
    this.onPause = undefined
    return true
  }
}

const noOperation = Effect.sync(() => {})

const withPause = <A, E, R>(self: Effect.Effect<A, E, R>, operations: number, onPause: () => void) =>
  self.pipe(
    Effect.provideService(Scheduler.MaxOpsBeforeYield, operations),
    Effect.provideService(Scheduler.Scheduler, new PausingScheduler(onPause))
  )

/**
 * Ends a transaction with priority while the fiber of a commit that it blocks is preempted, after `operations` steps.
 */
const endPriority = (operations: number) =>
  Effect.gen(function* () {
    const gate = yield* Deferred.make<void>()
    const started = yield* Deferred.make<void>()
    const first = yield* Effect.forkChild(
      Store.runLocked(Effect.andThen(Deferred.succeed(started, undefined), Deferred.await(gate)))
    )
    yield* Deferred.await(started)
    const open = () => Deferred.doneUnsafe(gate, Effect.void)
    const second = yield* Effect.forkChild(withPause(raw.set("a", operations), operations, open))
    yield* Effect.yieldNow
    yield* Effect.yieldNow
    open()
    yield* Fiber.join(first)
    const ended = yield* Effect.timeoutOption(Fiber.join(second), "2 minutes")
    expect(Option.isSome(ended), `${operations} operations`).toBe(true)
  })

/** Runs a transaction whose time limit ends when `limit` is done. */
const withLimit = <A, E>(body: Effect.Effect<A, E, Store | Tx.Transaction>, limit: Deferred.Deferred<void>) =>
  Effect.flatMap(Clock.Clock, (clock) =>
    Effect.provideService(
      Tx.transactWith(body, { timeout: "1 hour" }),
      Clock.Clock,
      Object.assign(Object.create(clock) as Clock.Clock, { sleep: () => Deferred.await(limit) })
    )
  )

/** Fires the timeout of a transaction while its fiber is preempted. Its body has `operations` steps. */
const timeOutWhilePreempted = (operations: number) =>
  Effect.gen(function* () {
    const limit = yield* Deferred.make<void>()
    const body = Effect.gen(function* () {
      for (let i = 0; i < operations; i++) yield* noOperation
      yield* raw.set("a", operations)
    })
    const limited = withLimit(body, limit)
    const fiber = yield* Effect.forkChild(withPause(limited, 1024, () => Deferred.doneUnsafe(limit, Effect.void)))
    const exit = yield* Fiber.await(fiber)
    expect(exit._tag === "Success", `${operations} operations: ${String(exit)}`).toBe(
      (yield* raw.get("a")) === operations
    )
    return exit._tag
  })

const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i)

for (const { layer, name } of setups) {
  describe(`a store ${name}`, () => {
    const test = (title: string, body: Effect.Effect<void, unknown, Store>) =>
      it(title, () => Effect.runPromise(Effect.provide(body, layer())))

    test(
      "resumes a commit blocked by a priority when the priority ends, wherever the commit was preempted",
      Effect.forEach(range(2, 62), endPriority, { discard: true })
    )

    test(
      "an interrupted transaction leaves no priority cell",
      Effect.gen(function* () {
        const { backend } = (yield* Store).engine
        const cells = backend.read({ ...noReads, ranges: [{ start: priorityPrefix, end: prefixEnd(priorityPrefix) }] })
        yield* atEveryMoment((forkInterrupted) =>
          Effect.gen(function* () {
            yield* Fiber.await(yield* forkInterrupted(Store.runLocked(Effect.void)))
            yield* waitIterations(50)
            expect((yield* cells).ranges).toEqual([[]])
          })
        )
      })
    )

    test(
      "a transaction that reports a timeout has written nothing",
      Effect.gen(function* () {
        const ends = yield* Effect.forEach(range(960, 1030), timeOutWhilePreempted)
        // Some have ended in time, and some have not.
        expect(new Set(ends).size).toBe(2)
      })
    )

    test(
      "an onCommit effect that outlasts the time limit does not change the result",
      Effect.gen(function* () {
        const limit = yield* Deferred.make<void>()
        const hook = Tx.onCommit(Effect.andThen(Deferred.succeed(limit, undefined), waitIterations(10)))
        const body = Effect.as(Effect.andThen(raw.set("c", 1), hook), "done")
        expect(yield* withLimit(body, limit)).toBe("done")
      })
    )

    test(
      "an onCommit effect runs if the transaction has committed",
      Effect.gen(function* () {
        let hooks = 0
        const hook = Tx.onCommit(Effect.sync(() => void hooks++))
        const increment = Effect.flatMap(raw.get("b"), (n) => raw.set("b", n + 1))
        yield* atEveryMoment((forkInterrupted) =>
          Effect.gen(function* () {
            yield* Fiber.await(yield* forkInterrupted(Tx.transact(Effect.andThen(increment, hook))))
            expect(hooks).toBe(yield* raw.get("b"))
          })
        )
      })
    )
  })
}
