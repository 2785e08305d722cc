/**
 * Tests the pauses, holds and rate limits of job groups, with workers in many processes, 1 ms away from their store, in
 * simulated time. A hold is a pause that ends by itself.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Metric from "effect/Metric"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { DJobs } from "../../../src/index.ts"
import { keysAfter } from "../../../src/work/jobs/stored/JobKeys.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { isFullScale } from "../../../testing/scale.ts"

const jobs = DJobs.make("jobs", { value: Schema.String })
const upTo = (count: number) => Array.from({ length: count }, (_, i) => i)
const simulate = (self: Effect.Effect<void, unknown, Scope.Scope>) =>
  new Sim({ seed: 1 }).run(Effect.provide(Effect.scoped(self), Logger.layer([])))

/** Starts a caller and workers. The value of a job is the key of its group. */
const start = Effect.fnUntraced(function* (workers: number, concurrency: number, runMillis: number) {
  const server = MemoryBackend.make()
  const open = FarStore.openProcess(FarStore.delayed(server, { there: Effect.sleep(1) }))
  const starts = new Map<string, Array<number>>()
  const startsOf = (group: string) => starts.get(group) ?? starts.set(group, []).get(group)!
  const handler = (group: string) =>
    Effect.flatMap(Clock.currentTimeMillis, (now) => {
      startsOf(group).push(now)
      return Effect.sleep(runMillis)
    })
  for (const { run } of yield* Effect.replicateEffect(open, workers))
    yield* Effect.forkScoped(run(jobs.worker(handler, { concurrency, grace: 0 })))
  const { run } = yield* open
  const add = (count: number, group: Exclude<DJobs.JobOptions["group"], string | undefined>) =>
    run(jobs.addMany(upTo(count).map(() => ({ value: group.key, group }))))
  const cells = Effect.map(
    server.read({ keys: [], ranges: [keysAfter(encode([jobs.name]))] }),
    ({ ranges }) => ranges[0]!.length
  )
  return { run, add, startsOf, cells }
})

it.each([
  { concurrency: 1, runMillis: 5, max: 10 },
  { concurrency: 30, runMillis: 5, max: 10 },
  { concurrency: 30, runMillis: 2_500, max: 10 },
  { concurrency: 16, runMillis: 20, max: 70 }
])("workers reach the rate limit of a group, and never exceed it: %o", ({ concurrency, max, runMillis }) =>
  simulate(
    Effect.gen(function* () {
      const { add, startsOf } = yield* start(4, 8, runMillis)
      yield* add(4 * max, { key: "a", concurrency, rateLimit: { max, per: 1_000 } })
      yield* Effect.sleep(3_950)
      const starts = startsOf("a")
      expect(starts).toHaveLength(4 * max)
      // A handler begins a few round trips after its take.
      expect(Math.min(...starts.slice(max).map((time, i) => time - starts[i]!))).toBeGreaterThan(990)
    })
  )
)

it("no job of a group starts after its pause, while workers are busy with it", () =>
  simulate(
    Effect.gen(function* () {
      const { add, run, startsOf } = yield* start(3, 2, 3)
      const a = jobs.group("a")
      yield* add(200, { key: "a", concurrency: 10 })
      for (const millis of upTo(8)) {
        yield* Effect.andThen(Effect.sleep(10 + millis), run(a.pause))
        const { blocked, waiting } = yield* run(a.counts)
        yield* Effect.sleep(50)
        expect([waiting, startsOf("a").length]).toEqual([0, 200 - blocked])
        yield* run(a.resume)
      }
      yield* Effect.sleep(1_000)
      expect(startsOf("a")).toHaveLength(200)
    })
  ))

it("groups that are paused, held or at their limit don't slow another group", () =>
  simulate(
    Effect.gen(function* () {
      const timeOfOther = Effect.fnUntraced(function* (held: number) {
        const { add, run, startsOf } = yield* start(1, 2, 10)
        for (const n of upTo(held)) {
          const key = `held ${n}`
          if (n % 3 < 2) yield* run(n % 3 === 0 ? jobs.group(key).pause : jobs.group(key).hold("1 hour"))
          yield* add(20, { key, concurrency: 5, rateLimit: { max: 1, per: "1 hour" } })
        }
        yield* Effect.sleep(100)
        yield* Effect.andThen(add(40, { key: "other", concurrency: 2 }), Effect.sleep(1_000))
        return Math.round(startsOf("other")[39]! - startsOf("other")[0]!)
      })
      expect(yield* timeOfOther(9)).toBeLessThanOrEqual(1.05 * (yield* timeOfOther(0)))
    })
  ))

const groups = isFullScale ? 100_000 : 100

it(`${groups} groups with backlogs, delays, holds and rate limits leave nothing behind`, { timeout: 3_600_000 }, () =>
  simulate(
    Effect.gen(function* () {
      const { cells, run } = yield* start(1, 128, 1)
      const isIdle = Effect.map(run(jobs.counts), (counts) => Object.values(counts).every((count) => count === 0))
      const settle = Effect.andThen(
        Effect.repeat(Effect.delay(isIdle, 500), { until: (is) => is }),
        Effect.sleep("10 seconds")
      )
      const addTo = (keys: ReadonlyArray<string>) =>
        jobs.addMany(
          keys.flatMap((key) =>
            [0, 0, 50].map((delay) => ({
              value: "",
              delay,
              priority: 1,
              group: { key, rateLimit: { max: 2, per: 1_000 } }
            }))
          )
        )
      yield* Effect.andThen(run(addTo(["first"])), settle)
      const before = yield* cells
      for (const n of upTo(groups / 100)) {
        yield* run(Effect.all([jobs.group(`${n} 0`).hold(100), jobs.group(`idle ${n}`).hold(100)]))
        yield* run(addTo(upTo(100).map((i) => `${n} ${i}`)))
      }
      yield* settle
      expect(yield* cells).toBe(before)
    })
  )
)

it("`oldestAgeMillis` and the wait histogram show a backlog in groups, and the age omits paused groups", () =>
  simulate(
    Effect.gen(function* () {
      const { add, run } = yield* start(1, 1, 10_000)
      yield* Effect.forEach(["a", "b"], (key) => add(20, { key }))
      yield* Effect.sleep("185 seconds")
      expect(yield* run(jobs.oldestAgeMillis)).toBeGreaterThan(184_000)
      const waits = (yield* Metric.snapshot).find(({ id }) => id === "weft_job_wait_millis")
      expect(waits?.type === "Histogram" && waits.state.max).toBeGreaterThan(179_000)
      yield* Effect.forEach(["a", "b"], (key) => run(jobs.group(key).pause))
      yield* Effect.sleep("10 seconds")
      expect(yield* run(jobs.oldestAgeMillis)).toBe(0)
    }).pipe(Effect.provideService(Metric.MetricRegistry, new Map()))
  ))
