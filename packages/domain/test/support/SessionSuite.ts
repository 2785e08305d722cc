/**
 * Tests sessions on a store of your choice. A session shows other processes that its process is alive, and lists what
 * they must clean up if it dies. The tests cover heartbeats, removal and cleanup of dead sessions, and session names.
 * Two engines in this process stand for two processes:
 *
 * ```ts
 * SessionSuite.suite("mine", { processes: Effect.all([Layer.build(first), Layer.build(second)]) })
 * ```
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Random from "effect/Random"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import { assert, describe, it } from "@effect/vitest"
import * as DQueue from "../../src/data/collections/queue/DQueue.ts"
import { encode, encodePart } from "../../src/core/keys/KeyCodec.ts"
import * as SessionCells from "../../src/core/sessions/SessionCells.ts"
import * as sessionOps from "../../src/data/sessions/sessionOps.ts"
import * as Sessions from "../../src/data/sessions/Sessions.ts"
import { Store } from "../../src/stm/store/Store.ts"
import type { TxView } from "../../src/stm/kernel/TxView.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { atEveryMoment } from "./internal/Interruptions.ts"
import { inSimulatedTime } from "./sessions/simulatedTime.ts"
import { until } from "./until.ts"

type Process = Context.Context<Store>

export interface Options {
  /** Two engines, as of two processes, on one store of its own. */
  readonly processes: Effect.Effect<readonly [Process, Process], unknown, Scope.Scope>
}

const operation = <A>(run: (tx: TxView) => A) => Operation.make(Store, "suite", run)
const sessionExists = (sid: string) => operation((tx) => sessionOps.exists(tx, sid))
const heartbeatsOf = (sid: string) =>
  operation((tx) => {
    const value = tx.get(SessionCells.heartbeatKey(sid))
    return value === undefined ? -1 : SessionCells.heartbeatOf(value)
  })

/** The key of a cell that is deleted when its session ends. */
const cleanupKey = (name: string) => encode([null, "suite", name])
const addCleanup = (sid: string, name: string) =>
  operation((tx) => {
    tx.set(cleanupKey(name), SessionCells.heartbeatValue(1))
    const cleanup = SessionCells.cleanupValue({ kind: "remove", keys: [cleanupKey(name)] })
    tx.set(SessionCells.cleanupPrefix(sid) + encodePart(name), cleanup)
  })
const awaitsCleanup = (name: string) => operation((tx) => tx.get(cleanupKey(name)) !== undefined)

/** Removes a session, as an observer does after a lease without a heartbeat. */
const removeSession = (sid: string) =>
  Effect.flatMap(heartbeatsOf(sid), (heartbeat) => Sessions.remove(Store, sid, heartbeat))

const makeTestHelpers = ({ processes }: Options) => {
  type Body = (a: Process, b: Process) => Effect.Effect<void, unknown, Scope.Scope>
  const test = (title: string, body: Body) =>
    it.live(title, () => Effect.scoped(Effect.flatMap(processes, ([a, b]) => body(a, b))), 180_000)
  /** A test in which sessions send heartbeats, and end without them. */
  const timedTest = (title: string, body: Body) => test(title, (a, b) => inSimulatedTime([a, b], body(a, b)))
  const inProcess =
    (process: Process) =>
    <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, Exclude<R, Store>> =>
      Effect.provideContext(self, process) as Effect.Effect<A, E, Exclude<R, Store>>

  return { test, timedTest, inProcess }
}

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options): void => {
  describe(name, () => {
    livingSessionTests(options)
    deadSessionTests(options)
    nameTests(options)
  })
}

