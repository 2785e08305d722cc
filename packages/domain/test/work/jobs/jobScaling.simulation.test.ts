/**
 * Workers in many processes, 1 ms away from their store, in simulated time: how many round trips a job costs, and which
 * worker it wakes. The scheduler is the one worker that does a queue's timed work, such as making delayed jobs ready. A
 * take is the commit that makes jobs active.
 */
import * as Clock from "effect/Clock"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Logger from "effect/Logger"
import * as Scheduler from "effect/Scheduler"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import { storeError } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"
import type { CommitRequest } from "../../../src/core/commits/Commit.ts"
import { Archive, DJobs, Migrations, Tx } from "../../../src/index.ts"
import { JobCells } from "../../../src/work/jobs/stored/JobCells.ts"
import { startMillis } from "../../../src/work/jobs/stored/newJob.ts"
import type { TxView } from "../../../src/stm/kernel/TxView.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int })
const upTo = (count: number) => Array.from({ length: count }, (_, i) => i)

/** Frequent jobs keep a queue's only worker awake. A later worker finds a scheduler, and so does not park. */
const wakeFirstWorker = Effect.replicateEffect(Effect.andThen(jobs.add(-1), Effect.sleep(50)), 4)

/**
 * Starts a producer and idle workers, each with a store of its own. A job takes 20 ms. Unless `isParked` is set, a job
 * wakes the first worker, and the last worker is the scheduler. `hidesTaken` removes the taken cells from the replies
 * to commits.
 */
const start = Effect.fnUntraced(function* (count: number, { isParked = false, hidesTaken = false } = {}) {
  const server = MemoryBackend.make()
  const started: Array<number> = []
  const open = Effect.gen(function* () {
    const calls = { roundTrips: 0, isDead: false }
    const there = Effect.suspend(() => {
      if (calls.isDead) return Effect.never
      calls.roundTrips++
      return Effect.sleep(1)
    })
    const far = FarStore.delayed(server, { there })
    const process = yield* FarStore.openProcess({
      ...far,
      commit: (requests) =>
        Effect.map(far.commit(requests), (replies) =>
          hidesTaken ? replies.map((reply) => ({ ...reply, taken: undefined })) : replies
        )
    })
    return { calls, ...process }
  })
  const producer = yield* open
  const handler = (n: number) =>
    Effect.suspend(() => {
      started.push(n)
      return Effect.sleep(20)
    })
  const workers = yield* Effect.forEach(upTo(count), (i) =>
    Effect.gen(function* () {
      const process = yield* open
      const fiber = yield* Effect.forkScoped(process.run(jobs.worker(handler, { concurrency: 4, grace: 0 })))
      yield* Effect.sleep(30)
      if (i === 0 && !isParked) yield* producer.run(wakeFirstWorker)
      return { ...process, fiber }
    })
  )
  started.length = 0
  const sum = (of: (worker: (typeof workers)[number]) => number) => workers.reduce((all, each) => all + of(each), 0)
  const counts = () => ({
    roundTrips: sum(({ calls }) => calls.roundTrips),
    wakeUps: sum(({ engine }) => engine.waiters.wakeUps),
    conflicts: sum(({ engine }) => engine.stats.foreignConflicts)
  })
  const before = counts()
  const perJob = (name: keyof typeof before) => (counts()[name] - before[name]) / started.length
  return { server, open, producer, workers, started, perJob }
})

const simulate = (self: Effect.Effect<void, unknown, Scope.Scope>) => {
  const sim = new Sim({ taskDuration: 0.001 })
  return Effect.scoped(self).pipe(
    Effect.provide(Logger.layer([])),
    Effect.provideService(Clock.Clock, sim.clock),
    Effect.provideService(Scheduler.Scheduler, sim),
    Effect.runPromise
  )
}

it.each([1, 16])("%i workers start a backlog in order, without conflicts, in under a round trip per job", (count) =>
  simulate(
    Effect.gen(function* () {
      const { perJob, producer, started } = yield* start(count)
      const all = upTo(32 * count)
      yield* producer.run(Tx.transact(Effect.forEach(all, (n) => jobs.add(n))))
      yield* Effect.sleep(8 * 22 + 10)
      expect(started).toEqual(all)
      expect(perJob("conflicts")).toBe(0)
      expect(perJob("roundTrips")).toBeLessThan(1)
    })
  )
)

