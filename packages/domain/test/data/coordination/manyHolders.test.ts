/** Semaphores and locks with modes that have too many holders for each request to read them all. */
import { Deferred, Effect, Fiber, Latch, Option, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { Coordination, Lock } from "../../../src/index.ts"
import type { Backend } from "../../../src/backend/Backend.ts"
import { unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { Prng } from "../../../testing/Prng.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"

type Service = Backend["Service"]
type Step = Effect.Effect<unknown, unknown, any>

const run = (test: () => Effect.fn.Return<void, unknown, any>) =>
  new Sim().run(Effect.scoped(Effect.gen(test)) as Effect.Effect<void, unknown>)

/** Returns when a fiber of its own holds the lock. */
const hold = Effect.fnUntraced(function* (lock: Lock.AnyLock<any>) {
  const [granted, end] = [yield* Deferred.make<void, unknown>(), yield* Latch.make()]
  const work = Effect.andThen(Deferred.succeed(granted, undefined), end.await)
  const fiber = yield* Effect.forkScoped(Deferred.into(lock.withLock(work), granted))
  yield* Deferred.await(granted)
  return { release: Effect.andThen(Effect.andThen(end.open, Fiber.await(fiber)), Effect.sleep(20)) }
})
const holdAll = (lock: Lock.AnyLock<any>, n: number) => Effect.replicateEffect(hold(lock), n, { concurrency: 20 })
const semaphoreOf = (permits: number) => Coordination.semaphore("s", { permits })
const room = Coordination.modes("room", {
  teacher: () => true,
  pupil: (holds, weight) => holds.count("teacher") > 0 && holds.weight("pupil") + weight <= 60
})
const isFree = (lock: Lock.AnyLock<any>) => Effect.map(lock.withLockIfFree(Effect.void), Option.isSome)

describe.each([
  ["with a read cache", FarStore.remote],
  ["without one", FarStore.uncached]
])("%s", (_, connect) => {
  const open = (server: Service) =>
    Effect.map(FarStore.openProcess(connect(server), { reportInterval: 0 }), ({ run }) => run)

  it("a take beside 500 holders reads no more cells than one beside 50", () =>
    run(function* () {
      const server = MemoryBackend.make()
      let cells = 0
      const read: Service["read"] = (request) =>
        Effect.tap(server.read(request), ({ ranges }) => Effect.sync(() => (cells += ranges.flat().length)))
      const [here, there] = [yield* open({ ...server, read }), yield* open(server)]
      const take = semaphoreOf(10_000).take()
      const cellsAfter = Effect.fnUntraced(function* (more: number) {
        yield* there(holdAll(take, more))
        yield* here(holdAll(take, 2))
        cells = 0
        yield* here(hold(take))
        return cells
      })
      const few = yield* cellsAfter(50)
      expect(yield* cellsAfter(450)).toBeLessThanOrEqual(few)
    }))

  it("`available` reads only new holders, sees releases, and does not count a waiter", () =>
    run(function* () {
      const server = MemoryBackend.make()
      let cells = 0
      const read: Service["read"] = (request) =>
        Effect.tap(server.read(request), ({ ranges }) => Effect.sync(() => (cells += ranges.flat().length)))
      const [here, there] = [yield* open({ ...server, read }), yield* open(server)]
      const { available, take } = semaphoreOf(200)
      const holds = yield* there(holdAll(take(), 150))
      expect(yield* here(available)).toBe(50)
      yield* there(hold(take(10)))
      cells = 0
      expect(yield* here(available)).toBe(40)
      // Only a read cache knows which requests have changed.
      if (connect === FarStore.remote) expect(cells).toBeLessThan(10)
      yield* holds[70]!.release
      expect(yield* here(available)).toBe(41)
      yield* Effect.forkScoped(there(hold(take(42))))
      yield* Effect.sleep(100)
      expect(yield* here(available)).toBe(41)
    }))

  it("a take with a timeout gets a permit whose release its process has not seen, and then none", () =>
    run(function* () {
      const server = MemoryBackend.make()
      const [here, there] = [yield* open(server), yield* open(server)]
      const semaphore = semaphoreOf(100)
      const holds = yield* there(holdAll(semaphore.take(), 99))
      yield* here(hold(semaphore.take()))
      yield* holds[50]!.release
      yield* here(hold(semaphore.take(1, { timeout: 0 })))
      const error: any = yield* here(Effect.flip(hold(semaphore.take(1, { timeout: 0 }))))
      expect(error.reason._tag).toBe("LockTimeout")
    }))

  it("a take does not pass an earlier one that has declared fewer permits", () =>
    run(function* () {
      const server = MemoryBackend.make()
      const [here, there] = [yield* open(server), yield* open(server)]
      const holds = yield* here(holdAll(semaphoreOf(200).take(), 100))
      expect(yield* here(isFree(semaphoreOf(200).take()))).toBe(true)
      const earlier = yield* Effect.forkChild(there(hold(semaphoreOf(100).take())))
      const later = yield* Effect.delay(Effect.forkChild(here(hold(semaphoreOf(200).take()))), 20)
      expect(yield* Effect.delay(there(isFree(semaphoreOf(200).take())), 100)).toBe(false)
      expect([earlier.pollUnsafe(), later.pollUnsafe()]).toEqual([undefined, undefined])
      yield* holds[70]!.release
      yield* Fiber.joinAll([earlier, later])
      expect(yield* there(isFree(semaphoreOf(200).take()))).toBe(true)
    }))

  it.each(["a semaphore", "a mode", "an upgrade"])("a caller that holds many keeps its position in %s", (kind) =>
    run(function* () {
      const server = MemoryBackend.make()
      const [here, there, watching] = [yield* open(server), yield* open(server), yield* FarStore.openProcess(server)]
      const modes = Coordination.modes("m", { use: (holds) => holds.total < 21 })
      const lock =
        kind === "a mode" ? modes.lock("use") : kind === "a semaphore" ? semaphoreOf(21).take() : Lock.read("r")
      const allCells = server.read({ keys: [], ranges: [{ start: "", end: "\xff", limit: 1000 }] })
      const length = Effect.map(allCells, ({ ranges }) => ranges[0]!.length)
      // Opens the session now, so that the later request takes no time.
      yield* watching.run(Lock.write("other").withLock(Effect.void))
      const { release } = yield* there(hold(lock))
      const order: Array<string> = []
      const full = yield* Latch.make()
      const many = Effect.gen(function* () {
        const own = yield* Lock.read("r").scoped
        for (let i = 0; i < 20; i++) yield* (kind === "an upgrade" ? Lock.write(`${i}`) : lock).scoped
        yield* Effect.andThen(full.open, Effect.sleep(100))
        yield* kind === "an upgrade" ? own.upgrade({ write: ["r"] }) : lock.scoped
        order.push("first")
      })
      const first = yield* Effect.forkChild(here(Effect.scoped(many)))
      const before = yield* Effect.andThen(full.await, Effect.delay(length, 50))
      while ((yield* length) === before) yield* Effect.sleep(0.1)
      const second = yield* Effect.forkChild(watching.run(lock.withLock(Effect.sync(() => order.push("second")))))
      yield* Effect.delay(release, 1000)
      yield* Fiber.joinAll([first, second])
      expect(order).toEqual(["first", "second"])
    })
  )

  it("a waiter gets the permit of a dead holder", () =>
    run(function* () {
      const server = MemoryBackend.make()
      let isDead = false
      const commit: Service["commit"] = (requests) =>
        isDead ? Effect.fail(unavailable("dead")) : server.commit(requests)
      const [here, there] = [yield* open(server), yield* open({ ...server, commit })]
      yield* here(holdAll(semaphoreOf(100).take(), 99))
      yield* there(hold(semaphoreOf(100).take()))
      isDead = true
      yield* here(Effect.timeout(hold(semaphoreOf(100).take()), "10 minutes"))
      isDead = false
    }))

  it("a waiter survives a broken stream of changes", () =>
    run(function* () {
      const server = MemoryBackend.make()
      let failures = 0
      const changes: Service["changes"] = (request) =>
        failures-- > 0 ? Stream.fail(unavailable("cut")) : server.changes(request)
      const here = yield* open({ ...server, changes })
      const holds = yield* here(holdAll(semaphoreOf(100).take(), 100))
      failures = 1
      const waiter = yield* Effect.forkChild(here(hold(semaphoreOf(100).take())))
      yield* Effect.sleep(1000)
      expect([waiter.pollUnsafe(), failures < 1]).toEqual([undefined, true])
      yield* holds[50]!.release
      yield* Fiber.join(waiter)
    }))

  it("a mode sees each change of the holders in another process", () =>
    run(function* () {
      const server = MemoryBackend.make()
      const [here, there] = [yield* open(server), yield* open(server)]
      const { release: leave } = yield* there(hold(room.lock("teacher")))
      const holds = yield* here(holdAll(room.lock("pupil"), 59))
      yield* there(hold(room.lock("pupil")))
      expect(yield* here(isFree(room.lock("pupil")))).toBe(false)
      yield* holds[30]!.release
      expect(yield* here(isFree(room.lock("pupil")))).toBe(true)
      yield* leave
      expect(yield* here(isFree(room.lock("pupil")))).toBe(false)
    }))

  it.each(["a semaphore", "a mode"])("random takes of %s in three processes never hold too much, and all end", (kind) =>
    run(function* () {
      const [server, prng, permits] = [MemoryBackend.make(), new Prng(1), 120]
      const processes = yield* Effect.replicateEffect(open(server), 3)
      const modes = Coordination.modes("m", { use: (holds, weight) => holds.weight("use") + weight <= permits })
      let [taken, most] = [0, 0]
      const take = (i: number): Step => {
        const weight = 1 + Number(prng.chance(0.2))
        const lock = kind === "a mode" ? modes.lock("use", { weight }) : semaphoreOf(permits).take(weight)
        const work = Effect.acquireUseRelease(
          Effect.sync(() => (most = Math.max(most, (taken += weight)))),
          () => Effect.sleep(200 + prng.below(800)),
          () => Effect.sync(() => (taken -= weight))
        )
        const step: Step = prng.chance(0.1) ? lock.withLockIfFree(work) : lock.withLock(work)
        return Effect.delay(
          processes[i % 3]!(prng.chance(0.1) ? Effect.timeoutOption(step, prng.below(300)) : step),
          3 * i
        )
      }
      yield* Effect.timeout(
        Effect.all(
          Array.from({ length: 250 }, (_, i) => take(i)),
          { concurrency: "unbounded" }
        ),
        "1 minute"
      )
      expect(most).toBe(permits)
    })
  )
})
