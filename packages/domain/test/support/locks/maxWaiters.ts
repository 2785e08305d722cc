/**
 * Tests `maxWaiters`, the limit on requests that wait for locks. All processes of a store share it. Requests of a
 * removed session no longer count.
 */
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { assert, describe, it } from "@effect/vitest"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import * as Cells from "../../../src/core/locks/WaiterQuotaCells.ts"
import { toCounter } from "../../../src/core/values/Value.ts"
import type * as Lock from "../../../src/data/locks/LockTree.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { type DeadSessionOptions, sessionId, removeSession } from "./deadSessions.ts"

/** An exclusive lock, and the number of requests for it. */
export interface LimitedLock {
  readonly lock: Lock.AnyLock<Store>
  readonly requests: Effect.Effect<number, StoreError, Store>
}

type Process = Context.Context<Store>

/** Time limit for what must happen, in milliseconds. */
const maxWaitMillis = 20_000

/** Returns how many waiting requests the processes have reserved in all. Each process reserves a share of the limit. */
const countReserved = Operation.make(Store, "reserved", (tx) =>
  tx
    .range({ start: Cells.root, end: prefixEnd(Cells.root) })
    .reduce((sum, { value }) => sum + (toCounter(value) ?? 0), 0)
)

const limitOf = (error: { readonly reason: { readonly _tag: string } }): string =>
  error.reason._tag === "Overloaded" && "limit" in error.reason ? String(error.reason.limit) : error.reason._tag

const makeHelpers = (limited: LimitedLock, observer: Process) => {
  const { lock, requests } = limited
  const awaitRequests = (count: number) =>
    Effect.gen(function* () {
      const look = Effect.provideContext(requests, observer)
      for (let waited = 0; waited < maxWaitMillis && (yield* look) !== count; waited += 2) yield* Effect.sleep(2)
      assert.strictEqual(yield* look, count)
    })
  const request = (process: Process, self: Effect.Effect<unknown> = Effect.void) =>
    Effect.forkChild(Effect.provideContext(lock.withLock(self), process))
  const checkRefused = (process: Process) =>
    Effect.map(Effect.flip(Effect.provideContext(lock.withLock(Effect.void), process)), (error) => {
      assert.strictEqual(limitOf(error), "maxWaiters")
      assert.match(error.message, /maxWaiters is/)
    })
  /**
   * Makes requests from the given processes, round-robin, of which `refusedCount` must be refused. Returns those that wait.
   */
  const requestMany = (requestCount: number, refusedCount: number, ...senders: ReadonlyArray<Process>) =>
    Effect.gen(function* () {
      const fibers: Array<Fiber.Fiber<unknown, Lock.LockError | StoreError>> = []
      for (let i = 0; i < requestCount; i++) fibers.push(yield* request(senders[i % senders.length]!))
      const waiting = () => fibers.filter((fiber) => fiber.pollUnsafe() === undefined)
      const maxWaiting = requestCount - refusedCount
      for (let waited = 0; waited < maxWaitMillis && waiting().length > maxWaiting; waited += 2) yield* Effect.sleep(2)
      yield* awaitRequests(1 + maxWaiting)
      for (const fiber of fibers.filter((fiber) => fiber.pollUnsafe() !== undefined)) {
        assert.strictEqual(limitOf(yield* Effect.flip(Fiber.join(fiber))), "maxWaiters")
      }
      return waiting()
    })
  /** Waits until the processes have reserved this many in total. */
  const awaitReserved = (count: number) =>
    Effect.gen(function* () {
      const look = Effect.provideContext(countReserved, observer)
      for (let waited = 0; waited < maxWaitMillis && (yield* look) !== count; waited += 10) yield* Effect.sleep(10)
      assert.strictEqual(yield* look, count)
    })
  return { awaitReserved, request, requestMany, checkRefused, awaitRequests }
}

/** Registers the tests with vitest. `makeLock` makes a lock with a limit, which is the same one for all processes. */
export const maxWaitersTests = (
  name: string,
  { processes }: DeadSessionOptions,
  makeLock: (name: string, maxWaiters: number) => LimitedLock
): void => {
  describe(`maxWaiters of ${name}, over all processes`, () => {
    it.live("requests above the limit are refused by every process, and earlier ones are served", () =>
      Effect.scoped(
        Effect.gen(function* () {
          const [a, b] = yield* processes
          const { awaitReserved, request, requestMany, checkRefused, awaitRequests } = makeHelpers(
            makeLock("limit", 3),
            a
          )
          const gate = yield* Deferred.make<void>()
          const holder = yield* request(a, Deferred.await(gate))
          yield* awaitRequests(1)
          const waiters = [...(yield* requestMany(5, 2, a, b))]
          yield* checkRefused(a)
          yield* checkRefused(b)
          yield* awaitRequests(4)
          // A share that one process no longer needs goes to others after a while.
          yield* Fiber.interrupt(waiters.pop()!)
          yield* awaitReserved(2)
          waiters.push(yield* request(a))
          yield* awaitReserved(3)
          yield* awaitRequests(4)
          yield* checkRefused(b)
          yield* Deferred.succeed(gate, undefined)
          yield* Effect.forEach([holder, ...waiters], Fiber.join)
          yield* awaitRequests(0)
        })
      )
    )

    it.live("the share of a removed session goes to the other processes", () =>
      Effect.scoped(
        Effect.gen(function* () {
          const [a, b] = yield* processes
          const { request, requestMany, checkRefused, awaitRequests } = makeHelpers(makeLock("death", 2), b)
          const gate = yield* Deferred.make<void>()
          const holder = yield* request(b, Deferred.await(gate))
          yield* awaitRequests(1)
          const dead = yield* requestMany(3, 1, a)
          yield* checkRefused(b)
          const sid = yield* Effect.provideContext(sessionId, a)
          assert.isTrue(yield* Effect.provideContext(removeSession(sid), b))
          const waiters = yield* requestMany(3, 1, b)
          yield* checkRefused(b)
          for (const fiber of dead) assert.include(String(yield* Fiber.await(fiber)), "LockLost")
          yield* Deferred.succeed(gate, undefined)
          yield* Effect.forEach([holder, ...waiters], Fiber.join)
        })
      )
    )

    it.live("of many simultaneous requests in two processes, exactly maxWaiters wait", () =>
      Effect.scoped(
        Effect.gen(function* () {
          const [a, b] = yield* processes
          const { request, requestMany, awaitRequests } = makeHelpers(makeLock("storm", 5), a)
          const gate = yield* Deferred.make<void>()
          const holder = yield* request(a, Deferred.await(gate))
          yield* awaitRequests(1)
          const waiters = yield* requestMany(24, 19, a, b)
          assert.strictEqual(waiters.length, 5)
          yield* Deferred.succeed(gate, undefined)
          yield* Effect.forEach(waiters, Fiber.join)
          yield* Fiber.join(holder)
        })
      )
    )
  })
}