it("`addMany` reads all its ids and groups in one round trip, and the jobs to replace in another", () =>
  simulate(
    Effect.gen(function* () {
      const { open, producer } = yield* start(0)
      yield* producer.run(jobs.add(0))
      const roundTripsOf = Effect.fnUntraced(function* (options: (n: number) => DJobs.AddOptions) {
        const { calls, run } = yield* open
        // A store that is new reads some things once.
        yield* Effect.andThen(Effect.replicateEffect(run(jobs.add(0)), 3), Effect.sleep(10))
        const before = calls.roundTrips
        yield* run(jobs.addMany(upTo(200).map((value) => ({ value, ...options(value) }))))
        return calls.roundTrips - before
      })
      const named = (n: number) => ({ id: `j${n}`, group: `g${n % 20}`, onDuplicate: "replace" }) as const
      expect(yield* roundTripsOf(() => ({}))).toBe(1)
      expect(yield* roundTripsOf(named)).toBe(2)
      expect(yield* roundTripsOf(named)).toBe(3)
      expect(yield* roundTripsOf((n) => ({ group: `g${n % 20}` }))).toBe(2)
    })
  ))

it.each(["groups", "parents", "large values"])("`addMany` ends expired jobs with %s in a few round trips", (kind) =>
  simulate(
    Effect.gen(function* () {
      const { calls, run } = (yield* start(0)).producer
      const texts = DJobs.make("texts", { value: Schema.String, onDead: () => Effect.void })
      const value = "x".repeat(kind === "large values" ? 5_000 : 1)
      const all = upTo(30).map((n) => ({ value, id: `j${n}`, group: kind === "groups" ? `g${n}` : undefined }))
      yield* run(texts.addMany(all.map((job) => ({ ...job, startWithin: 100 }))))
      if (kind === "parents") yield* run(jobs.addMany(all.map(({ id }) => ({ value: 0, children: [texts.ref(id)] }))))
      yield* Effect.sleep(200)
      const before = calls.roundTrips
      const added = yield* run(texts.addMany(all))
      expect(added.filter(({ outcome }) => outcome !== "added")).toEqual([])
      expect(calls.roundTrips - before).toBeLessThan(all.length / 2)
    })
  )
)

it("waiting for a result costs nothing while other jobs run", () =>
  simulate(
    Effect.gen(function* () {
      const { open, producer } = yield* start(1)
      const { calls, run } = yield* open
      const id = yield* producer.run(jobs.add(0, { delay: "1 hour", keepResult: "1 minute" }))
      const waiting = yield* Effect.forkScoped(run(jobs.awaitResult(id)))
      yield* Effect.sleep(50)
      const before = calls.roundTrips
      for (const n of upTo(10)) yield* Effect.andThen(producer.run(jobs.add(n)), Effect.sleep(100))
      expect(calls.roundTrips).toBe(before)
      yield* Effect.andThen(producer.run(jobs.retry(id)), Fiber.join(waiting))
    })
  ))

it.each([1, 16])("a job wakes one of %i idle workers", (count) =>
  simulate(
    Effect.gen(function* () {
      const { perJob, producer, started } = yield* start(count)
      for (const n of upTo(16)) yield* Effect.andThen(producer.run(jobs.add(n)), Effect.sleep(40))
      expect(started).toEqual(upTo(16))
      expect(perJob("wakeUps")).toBe(1)
      expect(perJob("conflicts")).toBe(0)
      expect(perJob("roundTrips")).toBeLessThan(5)
    })
  )
)

