/**
 * In memory and on a file, requests for a write lock queue within their process: a writer sleeps until its session's
 * previous writer of the same path has left, instead of waiting in the store.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Exit, Fiber, Latch, Scope } from "effect"
import type { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { addLocalWriter, hasLocalWriter } from "../../../src/data/locks/internal/localWaiters.ts"
import { endSession } from "../../../src/data/sessions/afterSession.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { DCounter, Lock, Store } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"

type Service = Backend["Service"]
type Test = Effect.Effect<void, unknown, Store | Scope.Scope>

const withReach = (reach: "host" | "network"): Service => {
  const { capabilities, sync: _, ...rest } = MemoryBackend.make()
  return { ...rest, capabilities: { ...capabilities, reach } }
}

const simulated = (backend: Service, test: Test) =>
  new Sim({ seed: 1, taskDuration: 0.0001 }).run(
    Effect.scoped(Effect.flatMap(FarStore.openProcess(backend), ({ run }) => run(Effect.scoped(test))))
  )

/** Far shorter than the time between two heartbeats. */
const settle = Effect.sleep(10)
const start = <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.tap(Effect.forkScoped(self), settle)

const tree = Lock.make("desk")
const writer = tree.write("/a")
const write = writer.withLock(Effect.void)
const waitingInStore = Effect.map(Store, ({ engine }) => engine.waiters.size)

const hold = Effect.fnUntraced(function* (lock: typeof writer) {
  const scope = yield* Scope.fork(yield* Effect.scope)
  const held = yield* Scope.provide(lock.scoped, scope)
  return { held, release: Effect.andThen(Scope.close(scope, Exit.void), settle) }
})

const removeSession = Effect.flatMap(Sessions.current(Store), ({ id }) => endSession(Store, id))

const tests: Record<string, Test> = {
  "writers are granted in order, with three attempts each, and the store wakes no waiter": Effect.gen(function* () {
    const { stats, waiters } = (yield* Store).engine
    const { release } = yield* hold(writer)
    // The first waiter also reserves a part of `maxWaiters`.
    yield* start(write)
    const before = stats.attempts
    const tokens: Array<number> = []
    // Each has a handle of its own.
    for (let i = 0; i < 16; i++)
      yield* start(Effect.scoped(Effect.map(Lock.make("desk").write("/a").scoped, ({ token }) => (tokens[i] = token))))
    assert.strictEqual(stats.attempts - before, 16)
    yield* release
    assert.strictEqual(stats.attempts - before, 3 * 16 + 3)
    assert.strictEqual(waiters.wakeUps, 0)
    for (let i = 1; i < 16; i++) assert.isAbove(tokens[i]!, tokens[i - 1]!)
  }),

  "a writer sleeps behind any local writer that shares a path, even from withLockIfFree": Effect.gen(function* () {
    yield* start(tree.write("/x", "/a").withLockIfFree(Effect.never))
    yield* start(tree.write("/y", "/a").withLock(Effect.void))
    assert.strictEqual(yield* waitingInStore, 0)
    for (const other of [tree.write("/b"), Lock.make("other").write("/a")])
      assert.deepStrictEqual((yield* start(other.withLock(Effect.void))).pollUnsafe(), Exit.void)
  }),

  "if a sleeping writer is interrupted, the next writer waits in the store": Effect.gen(function* () {
    const { release } = yield* hold(writer)
    const [cancelled, next] = [yield* start(write), yield* start(write), yield* start(write)]
    yield* Effect.andThen(Fiber.interrupt(cancelled), settle)
    assert.strictEqual(yield* waitingInStore, 1)
    yield* release
    assert.deepStrictEqual(next.pollUnsafe(), Exit.void)
  }),

  "a sleeping writer times out": Effect.gen(function* () {
    yield* hold(writer)
    const late = yield* start(Effect.flip(tree.request({ write: ["/a"] }, { timeout: 1 }).withLock(Effect.void)))
    assert.isDefined(late.pollUnsafe())
    assert.strictEqual((yield* Fiber.join(late)).reason._tag, "LockTimeout")
  }),

  "a downgrade wakes the next writers, and only those on freed paths get the lock": Effect.gen(function* () {
    const { held, release } = yield* hold(tree.write("/a", "/b"))
    const [blocked, freed] = [yield* start(write), yield* start(tree.write("/b").withLock(Effect.void))]
    yield* Effect.andThen(held.downgrade({ read: ["/a"] }), settle)
    assert.deepStrictEqual([blocked.pollUnsafe(), freed.pollUnsafe()], [undefined, Exit.void])
    yield* release
    assert.deepStrictEqual(blocked.pollUnsafe(), Exit.void)
  }),

  "a woken writer waits for earlier readers, and later readers don't wake it again": Effect.gen(function* () {
    const { waiters } = (yield* Store).engine
    for (const path of ["/", "/a", "/a/b"]) {
      const { release } = yield* hold(writer)
      const done = Latch.makeUnsafe()
      yield* start(tree.read(path).withLock(done.await))
      const next = yield* start(write)
      yield* release
      const { wakeUps } = waiters
      yield* start(tree.read("/").withLock(Effect.void))
      assert.deepStrictEqual([next.pollUnsafe(), waiters.wakeUps], [undefined, wakeUps])
      yield* Effect.andThen(done.open, settle)
      assert.deepStrictEqual(next.pollUnsafe(), Exit.void)
    }
  }),

  "if a heartbeat finds the session removed, the next writer queues again": Effect.gen(function* () {
    yield* hold(writer)
    const next = yield* start(write)
    yield* Effect.andThen(removeSession, Effect.sleep("3 seconds"))
    assert.deepStrictEqual(next.pollUnsafe(), Exit.void)
  }),

  "if the holder finds its lock lost, the next writer wakes and fails with LockLost": Effect.gen(function* () {
    const { held } = yield* hold(writer)
    const next = yield* start(Effect.flip(write))
    yield* removeSession
    yield* start(Effect.flip(held.guard(DCounter.make("count").add(1))))
    assert.isDefined(next.pollUnsafe())
    assert.strictEqual((yield* Fiber.join(next)).reason._tag, "LockLost")
  })
}

