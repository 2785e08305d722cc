/**
 * Counts what a worker reads and writes for plain jobs, groups and flows. A dispatch is one commit of the worker, which
 * completes finished jobs and takes new ones. Simulated time makes counts exact.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Scheduler from "effect/Scheduler"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { JobCells } from "../../../src/work/jobs/stored/JobCells.ts"
import type { Write } from "../../../src/core/commits/Commit.ts"
import { DJobs, Store, Tx } from "../../../src/index.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"

const jobs = DJobs.make("jobs", { value: Schema.Union([Schema.Int, Schema.String]) })
const { active } = new JobCells(jobs.name).lists
const upTo = (count: number) => Array.from({ length: count }, (_, i) => i)

/**
 * Runs the jobs that `fill` adds. Returns each dispatch that completes jobs, with the reads since the dispatch before
 * it.
 */
const dispatchesOf = (fill: Effect.Effect<unknown, StoreError, Store>, concurrency = 16) => {
  const sim = new Sim({ taskDuration: 0.001 })
  const server = MemoryBackend.make()
  const dispatches: Array<{ completed: number; reads: number; cells: number; ranges: number }> = []
  let reads = 0
  const backend = Backend.of({
    ...server,
    sync: undefined,
    read: (request) =>
      Effect.suspend(() => {
        reads++
        return Effect.delay(server.read(request), 1)
      }),
    commit: (requests) =>
      Effect.suspend(() => {
        for (const { ranges, writes } of requests) {
          const cells = writes.filter((write) => write._tag === "Set" || write._tag === "Delete")
          const completed = cells.filter(({ key }) => key.startsWith(active)).length
          if (completed > 0) dispatches.push({ completed, reads, cells: cells.length, ranges: ranges.length })
          reads = 0
        }
        return Effect.delay(server.commit(requests), 1)
      })
  })
  const inNewStore = <A, E>(self: Effect.Effect<A, E, Store>) =>
    Effect.provide(self, Store.layer(Layer.succeed(Backend, backend)))
  const worker = jobs.worker(() => Effect.sleep(20), { concurrency })
  return Effect.gen(function* () {
    yield* inNewStore(Tx.transact(fill))
    yield* inNewStore(Effect.timeoutOption(worker, 200))
    return dispatches
  }).pipe(
    Effect.provideService(Clock.Clock, sim.clock),
    Effect.provideService(Scheduler.Scheduler, sim),
    Effect.runPromise
  )
}

it("concurrent adds share one commit, and keep their order", async () => {
  const program = Effect.gen(function* () {
    const server = MemoryBackend.make()
    const { run } = yield* FarStore.openProcess(
      FarStore.uncached(server, { there: Effect.void, back: Effect.sleep(1) })
    )
    const version = Effect.map(server.read({ keys: [], ranges: [] }), (reply) => reply.version)
    const addAll = (from: number) => run(Effect.forEach(upTo(6), (i) => jobs.add(from + i), { concurrency: 6 }))
    yield* addAll(0)
    const before = yield* version
    yield* addAll(6)
    expect((yield* version) - before).toBe(1)
    expect((yield* run(jobs.list("waiting"))).map(({ value }) => Option.getOrThrow(value))).toEqual(upTo(12))
    expect((yield* run(jobs.counts)).waiting).toBe(12)
  })
  await new Sim().run(Effect.orDie(Effect.scoped(program)))
})

it("a dispatch of plain jobs reads nothing, and deletes one cell for each", async () => {
  const dispatches = await dispatchesOf(jobs.addMany(upTo(96).map((value) => ({ value }))))
  expect(dispatches[2]).toEqual({ completed: 16, reads: 0, cells: 16, ranges: 0 })
})

it("a dispatch reads all large values, which have cells of their own, in one round trip", async () => {
  const dispatches = await dispatchesOf(jobs.addMany(upTo(96).map(() => ({ value: "x".repeat(5_000) }))))
  expect(dispatches[2]).toEqual({ completed: 16, reads: 1, cells: 2 * 16, ranges: 0 })
})

it("640 jobs of 3 kB take as many round trips as small jobs, and jobs of 20 kB one more for each dispatch", async () => {
  const roundTripsOf = async (bytes: number) => {
    const dispatches = await dispatchesOf(jobs.addMany(upTo(640).map(() => ({ value: "x".repeat(bytes) }))), 128)
    expect(dispatches.map(({ completed }) => completed)).toEqual([128, 128, 128, 128, 128])
    // The first dispatch follows the start of the worker, which has reads of its own.
    return dispatches.slice(1).reduce((sum, { reads }) => sum + reads + 1, 0)
  }
  expect([await roundTripsOf(100), await roundTripsOf(3_000), await roundTripsOf(20_000)]).toEqual([4, 4, 8])
})

