/**
 * `tx.take` inside transactions. It is a write without a read: the store moves or deletes the first cells under a
 * prefix.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { describe, expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { versioned } from "../../../src/stm/operations/withVersion.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { later, raw, setups, type StoreSetup } from "../support.ts"

const withoutTaken: StoreSetup = {
  name: "whose replies omit the taken cells",
  layer: () => {
    const backend = later(MemoryBackend.make())
    const commit: typeof backend.commit = (requests) =>
      Effect.map(backend.commit(requests), (replies) =>
        replies.map((reply) => (reply._tag === "Committed" ? { ...reply, taken: undefined } : reply))
      )
    return Store.layer(Layer.succeed(Backend, { ...backend, commit }))
  }
}

const fill = Effect.forEach(["q1", "q2", "q3", "q4"], (key) => raw.set(key, 1))
const takeOne = raw.run((tx) => tx.take("q", 1, "t"))

describe.each([...setups, withoutTaken])("takes on a store $name", (setup) => {
  const run = (body: () => Generator<Effect.Effect<any, StoreError, Store>, void, any>) =>
    Effect.runPromise(Effect.provide(Effect.andThen(fill, Effect.gen(body)), setup.layer()))

  it("are merged into one if they have the same arguments, and the commit returns the taken cells", () =>
    run(function* () {
      const { taken } = yield* versioned(Store, "take", (tx) => {
        tx.take("q", 1, "t", "!")
        tx.take("q", 1, "t", "!")
        tx.take("q", 1)
      })
      const keys = taken?.map((moved) => moved.map(({ key }) => key))
      expect(keys).toEqual(setup === withoutTaken ? undefined : [["t1!", "t2!"], ["q3"]])
      expect(yield* raw.keys("q", "u")).toEqual(["q4", "t1!", "t2!"])
    }))

  it("are rolled back with a branch that does not succeed", () =>
    run(function* () {
      yield* Tx.transact(Tx.orElse(Effect.andThen(takeOne, Tx.retry), () => takeOne))
      expect(yield* raw.keys("q", "u")).toEqual(["q2", "q3", "q4", "t1"])
    }))

  it("are seen by later transactions, also before they are acknowledged", () =>
    run(function* () {
      const removeFirst = raw.run((tx) => {
        const [first] = tx.range({ start: "q", end: "r", limit: 1 })
        tx.delete(first!.key)
        return first!.key
      })
      // Both first removals read speculatively, so the rows of "q" are cached when the take is sent.
      const removed = yield* Effect.all([removeFirst, removeFirst], { concurrency: 2 })
      const [, last] = yield* Effect.all(
        [Effect.andThen(raw.set("q5", 1), takeOne), Effect.andThen(raw.set("x", 1), removeFirst)],
        { concurrency: 2 }
      )
      const rest = yield* raw.keys("q", "u")
      expect([...removed, last, ...rest.map((key) => `q${key[1]}`)].sort()).toEqual(["q1", "q2", "q3", "q4", "q5"])
    }))
})
