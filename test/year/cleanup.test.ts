/**
 * Even short-lived processes, such as nightly scripts, must clean up after dead sessions and remove expired data, and
 * that must cost other processes nothing. Runs in simulated time (`World.ts`): `world.once` runs a short-lived process
 * on a new machine, and `die` kills it.
 */
import { Array, Effect, Fiber, identity, Logger, Option, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { Coordination, DJobs, DMap, DQueue, DRef, DTopic, Lock, Migrations, Store, Tx } from "@weft/domain"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { fromCounter } from "@weft/domain/core/values/Value"
import { Operation } from "@weft/domain/unstable"
import { uses } from "./uses.ts"
import { dayMillis, World } from "./World.ts"

const scenario = (title: string, play: (world: World) => Generator<Effect.Effect<unknown, unknown>, void>) =>
  it(title, () => {
    const world = new World()
    return world.sim.run(
      Effect.provide(
        Effect.gen(() => play(world)),
        Logger.layer([])
      )
    )
  })

const [key, value] = [Schema.Int, Schema.Int]
const lock = Lock.write("/nightly")
const codes = DMap.make("codes", { key, value, timeToLive: "1 hour" })
const entriesUpTo = (count: number) => Array.makeBy(count, (n) => [n, n] as const)
const cellsWith = (world: World, text: string) => world.cells().filter((cell) => cell.includes(text))

/** A process of another application, which knows none of the collections. */
const runOtherApp = (world: World) => world.once(() => Lock.write("/other").withLock(Effect.void))

/** Also returns how long the work took, in whole seconds. */
const timed = <A, E>({ sim }: World, work: Effect.Effect<A, E>) => {
  const before = sim.elapsedMillis
  return Effect.map(work, (result) => [result, Math.floor((sim.elapsedMillis - before) / 1000)] as const)
}

describe("a dead holder", () => {
  const tryLock = (world: World, wanted: Pick<typeof lock, "withLockIfFree"> = lock) =>
    timed(
      world,
      world.once(() => Effect.map(wanted.withLockIfFree(Effect.void), Option.isSome))
    )

  for (const [kind, wanted] of Object.entries({
    lock,
    semaphore: Coordination.semaphore("one", { permits: 1 }).take()
  })) {
    for (const jumpMillis of [0, -365 * dayMillis]) {
      scenario(
        `of a ${kind} delays the next process by one lease, after a clock jump of ${jumpMillis} ms`,
        function* (world) {
          yield* world.once(({ die }) => wanted.withLock(die))
          yield* world.skip(dayMillis)
          world.jumpMillis = jumpMillis
          expect(yield* tryLock(world, wanted)).toEqual([true, 10])
          expect(yield* tryLock(world, wanted)).toEqual([true, 0])
        }
      )
    }
  }

  scenario("is not suspected while the holder is alive, although the clock jumps", function* (world) {
    const holder = yield* Effect.forkChild(world.once(() => lock.withLock(Effect.never)))
    yield* Effect.sleep("1 second")
    expect(yield* tryLock(world)).toEqual([false, 0])
    for (let i = 0; i < 20; i++) {
      world.jumpMillis += dayMillis
      const [hasRun, seconds] = yield* tryLock(world)
      expect([hasRun, seconds <= 3]).toEqual([false, true])
    }
    expect(holder.pollUnsafe()).toBeUndefined()
  })

  scenario(
    "keeps its lock until others have watched it for a whole lease, however many watch concurrently",
    function* (world) {
      yield* world.once(({ die }) => lock.withLock(die))
      yield* world.skip(11_000)
      for (let second = 0; second < 10; second++) {
        expect(cellsWith(world, '"lock"')).not.toEqual([])
        const closes = Effect.replicateEffect(runOtherApp(world), 3, { concurrency: 3 })
        expect((yield* timed(world, closes))[1]).toBe(1)
      }
      expect(cellsWith(world, '"lock"')).toEqual([])
    }
  )

  scenario("loses its queue item to the cleanup, even if other processes only poll", function* (world) {
    const queue = DQueue.make("mails", { value })
    yield* world.once(({ die }) =>
      Effect.andThen(
        queue.offer(1),
        queue.process(() => die)
      )
    )
    const nextNight = Effect.andThen(
      world.skip(dayMillis),
      world.once(() => queue.poll)
    )
    expect([yield* nextNight, yield* nextNight]).toEqual([Option.none(), Option.some(1)])
  })
})

describe("expired data", () => {
  for (const [kind, { emptyCells, run }] of Object.entries(uses)) {
    if (emptyCells === undefined) continue
    scenario(`is removed by another application, although its writer was killed: ${kind}`, function* (world) {
      yield* world.once(({ die }) => Effect.andThen(run("subject", identity), die))
      const own = () => cellsWith(world, "subject").filter((cell) => !/"(due|session)"/.test(cell))
      const alive = own()
      yield* Effect.andThen(world.skip(1.5 * dayMillis), runOtherApp(world))
      expect(own()).toEqual(alive)
      yield* Effect.andThen(world.skip(60 * dayMillis), runOtherApp(world))
      expect(cellsWith(world, "subject"), cellsWith(world, "subject").join("\n")).toHaveLength(emptyCells)
    })
  }

  scenario("is removed by processes that each write one entry", function* (world) {
    for (let n = 0; n < 50; n++)
      yield* Effect.delay(
        world.once(() => codes.set(n, n, { timeToLive: 200 })),
        40
      )
    expect(cellsWith(world, '("codes", true').length).toBeLessThanOrEqual(5)
    expect(cellsWith(world, '"due"')).toHaveLength(1)
  })

  scenario("is removed in bounded steps with its index cells, and live entries are preserved", function* (world) {
    const map = DMap.indexed("map", { key, value, indexes: { same: { key, of: (n) => [n] } } })
    yield* world.once(() => Effect.andThen(map.setMany(entriesUpTo(600), { timeToLive: "1 hour" }), map.set(300, 7)))
    yield* Effect.andThen(world.skip(dayMillis), runOtherApp(world))
    expect(cellsWith(world, '("map", true')).toHaveLength(600 - 256)
    yield* Effect.replicateEffect(runOtherApp(world), 4)
    expect(cellsWith(world, '("map", null, ').filter((cell) => /null, \d+n/.test(cell))).toHaveLength(1)
    expect(yield* world.once(() => Effect.all([map.size, map.entries()]))).toEqual([1, [[300, 7]]])
  })

  scenario("is subtracted from a total, although the removing process does not know the total", function* (world) {
    const map = DMap.indexed("codes", { key, value, totals: { all: { key, of: () => [0] } } })
    const count = world.once(() => Effect.map(map.totals.all.get(0), (total) => total.count))
    yield* world.once(() => map.setMany(entriesUpTo(2)))
    expect(yield* count).toBe(2)
    yield* world.once(() => codes.set(0, 0))
    yield* Effect.andThen(world.skip(dayMillis), runOtherApp(world))
    expect(cellsWith(world, '("codes", true')).toHaveLength(1)
    expect(cellsWith(world, '"totalShare"')).toHaveLength(1)
    expect(yield* count).toBe(1)
  })

  scenario("gets its cleanup reminder, although an earlier write that set it was rolled back", function* (world) {
    const rolledBack = Effect.ignore(Tx.transact(Effect.andThen(codes.set(0, 0), Effect.fail("no"))))
    yield* world.once(() => Effect.all([rolledBack, Tx.transact(rolledBack), codes.set(1, 1)]))
    expect(cellsWith(world, '"due"')).toHaveLength(1)
  })

  scenario("of a dropped map does not affect a queue that reuses its name", function* (world) {
    const queue = DQueue.make("codes", { value })
    yield* world.once(() => Effect.all([codes.set(1, 1), Migrations.drop(codes), queue.offer(1, { delay: 1 })]))
    yield* Effect.andThen(world.skip(dayMillis), runOtherApp(world))
    expect(yield* world.once(() => queue.poll)).toEqual(Option.some(1))
  })

  scenario("is removed by the newest release's keepCompleted, not by an older, shorter one", function* (world) {
    for (const keepCompleted of ["1 day", "100 days"] as const) {
      const jobs = DJobs.make("jobs", { value, keepCompleted })
      yield* world.once(() =>
        Effect.andThen(
          jobs.add(1),
          Effect.timeoutOption(
            jobs.worker(() => Effect.void),
            100
          )
        )
      )
    }
    for (const left of [2, 0]) {
      yield* Effect.andThen(world.skip(70 * dayMillis), runOtherApp(world))
      expect(cellsWith(world, 'false, "completed"')).toHaveLength(left)
    }
  })

  const jobs = DJobs.make("jobs", { value, keepCompleted: "1 day" })

  scenario("is removed if it is a completed job whose `process` call had waited for days", function* (world) {
    const waiting = yield* Effect.forkChild(world.once(() => jobs.process(() => Effect.void)))
    yield* Effect.delay(world.skip(3 * dayMillis), "1 second")
    yield* world.once(() => Effect.delay(jobs.add(1), "5 seconds"))
    yield* Fiber.join(waiting)
    yield* Effect.andThen(world.skip(3 * dayMillis), runOtherApp(world))
    expect(cellsWith(world, 'false, "completed"')).toEqual([])
  })

  for (const [how, cancel] of Object.entries({
    alone: Effect.asVoid(jobs.cancel("a")),
    "in bulk": Effect.asVoid(jobs.cancelAll({ state: "waiting" })),
    "with its flow": Effect.asVoid(jobs.cancelAll({ flow: "a" }))
  })) {
    scenario(`is removed if it is a job that was cancelled ${how}, days after the last worker ran`, function* (world) {
      const later = Effect.andThen(world.skip(3 * dayMillis), runOtherApp(world))
      yield* world.once(() => Effect.all([jobs.add(1), jobs.process(() => Effect.void)]))
      yield* later
      yield* world.once(() => Effect.andThen(jobs.add(2, { id: "a" }), cancel))
      expect(cellsWith(world, 'false, "cancelled"')).toHaveLength(1)
      yield* later
      expect(cellsWith(world, 'false, "cancelled"')).toEqual([])
    })
  }

  scenario("of an election is removed only after its leader ends, and term numbers keep rising", function* (world) {
    const election = Coordination.election("leader")
    const later = Effect.andThen(world.skip(60 * dayMillis), runOtherApp(world))
    const first = yield* world.once(() =>
      election.lead(() => Effect.andThen(Effect.delay(later, 100), election.leader))
    )
    yield* later
    expect(cellsWith(world, '"election"')).toEqual([])
    const next = yield* world.once(() => election.lead(Effect.succeed))
    expect(next!.number).toBeGreaterThan(Option.getOrThrow(first!).number)
  })
})

describe("a store that closes", () => {
  const queue = DQueue.make("mails", { value })
  for (const [what, work, calls] of [
    ["a write", DMap.make("names", { key, value }).set(1, 1), 0],
    ["an offer, whose metrics it reports", Effect.asVoid(queue.offer(1)), 1],
    ["a poll", Effect.asVoid(queue.poll), 1],
    ["a write that expires", Effect.asVoid(codes.set(1, 1)), 2]
  ] as const) {
    scenario(`makes ${calls} calls after ${what}, and does not wait long for them`, function* (world) {
      const before = yield* world.once(() => Effect.map(Effect.andThen(work, Effect.sleep(5)), () => world.calls))
      expect(world.calls - before!).toBe(calls)
      const [, seconds] = yield* timed(
        world,
        world.once(() => Effect.map(work, () => (world.latencyMillis = dayMillis)))
      )
      expect(seconds).toBeLessThanOrEqual(2)
    })
  }

  scenario("stops watching a possibly dead session when the store stops responding", function* (world) {
    yield* world.once(({ die }) => lock.withLock(die))
    yield* world.skip(dayMillis)
    yield* Effect.forkChild(Effect.map(Effect.sleep(500), () => (world.latencyMillis = dayMillis)))
    const [, seconds] = yield* timed(
      world,
      world.once(() => queue.poll)
    )
    expect(seconds).toBe(3)
  })
})

describe("a long-lived process", () => {
  scenario("ends the background work of a collection that it drops", function* (world) {
    const { close, engine, run } = yield* world.start()
    const rooms = Array.makeBy(20, (n) => DTopic.make(`room ${n}`, { value }))
    yield* run(Effect.forEach(rooms, (room) => room.publish(1)))
    const before = engine.dueWork.size
    yield* run(Effect.forEach(rooms, (room) => Migrations.drop(room)))
    expect(engine.dueWork.size).toBe(before - 20)
    yield* close
  })

  scenario("makes no call until something is due, and then removes the expired data on time", function* (world) {
    const { close, run } = yield* world.start()
    yield* run(DRef.make("token", { value, initial: 0, timeToLive: "1 day" }).set(1))
    yield* Effect.sleep("1 second")
    const { calls } = world
    yield* Effect.sleep(dayMillis - 2_000)
    expect(world.calls).toBe(calls)
    yield* Effect.sleep(1_020)
    expect(cellsWith(world, '("token", true')).toEqual([])
    yield* close
  })

  scenario("stays idle, although a user has written a cell that always looks due", function* (world) {
    yield* world.once(() => codes.set(1, 1))
    const forge = Operation.make(Store, "forge", (tx) => tx.set(encode(["codes", false, "0"]), fromCounter(0)))
    yield* world.once(() => forge)
    yield* world.skip(dayMillis)
    const { calls } = world
    yield* world.once(() => lock.withLock(Effect.sleep("5 seconds")))
    expect(world.calls - calls).toBeLessThan(50)
  })

  scenario("sets one reminder for many writes", function* (world) {
    const { close, run } = yield* world.start()
    let count = 0
    world.server.sync!.watch(({ changes }) => void (count += changes.filter((each) => each.key.includes("due")).length))
    yield* run(Effect.forEach(entriesUpTo(50), ([n]) => Effect.delay(codes.set(n, n), "1 minute")))
    expect(count).toBe(1)
    yield* close
  })
})