it("with groups, a dispatch needs one read, and four more cells per job to unblock the next job", async () => {
  const dispatches = await dispatchesOf(jobs.addMany(upTo(96).map((value) => ({ value, group: `g${value % 16}` }))))
  expect(dispatches[2]).toEqual({ completed: 16, reads: 1, cells: 6 * 16, ranges: 16 })
})

it("a dispatch reads a parent once, and needs one more read for its last children", async () => {
  const children = jobs.addMany(upTo(64).map((value) => ({ value })))
  const dispatches = await dispatchesOf(
    Effect.flatMap(children, (added) => jobs.add(0, { children: added.map(({ id }) => jobs.ref(id)) }))
  )
  expect(dispatches[2]).toEqual({ completed: 16, reads: 1, cells: 3 * 16, ranges: 1 })
  expect(dispatches[3]).toMatchObject({ completed: 16, reads: 2, ranges: 1 })
  expect(dispatches[4]).toMatchObject({ completed: 1 })
})

/** Returns the keys and the values that `steps` sets in the queue, after a first job has stored the queue's Schema. */
const setsOf = async <E>(steps: Effect.Effect<unknown, E, Store>) => {
  const server = MemoryBackend.make()
  const writes: Array<Write> = []
  const commit: typeof server.commit = (requests) =>
    Effect.suspend(() => {
      writes.push(...requests.flatMap(({ writes }) => writes))
      return server.commit(requests)
    })
  const first = Effect.map(Effect.flatMap(jobs.add(0), jobs.remove), () => writes.splice(0))
  const store = Store.layer(Layer.succeed(Backend, { ...server, sync: undefined, commit }))
  await Effect.runPromise(Effect.provide(Effect.andThen(first, steps), [store, Logger.layer([])]))
  return writes.flatMap((write) => (write._tag === "Set" && write.key.includes(jobs.name) ? [write] : []))
}

it("a plain job is one small cell, a delay adds a second, and an id also its digest", async () => {
  const text = "x".repeat(1_500)
  const plain = await setsOf(jobs.add(text))
  expect(plain.map(({ key, value }) => [key.length, value.size - text.length])).toEqual([[49, 16]])
  for (const options of [{ id: "a" }, { delay: 1_000 }] as const) {
    const sizes = (await setsOf(jobs.add(text, options))).map(({ value }) => value.size)
    const [entry, locator, ...others] = sizes.toSorted((a, b) => b - a)
    expect([entry! > text.length, locator! < 50, others]).toEqual([
      true,
      true,
      "id" in options ? [expect.any(Number)] : []
    ])
  }
})

it("a large value is written once, although its job fails, is retried and completes", async () => {
  const steps = Effect.gen(function* () {
    const id = yield* jobs.add("x".repeat(20_000), { group: "g" })
    yield* jobs.add(0, { children: [jobs.ref(id)] })
    yield* Effect.flip(jobs.process((_, run) => Effect.andThen(run.progress(1), Effect.fail("no"))))
    yield* Effect.andThen(jobs.retry(id), jobs.process(Effect.succeed))
  })
  expect((await setsOf(steps)).filter(({ value }) => value.size > 20_000)).toHaveLength(1)
})

it("an idle worker that has not parked makes only four reads in five seconds", () => {
  const server = MemoryBackend.make()
  let reads = 0
  const read: Backend["Service"]["read"] = (request) =>
    Effect.suspend(() => {
      reads++
      return server.read(request)
    })
  return Effect.gen(function* () {
    const { run } = yield* FarStore.openProcess(FarStore.remote({ ...server, read }), { reportInterval: 0 })
    yield* Effect.forkScoped(run(jobs.worker(() => Effect.void)))
    // Without frequent jobs, the worker would park.
    yield* Effect.replicateEffect(Effect.andThen(run(jobs.add(1)), Effect.sleep("1 second")), 4)
    yield* Effect.sleep("3 seconds")
    reads = 0
    yield* Effect.sleep("5 seconds")
    // The worker polls twice for work, and twice for dead sessions.
    expect(reads).toBe(4)
  }).pipe(Effect.scoped, (program) => new Sim({ taskDuration: 0.001 }).run(program))
})