it("during a pause, no job starts and workers make no calls, and an expired `hold` costs nothing", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, started, workers } = yield* start(4)
      const roundTrips = () => workers.slice(0, -1).reduce((sum, { calls }) => sum + calls.roundTrips, 0)
      yield* producer.run(Tx.transact(Effect.forEach(upTo(300), (n) => jobs.add(n))))
      const costOfFiveDispatches = Effect.gen(function* () {
        yield* Effect.sleep(30)
        const before = { roundTrips: roundTrips(), started: started.length }
        yield* Effect.sleep(5 * 22)
        return { roundTrips: roundTrips() - before.roundTrips, started: started.length - before.started }
      })
      const plain = yield* costOfFiveDispatches
      yield* producer.run(jobs.pause)
      const { waiting } = yield* producer.run(jobs.counts)
      yield* Effect.sleep(100)
      const whenIdle = roundTrips()
      yield* Effect.sleep(500)
      expect([started.length, roundTrips()]).toEqual([300 - waiting, whenIdle])
      yield* producer.run(Tx.transact(Effect.andThen(jobs.resume, jobs.hold(50))))
      yield* Effect.sleep(50)
      expect(yield* costOfFiveDispatches).toEqual(plain)
    })
  ))

it("workers in many processes obey a maxActive that is set while they run", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, started } = yield* start(8)
      yield* producer.run(jobs.setLimits({ maxActive: 5 }))
      yield* producer.run(Tx.transact(Effect.forEach(upTo(40), (n) => jobs.add(n))))
      const active = yield* Effect.replicateEffect(producer.run(Effect.map(jobs.counts, (all) => all.active)), 200)
      expect(Math.max(...active)).toBe(5)
      expect(started).toEqual(upTo(40))
    })
  ))

it("workers don't race for delayed jobs", () =>
  simulate(
    Effect.gen(function* () {
      const { perJob, producer, started } = yield* start(8)
      for (const n of upTo(8)) yield* producer.run(jobs.add(n, { delay: 100 + 50 * n }))
      yield* Effect.sleep(100 + 50 * 7 + 30)
      expect(started).toEqual(upTo(8))
      expect(perJob("conflicts")).toBe(0)
      expect(perJob("wakeUps")).toBeLessThan(3)
    })
  ))

it("parked workers race only for the first of frequent delayed jobs", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, started, workers } = yield* start(8, { isParked: true })
      const conflicts = () => workers.map(({ engine }) => engine.stats.foreignConflicts)
      for (const n of upTo(8)) yield* producer.run(jobs.add(n, { delay: 100 + 50 * n }))
      yield* Effect.sleep(100 + 50 * 4)
      const before = conflicts()
      yield* Effect.sleep(50 * 3 + 30)
      expect([started, conflicts()]).toEqual([upTo(8), before])
    })
  ))

it("parked workers that a backlog has woken start it in order, and no job after a pause", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, started } = yield* start(4, { isParked: true })
      yield* producer.run(Tx.transact(Effect.forEach(upTo(100), (n) => jobs.add(n))))
      yield* Effect.sleep(50)
      yield* producer.run(jobs.pause)
      const { waiting } = yield* producer.run(jobs.counts)
      yield* Effect.sleep(500)
      expect(started.length).toBeGreaterThan(16)
      expect(started).toEqual(upTo(100 - waiting))
    })
  ))

it.each([1, 3])("a delayed job is on time right after a job has woken %i parked workers", (count) =>
  simulate(
    Effect.gen(function* () {
      const { producer, started, workers } = yield* start(count, { isParked: true })
      yield* Effect.andThen(producer.run(jobs.add(1)), Effect.sleep(50))
      yield* Effect.forEach(workers.slice(1), ({ fiber }) => Fiber.interrupt(fiber))
      yield* Effect.andThen(producer.run(jobs.add(2, { delay: 20 })), Effect.sleep(50))
      expect(started).toEqual([1, 2])
    })
  )
)

it("a worker finds its jobs if the reply to its take does not list them", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, started } = yield* start(2, { hidesTaken: true })
      for (const n of upTo(8)) yield* Effect.andThen(producer.run(jobs.add(n)), Effect.sleep(40))
      expect(started).toEqual(upTo(8))
    })
  ))

it("a worker that stops hands its wake-up or its scheduler role to another", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, started, workers } = yield* start(3)
      yield* Effect.all([producer.run(jobs.add(1)), Fiber.interrupt(workers[0]!.fiber)], { concurrency: 2 })
      yield* Effect.sleep(50)
      expect(started).toEqual([1])
      yield* Fiber.interrupt(workers[2]!.fiber)
      yield* producer.run(jobs.add(2, { delay: 100 }))
      yield* Effect.sleep(130)
      expect(started).toEqual([1, 2])
    })
  ))

