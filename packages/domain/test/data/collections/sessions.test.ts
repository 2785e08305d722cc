/**
 * Sessions and acknowledged takes (`process`, `takeLeased`) in simulated time. Several engines on one store stand for
 * several processes. A process "dies" when its fibers stop and nothing is closed.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as PubSub from "effect/PubSub"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import { describe, expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import { storeError } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { Unavailable } from "../../../src/backend/StoreError.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import type { Change } from "../../../src/core/commits/Commit.ts"
import * as Version from "../../../src/core/commits/Version.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { HeartbeatObserver } from "../../../src/core/sessions/HeartbeatObserver.ts"
import * as Cells from "../../../src/core/sessions/SessionCells.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"

const queue = DQueue.make("jobs", { value: Schema.String, maxDeliveries: 3, redeliverAfter: 0 })

/** Done at the end of each test, so that frozen processes can be closed. */
let thaw: Deferred.Deferred<void> = Deferred.makeUnsafe()

/** A store that can be partitioned and frozen per process. */
const makeCluster = () => {
  const backend = MemoryBackend.make()
  const count = (prefix: string) => backend.sync!.range({ start: prefix, end: prefixEnd(prefix) }).length
  const process = () => {
    const state = { down: false, frozen: false, isDeaf: false }
    const gaps = Effect.runSync(PubSub.unbounded<Change>())
    /** Ends `isDeaf`, during which this process received no changes, and sends its streams a Gap. */
    const hearAgain = Effect.suspend(() => {
      state.isDeaf = false
      return PubSub.publish(gaps, { _tag: "Gap", from: 0, to: backend.sync!.version, reason: "trimmed" })
    })
    const guarded = <A, E>(effect: Effect.Effect<A, E>) =>
      Effect.suspend(() => {
        if (state.frozen) return Effect.andThen(Deferred.await(thaw), effect)
        return state.down ? Effect.fail(storeError(new Unavailable({ message: "partitioned" })) as E) : effect
      })
    const layer = Layer.sync(Backend, () =>
      Backend.of({
        ...backend,
        sync: undefined,
        read: (request) => guarded(backend.read(request)),
        commit: (requests) => guarded(backend.commit(requests)),
        changes: (request) =>
          Stream.merge(
            Stream.filter(backend.changes(request), () => !state.isDeaf),
            Stream.fromPubSub(gaps)
          )
      })
    )
    return { state, hearAgain, layer: Store.layer(layer) }
  }
  return {
    backend,
    process,
    sessions: () => count(Cells.prefixes.exists),
    cleanups: () => count(Cells.prefixes.cleanup)
  }
}

const inTestTime = <A, E>(effect: Effect.Effect<A, E, Scope.Scope>): Promise<A> =>
  Effect.runPromise(
    Effect.suspend(() => {
      thaw = Deferred.makeUnsafe()
      return effect
    }).pipe(
      Effect.ensuring(Effect.suspend(() => Deferred.succeed(thaw, undefined))),
      Effect.scoped,
      Effect.provide(TestClock.layer())
    )
  )

/** A process with its own engine; `run` runs effects in it, `stop` shuts it down cleanly. */
const start = (layer: Layer.Layer<Store>) =>
  Effect.gen(function* () {
    const scope = yield* Scope.fork(yield* Effect.scope)
    const context = yield* Layer.buildWithScope(Layer.fresh(layer), scope)
    return {
      run: <A, E, R>(effect: Effect.Effect<A, E, R>) => Effect.provideContext(effect, context),
      stop: Scope.close(scope, Exit.void)
    }
  })

/** Opens the shared session, and keeps it open although it holds nothing. */
const openPinnedSession = Effect.tap(Sessions.current(Store), ({ pin }) => Effect.sync(pin))

const settle = (times = 40) => Effect.repeat(Effect.yieldNow, { times })
const advanceTime = (millis: number, step = 500) =>
  Effect.gen(function* () {
    for (let t = 0; t < millis; t += step) {
      yield* TestClock.adjust(step)
      yield* settle()
    }
  })

