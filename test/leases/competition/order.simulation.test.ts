/**
 * Takers that compete for one collection may reserve items without reading its head. What is due or urgent must still
 * go before the backlog.
 *
 * For example, two workers have started 60 of 150 items of a priority queue, when 4 urgent ones arrive. Each slot may
 * already have taken another item. So at most 16 + 4 runs may start before an urgent one.
 *
 * `fill` adds values, and `start` starts the takers: by default, two workers on two servers, with 16 slots in all.
 * `finish(n)` expects exactly n runs of handlers, which are then in `runs` (`stage.ts`).
 */
import { Effect, Schedule, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DPriorityQueue } from "@weft/domain"
import type { Step } from "../../outages/table.ts"
import { type Handler, items, jobs, name, tuples } from "../kinds.ts"
import { briefWork, maxOvertaken, numbers, onStage, slots } from "./stage.ts"

/** Fails in the first delivery of each value that begins with `retried`. */
const failOnce: Handler = (delivery) =>
  delivery.value.startsWith("retried") && delivery.number === 1 ? Effect.fail("failed") : briefWork(delivery)

describe("while a backlog keeps all workers busy", () => {
  const backlog = numbers(300)
  const [delayMillis, backoffMillis] = [80, 40]

  /**
   * The kind, its collection, and the number of values that are added with a delay. What is due goes before the
   * backlog: a job by its priority, and the others by their position.
   */
  const cases = {
    items: [items, items.make({ value: Schema.String, redeliverAfter: backoffMillis }), 4],
    tuples: [tuples, tuples.make({ value: Schema.String, redeliverAfter: backoffMillis }), 0],
    jobs: [jobs, DJobs.make(name, { value: Schema.String, retry: Schedule.spaced(backoffMillis) }), 4]
  } as const

  it.each(Object.entries(cases))("delayed or retried %s run when they are due", (_, [kind, handle, delays]) =>
    onStage(kind, handle, function* ({ fill, finish, now, runs, runsOf, start }) {
      const urgent = (value: string, delay?: number) =>
        kind === jobs ? handle.add(value, { delay, priority: -1 }) : handle.offer(value, { delay })
      const [delayed, retried] = [numbers(delays, "delayed"), numbers(4, "retried")]
      const dueMillis = now() + delayMillis
      yield* fill(delayed, (value) => urgent(value, delayMillis))
      yield* fill(retried, kind === jobs ? (value) => urgent(value) : undefined)
      yield* fill(backlog)
      yield* start(failOnce)
      yield* finish(backlog.length + delayed.length + 2 * retried.length)
      const due = [
        ...runsOf("delayed").map((run) => ({ run, millis: dueMillis })),
        ...retried.map(runsOf).map(([first, run]) => ({ run: run!, millis: first!.end + backoffMillis }))
      ]
      // Each runs neither early, nor long after it is due, nor only at the end of the backlog.
      for (const { millis, run } of due) {
        expect(run.start, run.value).toBeGreaterThanOrEqual(millis - 1)
        const before = runs.filter(({ start }) => start > millis && start < run.start)
        expect(before.length, `runs that overtook ${run.value}`).toBeLessThanOrEqual(5 * slots)
        expect(runs.length - runs.indexOf(run), `runs after ${run.value}`).toBeGreaterThan(slots)
      }
    })
  )

  const ordered = {
    "a priority queue": [items, DPriorityQueue.make(name, { value: Schema.String })],
    "a job queue": [jobs, DJobs.make(name, { value: Schema.String })]
  } as const

  it.each(Object.entries(ordered))("%s hands out by priority", (_, [kind, handle]) =>
    onStage(kind, handle, function* ({ fill, finish, runs, runsOf, start, untilStarted }) {
      const [values, urgent] = [numbers(150), numbers(4, "urgent")]
      const put = (value: string, priority: number): Step =>
        "add" in handle ? handle.add(value, { priority }) : handle.offer(value, { priority })
      yield* fill(values, (value, i) => put(value, i % 3))
      yield* start()
      yield* untilStarted(60)
      yield* fill(urgent, (value) => put(value, -1))
      const started = runs.length
      yield* finish(values.length + urgent.length)
      const order = values.toSorted((a, b) => (Number(a) % 3) - (Number(b) % 3))
      const others = runs.filter((run) => !urgent.includes(run.value))
      expect(maxOvertaken(others, order)).toBeLessThanOrEqual(slots)
      for (const run of runsOf("urgent")) expect(runs.indexOf(run) - started).toBeLessThanOrEqual(slots + urgent.length)
    })
  )
})