it("a job that has woken a dead worker starts elsewhere before the dead worker's lease ends", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, started, workers } = yield* start(2)
      workers[0]!.calls.isDead = true
      yield* producer.run(jobs.add(1))
      yield* Effect.sleep(100)
      expect(started).toEqual([])
      yield* Effect.sleep("2500 millis")
      expect(started).toEqual([1])
    })
  ))

it("a worker replaces a slow scheduler only if the overdue jobs make no progress", () =>
  simulate(
    Effect.gen(function* () {
      const { open, producer, server } = yield* start(0)
      const { scheduler } = new JobCells(jobs.name)
      const claimed = Effect.map(server.read({ keys: [scheduler], ranges: [] }), ({ cells }) => cells[0]!.version)
      const [standby, stuck] = [yield* open, yield* open]
      for (const process of [standby, stuck]) {
        yield* Effect.forkScoped(process.run(jobs.worker(() => Effect.void, { grace: 0 })))
        if (process === standby) yield* producer.run(wakeFirstWorker)
        yield* Effect.sleep(100)
      }
      stuck.calls.isDead = true
      const before = yield* claimed
      const ids = yield* Effect.forEach(upTo(2), (n) => producer.run(jobs.add(n, { delay: 100 })))
      // The standby checks after half a lease, and again a second later. The first job has changed by then.
      yield* Effect.sleep("5400 millis")
      yield* producer.run(jobs.remove(ids[0]!))
      yield* Effect.sleep("1 second")
      expect(yield* claimed).toBe(before)
      yield* Effect.sleep("1 second")
      expect(yield* claimed).toBeGreaterThan(before)
      expect(yield* producer.run(jobs.counts)).toMatchObject({ delayed: 0 })
    })
  ))

it("a worker that is stopped while its handlers start lets them complete their jobs", () =>
  simulate(
    Effect.gen(function* () {
      const { producer } = yield* start(0)
      for (const n of upTo(3)) yield* producer.run(jobs.add(n))
      const hasStarted = yield* Deferred.make<void>()
      const handler = () => Effect.andThen(Deferred.succeed(hasStarted, undefined), Effect.sleep(100))
      yield* producer.run(Effect.raceFirst(jobs.worker(handler, { concurrency: 2 }), Deferred.await(hasStarted)))
      expect(yield* producer.run(jobs.counts)).toMatchObject({ waiting: 1, active: 0 })
    })
  ))

it("after a new epoch, idle workers are woken again, and running jobs are done", () =>
  simulate(
    Effect.gen(function* () {
      const { producer, server, started } = yield* start(3)
      yield* producer.run(jobs.add(0))
      yield* Effect.sleep(10)
      yield* server.raiseEpoch!((yield* server.read({ keys: [], ranges: [] })).version)
      yield* Effect.sleep("15 seconds")
      expect(yield* producer.run(jobs.counts)).toMatchObject({ waiting: 0, delayed: 0, active: 0 })
      started.length = 0
      for (const n of upTo(8)) {
        yield* Effect.andThen(producer.run(jobs.add(n)), Effect.sleep(40))
        expect(started).toEqual(upTo(n + 1))
      }
    })
  ))

it("jobs that a worker has just taken can be exported, migrated and removed", () =>
  simulate(
    Effect.gen(function* () {
      const { open, producer } = yield* start(0)
      const { run } = producer
      const texts = DJobs.make(jobs.name, {
        value: Schema.String,
        migrations: [Migrations.migration(Schema.Int, (n) => `${n}`)]
      })
      for (const n of upTo(3)) yield* run(jobs.add(n, { id: `${n}` }))
      const handler = (n: number) => Effect.andThen(Effect.sleep(500), n === 0 ? Effect.fail("no") : Effect.void)
      yield* Effect.forkScoped((yield* open).run(jobs.worker(handler, { concurrency: 3 })))
      yield* Effect.sleep(100)
      const lines = yield* run(Stream.runCollect(Archive.export([jobs])))
      expect(lines.filter((line) => line.includes('"waiting"'))).toHaveLength(3)
      expect(yield* run(jobs.retry("1"))).toBe(false)
      expect(yield* run(jobs.remove("2"))).toBe(true)
      yield* Effect.sleep(20)
      expect((yield* run(Migrations.migrate(texts))).rewritten).toBe(2)
      expect(yield* run(texts.get("1"))).toMatchObject({ value: { state: "active", value: { value: "1" } } })
      expect(yield* run(texts.counts)).toMatchObject({ waiting: 0, active: 2 })
      yield* Effect.sleep(500)
      expect(yield* run(texts.counts)).toMatchObject({ waiting: 0, delayed: 1, active: 0 })
      expect(yield* run(texts.get("0"))).toMatchObject({ value: { attempts: 1, value: { value: "0" } } })
    })
  ))

