/** Group commit: the size limit of a batch, and that one bad commit does not fail the rest of its batch. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import { storeError } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { later, raw, text } from "../support.ts"

it("a batch has at most half as many bytes as one request may have", () =>
  Effect.runPromise(
    Effect.gen(function* () {
      const sizes: Array<number> = []
      const backend = later(MemoryBackend.make({ limits: { requestBytes: 10_000 } }))
      const counted: Backend["Service"] = {
        ...backend,
        commit: (requests) => {
          sizes.push(requests.length)
          return backend.commit(requests)
        }
      }
      const value = text("x".repeat(1000))
      yield* Effect.forEach(
        Array.from({ length: 100 }, (_, i) => `key${i}`),
        (key) => raw.run((tx) => tx.set(key, value)),
        { concurrency: "unbounded", discard: true }
      ).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, counted))))
      expect(Math.max(...sizes)).toBe(4)
      expect(sizes.reduce((sum, size) => sum + size, 0)).toBe(100)
    })
  ))

it("a commit that reads a corrupted cell fails alone, not those that were sent with it", () =>
  Effect.runPromise(
    Effect.gen(function* () {
      const backend = later(MemoryBackend.make())
      const corrupted: Backend["Service"] = {
        ...backend,
        commit: (requests) =>
          requests.some(({ writes }) => writes.some((write) => "key" in write && write.key === "key3"))
            ? Effect.fail(storeError(new StoreError.Corrupt({ message: "key3 is corrupted" })))
            : backend.commit(requests)
      }
      const exits = yield* Effect.forEach(
        Array.from({ length: 8 }, (_, i) => `key${i}`),
        (key) => Effect.exit(raw.add(key, 1)),
        { concurrency: "unbounded" }
      ).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, corrupted))))
      expect(exits.map(Exit.isFailure).indexOf(true)).toBe(3)
      expect(exits.filter(Exit.isFailure)).toHaveLength(1)
    })
  ))
