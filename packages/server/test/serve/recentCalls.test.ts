/** The memory of calls that a server keeps for data in its own memory. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import { identity } from "effect/Function"
import * as Fiber from "effect/Fiber"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { make as storeError, type StoreError, Unavailable } from "@weft/domain/StoreError"
import { administrator, Caller } from "../../src/auth/Caller.ts"
import { deduplicationMillis } from "../../src/protocol/calls/callId.ts"
import { RecentCalls } from "../../src/serve/calls/RecentCalls.ts"

const run = <A, E>(test: Effect.Effect<A, E>) => Effect.runPromise(Effect.provideService(test, Caller, administrator))

const idOf = (series: string, sequence = 1) => ({ series, sequence })

it("of two copies that wait for the end of the first one, only one takes effect", async () => {
  const calls = new RecentCalls()
  let results = 0
  await Effect.gen(function* () {
    const end = yield* Deferred.make<void>()
    const failed = Effect.andThen(Deferred.await(end), storeError(new Unavailable({ message: "no response" })))
    const first = yield* Effect.forkChild(calls.once(idOf("a"), () => Effect.uninterruptible(failed)))
    yield* Effect.yieldNow
    const again = calls.once(idOf("a"), (done) => Effect.map(Effect.sleep(1), () => done(++results)))
    const copies = yield* Effect.forEach([1, 2], () => Effect.forkChild(again))
    yield* Effect.yieldNow
    yield* Deferred.succeed(end, undefined)
    yield* Fiber.await(first)
    yield* Effect.forEach(copies, Fiber.await)
  }).pipe(run)
  expect(results).toBe(1)
})

it("forgets calls that ended without a result, after the time in which they may be retried", async () => {
  const calls = new RecentCalls()
  await Effect.gen(function* () {
    const waiting = yield* Effect.forkChild(calls.once(idOf("left"), () => Effect.never))
    yield* Effect.yieldNow
    expect(calls.size).toBe(1)
    yield* Fiber.interrupt(waiting)
    yield* TestClock.adjust(deduplicationMillis + 1)
    for (let i = 0; i < 2_000; i++) yield* calls.once(idOf(String(i)), (done) => Effect.sync(() => done(i)))
  }).pipe(Effect.provide(TestClock.layer()), run)
  expect(calls.size).toBe(2_000)
})

it("what a call took can be requeued again after a failure", async () => {
  const calls = new RecentCalls()
  let attempts = 0
  const undo = Effect.suspend(() =>
    ++attempts === 1 ? Effect.fail(storeError(new Unavailable({ message: "no response" }))) : Effect.void
  )
  await Effect.gen(function* () {
    yield* Effect.forkChild(calls.once(idOf("a"), (done) => Effect.sync(() => done(1, undo))))
    yield* Effect.yieldNow
    // It needs what `undo` needs: nothing.
    const requeue = calls.requeue(idOf("a"), identity) as Effect.Effect<void, StoreError>
    yield* Effect.flip(requeue)
    yield* requeue
    yield* requeue
  }).pipe(run)
  expect(attempts).toBe(2)
})

it("refuses the copy of a call that it has forgotten", () =>
  Effect.gen(function* () {
    const calls = new RecentCalls()
    const copy = calls.once({ ...idOf("asleep"), atMillis: 0 }, (done) => Effect.sync(() => done("ran")))
    yield* copy
    yield* TestClock.adjust(deduplicationMillis + 1)
    for (let i = 0; i < 2_000; i++) yield* calls.once(idOf(String(i)), (done) => Effect.sync(() => done(i)))
    expect((yield* Effect.flip(copy))._tag).toBe("@weft/ClockSkew")
  }).pipe(Effect.provide(TestClock.layer()), run))
