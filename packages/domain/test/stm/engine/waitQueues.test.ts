/**
 * Fibers that wait for items of one queue form a wait queue. If some are interrupted or fail, the others still get
 * their items.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Schema from "effect/Schema"
import { assert, describe, it } from "vitest"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Prng from "../../../testing/Prng.ts"
import { setups } from "../support.ts"

describe.each(setups)("a wait queue of takers, $name", ({ layer }) => {
  it("loses no item and serves the other takers if some are interrupted", async () => {
    const seed = Prng.chooseSeed()
    const random = Prng.make(seed)
    const program = Effect.gen(function* () {
      const { engine } = yield* Store
      const queue = DQueue.make("queue", { value: Schema.Int })
      for (let round = 0; round < 20; round++) {
        let offered = 0
        const takers = new Set<Fiber.Fiber<number, unknown>>()
        const interrupted = new Set<Fiber.Fiber<number, unknown>>()
        for (let i = 0; i < 10; i++) takers.add(yield* Effect.forkChild(queue.take))
        yield* Effect.repeat(Effect.yieldNow, { times: random.below(30) })
        while (takers.size > 0) {
          const taker = random.pick([...takers])
          takers.delete(taker)
          if (random.chance(0.5)) {
            yield* queue.offer(offered++)
            taker.interruptUnsafe()
            interrupted.add(taker)
          } else {
            interrupted.add(taker)
            yield* queue.offer(offered++)
          }
          yield* Effect.repeat(Effect.yieldNow, { times: random.below(4) })
        }
        // An interrupted taker has taken nothing, and there is an item for each of the others.
        const exits = yield* Effect.forEach(interrupted, (taker) => Fiber.await(taker))
        const taken = exits.flatMap((exit) => (Exit.isSuccess(exit) ? [exit.value] : []))
        const left = yield* queue.pollUpTo(offered)
        const all = [...taken, ...left].sort((a, b) => a - b)
        assert.deepStrictEqual(all, [...all.keys()], `WEFT_SEED=${seed}, round ${round}`)
        assert.strictEqual(all.length, offered, `WEFT_SEED=${seed}, round ${round}`)
      }
      assert.strictEqual(engine.waitQueues.size, 0)
    })
    await Effect.runPromise(Effect.provide(program, layer()))
  })

  it("fails a queued taker when the lock that it runs under is released", async () => {
    const program = Effect.gen(function* () {
      const queue = DQueue.make("queue", { value: Schema.Int })
      const wait = Effect.repeat(Effect.yieldNow, { times: 200 })
      yield* Effect.forkChild(queue.take)
      yield* wait
      const late = Effect.tap(Effect.forkDetach(Effect.exit(queue.take)), () => wait)
      const fiber = yield* Lock.make("desk").write("/a").withLock(late)
      assert.include(String(yield* Fiber.join(fiber)), "already released")
    })
    await Effect.runPromise(Effect.provide(program, layer()))
  })
})
