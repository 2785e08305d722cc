/**
 * Requests that reach the store after their caller has given up, because the store did not respond in time. They must
 * not leave a lock, a permit or an item held.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import { storeError } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as Coordination from "../../../src/data/coordination/Coordination.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as FaultyBackend from "../../../testing/FaultyBackend.ts"
import { Sim } from "../../../testing/Sim.ts"
import { later } from "../../stm/support.ts"

const queue = DQueue.make("items", { value: Schema.Int })
const semaphore = Coordination.semaphore("s", { permits: 1 })

const requests = [
  ["a lock", Lock.write("/a").withLock(Effect.void), Effect.map(Lock.write("/a").withLockIfFree(Effect.void), String)],
  ["a permit", semaphore.take().withLock(Effect.void), Effect.map(semaphore.available, String)],
  ["an item", queue.process(() => Effect.void), Effect.map(queue.size, String)]
] as const

for (const [what, request, free] of requests) {
  it(`${what} whose request arrives late is not held by anybody`, () => {
    const faults = FaultyBackend.make({ seed: 1, rates: { lateRequest: 1 }, maxDelay: 5, maxLateDelay: 200 })
    faults.heal()
    return Effect.gen(function* () {
      yield* queue.offer(1)
      // Opens the session.
      yield* Lock.write("/b").withLock(Effect.void)
      const before = yield* free
      faults.resume()
      yield* Effect.exit(Effect.timeout(request as Effect.Effect<unknown, Error, Store>, 10))
      expect(faults.inFlight).toBeGreaterThan(0)
      faults.heal()
      while (faults.inFlight > 0) yield* Effect.sleep(5)
      // The request may be cancelled in the background.
      for (let i = 0; i < 1_000 && (yield* free) !== before; i++) yield* Effect.sleep(5)
      expect(yield* free).toBe(before)
    }).pipe(Effect.provide(Store.layer(faults.layer(MemoryBackend.layer()), { commitGracePeriod: 20 })), (program) =>
      new Sim().run(program)
    )
  })
}

it("the late rollback of an upgrade that got no response does not disturb the next upgrade", () =>
  Effect.gen(function* () {
    const inner = later(MemoryBackend.make())
    let hasFailed = false
    let isDown = false
    const commit: typeof inner.commit = (requests) => {
      // The commit that applies the upgrade is the first that deletes something.
      if (!hasFailed && requests.some(({ writes }) => writes.some(({ _tag }) => _tag === "Delete"))) {
        hasFailed = isDown = true
        return Effect.andThen(inner.commit(requests), noResponse)
      }
      return isDown ? noResponse : inner.commit(requests)
    }
    // Uses `Denied`, because the upgrade would retry after `Unavailable`.
    const noResponse = Effect.fail(storeError(new StoreError.Denied({ message: "no response" })))
    const program = Effect.gen(function* () {
      const tree = Lock.make("late")
      const held = yield* tree.read("/a", "/b").scoped
      expect((yield* Effect.flip(held.upgrade({ write: ["/a"] })))._tag).toBe("StoreError")
      isDown = false
      // The clock stands still, so the first upgrade is not rolled back yet.
      yield* held.upgrade({ write: ["/b"] })
      const modes = Effect.map(tree.status, (all) =>
        all.filter(({ path }) => path.length === 1).map(({ mode, path }) => `${path.join()} ${mode}`)
      )
      expect(yield* modes).toEqual(["a S", "b X"])
      yield* TestClock.adjust("1 minute")
      expect(yield* modes).toEqual(["a S", "b X"])
    })
    yield* Effect.provide(Effect.scoped(program), Store.layer(Layer.succeed(Backend, { ...inner, commit })))
  }).pipe(Effect.provide(TestClock.layer()), Effect.runPromise))
