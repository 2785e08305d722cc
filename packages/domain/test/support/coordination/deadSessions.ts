/**
 * Tests what happens to locks with modes, barriers and elections when a process is considered dead and its session is
 * removed.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import { assert, describe, it } from "@effect/vitest"
import * as Coordination from "../../../src/data/coordination/Coordination.ts"
import { type DeadSessionOptions, sessionId, removeSession } from "../locks/deadSessions.ts"
import { until } from "../until.ts"

/** Registers the tests with vitest. */
export const deadSessionTests = (name: string, { processes }: DeadSessionOptions): void => {
  describe(name, () => {
    it.live("a lock with modes: the lock of a removed session is released, and its waiting request gets LockLost", () =>
      Effect.scoped(
        Effect.gen(function* () {
          const [a, b] = yield* processes
          const modes = Coordination.modes("desk", { one: (all) => all.total === 0 })
          const exclusive = { take: () => modes.lock("one") }
          const isHeld = yield* Deferred.make<void>()
          const holdForever = Effect.andThen(Deferred.succeed(isHeld, undefined), Effect.never)
          const requestsOfA = [
            yield* Effect.forkChild(Effect.provideContext(Effect.exit(exclusive.take().withLock(holdForever)), a)),
            yield* Deferred.await(isHeld).pipe(
              Effect.andThen(
                Effect.forkChild(Effect.provideContext(Effect.exit(exclusive.take().withLock(Effect.void)), a))
              )
            )
          ]
          yield* Effect.provideContext(
            until(modes.status, ({ length }) => length === 2, { maxPauses: 1_000 }),
            b
          )
          const next = yield* Effect.forkChild(Effect.provideContext(exclusive.take().withLock(Effect.succeed(7)), b))
          const session = yield* Effect.provideContext(sessionId, a)
          assert.isTrue(yield* Effect.provideContext(removeSession(session), b))
          assert.strictEqual(yield* Fiber.join(next), 7)
          // The process notices that its session is gone, and opens a new one.
          assert.strictEqual(yield* Effect.provideContext(exclusive.take().withLock(Effect.succeed(8)), b), 8)
          assert.include(String(yield* Fiber.join(requestsOfA[1]!)), "LockLost")
          yield* Fiber.interrupt(requestsOfA[0]!)
          assert.deepStrictEqual(yield* Effect.provideContext(modes.status, b), [])
        })
      )
    )

    it.live("a barrier: a removed session does not count as arrived, and its caller gets LockLost", () =>
      Effect.scoped(
        Effect.gen(function* () {
          const [a, b] = yield* processes
          const barrier = Coordination.barrier("desk", { parties: 2 })
          const callOfA = yield* Effect.forkChild(Effect.provideContext(Effect.exit(barrier.await), a))
          yield* Effect.provideContext(
            until(barrier.waiting, (count) => count === 1, { maxPauses: 1_000 }),
            b
          )
          const session = yield* Effect.provideContext(sessionId, a)
          assert.isTrue(yield* Effect.provideContext(removeSession(session), b))
          assert.include(String(yield* Fiber.join(callOfA)), "LockLost")
          assert.strictEqual(yield* Effect.provideContext(barrier.waiting, b), 0)
          const pair = Effect.all([barrier.await, barrier.await], { concurrency: 2 })
          assert.deepStrictEqual((yield* Effect.provideContext(pair, b)).map(({ index }) => index).toSorted(), [0, 1])
        })
      )
    )

    it.live("an election: the next candidate leads, with a higher token", () =>
      Effect.scoped(
        Effect.gen(function* () {
          const [a, b] = yield* processes
          const election = Coordination.election("desk")
          const elected = yield* Deferred.make<Coordination.Term>()
          const leadershipOfA = yield* Effect.forkChild(
            election
              .lead((term) => Effect.andThen(Deferred.succeed(elected, term), Effect.never), { owner: "ada" })
              .pipe(Effect.exit, Effect.provideContext(a))
          )
          const first = yield* Deferred.await(elected)
          const next = yield* Effect.forkChild(
            Effect.provideContext(
              election.lead((term) => Effect.map(election.leader, (leader) => ({ term, leader })), { owner: "bob" }),
              b
            )
          )
          const session = yield* Effect.provideContext(sessionId, a)
          assert.isTrue(yield* Effect.provideContext(removeSession(session), b))
          const { leader, term } = yield* Fiber.join(next)
          assert.strictEqual(term.leader, "bob")
          assert.isAbove(term.number, first.number)
          assert.isAbove(term.token, first.token)
          assert.deepStrictEqual(leader, Option.some(term))
          assert.deepStrictEqual(yield* Effect.provideContext(election.leader, b), Option.none())
          yield* Fiber.interrupt(leadershipOfA)
        })
      )
    )
  })
}
