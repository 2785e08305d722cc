/** A call that gives permits to many jobs of a group does not read the group's permits for each of them. */
import { Array, Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, Store } from "../../../src/index.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int })
const group = jobs.group("g")
const job = (n: number, concurrency: number) => ({ value: n, id: `${n}`, group: { key: "g", concurrency } })
const run = <E>(test: () => Generator<Effect.Effect<any, E, Store>, void>) =>
  Effect.runPromise(Effect.provide(Effect.gen(test), Store.layerMemory))

/** Returns how many cells an effect reads in ranges, also those that its transaction has written. */
const cellsOf = Effect.fnUntraced(function* <E>(effect: Effect.Effect<unknown, E, Store>) {
  const { workBudget } = (yield* Store).engine
  const spend = workBudget.spend.bind(workBudget)
  let cells = 0
  workBudget.spend = (count) => {
    cells += count
    return spend(count)
  }
  yield* effect
  return cells
})

it("addMany fills the gaps between the permits", () =>
  run(function* () {
    yield* jobs.addMany(Array.makeBy(100, (n) => job(n, 200)))
    yield* Effect.forEach(["3", "50"], (id) => jobs.remove(id))
    expect(yield* cellsOf(jobs.addMany(Array.makeBy(110, (n) => job(100 + n, 200))))).toBeLessThan(500)
    expect(yield* group.counts).toMatchObject({ waiting: 200, blocked: 8 })
  }))

it("the jobs behind a held one get their permits", () =>
  run(function* () {
    yield* group.pause
    yield* jobs.addMany(Array.makeBy(110, (n) => job(n, 100)))
    expect(yield* cellsOf(group.resume)).toBeLessThan(500)
    expect(yield* group.counts).toMatchObject({ waiting: 100, blocked: 10 })
  }))

it("the jobs behind one with a lower limit get their permits", () =>
  run(function* () {
    yield* jobs.addMany([job(0, 1), ...Array.makeBy(110, (n) => job(n + 1, 100))])
    expect(yield* group.counts).toMatchObject({ waiting: 1, blocked: 110 })
    expect(yield* cellsOf(jobs.remove("0"))).toBeLessThan(500)
    expect(yield* group.counts).toMatchObject({ waiting: 100, blocked: 10 })
  }))

it("a permit that addMany frees is free for its next job", () =>
  run(function* () {
    yield* jobs.addMany([job(0, 1), { ...job(0, 1), group: "other", onDuplicate: "replace" }, job(1, 1)])
    expect(yield* group.counts).toMatchObject({ waiting: 1, blocked: 0 })
  }))