const livingSessionTests = (options: Options): void => {
  const { inProcess, test, timedTest } = makeTestHelpers(options)

  timedTest("a session with heartbeats is kept, however many leases others observe it", (a, b) =>
    Effect.gen(function* () {
      const session = yield* inProcess(a)(Sessions.make())
      yield* inProcess(b)(Sessions.make())
      // A lease lasts four heartbeats.
      yield* until(Effect.map(inProcess(b)(heartbeatsOf(session.id)), (heartbeats) => heartbeats >= 12))
      assert.isFalse(session.isLost())
      assert.isTrue(yield* inProcess(b)(sessionExists(session.id)))
    })
  )

  timedTest("a session is kept by processes with a shorter lease", (a, b) =>
    Effect.gen(function* () {
      const session = yield* inProcess(a)(Sessions.make({ lease: "5 minutes" }))
      yield* inProcess(b)(Sessions.make())
      yield* Effect.sleep("1 minute")
      assert.isTrue(yield* inProcess(b)(sessionExists(session.id)))
    })
  )

  timedTest("a session without heartbeats is removed by any process that has one, and its cleanup runs", (a, b) =>
    Effect.gen(function* () {
      // A process that died: its cells exist, but it sends no heartbeats.
      yield* inProcess(a)(operation((tx) => sessionOps.open(tx, "dead")))
      for (let i = 0; i < 70; i++) yield* inProcess(a)(addCleanup("dead", `d${i}`))
      const living = yield* inProcess(b)(Sessions.make())
      yield* inProcess(a)(addCleanup(living.id, "living"))
      yield* until(Effect.map(inProcess(a)(sessionExists("dead")), (is) => !is))
      for (let i = 0; i < 70; i++) yield* until(Effect.map(inProcess(a)(awaitsCleanup(`d${i}`)), (is) => !is))
      assert.isTrue(yield* inProcess(a)(awaitsCleanup("living")))
      assert.isFalse(living.isLost())
    })
  )

  timedTest("if a process dies before it has run a cleanup, another process runs it", (a, b) =>
    Effect.gen(function* () {
      yield* inProcess(a)(addCleanup("long gone", "left"))
      yield* inProcess(b)(Sessions.make())
      yield* until(Effect.map(inProcess(a)(awaitsCleanup("left")), (is) => !is))
    })
  )

  test("a closed session leaves nothing behind and does not affect others", (a, b) =>
    Effect.gen(function* () {
      const scope = yield* Scope.make()
      const closed = yield* inProcess(a)(Scope.provide(Sessions.make(), scope))
      const kept = yield* inProcess(a)(Sessions.make())
      yield* inProcess(a)(Effect.andThen(addCleanup(closed.id, "closed"), addCleanup(kept.id, "kept")))
      yield* Scope.close(scope, Exit.void)
      assert.isTrue(closed.isLost())
      assert.isFalse(yield* inProcess(b)(sessionExists(closed.id)))
      assert.isFalse(yield* inProcess(b)(awaitsCleanup("closed")))
      assert.isTrue(yield* inProcess(b)(sessionExists(kept.id)))
      assert.isTrue(yield* inProcess(b)(awaitsCleanup("kept")))
    }))
}

