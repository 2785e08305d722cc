/**
 * Workers that compete for one job queue may reserve jobs without reading them. The queue must still keep its groups,
 * its limits, its pause and the deadlines of its jobs.
 *
 * For example, two workers have started 80 of 180 jobs, when `setLimits` sets `maxActive` to 5. Each slot may already
 * have taken another job. After these 16, at most 5 runs may overlap.
 *
 * `fill` adds values, and `start` starts the takers: by default, two workers on two servers, with 16 slots in all.
 * `finish(n)` expects exactly n runs of handlers, which are then in `runs` (`stage.ts`).
 */
import { Effect, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs } from "@weft/domain"
import { type Handler, jobs, name } from "../kinds.ts"
import { briefWork, numbers, onStage, type Run, slots } from "./stage.ts"

/** Returns how many runs have overlapped at most. */
const peakOf = (runs: ReadonlyArray<Run>): number =>
  Math.max(...runs.map(({ start }) => runs.filter((run) => run.start <= start && start < run.end).length))

/** Returns how many runs have started within `millis` at most. */
const maxStartsIn = (runs: ReadonlyArray<Run>, millis: number): number =>
  Math.max(...runs.map(({ start }) => runs.filter((run) => run.start >= start && run.start < start + millis).length))

describe("a job queue with a backlog", () => {
  const plain = DJobs.make(name, { value: Schema.String })
  const rateLimit = { max: 20, per: 200 }
  /** A rate limit counts a job at its take, and its handler starts up to this many milliseconds later. */
  const startMillis = 40

  it("runs the jobs of a group in order, and no more than its concurrency", () =>
    onStage(jobs, plain, function* ({ fill, finish, runsOf, start }) {
      const groups = { a: 1, b: 1, c: 3 }
      const values = numbers(120).map((n, i) => `${"abcc--"[i % 6]}${n}`)
      yield* fill(values, (value) => {
        const concurrency = groups[value[0] as "a"] as number | undefined
        return plain.add(value, { group: concurrency === undefined ? undefined : { key: value[0]!, concurrency } })
      })
      yield* start()
      yield* finish(values.length)
      expect(Object.keys(groups).map((key) => peakOf(runsOf(key)))).toEqual(Object.values(groups))
      for (const key of ["a", "b"])
        expect(runsOf(key).map(({ value }) => value)).toEqual(values.filter((value) => value.startsWith(key)))
    }))

  it("keeps the rate limit of a group", () =>
    onStage(jobs, plain, function* ({ fill, finish, runsOf, start }) {
      const values = numbers(120).map((n, i) => `${i % 2 === 0 ? "limited" : ""}${n}`)
      const group = { key: "limited", concurrency: slots, rateLimit }
      yield* fill(values, (value, i) => plain.add(value, { group: i % 2 === 0 ? group : undefined }))
      yield* start()
      yield* finish(values.length)
      expect(maxStartsIn(runsOf("limited"), rateLimit.per - startMillis)).toBeLessThanOrEqual(rateLimit.max)
    }))

  const limits = {
    rateLimit: (runs: ReadonlyArray<Run>) =>
      expect(maxStartsIn(runs, rateLimit.per - startMillis)).toBeLessThanOrEqual(rateLimit.max),
    maxActive: (runs: ReadonlyArray<Run>) => expect(peakOf(runs)).toBeLessThanOrEqual(5)
  }

  describe.each(Object.entries(limits))("keeps its %s", (option, check) => {
    const limit = option === "rateLimit" ? { rateLimit } : { maxActive: 5 }
    /** Runs for longer than a take, so that the runs of surplus takes would overlap. */
    const slow: Handler = (delivery) => Effect.delay(briefWork(delivery), 20)

    it("from `make`", () =>
      onStage(jobs, DJobs.make(name, { value: Schema.String, ...limit }), function* ({ fill, finish, runs, start }) {
        yield* fill(numbers(100))
        yield* start(slow)
        // One worker may keep all that `maxActive` allows.
        yield* finish(100, option !== "maxActive")
        check(runs)
      }))

    it("from `setLimits`, while the workers compete", () =>
      onStage(jobs, plain, function* ({ fill, finish, local, runs, start, untilStarted }) {
        yield* fill(numbers(180))
        yield* start(slow)
        yield* untilStarted(80)
        yield* local(plain.setLimits(limit))
        // Each slot may have taken a job before the limit.
        const unlimited = runs.length + slots
        yield* finish(180)
        check(runs.slice(unlimited))
      }))
  })

  it("starts no job while it is paused, and loses none", () =>
    onStage(jobs, plain, function* ({ fill, finish, local, runs, start, untilStarted }) {
      yield* fill(numbers(240))
      yield* start()
      for (const count of [50, 110, 170]) {
        yield* untilStarted(count)
        yield* local(plain.pause)
        const started = runs.length
        yield* Effect.sleep("1 second")
        expect(runs.length - started).toBeLessThanOrEqual(slots)
        expect(yield* local(plain.counts)).toMatchObject({ active: 0, waiting: 240 - runs.length })
        yield* local(plain.resume)
      }
      yield* finish(240)
      expect(runs.filter(({ number }) => number > 1)).toEqual([])
    }))

  it("makes a job dead that has missed its deadline behind the others, or has run into its timeout", () =>
    onStage(jobs, plain, function* ({ fill, finish, local, runsOf, start }) {
      const values = numbers(200).map((n, i) => `${i % 40 === 39 ? "slow" : i > 100 && i % 4 === 0 ? "late" : ""}${n}`)
      const optionsOf = (value: string) =>
        value.startsWith("late") ? { startWithin: 40 } : { startWithin: 60_000, timeout: 500, maxAttempts: 1 }
      yield* fill(values, (value) => plain.add(value, { id: value, ...optionsOf(value) }))
      yield* start((delivery) => (delivery.value.startsWith("slow") ? Effect.never : briefWork(delivery)))
      yield* finish(values.filter((value) => !value.startsWith("late")).length)
      expect(runsOf("late")).toEqual([])
      const dead: Array<{ id: string }> = yield* local(plain.list("dead", { limit: 200 }))
      expect(dead.map(({ id }) => id).toSorted()).toEqual(values.filter((value) => /^\D/.test(value)).toSorted())
    }))
})
