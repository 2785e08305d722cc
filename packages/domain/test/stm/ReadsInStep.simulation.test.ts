/**
 * `ReadsInStep`: a writer's first read waits briefly (at most `maxStepMillis`) for the commit in flight, so that the
 * writers of a process fall into step and share round trips. Read-only transactions must not wait.
 */
import { Duration, Effect, Fiber, Latch, Option, References, Schema, type Scope } from "effect"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { DMap, Tx } from "../../src/index.ts"
import { maxStepMillis } from "../../src/stm/reads/ReadsInStep.ts"
import { Prng } from "../../testing/Prng.ts"
import { Sim } from "../../testing/Sim.ts"
import { farStore } from "./verify/support/farStore.ts"

const numbers = DMap.make("numbers", { key: Schema.Int, value: Schema.Int })

/** Four callers begin at different times, and each of their transactions reads a new key. A round trip takes 2 ms. */
const withFourWriters = Effect.fnUntraced(function* (sim: Sim, syncMillis: () => number) {
  const random = new Prng(1)
  const process = yield* farStore()({
    hasCache: true,
    millis: () => 0.9 + random.unit() / 5,
    wrap: (store) => ({ ...store, commit: (all) => Effect.delay(store.commit(all), syncMillis()) })
  })
  const seen = { keys: 0, writes: 0, readMillis: 0 }
  const timedRead = Effect.suspend(() => {
    const [key, startMillis] = [seen.keys++, sim.elapsedMillis]
    return Effect.map(numbers.get(key), (found) => {
      seen.readMillis = sim.elapsedMillis - startMillis
      return [key, Option.getOrElse(found, () => 0)] as const
    })
  })
  const write = Tx.fn("write")(function* () {
    const [key, before] = yield* timedRead
    yield* numbers.set(key, before + 1)
    seen.writes++
  })
  yield* process.run(write())
  for (let i = 0; i < 4; i++) yield* Effect.forkScoped(process.run(Effect.delay(Effect.forever(write()), 1.3 * i)))
  yield* Effect.sleep(60)
  return { ...process, seen, timedRead, write }
})

const simulate = (test: (sim: Sim) => Effect.Effect<void, unknown, Scope.Scope>) => () => {
  const sim = new Sim({ taskDuration: 0.0001, idleIterations: 1 })
  return sim.run(Effect.scoped(test(sim)))
}

it(
  "four staggered writers come to share their read and commit round trips",
  simulate(
    Effect.fnUntraced(function* (sim) {
      const { counts, seen } = yield* withFourWriters(sim, () => 1)
      const [calls, writes] = [counts.calls, seen.writes]
      yield* Effect.sleep(100)
      expect((counts.calls - calls) / (seen.writes - writes)).toBeLessThan(0.6)
    })
  )
)

it(
  "a read-only transaction does not wait for the writers' slow commit",
  simulate(
    Effect.fnUntraced(function* (sim) {
      const { run, timedRead } = yield* withFourWriters(sim, () => 5)
      const look = Tx.fn("look")(function* () {
        yield* timedRead
      })
      for (let i = 0; i < 20; i++) {
        const [time] = yield* Effect.delay(Effect.timed(run(i % 2 === 0 ? look() : Effect.asVoid(timedRead))), 1.7)
        expect(Duration.toMillis(time)).toBeLessThan(4.5)
      }
    })
  )
)

it(
  "a writer's read waits for a stalled commit only for maxStepMillis",
  simulate(
    Effect.fnUntraced(function* (sim) {
      let syncMillis = 1
      const { run, seen, write } = yield* withFourWriters(sim, () => syncMillis)
      syncMillis = 500
      yield* Effect.sleep(50)
      seen.readMillis = Infinity
      yield* Effect.forkScoped(run(write()))
      yield* Effect.sleep(maxStepMillis + 5)
      expect(seen.readMillis).toBeGreaterThan(maxStepMillis)
      expect(seen.readMillis).toBeLessThan(maxStepMillis + 3)
      syncMillis = 1
    })
  )
)

it(
  "a reader in an unlabelled Tx.versioned does not wait for the writers",
  simulate(
    Effect.fnUntraced(function* (sim) {
      const { run, seen, timedRead } = yield* withFourWriters(sim, () => 5)
      const versionedWrite = Tx.versioned(Effect.suspend(() => numbers.set(seen.keys++, 1)))
      for (let i = 0; i < 16; i++) {
        yield* run(versionedWrite)
        const [time] = yield* Effect.delay(Effect.timed(run(Tx.versioned(timedRead))), 1.1 * (i % 8))
        expect(Duration.toMillis(time)).toBeLessThan(4.5)
      }
    })
  )
)

/** Returns a writer, each call of which reads a new key and then calls `onRead`. */
const makeWriter = () => {
  let keys = 0
  return Tx.fn("write")(function* (onRead: () => void = () => {}) {
    const key = keys++
    yield* numbers.get(key)
    onRead()
    yield* numbers.set(key, 1)
  })
}

it(
  "after interrupted reads, a later writer that runs alone does not wait",
  simulate(
    Effect.fnUntraced(function* (sim) {
      const [{ run }, write] = [yield* farStore()({ hasCache: true }), makeWriter()]
      const three = run(Effect.all([write(), write(), write()], { concurrency: 3 }))
      // A fiber that yields often can be interrupted between any two of its steps.
      for (let steps = 3; steps < 8; steps++)
        for (let yields = 0; yields < 20; yields++) {
          yield* three
          const fiber = yield* Effect.forkChild(
            Effect.provideService(run(write()), References.MaxOpsBeforeYield, steps)
          )
          yield* Effect.replicateEffect(Effect.yieldNow, yields)
          yield* Fiber.interrupt(fiber)
        }
      yield* Effect.andThen(three, Effect.sleep(50))
      const startMillis = sim.elapsedMillis
      yield* run(write())
      expect(sim.elapsedMillis - startMillis).toBeLessThan(5)
    })
  )
)

it("no read waits under a TestClock, which may never end the wait", () =>
  Effect.gen(function* () {
    const [commits, write] = [yield* Latch.make(true), makeWriter()]
    const { run } = yield* farStore()({
      hasCache: true,
      millis: () => 0,
      wrap: (store) => ({ ...store, commit: (all) => commits.whenOpen(store.commit(all)) })
    })
    const two = run(Effect.all([write(), write()], { concurrency: 2 }))
    const settle = Effect.replicateEffect(Effect.yieldNow, 50)
    yield* Effect.all([two, two, commits.close, Effect.forkChild(two), settle])
    let reads = 0
    yield* Effect.andThen(Effect.forkChild(run(write(() => reads++))), settle)
    const readsBeforeCommit = reads
    yield* commits.open
    expect(readsBeforeCommit).toBe(1)
  }).pipe(Effect.scoped, Effect.provide(TestClock.layer()), Effect.runPromise))