describe("observation", () => {
  const observe = () => {
    const observation = new HeartbeatObserver(1000)
    return (at: number, heartbeats: Record<string, number>, epoch = 0) =>
      observation.observe(at, Version.make(epoch, 1), Object.entries(heartbeats)).map(([sid]) => sid)
  }

  it("reports a session as dead after a lease without a heartbeat, and not earlier", () => {
    const read = observe()
    expect(read(0, { a: 0, b: 0 })).toEqual([])
    expect(read(400, { a: 0, b: 1 })).toEqual([])
    expect(read(800, { a: 0, b: 1 })).toEqual([])
    expect(read(999, { a: 0, b: 1 })).toEqual([])
    expect(read(1000, { a: 0, b: 2 })).toEqual(["a"])
    expect(read(1400, { b: 2, a: 1 })).toEqual([])
  })

  it("does not count the time in which the store did not respond", () => {
    const observation = new HeartbeatObserver(1000)
    const read = (at: number) => observation.observe(at, Version.make(0, 1), [["a", 0]]).length
    expect(read(0)).toBe(0)
    expect(read(400)).toBe(0)
    observation.readFailed()
    expect(read(60_000)).toBe(0)
    expect(read(60_300)).toBe(0)
    expect(read(60_600)).toBe(1)
  })

  it("restarts its timing in a new epoch, and discounts pauses of the observing process", () => {
    const read = observe()
    expect(read(0, { a: 0 })).toEqual([])
    expect(read(500, { a: 0 })).toEqual([])
    expect(read(999, { a: 0 }, 1)).toEqual([])
    expect(read(1100, { a: 0 }, 1)).toEqual([])
    // A gap of an hour between two reads counts as only half a lease.
    expect(read(3_600_000, { a: 0 }, 1)).toEqual([])
    expect(read(3_600_400, { a: 0 }, 1)).toEqual(["a"])
  })
})

describe("sessions", () => {
  it("live as long as they send heartbeats, and leave nothing behind when closed", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const [a, b] = [yield* start(w.process().layer), yield* start(w.process().layer)]
        const session = yield* a.run(openPinnedSession)
        yield* b.run(openPinnedSession)
        expect(yield* a.run(Sessions.current(Store))).toBe(session)
        yield* advanceTime(60_000)
        expect(session.isLost()).toBe(false)
        expect(w.sessions()).toBe(2)
        yield* a.stop
        expect(session.isLost()).toBe(true)
        expect(w.sessions()).toBe(1)
        yield* b.stop
        expect(w.sessions()).toBe(0)
      })
    ))

  it("of a frozen process are removed by other processes, and its work fails with SessionLost", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const silent = w.process()
        const [a, b] = [yield* start(silent.layer), yield* start(w.process().layer)]
        const session = yield* a.run(openPinnedSession)
        yield* b.run(openPinnedSession)
        const held = yield* Effect.forkChild(Effect.result(session.guard(Effect.never)))
        yield* advanceTime(5_000)
        silent.state.frozen = true
        yield* advanceTime(8_000)
        expect(w.sessions()).toBe(2)
        yield* advanceTime(7_000)
        expect(w.sessions()).toBe(1)
        // The holder has stopped by its own clock too: what ran under the session is interrupted with the reason.
        expect(session.isLost()).toBe(true)
        const result = yield* Fiber.join(held)
        expect(result._tag === "Failure" && result.failure._tag).toBe("SessionLost")
        silent.state.frozen = false
        yield* Deferred.succeed(thaw, undefined)
        // Its next use opens another one.
        const again = yield* a.run(Sessions.current(Store))
        expect(again.id).not.toBe(session.id)
      })
    ))

  it("are not removed right after a store outage that was longer than a lease", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const processes = [w.process(), w.process()]
        const running = [yield* start(processes[0]!.layer), yield* start(processes[1]!.layer)]
        for (const each of running) yield* each.run(Sessions.make())
        yield* advanceTime(5_000)
        for (const { state } of processes) state.down = true
        yield* advanceTime(30_000)
        for (const { state } of processes) state.down = false
        yield* advanceTime(4_000)
        // The holders have given up by their own clocks, so the sessions will end, but not within a lease of the
        // recovery.
        expect(w.sessions()).toBe(2)
      })
    ))

  it("that were removed unnoticed are found lost, and replaced, at the next takeLeased", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const [a, b] = [yield* start(w.process().layer), yield* start(w.process().layer)]
        const session = yield* a.run(Sessions.current(Store))
        expect(yield* b.run(Sessions.remove(Store, session.id, 99))).toBe(false)
        expect(w.sessions()).toBe(1)
        expect(yield* b.run(Sessions.remove(Store, session.id, 0))).toBe(true)
        // Process a does not know yet, and takes an item. Its transaction finds the session gone, and opens another.
        expect(session.isLost()).toBe(false)
        yield* b.run(queue.offer("x"))
        const delivery = yield* a.run(Effect.scoped(queue.takeLeased))
        expect(delivery.value).toBe("x")
        expect(session.isLost()).toBe(true)
      })
    ))
})

