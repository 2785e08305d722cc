/**
 * Schedules that catch up, while workers are killed, stay away, and lose requests and replies. Each time gets one job.
 * `WEFT_SEED` and `WEFT_HISTORIES` choose a range of seeds.
 */
import { Clock, Deferred, Effect, Fiber, Layer, Logger, Schedule, Schema } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DJobs, DList, Sessions, Tx } from "../../../src/index.ts"
import * as FaultyBackend from "../../../testing/FaultyBackend.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Situations } from "../../support/Situations.ts"

const [minute, ticks] = [60_000, 30]
const jobs = DJobs.make("bills", { value: Schema.Null })
const billed = DList.make("billed", { value: Schema.Finite })
const situations = new Situations(["a kill during a job", "a lost reply", "a job that is ten times late"])

const history = Effect.fnUntraced(function* (seed: number, overlap: DJobs.Overlap, isOver: Deferred.Deferred<void>) {
  const random = new Prng(seed)
  const server = MemoryBackend.make()
  const start = (yield* Clock.currentTimeMillis) + minute
  const options = { overlap, start, end: start + (ticks - 1) * minute, catchUp: "1 day" } as const
  const observer = yield* FarStore.openProcess(FarStore.uncached(server))
  yield* observer.run(jobs.repeat("a", minute, null, options))

  const openWorker = Effect.fnUntraced(function* () {
    const state = { isKilled: false, running: 0 }
    const faults = FaultyBackend.make({ seed: random.below(1e9), rates: FaultyBackend.badNetwork })
    const oneWay = Effect.delay(
      Effect.suspend(() => (state.isKilled ? Deferred.await(isOver) : Effect.void)),
      1
    )
    const far = Layer.succeed(Backend, FarStore.uncached(server, { there: oneWay, back: oneWay }))
    const backend = yield* Effect.provide(Backend, yield* Layer.build(faults.layer(far)))
    const { run } = yield* FarStore.openProcess(backend)
    const bill = Effect.fnUntraced(function* (_: null, { complete, scheduledMillis }: DJobs.Run) {
      situations.note("a job that is ten times late", (yield* Clock.currentTimeMillis) > scheduledMillis! + 10 * minute)
      state.running++
      yield* Effect.sleep(random.below(4_000))
      state.running--
      yield* Tx.transact(Effect.andThen(billed.append((scheduledMillis! - start) / minute), complete()))
    })
    const setAgain = Effect.retry(jobs.repeat("a", minute, null, options), Schedule.spaced(100))
    yield* Effect.forkScoped(run(Effect.andThen(setAgain, jobs.worker(bill, { concurrency: 4, grace: 0 }))))
    return Effect.sync(() => {
      situations.note("a kill during a job", state.running > 0)
      situations.note("a lost reply", faults.counts.dropReply !== undefined)
      state.isKilled = true
    })
  })

  for (let round = 0; round < 3; round++) {
    yield* Effect.sleep(random.below(15 * minute))
    for (const kill of yield* Effect.replicateEffect(openWorker(), random.between(1, 3)))
      yield* Effect.delay(kill, random.below(8_000))
  }
  yield* Effect.replicateEffect(openWorker(), 2)
  const isDone = Effect.map(Effect.all([jobs.schedules(), jobs.counts]), ([schedules, counts]) =>
    [schedules.length, counts.active, counts.blocked, counts.delayed, counts.waiting].every((count) => count === 0)
  )
  const waits = yield* Effect.forkScoped(observer.run(Effect.repeat(Effect.delay(isDone, minute), { until: Boolean })))
  yield* Effect.timeout(Fiber.join(waits), "2 hours")
  const [times, dead] = yield* observer.run(Effect.all([billed.values(), jobs.list("dead")]))
  // A job that has crashed gets only one more attempt after the schedule's next time. It is then dead, and not lost.
  const deadTimes = dead.map(({ id }) => (Date.parse(id.slice(2)) - start) / minute)
  const inOrder = (all: ReadonlyArray<number>) => all.toSorted((a, b) => a - b)
  expect(inOrder([...times, ...deadTimes])).toEqual(Array.from({ length: ticks }, (_, i) => i))
  if (overlap === "skip") expect(times).toEqual(inOrder(times))
})

it("each time of a schedule that catches up gets one job, and in order unless they may overlap", async () => {
  const first = chooseSeed()
  for (let seed = first; seed < first + Number(process.env["WEFT_HISTORIES"] ?? 8); seed++) {
    // Killed processes come back to life at the end, so that they can close their stores.
    const isOver = Deferred.makeUnsafe<void>()
    const program = history(seed, seed % 2 === 0 ? "skip" : "allow", isOver).pipe(
      Effect.ensuring(Deferred.succeed(isOver, undefined)),
      Effect.scoped,
      Effect.provideService(Sessions.Lease, "1 minute"),
      Effect.provide(Logger.layer([]))
    )
    await expect(new Sim({ seed, idleIterations: 1 }).run(program), `WEFT_SEED=${seed}`).resolves.toBeUndefined()
  }
  situations.assertAllReached()
})
