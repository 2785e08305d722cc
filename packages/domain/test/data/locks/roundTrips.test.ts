/** How many round trips the caller of a lock waits for. In simulated time, where a round trip takes 2 ms. */
import * as Clock from "effect/Clock"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import { lockRequests } from "../../../src/admin/inspect/processes.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DMap, Lock, Store } from "../../../src/index.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore, openWatched } from "../../stm/verify/support/farStore.ts"

const balances = DMap.make("balances", { key: Schema.Int, value: Schema.Int })
const accounts = Lock.make("accounts")
const lockOf = (id: number) => accounts.write(`/accounts/${id}`)
const deposit = (id: number) => lockOf(id).withLock(balances.modify(id, (balance) => balance + 1))

const roundTripsOf = <A, E, R>(self: Effect.Effect<A, E, R>) =>
  Effect.gen(function* () {
    const start = yield* Clock.currentTimeMillis
    yield* self
    return Math.round(((yield* Clock.currentTimeMillis) - start) / 2)
  })

/** Two processes whose sessions are open. */
const twoProcesses = Effect.gen(function* () {
  const open = farStore()
  const [one, other] = [yield* open({ hasCache: true }), yield* open({ hasCache: true })]
  yield* other.run(balances.setMany([0, 1, 2, 3].map((id) => [id, 0])))
  for (const { run } of [one, other, one]) yield* Effect.delay(run(deposit(0)), 10)
  yield* Effect.sleep(10)
  return [one.run, other.run] as const
})

const simulated = <A, E>(self: Effect.Effect<A, E, Scope.Scope>) =>
  new Sim({ taskDuration: 0.001 }).run(Effect.scoped(self))

it("a free lock around a get and a set takes three round trips, or two if the value is in the cache", () =>
  simulated(
    Effect.gen(function* () {
      const [one, other] = yield* twoProcesses
      expect(yield* one(roundTripsOf(deposit(1)))).toBe(3)
      yield* Effect.sleep(10)
      yield* other(deposit(2))
      yield* Effect.sleep(10)
      expect(yield* one(roundTripsOf(deposit(2)))).toBe(2)
      yield* Effect.sleep(10)
      expect(yield* one(roundTripsOf(lockOf(3).withLockIfFree(Effect.void)))).toBe(1)
    })
  ))

it("a free lock is one commit to take and one to release, even without a read cache", () =>
  simulated(
    Effect.gen(function* () {
      const { calls, run } = yield* openWatched(MemoryBackend.make())
      yield* run(Sessions.current(Store))
      const lock = accounts.write("/all")
      for (const use of [lock.withLock(Effect.void), lock.withLockIfFree(Effect.void), Effect.scoped(lock.scoped)]) {
        calls.length = 0
        yield* run(Effect.asVoid<unknown, unknown, Store>(use))
        yield* Effect.sleep(10)
        expect(calls).toEqual(["Append Append Append", "Delete Delete Delete"])
      }
    })
  ))

it("a lock is not granted to a session that another process has removed unnoticed", () =>
  simulated(
    Effect.gen(function* () {
      const [one, other] = yield* twoProcesses
      const removed = yield* one(Sessions.current(Store))
      yield* other(Sessions.remove(Store, removed.id, 0))
      const holder = yield* one(lockOf(1).withLock(Sessions.current(Store)))
      expect(holder.id).not.toBe(removed.id)
    })
  ))

it("a process sees its own release immediately, and others see it when its scope has closed", () =>
  simulated(
    Effect.gen(function* () {
      const [one, other] = yield* twoProcesses
      const isFree = Effect.map(lockOf(1).withLockIfFree(Effect.void), Option.isSome)
      expect(yield* one(Effect.andThen(deposit(1), isFree))).toBe(true)
      expect(yield* one(Effect.andThen(deposit(1), accounts.status))).toEqual([])
      yield* one(Effect.scoped(lockOf(1).scoped))
      expect(yield* other(isFree)).toBe(true)
    })
  ))

it("a request waits for a holder whose tickets are older than the request's base version", () =>
  simulated(
    Effect.gen(function* () {
      const [one, other] = yield* twoProcesses
      const mayEnd = yield* Deferred.make<void>()
      yield* Effect.forkScoped(other(lockOf(1).withLock(Deferred.await(mayEnd))))
      yield* Effect.sleep(10)
      // The next request begins at a version that has the holder's tickets already, so no later commit shows them.
      yield* one(deposit(2))
      yield* Effect.sleep(10)
      const waiter = yield* Effect.forkScoped(one(deposit(1)))
      yield* Effect.sleep(100)
      expect(yield* one(balances.get(1))).toEqual(Option.some(0))
      yield* Deferred.succeed(mayEnd, undefined)
      yield* Fiber.join(waiter)
      expect(yield* one(balances.get(1))).toEqual(Option.some(1))
    })
  ))

it.each([2, 200])("the status of %i locks takes two round trips, and that of all trees and semaphores three", (count) =>
  simulated(
    Effect.gen(function* () {
      const open = farStore()
      const [service, operator] = [yield* open(), yield* open()]
      for (let id = 0; id < count; id++)
        for (const lock of [lockOf(id), Lock.make(`tree ${id % 20}`).read("/")]) yield* service.run(lock.scoped)
      for (const waiter of [accounts.read("/accounts"), lockOf(count)]) {
        yield* Effect.forkScoped(service.run(waiter.withLock(Effect.void)))
        yield* Effect.sleep(100)
      }
      const status = yield* operator.run(accounts.status)
      expect(status.filter(({ state }) => state === "holds")).toHaveLength(3 * count)
      expect(status.filter(({ state }) => state === "waits").map(({ mode }) => mode)).toEqual([
        "IS",
        "IX",
        "S",
        "IX",
        "X"
      ])
      expect(yield* operator.run(roundTripsOf(accounts.status))).toBe(2)
      expect(yield* operator.run(roundTripsOf(lockRequests))).toBe(3)
    })
  )
)
