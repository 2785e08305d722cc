/** A defect in the engine stops the store. Each test plants one in the state of an open engine. */
import { Effect, Fiber, Layer, Logger, Schema } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as DRef from "../../src/data/collections/DRef.ts"
import * as DQueue from "../../src/data/collections/queue/DQueue.ts"
import { Store } from "../../src/stm/store/Store.ts"
import { Sim } from "../../testing/Sim.ts"
import { later } from "./support.ts"

const total = DRef.make("total", { value: Schema.Int, initial: 0 })
const empty = DQueue.make("empty", { value: Schema.Int })
const increment = Effect.match(
  total.update((n) => n + 1),
  { onSuccess: () => "ok", onFailure: ({ reason }) => reason._tag }
)

/** Each defect is planted while one commit is in flight. A second commit then reads from the first. */
const defects: Readonly<Record<string, (groupCommit: any) => unknown>> = {
  "a commit has read only from resolved commits": ({ inFlight: [batch] }) =>
    (batch.cachedFootprint = new batch.footprint.constructor([], batch.knownVersion)),
  "only a commit that was sent takes effect": ({ inFlight: [batch] }) => (batch.last.status = "queued")
}

for (const [rule, plant] of Object.entries(defects)) {
  it(`the store stops and no caller hangs if this invariant breaks: ${rule}`, async () => {
    const memory = MemoryBackend.make()
    const slow = Backend.of({
      ...later(memory),
      commit: (batch) => Effect.tap(memory.commit(batch), Effect.sleep(100))
    })
    const log: Array<string> = []
    const program = Effect.gen(function* () {
      yield* total.set(0)
      const waiter = yield* Effect.forkChild(Effect.flip(empty.take))
      yield* Effect.sleep(1000)
      const first = yield* Effect.forkChild(increment)
      yield* Effect.sleep(10)
      plant((yield* Store).engine.groupCommit)
      expect([yield* increment, yield* Fiber.join(first)]).toEqual(["Closed", "CommitUnknown"])
      expect((yield* Fiber.join(waiter)).message).toContain(rule)
      expect((yield* Effect.flip(total.get)).message).toContain(rule)
    })
    const logger = Logger.layer([Logger.make(({ message }) => void log.push(String(message)))])
    await new Sim().run(Effect.provide(program, Layer.provide(Store.layer(Layer.succeed(Backend, slow)), logger)))
    expect(log.filter((line) => line.includes(rule))).toHaveLength(1)
    expect(await Effect.runPromise(Effect.provide(total.get, Store.layer(Layer.succeed(Backend, memory))))).toBe(1)
  })
}
