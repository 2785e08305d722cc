/** An interrupted `done`. `test/leases` has the rules that all kinds of leased work share. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DQueue, Store, type StoreError, Tx } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"

const queue = DQueue.make("work", { value: Schema.Int })

type Done = Effect.Effect<void, StoreError, Store>

it.each([
  { where: "by itself", around: (done: Done) => done, left: 0 },
  { where: "in a transaction", around: (done: Done) => Tx.transact(done), left: 1 }
])("a `done` $where that is interrupted before its commit leaves $left items", async ({ around, left }) => {
  const logs: Array<unknown> = []
  const backend = FarStore.uncached(MemoryBackend.make(), { there: Effect.sleep(100) })
  const program = Effect.gen(function* () {
    yield* queue.offer(1)
    yield* Effect.scoped(Effect.flatMap(queue.takeLeased, ({ done }) => Effect.timeoutOption(around(done), 50)))
    return yield* Effect.delay(queue.size, "2 seconds")
  })
  const logger = Logger.layer([Logger.make(({ message }) => logs.push(message))])
  const store = Store.layer(Layer.succeed(Backend, backend))
  expect(await new Sim({ seed: 1 }).run(Effect.provide(program, Layer.provideMerge(store, logger)))).toBe(left)
  expect(logs, "an item that is left is warned of").toHaveLength(left)
})

it("a worker does not repeat an item whose `done` was interrupted before its commit", async () => {
  const backend = FarStore.uncached(MemoryBackend.make(), { there: Effect.sleep(100) })
  let runs = 0
  const program = Effect.gen(function* () {
    yield* queue.offer(1)
    const worker = queue.worker((_, { done }) => {
      runs++
      return Effect.timeout(done, 50)
    })
    yield* Effect.timeoutOption(worker, "5 seconds")
  })
  const store = Store.layer(Layer.succeed(Backend, backend))
  await new Sim({ seed: 1 }).run(Effect.provide(program, Layer.provideMerge(store, Logger.layer([]))))
  expect(runs).toBe(1)
})