it("`counts` takes one round trip while workers are busy", () =>
  simulate(
    Effect.gen(function* () {
      const { producer } = yield* start(8)
      yield* producer.run(Tx.transact(Effect.forEach(upTo(200), (n) => jobs.add(n))))
      yield* Effect.sleep(21)
      const before = producer.calls.roundTrips
      expect((yield* producer.run(jobs.counts)).active).toBe(32)
      expect(producer.calls.roundTrips - before).toBe(1)
    })
  ))

/** A store whose commits take effect, but whose replies are lost while `isCut`. It reports no changes. */
const withLostReplies = Effect.fnUntraced(function* () {
  const server = MemoryBackend.make()
  const network = { isCut: false, cachedVersion: -1 }
  const { active } = new JobCells(jobs.name).lists
  const lost = storeError(new StoreError.CommitUnknown({ message: "lost", client: "", sequence: 0 }))
  const backend = Backend.of({
    ...server,
    sync: undefined,
    changes: () => Stream.never,
    commit: (requests) =>
      Effect.tap(
        FarStore.send(() => server.commit(requests)),
        () => (network.isCut && requests.some(isTake) ? Effect.fail(lost) : Effect.void)
      ),
    // It remembers that no job was active at an old version.
    readCache: {
      version: () => network.cachedVersion,
      cell: () => "unknown",
      range: ({ start }) => (start === active ? [] : undefined)
    }
  })
  const { run } = yield* FarStore.openProcess(backend, { commitGracePeriod: 100 })
  return { network, server, run }
})

const isTake = ({ writes }: CommitRequest) => writes.some((write) => write._tag === "Take" && write.to !== undefined)

it("jobs of a take with an unknown outcome are requeued, even if the read cache is stale", () =>
  simulate(
    Effect.gen(function* () {
      const { network, run, server } = yield* withLostReplies()
      const started: Array<number> = []
      for (const n of upTo(2)) yield* run(jobs.add(n))
      const handler = (n: number) =>
        Effect.suspend(() => {
          started.push(n)
          return Effect.sleep(100)
        })
      yield* Effect.forkScoped(run(jobs.worker(handler)))
      yield* Effect.sleep(50)
      network.cachedVersion = (yield* server.read({ keys: [], ranges: [] })).version
      network.isCut = true
      yield* Effect.sleep(500)
      network.isCut = false
      yield* Effect.sleep("2 seconds")
      expect(started).toEqual([0, 1])
    })
  ))

it("a job cut off by the grace period uses no attempt, even while another take's outcome is unknown", () =>
  simulate(
    Effect.gen(function* () {
      const { network, run } = yield* withLostReplies()
      const id = yield* run(jobs.add(0))
      yield* run(jobs.add(1))
      const handler = (n: number) => (n === 0 ? Effect.never : Effect.sleep(100))
      const worker = yield* Effect.forkScoped(run(jobs.worker(handler, { concurrency: 2, grace: 10 })))
      yield* Effect.sleep(50)
      network.isCut = true
      yield* Effect.sleep(100)
      yield* Fiber.interrupt(worker)
      network.cachedVersion = -1
      expect(yield* run(jobs.get(id))).toMatchObject({ value: { state: "waiting", attempts: 0 } })
    })
  ))

it("`startMillis` is unique for each run, also if an older transaction runs in between", () => {
  const store = { clientId: "engine" }
  // `startMillis` uses only these three members.
  const at = (millis: number) => {
    const draw: TxView["draw"] = (source) => source(tx)
    const tx = { store, nowMillis: () => millis, draw } as unknown as TxView
    return startMillis(tx)
  }
  expect(new Set([at(2_000), at(1_999), at(2_000)]).size).toBe(3)
})
