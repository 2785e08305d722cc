/** Change streams of collections: kinds of changes, their values and order, resuming, and gaps. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import { describe, expect, it } from "vitest"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type { Change } from "../../../src/data/collections/base/Changes.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DDoc from "../../../src/data/collections/doc/DDoc.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"

const map = DMap.make("map", { key: Schema.String, value: Schema.Number })

const run = <A, E>(effect: Effect.Effect<A, E, Store | Scope.Scope>, backend = MemoryBackend.make()): Promise<A> =>
  Effect.runPromise(
    effect.pipe(
      Effect.provide(Store.layer(Layer.sync(Backend, () => Backend.of(backend)))),
      Effect.scoped,
      Effect.provide(TestClock.layer())
    )
  )

/** Runs `writes`, and returns the first `count` changes of the stream, without their times, versions and origins. */
const changesDuring = <K, V>(
  stream: Stream.Stream<Change<K, V>, StoreError, Store>,
  count: number,
  writes: Effect.Effect<unknown, StoreError, Store>
) =>
  Effect.gen(function* () {
    const fiber = yield* Effect.forkChild(Stream.runCollect(Stream.take(stream, count)), { startImmediately: true })
    yield* Effect.repeat(Effect.yieldNow, { times: 20 })
    yield* writes
    const changes = yield* Fiber.join(fiber)
    return changes.map((change) => {
      if (change._tag === "Gap") return change
      const { atMillis, index: _, isLocal, origin, version, ...rest } = change
      expect(isLocal).toBe(true)
      expect(typeof atMillis).toBe("number")
      expect(origin.sequence).toBeGreaterThan(0)
      expect(version).toBeGreaterThan(0)
      return rest
    })
  })

