/**
 * Adds a job with each pair of options, while its id is free, or belongs to a job in each state. Each option must be
 * refused, or show its effect on the stored job. The two exceptions are a dropped duplicate, and a `delay` with
 * `replace`.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Result from "effect/Result"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { DJobs, Store, Tx } from "../../../src/index.ts"
import type { JobMetadata } from "../../../src/work/jobs/stored/JobValue.ts"
import { JobStates } from "../../../src/work/jobs/stored/states/JobStates.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int, retry: Schedule.spaced(700) })
const cells = new JobStates("jobs")
const group = { key: "g", concurrency: 2, rateLimit: { max: 5, per: 100 } }

type Name = Exclude<keyof DJobs.AddOptions, "id" | "onDuplicate">
type Row = readonly [given: unknown, isHonoured: (metadata: JobMetadata, options: DJobs.AddOptions) => boolean]

const startsAt = (millis: number) => (metadata: JobMetadata, options: DJobs.AddOptions) =>
  Math.floor(metadata.ready) === (options.maxWait === undefined ? millis : 2_000) &&
  (metadata.state === "delayed" || metadata.follows?.isDelayed === true)

const rows: Record<Name, Row> = {
  name: ["post", ({ name }) => name === "post"],
  priority: [3, ({ priority }) => priority === 3],
  group: [group, (metadata) => metadata.group?.concurrency === 2 && metadata.group.rateLimit?.max === 5],
  timeout: [40, ({ timeout }) => timeout === 40],
  maxAttempts: [4, ({ maxAttempts }) => maxAttempts === 4],
  startWithin: [50, ({ ready, startBy }) => startBy === Math.floor(ready) + 50],
  maxWait: [2_000, ({ dueBy }) => dueBy === 2_000],
  uniqueFor: [60, ({ uniqueUntil }) => uniqueUntil === 60],
  delay: [8_000, startsAt(8_000)],
  at: [9_000, startsAt(9_000)],
  children: [[{ queue: "jobs", id: "child" }], ({ children }) => children === 1],
  onChildFailure: ["continue", ({ children }) => children === 1],
  keepResult: [70, ({ keepResult }) => keepResult === 70]
}

type Step = Effect.Effect<unknown, unknown, Store>
const first = (options?: DJobs.AddOptions) => jobs.add(0, { id: "a", group: "g", ...options })
const inRun = (step: Step) =>
  Effect.andThen(
    first(),
    jobs.process(() => step)
  )

/** Each runs a step while the job `a` is in some state. `followed`: it is active, and its id was added again. */
const situations: Record<string, (step: Step) => Step> = {
  free: (step) => step,
  waiting: (step) => Effect.andThen(first(), step),
  delayed: (step) => Effect.andThen(first({ at: 500 }), step),
  blocked: (step) => Effect.all([jobs.add(0, { group: "g" }), first(), step]),
  failed: (step) => Effect.andThen(Effect.flip(inRun(Effect.fail("no"))), step),
  active: inRun,
  followed: (step) => inRun(Effect.andThen(first({ at: 500 }), step)),
  completed: (step) => Effect.andThen(inRun(Effect.void), step)
}

const newest = Operation.make(Store, "newest", (tx) => (cells.nextWithId(tx, "a") ?? cells.getJob(tx, "a"))!.metadata)

const names = Object.keys(rows) as ReadonlyArray<Name>
const pairs = names.flatMap((a, i) => names.slice(i).map((b) => [a, b]))

/** Returns `undefined` if the job is refused or dropped. Otherwise returns those of its options that had no effect. */
const ignoredOf = Effect.fnUntraced(function* (options: DJobs.AddOptions, isFollowed: boolean) {
  const added = yield* Effect.result(jobs.submit(1, options))
  if (Result.isFailure(added)) return void expect(added.failure.reason._tag).toBe("InvalidInput")
  const { outcome } = added.success
  if (outcome === "kept") return undefined
  const keepsTime = options.onDuplicate === "replace" && (outcome === "replaced" || isFollowed)
  const metadata = yield* newest
  return names.filter(
    (name) => name in options && !(name === "delay" && keepsTime) && !rows[name][1](metadata, options)
  )
})

it.each(Object.keys(situations))("no option of a pair is ignored if the id is %s", async (situation) => {
  const ignored: Array<string> = []
  let checked = 0
  const check = (onDuplicate: DJobs.OnDuplicate, pair: ReadonlyArray<Name>) => {
    const given: DJobs.AddOptions = Object.fromEntries(pair.map((name) => [name, rows[name][0]]))
    const time = onDuplicate === "debounce" && given.at === undefined && { delay: 8_000 }
    const options = { id: "a", onDuplicate, ...time, ...given }
    // The transaction fails, so that each pair meets the same situation.
    return Effect.flatMap(ignoredOf(options, situation === "followed"), (found) => {
      if (found !== undefined) checked++
      for (const name of found ?? []) ignored.push(`${name} of ${JSON.stringify(options)}`)
      return Effect.fail("undo")
    }).pipe(Tx.transact, Effect.flip)
  }
  const checkAll = Effect.forEach(["keep", "replace", "debounce"] as const, (onDuplicate) =>
    Effect.forEach(pairs, (pair) => check(onDuplicate, pair))
  )
  await Effect.andThen(jobs.add(0, { id: "child", delay: 1e6 }), situations[situation]!(checkAll)).pipe(
    Effect.provide(Layer.mergeAll(Store.layerMemory, TestClock.layer(), Logger.layer([]))),
    Effect.runPromise
  )
  expect(ignored).toEqual([])
  expect(checked).toBeGreaterThan(pairs.length)
})
