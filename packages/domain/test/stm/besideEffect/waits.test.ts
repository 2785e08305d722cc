/**
 * A transaction that blocks under `Effect.timeout`, in a race, or on a condition that reads the clock. It either
 * completes or is refused with `WaitInRace`, and never hangs.
 */
import { Clock, DateTime, Deferred, Effect, Fiber, Option, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DQueue, DRef, type Store, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { defaultLifetimeMillis } from "../../../src/stm/context/lifetime.ts"
import * as FarStore from "../../support/FarStore.ts"
import * as Sim from "../../../testing/Sim.ts"

type Body = Effect.Effect<unknown, unknown, Store | Tx.Transaction>

const orders = DQueue.make("orders", { value: Schema.String })
const returns = DQueue.make("returns", { value: Schema.String })
const count = DRef.make("count", { value: Schema.Int, initial: 0 })

const refused: Record<string, Body> = {
  "a take with a time limit": Effect.timeoutOption(orders.take, 100),
  "a take in a nested transaction under Effect.timeoutOption": Effect.timeoutOption(Tx.transact(orders.take), 100),
  "a time limit in a nested transaction": Tx.transact(Effect.timeout(orders.take, 100)),
  "a time limit inside a transaction's own timeout": Tx.transactWith(Effect.timeout(orders.take, 100), {
    timeout: "1 day"
  }),
  "a take whose bailout is caught": Effect.timeout(Effect.exit(orders.take), 100),
  "a time limit whose defect is caught": Effect.exit(Effect.timeout(orders.take, 100)),
  "a time limit on a join": Effect.flatMap(Effect.forkChild(orders.take), (fiber) =>
    Effect.timeout(Fiber.join(fiber), 100)
  ),
  "a time limit on concurrent takes": Effect.timeout(Effect.all([orders.take, returns.take], { concurrency: 2 }), 100),
  "a time limit on a race of takes": Effect.timeout(Effect.race(orders.take, returns.take), 100),
  "raceFirst of two takes": Effect.raceFirst(orders.take, returns.take),
  "a race with a timer": Effect.race(orders.take, Effect.sleep("1 minute")),
  "a race that begins with the timer": Effect.race(Effect.sleep("1 minute"), orders.take),
  "a race with concurrent reads and a timer": Effect.race(
    orders.take,
    Effect.all([count.get, count.get, Effect.sleep("1 minute")], { concurrency: 2 })
  ),
  "a race with a read and a Deferred": Effect.race(
    orders.take,
    Effect.andThen(count.get, Deferred.await(Deferred.makeUnsafe()))
  )
}

/** Each body returns "tea", which the test offers to `returns` after a second. */
const accepted: Record<string, Body> = {
  "a race of takes": Effect.race(orders.take, returns.take),
  "a race with a take that was forked before": Effect.flatMap(
    Effect.forkChild(Effect.andThen(count.get, returns.take)),
    (fiber) => Effect.race(orders.take, Fiber.join(fiber))
  ),
  "a sleep after a race of takes": Effect.tap(
    Effect.race(orders.take, returns.take),
    Effect.timeout(Effect.sleep(5), 100)
  ),
  "a take after a read with a time limit": Effect.andThen(Effect.timeout(count.get, 100), returns.take),
  "a take concurrent with a call that has a time limit": Effect.zipWith(
    Effect.timeout(Effect.sleep(50), 100),
    returns.take,
    (_, item) => item,
    { concurrent: true }
  ),
  "Tx.orElse around a take with a time limit": Tx.orElse(Effect.timeout(orders.take, 100), () => Effect.succeed("tea")),
  "a take under the timeout of Tx.transactWith": Effect.orElseSucceed(
    Tx.transactWith(orders.take, { timeout: 100 }),
    () => "tea"
  ),
  "a take with a time limit in Tx.outside": Tx.outside(Effect.timeout(returns.take, "1 minute"))
}

const clocks: Record<string, Effect.Effect<number>> = {
  currentTimeMillis: Clock.currentTimeMillis,
  "DateTime.now": Effect.map(DateTime.now, DateTime.toEpochMillis),
  monotonicTimeNanos: Effect.map(Clock.monotonicTimeNanos, (nanos) => Number(nanos) / 1e6),
  "the clock in a fork": Effect.flatMap(Effect.forkChild(Clock.currentTimeMillis), Fiber.join)
}

/** A remote store whose calls read the clock. That must not count as a clock read by the body. */
const remote = () =>
  FarStore.remote(MemoryBackend.make(), { there: Effect.andThen(Clock.currentTimeMillis, Effect.sleep(1)) })

describe.each([
  ["in memory", () => MemoryBackend.make()],
  ["on a remote store", remote]
])("%s", (_, backend) => {
  const test = (name: string, steps: () => Generator<Effect.Effect<unknown, unknown, Store>, void, never>) =>
    it(name, () =>
      Sim.make().run(
        Effect.scoped(
          Effect.flatMap(FarStore.openProcess(backend()), ({ run }) =>
            run(Effect.timeout(Effect.gen(steps), "5 minutes"))
          )
        )
      )
    )

  for (const [name, body] of Object.entries(refused))
    test(`refuses ${name} immediately, and writes nothing`, function* () {
      const end = yield* Effect.exit(Effect.timeout(Tx.transact(Effect.andThen(count.set(1), body)), 90))
      expect(String(end)).toMatch(/WaitInRace.*the option `timeout`/)
      expect(yield* count.get).toBe(0)
    })

  for (const [name, body] of Object.entries(accepted))
    test(`accepts ${name}`, function* () {
      yield* Effect.forkChild(Effect.delay(returns.offer("tea"), "1 second"))
      expect(yield* Tx.transact(body)).toBe("tea")
    })

  for (const [name, now] of Object.entries(clocks))
    test(`a check on ${name} runs again every defaultLifetimeMillis`, function* () {
      const opensAt = (yield* now) + 1.5 * defaultLifetimeMillis
      const untilOpen = Effect.flatMap(now, (millis) => Tx.check(millis >= opensAt))
      expect(yield* Tx.transact(Effect.andThen(untilOpen, Tx.attempt))).toEqual({ number: 3, reason: "retry" })
    })

  test("a wait that has not read the clock never runs again", function* () {
    let runs = 0
    const body = Effect.all([Effect.sync(() => runs++), Effect.sleep(1), Effect.logDebug("waits"), orders.take])
    expect(yield* Effect.timeoutOption(Tx.transact(body), "1 minute")).toEqual(Option.none())
    expect(runs).toBe(1)
  })

  test("a branch runs again after a conflict, although the other side of its race never ends", function* () {
    const readTwice = Effect.all([count.get, Effect.delay(count.get, 100)])
    const both = Effect.all([Tx.transact(Effect.race(readTwice, Effect.never)), Effect.delay(count.set(1), 50)], {
      concurrency: 2
    })
    expect((yield* Tx.transact(both))[0]).toEqual([1, 1])
  })
})
