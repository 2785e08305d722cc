/**
 * How a transaction ends under a retry policy, a timeout, a limit or a store that is down, and which error it reports.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import { TestClock } from "effect/testing"
import { describe, expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { unavailable } from "../../src/backend/errors.ts"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as RetryPolicy from "../../src/stm/RetryPolicy.ts"
import * as Tx from "../../src/stm/Tx.ts"
import { later, raw, text } from "./support.ts"

/** Commits a write directly at the backend. To the tested engine, it is a foreign commit. */
const foreign = (backend: Backend["Service"], key: string, n: number) =>
  Effect.gen(function* () {
    const { version } = yield* backend.read({ keys: [], ranges: [] })
    yield* backend.commit([
      {
        id: { client: "somebody else", sequence: ++sequence },
        resolvedBelow: 0,
        base: version,
        atMillis: 0,
        reads: [],
        ranges: [],
        writes: [{ _tag: "Set", key, value: text(String(n)) }]
      }
    ])
  })
let sequence = 0

describe("retry policies", () => {
  /** A store that another engine writes to before each of our commits, so that we always conflict. */
  const alwaysConflicting = (sync: boolean) => {
    const inner = MemoryBackend.make()
    const backend = sync ? inner : later(inner)
    const body = Effect.gen(function* () {
      const n = yield* raw.get("k")
      yield* Effect.orDie(foreign(inner, "k", n + 10))
      yield* raw.set("k", n + 1)
      return (yield* Tx.attempt).number
    })
    return { body, layer: Store.layer(Layer.succeed(Backend, backend)) }
  }

  for (const sync of [true, false]) {
    const name = sync ? "in memory" : "answering later"
    it(`RetriesExhausted has the last conflict, ${name}`, async () => {
      const { body, layer } = alwaysConflicting(sync)
      const error = await Effect.runPromise(
        Effect.flip(Tx.transactWith(body, { retry: RetryPolicy.times(2), label: "loser" })).pipe(Effect.provide(layer))
      )
      expect(error).toMatchObject({ _tag: "RetriesExhausted", label: "loser" })
      if (error._tag !== "RetriesExhausted") throw error
      expect(error.conflict).toMatchObject({ attempt: 3, local: false, keys: [{ key: "k" }] })
      expect(error.message).toContain("loser")
    })

    it(`a custom policy gets typed conflicts and can stop, ${name}`, async () => {
      const { body, layer } = alwaysConflicting(sync)
      const seen: Array<number> = []
      const program = Tx.transactWith(body, {
        retry: ($) =>
          $(Schedule.forever).pipe(
            Schedule.while(({ input }) => {
              seen.push(input.attempt)
              return input.attempt < 3
            })
          )
      })
      const error = await Effect.runPromise(Effect.flip(program).pipe(Effect.provide(layer)))
      expect(error._tag).toBe("RetriesExhausted")
      expect(seen).toEqual([1, 2, 3])
    })
  }

  it("the retry schedule is reset after a wait", async () => {
    const inner = MemoryBackend.make()
    // Conflicts in every other attempt, and waits in the others.
    const body = Effect.gen(function* () {
      const n = yield* raw.get("k")
      if (n === 6) return n
      yield* Effect.orDie(foreign(inner, "k", n + 1))
      if (n % 2 === 1) return yield* Tx.retry
      return yield* Effect.as(raw.set("k", -1), -1)
    })
    const program = Tx.transactWith(body, { retry: RetryPolicy.times(1) })
    expect(await Effect.runPromise(Effect.provide(program, Store.layer(Layer.succeed(Backend, inner))))).toBe(6)
  })

  it("the store's background transactions ignore the policy that RetryPolicy.layer provides", async () => {
    const inner = MemoryBackend.make()
    const conflictsOnce = Effect.gen(function* () {
      const n = yield* raw.get("k")
      if (n === 0) yield* Effect.orDie(foreign(inner, "k", 1))
      yield* raw.set("k", n + 1)
    })
    const program = Effect.flatMap(Store, (store) =>
      Effect.callback<void, StoreError>((resume) =>
        store.engine.fork(
          Effect.map(Effect.exit(Effect.provideService(Tx.transact(conflictsOnce), Store, store)), (exit) =>
            resume(exit)
          )
        )
      )
    )
    const layer = Layer.provide(Store.layer(Layer.succeed(Backend, inner)), RetryPolicy.layer(RetryPolicy.times(0)))
    await expect(Effect.runPromise(Effect.provide(program, layer))).resolves.toBeUndefined()
  })

  it("a timeout that fires while the commit is in flight does not fail the transaction", async () => {
    const slow = later(MemoryBackend.make())
    // The timeout fires while the commit is in flight.
    const commit: typeof slow.commit = (requests) =>
      Effect.andThen(TestClock.adjust("10 millis"), slow.commit(requests))
    const layer = Store.layer(Layer.succeed(Backend, { ...slow, commit }))
    const result = await Effect.runPromise(
      Tx.transactWith(Effect.as(raw.set("a", 1), "done"), { timeout: "10 millis" }).pipe(
        Effect.provide(Layer.provideMerge(layer, TestClock.layer()))
      )
    )
    expect(result).toBe("done")
  })

  it("an onCommit of a discarded attempt does not run", async () => {
    let told = 0
    let disturb = true
    const inner = MemoryBackend.make()
    const body = Effect.gen(function* () {
      const n = yield* raw.get("k")
      yield* Tx.onCommit(Effect.sync(() => told++))
      if (disturb) yield* Effect.orDie(foreign(inner, "k", 5))
      disturb = false
      yield* raw.set("k", n + 1)
      return n
    })
    const n = await Effect.runPromise(
      Tx.transact(body).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, inner))))
    )
    expect([n, told]).toEqual([5, 1])
  })

  it("commits above maxQueuedRequests fail with the name of the limit", async () => {
    const slow = later(MemoryBackend.make())
    const backend = {
      ...slow,
      commit: (requests: Parameters<typeof slow.commit>[0]) => Effect.delay(slow.commit(requests), 20)
    }
    const layer = Store.layer(Layer.succeed(Backend, backend), { maxQueuedRequests: 2 })
    const results = await Effect.runPromise(
      Effect.all(
        Array.from({ length: 5 }, (_, i) => Effect.result(raw.set(`k${i}`, 1))),
        { concurrency: "unbounded" }
      ).pipe(Effect.provide(layer))
    )
    const failed = results.flatMap((result) => (result._tag === "Failure" ? [result.failure.reason] : []))
    expect(failed.length).toBe(3)
    expect(failed[0]).toMatchObject({ _tag: "Overloaded", limit: "maxQueuedRequests", max: 2 })
  })

  it.each([
    ["in memory", (store: Backend["Service"]) => store],
    ["answering later", later]
  ])("a transaction above a limit of the store fails with the name of the limit, %s", async (_, as) => {
    const store = as(MemoryBackend.make({ limits: { requestWrites: 2 } }))
    const tooMany = raw.run((tx) => {
      for (const key of ["a", "b", "c"]) tx.set(key, text("1"))
    })
    const layer = Store.layer(Layer.succeed(Backend, store))
    const { reason } = await Effect.runPromise(Effect.provide(Effect.flip(tooMany), layer))
    expect(reason).toMatchObject({ _tag: "LimitExceeded", limit: "requestWrites", max: 2, actual: 3 })
  })

  it("a store that is down is Unavailable immediately, never a conflict", async () => {
    const inner = later(MemoryBackend.make())
    const down = Effect.fail(unavailable("down")) as Effect.Effect<never, StoreError>
    const layer = Store.layer(Layer.succeed(Backend, { ...inner, commit: () => down }))
    const error = await Effect.runPromise(Effect.flip(raw.set("a", 1)).pipe(Effect.provide(layer)))
    expect(error.reason._tag).toBe("Unavailable")
  })
})
