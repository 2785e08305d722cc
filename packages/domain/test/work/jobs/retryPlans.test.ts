/** `retryAll` keeps the order of each group across its steps. `filterLaws.ts` has the case of one step, on each store. */
import { Effect, Schema } from "effect"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { DJobs, Store, Tx } from "../../../src/index.ts"
import { keepPlan, plans } from "../../../src/work/jobs/operations/retryPlans.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int })
const range = (length: number) => Array.from({ length }, (_, n) => n)
const run = <A, E>(self: Effect.Effect<A, E, Store>) =>
  self.pipe(Effect.provide([Store.layerMemory, TestClock.layer()]), Effect.runPromise)

const take = (count: number) => Effect.replicateEffect(jobs.process(Effect.succeed), count)

/** Each third job has no group. The ids sort in another order, and so do the times at which the jobs end. */
const cancelled = Effect.gen(function* () {
  yield* jobs.addMany(range(600).map((n) => ({ value: n, id: `${n}`, group: ["a", "b", undefined][n % 3] })))
  yield* jobs.cancelAll({ error: false }, { onProgress: () => TestClock.adjust(1) })
})

const ofGroups = (values: ReadonlyArray<number>) => [0, 1].map((rest) => values.filter((n) => n % 3 === rest))

it.each<readonly [string, (filter: typeof all) => Effect.Effect<number, unknown, Store>]>([
  ["in steps", (filter) => jobs.retryAll(filter)],
  ["in a transaction", (filter) => Tx.transact(jobs.retryAll(filter))],
  [
    "if each step loses the plan",
    (filter) => jobs.retryAll(filter, { onProgress: () => Effect.sync(() => plans.clear()) })
  ]
])("each group keeps its order %s", (_, retry) =>
  run(
    Effect.gen(function* () {
      yield* cancelled
      expect([yield* retry(all), plans.size]).toEqual([600, 0])
      const queued = yield* Effect.forEach(["waiting", "blocked"] as const, (state) => jobs.list(state, { limit: 600 }))
      expect(ofGroups(queued.flat().map(({ id }) => Number(id)))).toEqual(ofGroups(range(600)))
    })
  )
)

const all = { state: "cancelled" } as const

it("a call reads its jobs once, and ends even if each new plan begins with a page that it skips", () =>
  run(
    Effect.gen(function* () {
      yield* jobs.addMany(range(600).map((value) => ({ value, group: "a" })))
      yield* jobs.cancelAll({ group: "a" })
      const forget = () => Effect.sync(() => plans.clear())
      expect(yield* jobs.retryAll({ ...all, where: (n) => n >= 300 }, { onProgress: forget })).toBe(300)
      const steps: Array<DJobs.BulkProgress> = []
      yield* jobs.retryAll(all, { onProgress: (step) => Effect.sync(() => steps.push(step)) })
      expect(steps.map(({ changed, examined }) => `${changed}/${examined}`)).toEqual(["0/0", "256/300", "300/300"])
    })
  ))

it("delayed jobs join their group in the order in which they were due", () =>
  run(
    Effect.gen(function* () {
      for (const value of [2, 0, 1]) yield* jobs.add(value, { group: "a", delay: 1_000 * (value + 1) })
      yield* jobs.retryAll("delayed")
      expect(yield* take(3)).toEqual([0, 1, 2])
    })
  ))

it("the children of a flow keep their order in a group", () =>
  run(
    Effect.gen(function* () {
      const children = yield* jobs.addMany(range(40).map((value) => ({ value, group: "a" })))
      const flow = yield* jobs.add(-1, { children: children.map(({ id }) => jobs.ref(id)).toReversed() })
      yield* Effect.andThen(jobs.cancelAll({ flow }), jobs.retryAll({ flow }))
      expect(yield* take(41)).toEqual([...range(40), -1])
    })
  ))

it("a job shows a whole time", () =>
  run(
    Effect.gen(function* () {
      yield* jobs.addMany(range(2).map((value) => ({ value, group: "a" })))
      expect((yield* jobs.list({ group: "a" })).map(({ addedMillis }) => addedMillis)).toEqual([0, 0])
    })
  ))

it("only the newest plans of abandoned calls are kept", () => {
  for (const n of range(20)) keepPlan(`${n}`, [])
  expect([plans.size, plans.has("3"), plans.has("4")]).toEqual([16, false, true])
  plans.clear()
})