describe.each([
  ["in memory", () => MemoryBackend.make()],
  ["on this host", () => withReach("host")]
])("%s", (_, backend) => {
  for (const [name, test] of Object.entries(tests)) it(name, () => simulated(backend(), test))
})

it("over a network, each writer waits in the store", () =>
  simulated(
    withReach("network"),
    Effect.gen(function* () {
      yield* hold(writer)
      yield* Effect.replicateEffect(start(write), 3)
      assert.strictEqual(yield* waitingInStore, 3)
    })
  ))

it.effect("writers that wake each other in turn let other fibers run", () =>
  Effect.gen(function* () {
    let holds = 0
    const loop = Effect.replicateEffect(Effect.scoped(Effect.map(writer.scoped, () => holds++)), 100)
    const fork = Effect.forkChild(loop, { startImmediately: true })
    yield* Effect.scoped(Effect.all([writer.scoped, fork, fork, fork]))
    while (holds < 300) {
      const before = holds
      yield* Effect.yieldNow
      assert.isBelow(holds - before, 150)
    }
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a writer never sleeps behind a writer with a later stamp that joined the local queue first", () =>
  Effect.gen(function* () {
    const session = yield* Sessions.current(Store)
    addLocalWriter(session, ["queue"], "2")
    assert.isUndefined(addLocalWriter(session, ["queue"], "1").untilNear())
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("10,000 queued writers wake without a deep stack, and leave nothing behind", () =>
  Effect.gen(function* () {
    const session = yield* Sessions.current(Store)
    const line = Array.from({ length: 10_000 }, (_, i) => addLocalWriter(session, ["queue"], `${10_000 + i}`))
    const fibers = yield* Effect.forEach(line.slice(1), (each) =>
      Effect.forkChild(
        Effect.map(each.untilNear(session)!, () => each.leave()),
        { startImmediately: true }
      )
    )
    line[0]!.leave()
    yield* Fiber.joinAll(fibers)
    assert.isFalse(hasLocalWriter(session, ["queue"]))
  }).pipe(Effect.provide(Store.layerMemory))
)
