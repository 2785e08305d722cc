/**
 * Tests `awaitResult` in a slow process, which checks again only after later jobs with the same id have ended, too. The
 * waiter must never get the result of another job.
 */
import { describe, expect, it } from "@effect/vitest"
import { Effect, Fiber, Latch, Schema } from "effect"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DJobs } from "../../../src/index.ts"
import { JobCells } from "../../../src/work/jobs/stored/JobCells.ts"
import { keysAfter } from "../../../src/work/jobs/stored/JobKeys.ts"
import { maxOutcomes } from "../../../src/work/jobs/stored/states/outcomes.ts"
import { OnWait } from "../../../src/stm/waiting/OnWait.ts"
import * as FarStore from "../../support/FarStore.ts"

describe.each([0, 100])("with keepCompleted %i", (keepCompleted) => {
  const jobs = DJobs.make("jobs", { value: Schema.Int, result: Schema.Int, keepCompleted })
  const add = (n: number) => jobs.add(n, { id: "a", keepResult: "1 hour" })
  const runOne = jobs.process(Effect.succeed)
  /** Runs job `n`, and adds the next job during that run or after it. */
  const step = (n: number) =>
    n % 2 === 0 ? jobs.process((value) => Effect.as(add(n + 1), value)) : Effect.tap(runOne, add(n + 1))

  /**
   * Waits for job 0 while that job and `later` others run. Returns the waiter's result, and how many outcomes are
   * stored.
   */
  const play = Effect.fnUntraced(function* (later: number) {
    const server = MemoryBackend.make()
    const [isReachable, isWaiting] = [yield* Latch.make(true), yield* Latch.make()]
    const worker = yield* FarStore.openProcess(server)
    const caller = yield* FarStore.openProcess(FarStore.remote(server, { there: isReachable.await, back: Effect.void }))
    const countOutcomes = Effect.map(
      server.read({ keys: [], ranges: [keysAfter(new JobCells(jobs.name).outcomes)] }),
      ({ ranges }) => ranges[0]!.length
    )
    yield* worker.run(add(0))
    const waiter = yield* jobs.awaitResult("a").pipe(
      Effect.catchTag("NoJobResult", ({ state }) => Effect.succeed(state)),
      Effect.provideService(OnWait, () => void isWaiting.openUnsafe()),
      caller.run,
      Effect.forkChild
    )
    yield* Effect.andThen(isWaiting.await, isReachable.close)
    for (let n = 0; n < later; n++) yield* worker.run(step(n))
    yield* Effect.andThen(worker.run(runOne), isReachable.open)
    const [answer, stored] = [yield* Fiber.join(waiter), yield* countOutcomes]
    yield* worker.run(jobs.remove("a"))
    expect(yield* countOutcomes).toBe(0)
    return { answer, stored }
  }, Effect.scoped)

  it.live.each([1, 2, 3, maxOutcomes])("a waiter gets its own job's result after %i later ones", (later) =>
    Effect.map(play(later), (seen) => expect(seen).toEqual({ answer: 0, stored: later }))
  )

  it.live("a waiter gets `gone` if its outcome is no longer kept", () =>
    Effect.map(play(maxOutcomes + 1), (seen) => expect(seen).toEqual({ answer: "gone", stored: maxOutcomes }))
  )
})

it.live.each(["completed", "delayed"])(
  "a waiter gets `gone` if its job left no trace, and a new job with the id is %s",
  (state) =>
    Effect.gen(function* () {
      const jobs = DJobs.make("jobs", { value: Schema.Int, result: Schema.Int, keepCompleted: 0 })
      const server = MemoryBackend.make()
      const [isReachable, isWaiting] = [yield* Latch.make(true), yield* Latch.make()]
      const worker = yield* FarStore.openProcess(server)
      const caller = yield* FarStore.openProcess(
        FarStore.remote(server, { there: isReachable.await, back: Effect.void })
      )
      yield* worker.run(jobs.add(1, { id: "a" }))
      const waiting = Effect.provideService(jobs.awaitResult("a"), OnWait, () => void isWaiting.openUnsafe())
      const waiter = yield* Effect.forkChild(caller.run(Effect.flip(waiting)))
      yield* Effect.andThen(isWaiting.await, isReachable.close)
      yield* worker.run(jobs.process(Effect.succeed))
      yield* worker.run(jobs.add(2, { id: "a", keepResult: "1 hour", delay: state === "delayed" ? "1 hour" : 0 }))
      if (state === "completed") yield* worker.run(jobs.process(Effect.succeed))
      yield* isReachable.open
      expect(yield* Fiber.join(waiter)).toMatchObject({ _tag: "NoJobResult", state: "gone" })
    })
)
