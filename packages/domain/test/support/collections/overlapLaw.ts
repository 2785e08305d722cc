/** Tests that the caller's retry Schedule is consulted only after a real conflict. */
import assert from "node:assert/strict"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import { TestClock } from "effect/testing"
import type { Backend } from "../../../src/backend/Backend.ts"
import { Lock, RetryPolicy, Store, Tx } from "../../../src/index.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { startMillis, toComparable } from "./subjects/Subject.ts"
import { subjects } from "./subjects/subjects.ts"

const stepsPerSubject = isFullScale ? 400 : 24

/** The clock stands still, so no cleanup runs concurrently with the steps. */
const alternate = Effect.fnUntraced(function* (processes: ReadonlyArray<Context.Context<Store>>, seed: number) {
  const prng = Prng.make(seed)
  const anywhere = <A, E>(effect: Effect.Effect<A, E, Store>) => Effect.provideContext(effect, prng.pick(processes))
  yield* TestClock.setTime(startMillis)
  // Some subjects are one collection with other options, and a store can have only one of them.
  const byName = new Map(subjects.map((subject) => [subject.make().name, subject]))
  for (const subject of byName.values()) {
    const [collection, model] = [subject.make(), subject.model()]
    for (let i = 0; i < stepsPerSubject; i++) {
      const step = subject.step(collection, model, prng, startMillis)
      const where = `${subject.name}: ${step.text}. Replay: WEFT_SEED=${seed}`
      const actual = yield* anywhere(prng.chance(0.5) ? step.effect : Tx.transact(step.effect)).pipe(
        Effect.catch((cause) => Effect.die(new Error(where, { cause })))
      )
      assert.deepEqual(toComparable(actual), toComparable(step.model(model, startMillis)), where)
    }
  }
})

/** A request guesses that its lock is free. */
const besideHolder = Effect.fnUntraced(function* (processes: ReadonlyArray<Context.Context<Store>>) {
  const lock = Lock.write("/law-overlap")
  yield* Effect.provideContext(lock.scoped, processes[0]!)
  for (const process of processes)
    assert.deepEqual(yield* Effect.provideContext(lock.withLockIfFree(Effect.void), process), Option.none())
})

export const overlapLaw = {
  name: "transactions that don't overlap never consult their Schedule, in whichever processes they run",
  /** Each of three processes builds `backend`, and must get the same store. */
  run: Effect.fnUntraced(function* (backend: Layer.Layer<Backend, unknown>) {
    const processes = yield* Effect.replicateEffect(Layer.build(Layer.fresh(Store.layer(backend))), 3)
    const withoutRetries = RetryPolicy.layer(RetryPolicy.times(0))
    yield* Effect.provide(alternate(processes, Prng.chooseSeed()), [withoutRetries, TestClock.layer()])
    for (const process of processes) {
      const { foreignConflicts, localConflicts } = Context.get(process, Store).engine.stats
      assert.equal(foreignConflicts + localConflicts, 0)
    }
    yield* Effect.provide(besideHolder(processes), withoutRetries)
  }, Effect.scoped)
}
