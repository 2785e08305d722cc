/** A filter with a group finds what a scan finds, and does not read the unfinished jobs of other groups. */
import * as Arr from "effect/Array"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DJobs, Store, Tx } from "../../../src/index.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int })
const others = DJobs.make("others", { value: Schema.Int })
const unfinished = ["waiting", "delayed", "blocked"] as const

/** Runs a test on a store that counts the cells that it returns. */
const run = <A, E>(test: (read: { cells: number }) => Effect.Effect<A, E, Store>) => {
  const server = MemoryBackend.make()
  const counts = { cells: 0 }
  const read: typeof server.read = (request) =>
    Effect.tap(server.read(request), ({ cells, ranges }) =>
      Effect.sync(() => void (counts.cells += cells.length + ranges.flat().length))
    )
  const store = Store.layer(Layer.succeed(Backend, { ...server, sync: undefined, read }), { reportInterval: 0 })
  return Effect.runPromise(Effect.provide(test(counts), store))
}

/** Gives each group `count` jobs of each kind: due, delayed, and waiting for a child. Their ids are in no list's order. */
const fill = Effect.fnUntraced(function* (groups: ReadonlyArray<string>, count: number, concurrency: number) {
  for (const page of Arr.chunksOf(Arr.cartesian(Arr.range(1, count), groups), 50)) {
    const children = [others.ref(yield* others.add(0))]
    yield* jobs.addMany(
      page.flatMap(([n, key]) =>
        [{ priority: n % 3 }, { delay: 1e7 + n * 1e4 }, { children }].map((options, kind) => ({
          value: n,
          id: `${(n * 7) % 11} ${key} ${kind} ${n}`,
          group: { key, concurrency },
          ...options
        }))
      )
    )
  }
})

const idsOf = Effect.fnUntraced(function* (filter: DJobs.Filter<number>, limit: number, group?: string) {
  const all: Array<DJobs.Job<number>> = []
  for (let page = yield* jobs.list(filter, { limit }); page.length > 0;) {
    all.push(...page)
    page = yield* jobs.list(filter, { limit, after: page.at(-1) })
  }
  return all.flatMap((job) => (group === undefined || job.group?.key === group ? `${job.state} ${job.id}` : []))
})

const scanned = (group: string) => idsOf({}, 1_000, group)

const gates = {
  open: Effect.void,
  paused: jobs.group("b").pause,
  held: jobs.group("b").hold("1 day")
}

// With 40, the first stretch of each list is too short for the group's cells.
const cases = [3, 40].flatMap((count) => Object.entries(gates).map(([gate, close]) => ({ count, gate, close })))

it.each(cases)("$count jobs of each kind, in a group that is $gate, are listed and removed", ({ close, count }) =>
  run(
    Effect.fnUntraced(function* () {
      yield* fill(["a", "b", "b\0", "c"], count, Math.ceil(count / 2))
      yield* close
      const [expected, beside] = [yield* scanned("b"), yield* scanned("b\0")]
      expect(expected).toHaveLength(3 * count)
      for (const limit of [7, 1_000]) expect(yield* idsOf({ group: "b" }, limit)).toEqual(expected)
      // A call with one state makes one pass, so it must miss nothing.
      const blocked = expected.filter((job) => job.startsWith("blocked")).length
      expect(yield* jobs.removeAll({ group: "b", state: "blocked" })).toBe(blocked)
      expect(yield* jobs.removeAll({ group: "b" })).toBe(3 * count - blocked)
      expect([yield* scanned("b"), yield* scanned("b\0")]).toEqual([[], beside])
    })
  )
)

it("finds the job that follows a run, and the jobs of its own transaction", () =>
  run(
    Effect.fnUntraced(function* () {
      yield* jobs.add(1, { id: "twice", group: "b" })
      const again = Effect.gen(function* () {
        yield* jobs.add(2, { id: "twice", group: "b", delay: "1 day" })
        yield* jobs.add(3, { id: "later", group: "b", delay: "1 day" })
        return yield* idsOf({ group: "b" }, 10)
      })
      const found = yield* jobs.process(() => Tx.transact(again))
      expect(found.toSorted()).toEqual(["active twice", "blocked twice", "delayed later"])
    })
  ))

it("lists a job and the one that follows it once each", () =>
  run(
    Effect.fnUntraced(function* () {
      yield* jobs.add(1, { id: "twice", group: "b" })
      yield* jobs.process((_, { postpone }) =>
        Effect.all([jobs.add(2, { id: "twice", group: "b", delay: "1 day" }), gates.paused, postpone(0)])
      )
      expect(yield* idsOf({ group: "b" }, 10)).toEqual(["blocked twice", "blocked twice"])
    })
  ))

it("cancels more jobs than one commit changes, behind those of other groups", () =>
  run(
    Effect.fnUntraced(function* () {
      yield* jobs.addMany(Arr.makeBy(500, (n) => ({ value: n, group: n < 300 ? "b" : "a", delay: 1e7 + n * 1e4 })))
      expect(yield* jobs.cancelAll({ group: "b", state: "delayed" })).toBe(300)
    })
  ))

it("a group that no job can have matches nothing", () =>
  run(
    Effect.fnUntraced(function* () {
      yield* fill(["a"], 1, 1)
      for (const group of ["\ud800", "a".repeat(100_000)]) expect(yield* jobs.list({ group })).toEqual([])
    })
  ))

it("the reads for one group don't grow with the other groups", async () => {
  const costBeside = (groups: number) =>
    run(
      Effect.fnUntraced(function* (read) {
        yield* fill(Arr.makeBy(groups, String), 2, 1)
        read.cells = 0
        expect(yield* jobs.list({ group: "5", state: unfinished })).toHaveLength(6)
        expect(yield* jobs.cancelAll({ group: "5" })).toBe(6)
        return read.cells
      })
    )
  expect(await costBeside(100)).toBeLessThan(1.2 * (await costBeside(10)))
})

it("a page of a large group reads few of its jobs", () =>
  run(
    Effect.fnUntraced(function* (read) {
      yield* fill(["a"], 300, 200)
      for (const state of unfinished) {
        read.cells = 0
        expect(yield* jobs.list({ group: "a", state }, { limit: 5 })).toHaveLength(5)
        expect(read.cells).toBeLessThan(100)
      }
    })
  ))