describe("acknowledged takes", () => {
  it("acknowledge on success, and return the item to its old position on failure or interruption", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const p = yield* start(w.process().layer)
        yield* p.run(queue.offerAll(["a", "b", "c"]))
        expect(yield* p.run(queue.process((value) => Effect.succeed(`${value}!`)))).toBe("a!")
        const failed = yield* p.run(Effect.result(queue.process((value) => Effect.fail(value))))
        expect(failed._tag === "Failure" && failed.failure).toBe("b")
        expect(yield* p.run(queue.values())).toEqual(["b", "c"])
        const started = yield* Deferred.make<number>()
        const fiber = yield* Effect.forkChild(
          p.run(
            queue.process((_, { deliveries }) => Effect.andThen(Deferred.succeed(started, deliveries), Effect.never))
          )
        )
        expect(yield* Deferred.await(started)).toBe(2)
        expect(yield* p.run(queue.values())).toEqual(["c"])
        yield* Fiber.interrupt(fiber)
        expect(yield* p.run(queue.values())).toEqual(["b", "c"])
        expect(w.cleanups()).toBe(0)
      })
    ))

  it("requeue their item if the process dies, and dead-letter it after maxDeliveries", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const witness = yield* start(w.process().layer)
        yield* witness.run(openPinnedSession)
        yield* witness.run(queue.offerAll(["poison", "good"]))
        for (let i = 1; i <= 3; i++) {
          const dying = w.process()
          const p = yield* start(dying.layer)
          const seen = yield* Deferred.make<number>()
          yield* Effect.forkChild(
            p.run(
              queue.process((_, { deliveries }) => Effect.andThen(Deferred.succeed(seen, deliveries), Effect.never))
            )
          )
          expect(yield* Deferred.await(seen)).toBe(i)
          dying.state.frozen = true
          yield* advanceTime(20_000)
          expect(yield* witness.run(queue.values())).toEqual(i < 3 ? ["poison", "good"] : ["good"])
        }
        const [dead] = yield* witness.run(queue.deadLetters())
        expect(dead).toMatchObject({ value: Option.some("poison"), deliveries: 3 })
        expect(dead!.failure).toContain("sent no heartbeat")
        expect(yield* witness.run(queue.size)).toBe(1)
        expect(yield* witness.run(queue.retryDeadLetters())).toBe(1)
        expect(yield* witness.run(queue.values())).toEqual(["poison", "good"])
        expect(yield* witness.run(queue.process((_, { deliveries }) => Effect.succeed(deliveries)))).toBe(1)
        expect(w.cleanups()).toBe(0)
      })
    ))

  it.each([
    { take: queue.process((value, { deliveries }) => Effect.succeed(`${value} ${deliveries}`)), taken: "x 2" },
    // A program that only takes has no session.
    { take: queue.take, taken: "x" }
  ])("wake a waiting taker when a dead process's item is requeued", ({ take, taken }) =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const dying = w.process()
        const [a, b] = [yield* start(dying.layer), yield* start(w.process().layer)]
        yield* b.run(queue.offer("x"))
        yield* Effect.forkChild(a.run(queue.process(() => Effect.never)))
        yield* settle()
        const taker = yield* Effect.forkChild(b.run(take))
        yield* advanceTime(2_000)
        expect(taker.pollUnsafe()).toBeUndefined()
        dying.state.frozen = true
        yield* advanceTime(20_000)
        expect(taker.pollUnsafe()).toBeDefined()
        expect(yield* Fiber.join(taker)).toBe(taken)
      })
    )
  )

  it("requeue a dead process's item for a waiting taker whose change stream had a gap", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const [dying, deaf] = [w.process(), w.process()]
        const [a, b] = [yield* start(dying.layer), yield* start(deaf.layer)]
        yield* b.run(Effect.andThen(queue.offer("first"), queue.take))
        const taker = yield* Effect.forkChild(b.run(queue.take))
        yield* advanceTime(2_000)
        deaf.state.isDeaf = true
        yield* Effect.forkChild(
          a.run(
            Effect.andThen(
              queue.offer("x"),
              queue.process(() => Effect.never)
            )
          )
        )
        yield* advanceTime(1_000)
        yield* deaf.hearAgain
        yield* advanceTime(5_000)
        dying.state.frozen = true
        yield* advanceTime(20_000)
        expect(taker.pollUnsafe()).toEqual(Exit.succeed("x"))
      })
    ))

  it("are ignored if they are acknowledged after the end of the session", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const [a, b] = [yield* start(w.process().layer), yield* start(w.process().layer)]
        yield* b.run(queue.offerAll(["x", "y"]))
        const go = yield* Deferred.make<void>()
        const warnings: Array<string> = []
        const logger = Logger.make(({ message }) => void warnings.push(String(message)))
        const fiber = yield* Effect.forkChild(
          a.run(
            queue
              .process((value) => (value === "x" ? Effect.as(Deferred.await(go), value) : Effect.succeed(value)))
              .pipe(Effect.provide(Logger.layer([logger])))
          )
        )
        yield* settle()
        const { id } = yield* a.run(Sessions.current(Store))
        expect(yield* b.run(Sessions.remove(Store, id, 0))).toBe(true)
        expect(yield* b.run(queue.take)).toBe("x")
        yield* Deferred.succeed(go, undefined)
        // The late acknowledgement is refused, and the worker takes the next one.
        expect(yield* Fiber.join(fiber)).toBe("y")
        expect(yield* b.run(queue.isEmpty)).toBe(true)
        expect(warnings).toHaveLength(1)
        expect(warnings[0]).toContain('Queue "jobs": the handler of item')
        expect(warnings[0]).toContain("lost its lease of 10000 ms")
      })
    ))

  it("are acknowledged later if the store is unreachable at first", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const { layer, state } = w.process()
        const p = yield* start(layer)
        const partition = Effect.sync(() => (state.down = true))
        for (const takeAndPartition of [
          queue.process(() => partition),
          Effect.scoped(Effect.flatMap(queue.takeLeased, ({ done }) => Effect.andThen(partition, done)))
        ]) {
          yield* p.run(queue.offer("x"))
          const taker = yield* Effect.forkChild(p.run(takeAndPartition))
          yield* advanceTime(1_000)
          expect([w.cleanups(), taker.pollUnsafe()]).toEqual([1, undefined])
          state.down = false
          yield* advanceTime(2_000)
          yield* Fiber.join(taker)
          expect(w.cleanups()).toBe(0)
          expect(yield* p.run(queue.isEmpty)).toBe(true)
        }
      })
    ))

  it("of jobs run again in another process if the session ends, and a late complete fails", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const [a, b] = [yield* start(w.process().layer), yield* start(w.process().layer)]
        const jobs = DJobs.make("work", { value: Schema.String })
        yield* b.run(jobs.add("x"))
        const go = yield* Deferred.make<void>()
        const late = yield* Deferred.make<void, unknown>()
        yield* Effect.forkChild(
          a.run(jobs.process((_, run) => Deferred.into(Effect.andThen(Deferred.await(go), run.complete()), late)))
        )
        yield* settle()
        const { id } = yield* a.run(Sessions.current(Store))
        expect(yield* b.run(Sessions.remove(Store, id, 0))).toBe(true)
        const attempt = b.run(jobs.process((_, { attempts }) => Effect.as(Deferred.succeed(go, undefined), attempts)))
        expect(yield* attempt).toBe(2)
        expect(yield* Effect.flip(Deferred.await(late))).toMatchObject({ _tag: "LeaseLost", id: expect.any(String) })
        expect(yield* b.run(jobs.counts)).toMatchObject({ waiting: 0, active: 0, dead: 0 })
        expect(w.cleanups()).toBe(1)
      })
    ))

  it("count towards the capacity of a queue until they are acknowledged", () =>
    inTestTime(
      Effect.gen(function* () {
        const w = makeCluster()
        const p = yield* start(w.process().layer)
        const bounded = DQueue.make("bounded", { value: Schema.Number, capacity: 2 })
        yield* p.run(bounded.offerAll([1, 2]))
        yield* p.run(
          bounded.process(() =>
            Effect.sync(() => undefined).pipe(
              Effect.andThen(p.run(bounded.offerIfRoom(3))),
              Effect.map((accepted) => expect(accepted).toBe(false))
            )
          )
        )
        expect(yield* p.run(bounded.offerIfRoom(3))).toBe(true)
        expect(yield* p.run(bounded.offerIfRoom(4))).toBe(false)
      })
    ))

  it("are rejected inside a transaction", () =>
    inTestTime(
      Effect.gen(function* () {
        const p = yield* start(makeCluster().process().layer)
        const exit = yield* Effect.exit(p.run(Tx.transact(queue.process(() => Effect.void))))
        expect(String(exit)).toContain("can't run inside a transaction")
      })
    ))
})
