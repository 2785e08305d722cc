/** Tests for job queues that are paused, held or given other limits while they run. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { waitUntil } from "./jobLaws.ts"
import { expectRefusal } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

type Jobs = DJobs.DJobs<number, unknown, Store>

/** Starts takers for 8 jobs at a time. Their handlers run until `end`. */
const start = Effect.fnUntraced(function* (jobs: Jobs, by: "worker" | "process") {
  const running: Array<Deferred.Deferred<void>> = []
  let started = 0
  const handler = () => {
    started++
    running.push(Deferred.makeUnsafe())
    return Deferred.await(running.at(-1)!)
  }
  for (let i = 0; i < (by === "worker" ? 2 : 8); i++) {
    const taker = by === "worker" ? jobs.worker(handler, { concurrency: 4, grace: 0 }) : jobs.process(handler)
    yield* Effect.forkScoped(Effect.forever(taker))
  }
  return {
    add: (count: number) => Tx.transact(Effect.replicateEffect(jobs.add(0), count)),
    end: (count: number) => Effect.forEach(running.splice(0, count), (each) => Deferred.succeed(each, undefined)),
    /** Checks that this many jobs start in all, and no more. */
    expectStarts: Effect.fnUntraced(function* (count: number) {
      const isSettled = Effect.map(jobs.counts, ({ active }) => started >= count && active === running.length)
      yield* waitUntil(`${count} jobs have started`, isSettled)
      yield* TestClock.withLive(Effect.sleep("20 millis"))
      assert.equal(started, count)
    })
  }
})

const lawsOf = (by: "worker" | "process"): ReadonlyArray<Law> => [
  {
    name: `\`${by}\` starts no job during a pause or a hold, and completes those that run`,
    run: Effect.gen(function* () {
      const jobs = DJobs.make(`law-pause-${by}`, { value: ofKind(Schema.Int) })
      const { add, end, expectStarts } = yield* start(jobs, by)
      yield* Effect.flip(Tx.transact(Effect.andThen(jobs.pause, Effect.fail("undone"))))
      yield* add(9)
      yield* expectStarts(8)
      yield* jobs.pause
      yield* end(8)
      yield* jobs.hold(50)
      yield* TestClock.adjust(50)
      yield* expectStarts(8)
      assert.deepEqual(yield* jobs.controls, { isPaused: true })
      yield* jobs.resume
      yield* expectStarts(9)
      yield* Tx.transact(Effect.all([jobs.hold(100), jobs.hold(10), add(2)]))
      yield* TestClock.adjust(99)
      yield* expectStarts(9)
      yield* TestClock.adjust(1)
      yield* expectStarts(11)
      yield* Tx.transact(Effect.all([jobs.hold("1 day"), add(1)]))
      yield* expectStarts(11)
      yield* jobs.resume
      yield* expectStarts(12)
    }).pipe(Effect.scoped)
  },
  {
    name: `\`${by}\` obeys limits of jobs that change while it runs`,
    run: Effect.gen(function* () {
      const jobs = DJobs.make(`law-set-limits-${by}`, { value: ofKind(Schema.Int) })
      const { add, end, expectStarts } = yield* start(jobs, by)
      yield* Tx.transact(Effect.andThen(jobs.setLimits({ maxActive: 2 }), add(20)))
      yield* expectStarts(2)
      yield* jobs.setLimits({ maxActive: 5 })
      yield* expectStarts(5)
      yield* jobs.setLimits({ maxActive: 3 })
      yield* end(3)
      yield* expectStarts(6)
      yield* jobs.setLimits({ rateLimit: { max: 2, per: 100 } })
      yield* end(3)
      yield* expectStarts(8)
      yield* jobs.setLimits({ rateLimit: { max: 3, per: 100 } })
      yield* expectStarts(9)
      yield* jobs.setLimits({ rateLimit: { max: 1, per: 100 } })
      yield* expectStarts(9)
      yield* TestClock.adjust(100)
      yield* expectStarts(10)
      yield* jobs.setLimits({})
      yield* expectStarts(14)
    }).pipe(Effect.scoped)
  }
]

export const pauseLaws: ReadonlyArray<Law> = [
  ...lawsOf("worker"),
  ...lawsOf("process"),
  {
    name: "limits that are set replace the options of a job queue, and an export keeps them and a pause",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("law-limit-options", { value: ofKind(Schema.Int), maxActive: 1 })
      const controls = { isPaused: true, maxActive: null, rateLimit: { max: 3, perMillis: 60_000 } }
      yield* jobs.pause
      yield* jobs.setLimits({ maxActive: null, rateLimit: { max: 3, per: "1 minute" } })
      yield* expectRefusal(jobs.setLimits({ maxActive: 0 }), "InvalidInput", /maxActive/)
      const text = yield* exportText([jobs])
      const imported = Effect.gen(function* () {
        yield* importText([jobs], text)
        assert.deepEqual(yield* jobs.controls, controls)
        const { add, end, expectStarts } = yield* start(jobs, "worker")
        yield* add(6)
        yield* expectStarts(0)
        yield* jobs.resume
        yield* expectStarts(3)
        yield* jobs.setLimits({})
        yield* end(3)
        yield* expectStarts(4)
      })
      yield* inNewStore(Effect.scoped(imported))
    })
  }
]