describe("changes", () => {
  it("of a map come in commit order, then in key order, and omit failed transactions", () =>
    run(
      Effect.gen(function* () {
        const seen = yield* changesDuring(
          map.changes(),
          6,
          Effect.gen(function* () {
            yield* map.set("a", 1)
            yield* map.set("a", 2)
            yield* Effect.ignore(Tx.transact(Effect.andThen(map.set("never", 1), Effect.fail("no"))))
            yield* Tx.transact(Effect.all([map.set("c", 3), map.set("b", 2), map.remove("a")]))
            yield* map.clear
          })
        )
        expect(seen).toEqual([
          { _tag: "Added", key: "a", value: 1 },
          { _tag: "Updated", key: "a", value: 2, oldValue: 1 },
          { _tag: "Deleted", key: "a", oldValue: 2 },
          { _tag: "Added", key: "b", value: 2 },
          { _tag: "Added", key: "c", value: 3 },
          { _tag: "Deleted", key: "b", oldValue: 2 }
        ])
      })
    ))

  it("distinguish evictions from removals", () =>
    run(
      Effect.gen(function* () {
        const seen = yield* changesDuring(
          map.changes(),
          6,
          Effect.gen(function* () {
            yield* map.set("a", 1, { timeToLive: 10 })
            yield* map.set("b", 1, { timeToLive: 10 })
            yield* map.set("c", 1, { timeToLive: 100 })
            yield* TestClock.adjust(10)
            // Setting an expired entry is reported as Added, not as Updated.
            yield* map.set("a", 2)
            expect(yield* map.evictExpired()).toBe(1)
            expect(yield* map.evictExpired()).toBe(0)
            yield* map.remove("c")
          })
        )
        expect(seen.slice(3)).toEqual([
          { _tag: "Added", key: "a", value: 2 },
          { _tag: "Evicted", key: "b", oldValue: 1 },
          { _tag: "Deleted", key: "c", oldValue: 1 }
        ])
      })
    ))

  it("are reported for a DCounter, DRef, DSet, DDoc and DQueue", () =>
    run(
      Effect.gen(function* () {
        const counter = DCounter.make("counter")
        expect(yield* changesDuring(counter.changes(), 2, Effect.andThen(counter.add(2), counter.add(3)))).toEqual([
          { _tag: "Added", key: undefined, value: 2 },
          { _tag: "Updated", key: undefined, value: 5, oldValue: 2 }
        ])
        const ref = DRef.make("ref", { value: Schema.String, initial: "-" })
        expect(yield* changesDuring(ref.changes(), 2, Effect.andThen(ref.set("x"), ref.reset))).toEqual([
          { _tag: "Added", key: undefined, value: "x" },
          { _tag: "Deleted", key: undefined, oldValue: "x" }
        ])
        const set = DSet.make("set", { value: Schema.Number })
        expect(yield* changesDuring(set.changes(), 2, Effect.andThen(set.add(1), set.remove(1)))).toEqual([
          { _tag: "Added", key: 1, value: undefined },
          { _tag: "Deleted", key: 1, oldValue: undefined }
        ])
        const doc = DDoc.make("doc", {
          value: Schema.Struct({ a: Schema.Number, b: Schema.String }),
          initial: { a: 0, b: "" }
        })
        expect(yield* changesDuring(doc.changes(), 2, doc.set({ b: "y", a: 1 }))).toEqual([
          { _tag: "Added", key: ["a"], value: 1 },
          { _tag: "Added", key: ["b"], value: "y" }
        ])
        const queue = DQueue.make("queue", { value: Schema.String, capacity: 10 })
        const told = yield* changesDuring(queue.changes(), 3, Effect.andThen(queue.offerAll(["x", "y"]), queue.take))
        expect(
          told.map((change) => [
            change._tag,
            "value" in change ? change.value : "oldValue" in change && change.oldValue
          ])
        ).toEqual([
          ["Added", "x"],
          ["Added", "y"],
          ["Deleted", "x"]
        ])
      })
    ))

  it("resume after a version without loss or repetition", () =>
    run(
      Effect.gen(function* () {
        for (let i = 0; i < 5; i++) yield* map.set(`k${i}`, i)
        const all = yield* Stream.runCollect(Stream.take(map.changes({ from: 0 }), 5))
        const third = all[2]!
        expect(third._tag).toBe("Added")
        const rest = yield* Stream.runCollect(
          Stream.take(map.changes({ from: third._tag === "Added" ? third.version : -1 }), 2)
        )
        expect(rest).toEqual(all.slice(3))
      })
    ))

  it("resume within a commit", () =>
    run(
      Effect.gen(function* () {
        yield* map.setMany([
          ["b", 2],
          ["a", 1],
          ["c", 3]
        ])
        yield* map.set("d", 4)
        const all = yield* Stream.runCollect(Stream.take(map.changes({ from: 0 }), 4))
        const [first] = all
        const rest = map.changes({ from: first?._tag === "Added" ? first : -1 })
        expect(yield* Stream.runCollect(Stream.take(rest, 3))).toEqual(all.slice(1))
      })
    ))

  it("report expired items even if their writer is gone", async () => {
    const backend = MemoryBackend.make()
    await run(map.set("a", 1, { timeToLive: "1 minute" }), backend)
    await run(
      Effect.gen(function* () {
        const following = yield* Effect.forkChild(Stream.runCollect(Stream.take(map.changes(), 1)))
        yield* Effect.repeat(Effect.yieldNow, { times: 20 })
        yield* TestClock.adjust("1 minute")
        yield* TestClock.adjust("1 second")
        expect((yield* Fiber.join(following)).map(({ _tag }) => _tag)).toEqual(["Evicted"])
      }),
      backend
    )
  })

  it("report a Gap if the log was truncated past their start", () =>
    run(
      Effect.gen(function* () {
        for (let i = 0; i < 20; i++) yield* map.set("k", i)
        const [first] = yield* Stream.runCollect(Stream.take(map.changes({ from: 1 }), 1))
        expect(first?._tag).toBe("Gap")
      }),
      MemoryBackend.make({ limits: { recentCommits: 4 } })
    ))

  it("have migrated values if these were written with an old schema", async () => {
    const backend = MemoryBackend.make()
    const old = DMap.make("m", { key: Schema.String, value: Schema.Number })
    const next = DMap.make("m", {
      key: Schema.String,
      value: Schema.String,
      migrations: [Migrations.migration(Schema.Number, String)]
    })
    await run(old.set("a", 1), backend)
    await run(
      Effect.gen(function* () {
        expect(yield* changesDuring(next.changes(), 1, next.set("a", "two"))).toEqual([
          { _tag: "Updated", key: "a", value: "two", oldValue: "1" }
        ])
      }),
      backend
    )
  })
})
