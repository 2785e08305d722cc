/** A holder that has lost its lock, or already released it, must commit nothing. Runs on the store in memory. */
import { assert, describe, it } from "@effect/vitest"
import { Deferred, Effect, Fiber, Layer, Schema } from "effect"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import { Fences } from "../../../src/stm/fences/LockFences.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as LockSuite from "../../support/LockSuite.ts"

const tree = Lock.make("desk")
const value = DRef.make("value", { value: Schema.Int, initial: 0 })

for (const isSync of [true, false]) {
  LockSuite.deadSessionSuite(
    `a holder that was presumed dead, ${isSync ? "on the synchronous methods" : "on an asynchronous store"}`,
    {
      processes: Effect.suspend(() => {
        const { sync, ...rest } = MemoryBackend.make()
        const backend = () =>
          Layer.sync(Backend, () => Backend.of(isSync && sync !== undefined ? { ...rest, sync } : rest))
        return Effect.all([Layer.build(Store.layer(backend())), Layer.build(Store.layer(backend()))])
      })
    }
  )
}

describe("a transaction under three locks", () => {
  it.live.each([0, 1, 2])("commits nothing if only lock %i is lost", (lost) =>
    Effect.gen(function* () {
      const loseLock = Effect.flatMap(Fences, (fences) =>
        Effect.provideService(
          Operation.make(Store, "lose", (tx) => tx.delete(fences[lost]!.actionKey)),
          Fences,
          []
        )
      )
      const work = Effect.uninterruptible(Effect.andThen(loseLock, value.set(5)))
      const [a, b, c] = [tree.write("/a"), tree.write("/b"), tree.write("/c")]
      const error = yield* Effect.flip(a.withLock(b.withLock(c.withLock(work))))
      assert.strictEqual(error.reason._tag, "LockLost")
      assert.strictEqual(yield* value.get, 0)
    }).pipe(Effect.provide(Store.layerMemory))
  )
})

describe("a transaction under a lock that was released", () => {
  it.live("fails with 'already released', and writes nothing", () =>
    Effect.gen(function* () {
      const late = yield* Deferred.make<void>()
      const fiber = yield* tree
        .write("/a")
        .withLock(Effect.forkDetach(Effect.exit(Effect.andThen(Deferred.await(late), value.set(5)))))
      yield* Deferred.succeed(late, undefined)
      assert.include(String(yield* Fiber.join(fiber)), "already released")
      assert.strictEqual(yield* value.get, 0)
    }).pipe(Effect.provide(Store.layer(MemoryBackend.layer())))
  )
})
