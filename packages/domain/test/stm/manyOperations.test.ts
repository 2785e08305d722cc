/**
 * In a transaction with many operations, range reads still see its own writes, and its read set grows only linearly.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { describe, expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as Tx from "../../src/stm/Tx.ts"
import { later, raw, text } from "./support.ts"

describe("many operations in one transaction", () => {
  it("see their own writes in a part of a range that an earlier read found empty", async () => {
    const program = Effect.gen(function* () {
      for (let i = 0; i < 12; i++) yield* raw.set(`m${100 + i}`, 1)
      const before = [yield* raw.keys("a", "z", 1), yield* raw.keys("a", "z", 1, true)]
      yield* raw.set("b", 1)
      yield* raw.set("y", 1)
      return [...before, yield* raw.keys("a", "z", 1), yield* raw.keys("a", "z", 1, true)]
    })
    const seen = await Effect.runPromise(Effect.provide(Tx.transact(program), Store.layer(MemoryBackend.layer())))
    expect(seen).toEqual([["m100"], ["m111"], ["b"], ["y"]])
  })

  it("send a read set that is linear in the number of takes, not quadratic", async () => {
    const backend = MemoryBackend.make()
    let entries = 0
    const counting = Layer.succeed(Backend, {
      ...later(backend),
      commit: (requests) => {
        for (const { ranges } of requests) for (const range of ranges) entries += (range.entries?.length ?? 0) + 1
        return backend.commit(requests)
      }
    })
    const count = 500
    const takeFirst = raw.run((tx) => {
      const [first] = tx.range({ start: "q", end: "r", limit: 1 })
      if (first !== undefined) tx.delete(first.key)
      return first?.key
    })
    const program = Effect.gen(function* () {
      yield* raw.run((tx) => {
        for (let i = 0; i < count; i++) tx.set(`q${1000 + i}`, text("item"))
      })
      const taken = yield* Tx.transact(Effect.forEach(Array.from({ length: count + 5 }), () => takeFirst))
      expect(taken.slice(0, count + 1)).toEqual([...Array.from({ length: count }, (_, i) => `q${1000 + i}`), undefined])
      expect(entries).toBeGreaterThan(count)
      expect(entries).toBeLessThan(4 * count)
    })
    await Effect.runPromise(Effect.provide(program, Store.layer(counting)))
  })
})
