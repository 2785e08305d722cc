/**
 * `View.make` keeps the result of a read in memory, and updates it when the data changes. Tests its errors, its use in
 * transactions, and `maxAge`.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Scheduler from "effect/Scheduler"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as SubscriptionRef from "effect/SubscriptionRef"
import { describe, expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as DRef from "../../src/data/collections/DRef.ts"
import * as DMap from "../../src/data/collections/map/DMap.ts"
import * as View from "../../src/data/collections/View.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as Tx from "../../src/stm/Tx.ts"
import * as FarStore from "../support/FarStore.ts"
import { Sim } from "../../testing/Sim.ts"
import { until } from "../support/until.ts"
import { setups, later, raw } from "./support.ts"

for (const setup of setups) {
  describe(`a live view, ${setup.name}`, () => {
    it("follows the store and reports each change", () =>
      Effect.runPromise(
        Effect.gen(function* () {
          yield* raw.set("a1", 1)
          const view = yield* View.make(raw.keys("a", "b"))
          expect(yield* View.current(view)).toEqual(["a1"])
          const seen: Array<ReadonlyArray<string>> = []
          const follow = Stream.runForEach(SubscriptionRef.changes(view.ref), ({ value }) =>
            Effect.sync(() => void seen.push(value))
          )
          yield* Effect.forkChild(follow)
          // Two quick changes could be merged into one.
          yield* until(() => seen.length >= 1)
          yield* raw.set("elsewhere", 1)
          yield* raw.set("a2", 1)
          yield* until(() => seen.length >= 2)
          yield* raw.remove("a1")
          yield* until(() => seen.length >= 3)
          expect(seen).toEqual([["a1"], ["a1", "a2"], ["a2"]])
          expect(yield* view.get).toEqual(["a2"])
        }).pipe(Effect.scoped, Effect.provide(setup.layer()))
      ))

    it("recovers after a value that its Schema cannot decode", () =>
      Effect.runPromise(
        Effect.gen(function* () {
          const [older, newer] = [Schema.Int.check(Schema.isLessThan(0)), Schema.Int].map((b) =>
            DRef.make("ref", { value: Schema.Struct({ a: Schema.Int, b: Schema.optional(b) }), initial: { a: 0 } })
          ) as [DRef.DRef<object>, DRef.DRef<object>]
          const view = yield* View.make(older.get)
          yield* newer.set({ a: 1, b: 1 })
          yield* Effect.repeat(Effect.andThen(Effect.yieldNow, Effect.isFailure(view.get)), { until: (fails) => fails })
          expect((yield* Effect.flip(view.get)).reason._tag).toBe("Undecodable")
          yield* newer.set({ a: 2 })
          const changed = Stream.filter(SubscriptionRef.changes(view.ref), ({ value }) => "a" in value && value.a === 2)
          yield* Stream.runHead(changed)
        }).pipe(Effect.scoped, Effect.provide(setup.layer()))
      ))

    it("fails its readers while it can't refresh, instead of serving an entry that was removed", () =>
      Effect.runPromise(
        Effect.gen(function* () {
          const older = DMap.make("keys", { key: Schema.String, value: Schema.Literals(["read"]) })
          const newer = DMap.make("keys", { key: Schema.String, value: Schema.Literals(["read", "audit"]) })
          yield* older.set("leaked", "read")
          const view = yield* View.make(older.entries())
          const viewed = (isFailing: boolean) =>
            Stream.runHead(Stream.filter(SubscriptionRef.changes(view.ref), ({ error }) => isFailing === !!error))
          yield* newer.set("auditor", "audit")
          yield* older.remove("leaked")
          yield* viewed(true)
          expect((yield* Effect.flip(View.current(view))).reason._tag).toBe("Undecodable")
          yield* newer.remove("auditor")
          yield* viewed(false)
          expect(yield* View.current(view)).toEqual([])
        }).pipe(Effect.scoped, Effect.provide(setup.layer()))
      ))

    it("recovers after its read has thrown an exception", () =>
      Effect.runPromise(
        Effect.gen(function* () {
          yield* raw.set("a", 1)
          let hasThrown = false
          const first = Effect.map(raw.keys("a", "b"), ([key]) => {
            if (key !== undefined) return key
            hasThrown = true
            throw new Error("no key")
          })
          const view = yield* View.make(first)
          yield* raw.remove("a")
          yield* until(() => hasThrown)
          yield* raw.set("a2", 1)
          yield* Stream.runHead(Stream.filter(SubscriptionRef.changes(view.ref), ({ value }) => value === "a2"))
        }).pipe(Effect.scoped, Effect.provide(setup.layer()))
      ))
  })
}

describe("a view in a transaction, on an asynchronous store", () => {
  it("is read without a call to the store, and a transaction that has read a stale view runs again", async () => {
    const inner = later(MemoryBackend.make())
    let reads = 0
    let isDeaf = false
    const backend = Backend.of({
      ...inner,
      read: (request) => {
        reads++
        return inner.read(request)
      },
      changes: (request) => Stream.filter(inner.changes(request), () => !isDeaf)
    })
    const other = Store.layer(Layer.succeed(Backend, inner))
    await Effect.runPromise(
      Effect.gen(function* () {
        yield* raw.set("limit", 5)
        const view = yield* View.make(raw.get("limit"))
        // Now it waits for a change, and reads no more.
        const { stats } = (yield* Store).engine
        yield* until(() => stats.waits > 0)
        const decide = Tx.transact(
          Effect.gen(function* () {
            const limit = yield* view.get
            yield* raw.set("decided", limit)
            return { limit, attempts: (yield* Tx.attempt).number }
          })
        )
        reads = 0
        expect(yield* decide).toEqual({ limit: 5, attempts: 1 })
        expect(reads).toBe(0)
        // The view is not notified of this write.
        isDeaf = true
        yield* Effect.provide(raw.set("limit", 9), other)
        expect(yield* View.current(view)).toBe(5)
        expect(yield* decide).toEqual({ limit: 9, attempts: 2 })
      }).pipe(Effect.scoped, Effect.provide(Store.layer(Layer.succeed(Backend, backend))))
    )
  })
})

describe("the age of a view", () => {
  /** A view of a process whose calls can be held back. Its stream of changes just stays silent. */
  const viewOf = Effect.fnUntraced(function* (readMillis: number) {
    const server = MemoryBackend.make()
    const link = { isCut: false, calls: 0 }
    const there = Effect.suspend(() => {
      link.calls++
      return Effect.repeat(Effect.sleep(100), { while: () => link.isCut })
    })
    const reader = yield* FarStore.openProcess(FarStore.remote(server, { there }))
    const writer = yield* FarStore.openProcess(server)
    const view = yield* reader.run(View.make(Effect.tap(raw.keys("a", "b"), Effect.sleep(readMillis))))
    const outcome = Effect.match(View.current(view), {
      onSuccess: () => "value",
      onFailure: (error) => error.reason._tag
    })
    return { link, outcome, write: writer.run }
  })

  it("an idle view sends nothing, and a view that is cut off fails its readers until the store answers", () =>
    Effect.gen(function* () {
      const { link, outcome } = yield* viewOf(0)
      // The process reports the first run of the view.
      yield* Effect.sleep("1 minute")
      const { calls } = link
      yield* Effect.sleep("1 hour")
      expect(link.calls).toBe(calls)
      expect(yield* outcome).toBe("value")
      link.isCut = true
      expect(yield* Effect.delay(outcome, "9 seconds")).toBe("value")
      expect(yield* Effect.delay(outcome, "2 seconds")).toBe("Unavailable")
      link.isCut = false
      expect(yield* Effect.delay(outcome, "1 second")).toBe("value")
      expect(yield* Effect.delay(outcome, "1 second")).toBe("value")
    }).pipe(Effect.scoped, (program) => new Sim().run(program)))

  it("a view whose stream of changes stays silent is no older than maxAge, and reads again only after a change", () =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const reader = yield* FarStore.openProcess({ ...FarStore.remote(server), changes: () => Stream.never })
      const writer = yield* FarStore.openProcess(server)
      let runs = 0
      const view = yield* reader.run(
        View.make(
          Effect.tap(
            raw.keys("a", "b"),
            Effect.sync(() => runs++)
          )
        )
      )
      for (const [key, expected] of [
        ["other", []],
        ["a1", ["a1"]],
        ["a2", ["a1", "a2"]]
      ] as const) {
        yield* writer.run(raw.set(key, 1))
        expect(yield* Effect.delay(View.current(view), "11 seconds")).toEqual(expected)
      }
      expect(runs).toBe(3)
    }).pipe(Effect.scoped, (program) => new Sim().run(program)))

  it("a reader of an old view gets the new value, wherever the fiber that renews the view yields", () =>
    Effect.gen(function* () {
      for (let steps = 3; steps < 40; steps++) {
        const server = MemoryBackend.make()
        const reader = yield* FarStore.openProcess({ ...FarStore.remote(server), changes: () => Stream.never })
        const writer = yield* FarStore.openProcess(server)
        const view = yield* reader.run(
          Effect.provideService(View.make(raw.keys("a", "b"), { maxAge: 100 }), Scheduler.MaxOpsBeforeYield, steps)
        )
        yield* writer.run(raw.set("a1", 1))
        expect(yield* Effect.delay(View.current(view), 200), `with a yield every ${steps} steps`).toEqual(["a1"])
      }
    }).pipe(Effect.scoped, (program) => new Sim().run(program)))

  it("a view that reads for longer than maxAge fails its readers only while its data keeps changing", () =>
    Effect.gen(function* () {
      const { outcome, write } = yield* viewOf(12_000)
      expect(yield* outcome).toBe("value")
      let count = 0
      const change = Effect.suspend(() => write(raw.set(`a${count++}`, 1)))
      const writer = yield* Effect.forkScoped(Effect.forever(Effect.delay(change, 1_000)))
      yield* Effect.sleep("15 seconds")
      for (let i = 0; i < 60; i++) expect(yield* Effect.delay(outcome, 500)).toBe("Unavailable")
      yield* Fiber.interrupt(writer)
      expect(yield* Effect.delay(outcome, "1 minute")).toBe("value")
    }).pipe(Effect.scoped, (program) => new Sim().run(program)))
})