const deadSessionTests = (options: Options): void => {
  const { inProcess, test, timedTest } = makeTestHelpers(options)

  test("a session that sends a heartbeat just before its removal is kept", (a, b) =>
    Effect.gen(function* () {
      const session = yield* inProcess(a)(Sessions.make({ lease: "1 hour" }))
      assert.isTrue(yield* inProcess(a)(operation((tx) => sessionOps.heartbeat(tx, session.id, 1))))
      assert.isFalse(yield* inProcess(b)(Sessions.remove(Store, session.id, 0)))
      assert.isTrue(yield* inProcess(b)(sessionExists(session.id)))
      assert.isTrue(yield* inProcess(b)(Sessions.remove(Store, session.id, 1)))
      assert.isFalse(yield* inProcess(b)(Sessions.remove(Store, session.id, 1)))
    }))

  timedTest("the loss of a session interrupts the work under it, with the reason, and no other work", (a, b) =>
    Effect.gen(function* () {
      const [lost, kept] = yield* inProcess(a)(Effect.all([Sessions.make(), Sessions.make()]))
      let interrupted = 0
      const work = Effect.onInterrupt(Effect.never, () => Effect.sync(() => void interrupted++))
      const workOfLost = yield* Effect.forkChild(Effect.flip(lost.guard(work)))
      const workOfKept = yield* Effect.forkChild(kept.guard(work))
      yield* until(inProcess(b)(removeSession(lost.id)))
      assert.strictEqual((yield* Fiber.join(workOfLost))._tag, "SessionLost")
      assert.strictEqual(interrupted, 1)
      assert.isTrue(lost.isLost())
      assert.isFalse(kept.isLost())
      assert.isUndefined(workOfKept.pollUnsafe())
      // A late heartbeat does not bring it back.
      assert.isFalse(yield* inProcess(a)(operation((tx) => sessionOps.heartbeat(tx, lost.id, 99))))
      assert.isFalse(yield* inProcess(b)(sessionExists(lost.id)))
    })
  )

  test("a process that has lost its session opens a new one", (a, b) =>
    Effect.gen(function* () {
      const first = yield* inProcess(a)(Sessions.current(Store))
      yield* until(inProcess(b)(removeSession(first.id)))
      yield* inProcess(a)(Sessions.renew(Store, first))
      const second = yield* inProcess(a)(Sessions.current(Store))
      assert.notStrictEqual(second.id, first.id)
      assert.isTrue(yield* inProcess(b)(sessionExists(second.id)))
    }))

  timedTest("all takers of a process that has lost its session share one new session", (a, b) =>
    Effect.gen(function* () {
      const queues = Array.from({ length: 4 }, (_, i) => DQueue.make(`lost${i}`, { value: Schema.Int }))
      const deliveriesOf = (queue: DQueue.DQueue<number>) =>
        queue.process((_, { deliveries }) => Effect.succeed(deliveries))
      const first = yield* inProcess(a)(Sessions.current(Store))
      const taking = yield* Effect.forkChild(
        inProcess(a)(Effect.forEach(queues, deliveriesOf, { concurrency: "unbounded" }))
      )
      // They should wait when the session ends.
      yield* Effect.sleep("5 seconds")
      yield* until(inProcess(b)(removeSession(first.id)))
      yield* until(() => first.isLost())
      yield* Effect.sleep("5 seconds")
      for (const queue of queues) yield* inProcess(b)(queue.offer(1))
      // An item that was taken under a session that then ended would be delivered again.
      assert.deepStrictEqual(yield* Fiber.join(taking), [1, 1, 1, 1])
    })
  )
}

const nameTests = (options: Options): void => {
  const { inProcess, test } = makeTestHelpers(options)

  test("a process has one shared session by default, and more on request", (a, b) =>
    Effect.gen(function* () {
      const requests = Array.from({ length: 20 }, () => Sessions.current(Store))
      const shared = yield* inProcess(a)(Effect.all(requests, { concurrency: "unbounded" }))
      assert.strictEqual(new Set(shared.map(({ id }) => id)).size, 1)
      const sessionOfB = yield* inProcess(b)(Sessions.current(Store))
      const furtherSessions = yield* inProcess(a)(Effect.all([Sessions.make(), Sessions.make()]))
      assert.strictEqual(new Set([shared[0]!, sessionOfB, ...furtherSessions].map(({ id }) => id)).size, 4)
    }))

  test("if the first fiber that needs a session is interrupted at any moment, others still get it", (a) =>
    Effect.gen(function* () {
      const interruptions = yield* atEveryMoment((forkInterrupted) =>
        Effect.gen(function* () {
          const first = yield* forkInterrupted(inProcess(a)(Sessions.current(Store)))
          const other = yield* inProcess(a)(Sessions.current(Store))
          yield* Fiber.await(first)
          assert.isFalse(other.isLost())
          yield* inProcess(a)(Sessions.renew(Store, other))
        })
      )
      assert.isAbove(interruptions, 2)
    }))

  it.live("session names differ, even between processes with the same random seed", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const [a, b] = yield* Random.withSeed(options.processes, "one")
        const make = Random.withSeed(Sessions.make(), "one")
        const [first, second] = [yield* inProcess(a)(make), yield* inProcess(b)(make)]
        assert.notStrictEqual(first.id, second.id)
        assert.notStrictEqual(Context.get(a, Store).engine.clientId, Context.get(b, Store).engine.clientId)
      })
    )
  )
}
