/**
 * Leak tests. Expired values and completed jobs must not pile up in the store, and a process must not read more after
 * it has lost its session many times. The tests run in simulated time.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { TestClock } from "effect/testing"
import { describe, expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"

const inTestTime = <A, E>(effect: Effect.Effect<A, E, Scope.Scope>): Promise<A> =>
  Effect.runPromise(effect.pipe(Effect.scoped, Effect.provide(TestClock.layer())))

/** A store in memory that counts its reads. Each use of the Layer stands for a process. */
const makeStore = () => {
  const backend = MemoryBackend.make()
  let reads = 0
  const read = (request: Parameters<typeof backend.read>[0]) =>
    Effect.suspend(() => {
      reads++
      return backend.read(request)
    })
  return {
    process: Layer.fresh(
      Store.layer(
        Layer.sync(Backend, () => Backend.of({ ...backend, sync: undefined, read })),
        { reportInterval: 0 }
      )
    ),
    countReads: () => reads,
    // Ignores a queue's capacity counter. It has a fixed number of cells, of which each process picks one at random.
    countCells: () =>
      backend.sync!.range({ start: "", end: "\xff" }).filter(({ key }) => !key.includes("capacity")).length
  }
}

/** Lets time pass in steps, and lets all fibers run after each. */
const advanceTime = (steps: number, stepMillis: number) =>
  Effect.repeat(Effect.andThen(TestClock.adjust(stepMillis), Effect.repeat(Effect.yieldNow, { times: 40 })), {
    times: steps - 1
  })

describe("in the long run", () => {
  it("expired values are removed, although each process ends before their time to live", () =>
    inTestTime(
      Effect.gen(function* () {
        const timeToLive = "7 days"
        const topic = DTopic.make("topic", { value: Schema.Int, timeToLive })
        const map = DMap.make("map", { key: Schema.Int, value: Schema.Int, timeToLive })
        const queue = DQueue.make("queue", { value: Schema.Int, timeToLive, capacity: 10 })
        const { countCells, process } = makeStore()
        const cells: Array<number> = []
        for (let day = 0; day < 30; day++) {
          const write = Effect.all([topic.publish(day), map.set(day, day), queue.offerIfRoom(day)])
          const results = yield* Effect.provide(Effect.tap(write, advanceTime(24, 3_600_000)), process)
          expect(results[2]).toBe(true)
          cells.push(countCells())
        }
        expect(cells[29]).toBe(cells[10])
      })
    ))

  it("completed jobs are removed, however many a program processes in a minute", () =>
    inTestTime(
      Effect.gen(function* () {
        const jobs = DJobs.make("jobs", { value: Schema.Int, keepCompleted: "1 minute" })
        const processMany = Effect.gen(function* () {
          for (let i = 0; i < 300; i++) yield* Effect.andThen(jobs.add(i), jobs.process(Effect.succeed))
          const { completed } = yield* jobs.counts
          yield* TestClock.adjust("61 seconds")
          return completed
        })
        expect(yield* Effect.provide(Effect.replicateEffect(processMany, 2), makeStore().process)).toEqual([300, 300])
      })
    ))

  it("a process's background reads do not grow with each session that it loses", () =>
    inTestTime(
      Effect.gen(function* () {
        const { countReads, process } = makeStore()
        const loseSession = Effect.gen(function* () {
          const session = yield* Sessions.current(Store)
          session.pin()
          yield* advanceTime(10, 1_000)
          const before = countReads()
          yield* advanceTime(40, 1_000)
          yield* Sessions.renew(Store, session)
          return countReads() - before
        })
        const reads = yield* Effect.provide(Effect.replicateEffect(loseSession, 6), process)
        expect(reads[5]).toBeLessThan(1.5 * reads[0]!)
      })
    ))
})
