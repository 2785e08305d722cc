/** Tuple spaces inside transactions, together with other collections. */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Option, Schema } from "effect"
import { Backend } from "@weft/domain/Backend"
import * as DMap from "@weft/domain/DMap"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Sessions from "@weft/domain/internal/Sessions"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any, is } from "../src/TupleSpace.ts"
import { deadTuples } from "./support/tuples/testHelpers.ts"

const jobs = StoreTupleSpace.make("jobs", {
  tuple: Schema.Tuple([Schema.Literal("job"), Schema.Int]),
  maxDeliveries: 2,
  redeliverAfter: 0
})
const results = DMap.make("results", { key: Schema.Int, value: Schema.String })

/** The keys of all cells of the store. */
const allKeys = Effect.flatMap(Store, ({ engine }) =>
  Effect.map(engine.backend.read({ keys: [], ranges: [{ start: "", end: "\uffff" }] }), ({ ranges }) =>
    ranges[0]!.map(({ key }) => key)
  )
)

const asyncBackend = () => {
  const { sync: _, ...rest } = MemoryBackend.make()
  return Layer.sync(Backend, () => Backend.of(rest))
}

for (const [name, backend] of [
  ["in memory", MemoryBackend.layer],
  ["that is asynchronous", asyncBackend]
] as const) {
  const test = (title: string, body: Effect.Effect<void, unknown, Store>) =>
    it.live(title, () =>
      Effect.scoped(
        Effect.flatMap(Layer.build(Store.layer(backend(), { reportInterval: 0 })), (context) =>
          Effect.provideContext(body, context)
        )
      )
    )

  describe(`in transactions on a store ${name}`, () => {
    test(
      "inside Effect.tx, a read may build its index, and a take is refused",
      Effect.gen(function* () {
        yield* jobs.out(["job", 1])
        assert.deepStrictEqual(yield* Effect.tx(jobs.read([any, 1])), ["job", 1])
        for (const n of [1, 2])
          assert.include((yield* Effect.flip(Effect.tx(jobs.take(["job", n])))).message, "inside Effect.tx")
        assert.strictEqual(yield* jobs.count([any, any]), 1)
      })
    )

    test(
      "bytes in a tuple are copied, so mutating them changes no later read of any handle",
      Effect.gen(function* () {
        const tuple = Schema.Tuple([Schema.String, Schema.Uint8Array])
        const [one, two] = [StoreTupleSpace.make("copies", { tuple }), StoreTupleSpace.make("copies", { tuple })]
        const given = new Uint8Array([1, 2, 3])
        yield* one.out(["a", given])
        given.fill(9)
        for (const space of [one, one, two, two, one]) {
          const [, found] = yield* space.read(["a", any])
          assert.deepStrictEqual(found, new Uint8Array([1, 2, 3]))
          found.fill(9)
        }
      })
    )

    test(
      "a take and a write to a map commit together, and a failed transaction leaves the tuple",
      Effect.gen(function* () {
        yield* jobs.out(["job", 1])
        const work = (fails: boolean) =>
          Tx.transact(
            Effect.gen(function* () {
              const [, n] = yield* jobs.take(["job", any])
              yield* results.set(n, "done")
              yield* jobs.out(["job", n + 1])
              if (fails) return yield* Effect.fail("no")
              return n
            })
          )
        assert.strictEqual(yield* Effect.flip(work(true)), "no")
        assert.deepStrictEqual(yield* jobs.readAll(["job", any]), [["job", 1]])
        assert.strictEqual(yield* work(false), 1)
        assert.deepStrictEqual(yield* jobs.takeAll(["job", any]), [["job", 2]])
        assert.deepStrictEqual(yield* results.get(1), Option.some("done"))
      })
    )

    test(
      "a tuple of a newer Schema fails an older take that it may match, and stays for a newer program",
      Effect.gen(function* () {
        const Id = { id: Schema.Int, note: Schema.optional(Schema.String.check(Schema.isMaxLength(0))) }
        const older = StoreTupleSpace.make("mixed", { tuple: Schema.Tuple([Schema.String, Schema.Struct(Id)]) })
        const Newer = Schema.Struct({ ...Id, note: Schema.optional(Schema.String) })
        const newer = StoreTupleSpace.make("mixed", { tuple: Schema.Tuple([Schema.String, Newer]) })
        yield* newer.out(["job", { id: 1, note: "new" }])
        yield* older.out(["job", { id: 2 }])
        for (const take of [older.take(["job", any]), older.takeAll(["job", any])])
          assert.include(String(yield* Effect.flip<unknown, unknown, Store>(take)), "Undecodable")
        assert.deepStrictEqual(yield* newer.take(["job", any]), ["job", { id: 1, note: "new" }])
        assert.deepStrictEqual(yield* older.takeAll(["job", any]), [["job", { id: 2 }]])
      })
    )

    test(
      "a read in a transaction builds no index, and the next read outside of one does",
      Effect.gen(function* () {
        const masks = Effect.map(allKeys, (keys) => keys.filter((key) => key.includes("mask")).length)
        yield* jobs.out(["job", 1])
        assert.deepStrictEqual(yield* Tx.transact(jobs.readIfPresent(["job", 1])), Option.some(["job", 1] as const))
        assert.strictEqual(yield* masks, 0)
        assert.deepStrictEqual(yield* jobs.readIfPresent(["job", 1]), Option.some(["job", 1] as const))
        assert.strictEqual(yield* masks, 1)
      })
    )

    test(
      "if a tuple that was leased before an index was built returns, later reads complete the index again",
      Effect.gen(function* () {
        const isComplete = Effect.flatMap(Store, ({ engine }) =>
          Effect.map(engine.backend.read({ keys: [], ranges: [{ start: "", end: "\uffff" }] }), ({ ranges }) =>
            ranges[0]!
              .filter(({ key }) => key.includes("mask"))
              .every(({ cell }) => new TextDecoder().decode(cell.value.bytes).includes("ready"))
          )
        )
        yield* jobs.out(["job", 1])
        const { readIfPresent } = jobs
        yield* Effect.scoped(Effect.andThen(jobs.takeLeased([any, any]), readIfPresent([any, 1])))
        assert.isFalse(yield* isComplete)
        for (let i = 0; i < 2; i++) assert.isTrue(Option.isSome(yield* readIfPresent([any, 1])))
        assert.isTrue(yield* isComplete)
      })
    )

    test(
      "while a take waits, expired tuples are removed, and the others stay",
      Effect.gen(function* () {
        const cells = Effect.map(allKeys, ({ length }) => length)
        const waiting = yield* Effect.forkChild(jobs.take(["job", -1]))
        yield* jobs.out(["job", 0])
        while ((yield* jobs.interests).length === 0) yield* Effect.sleep(5)
        const lasting = 100
        const put = (from: number, to: number, timeToLive: "1 hour" | "1 milli") =>
          Tx.transact(
            Effect.forEach(
              Array.from({ length: to - from }, (_, i) => from + i),
              (n) => jobs.out(["job", n], { timeToLive })
            )
          )
        yield* put(1, lasting, "1 hour")
        const expected = yield* cells
        // More than the cleanup of expired tuples checks in one step.
        yield* put(lasting, 4 * lasting, "1 milli")
        while ((yield* cells) > expected) yield* Effect.sleep(20)
        assert.strictEqual(yield* cells, expected)
        assert.strictEqual(yield* jobs.count(["job", any]), lasting)
        yield* jobs.out(["job", -1])
        yield* Fiber.join(waiting)
      })
    )

    it.live(`an operation on many tuples above the store's limits is rejected as a whole, on a store ${name}`, () =>
      Effect.scoped(
        Effect.gen(function* () {
          const small = MemoryBackend.make({ limits: { requestWrites: 64 } })
          const { sync: _, ...asyncStore } = small
          const layer = Store.layer(Layer.sync(Backend, () => Backend.of(name === "in memory" ? small : asyncStore)))
          const context = yield* Layer.build(layer)
          const body = Effect.gen(function* () {
            const other = StoreTupleSpace.make("other", { tuple: Schema.Tuple([Schema.Literal("job"), Schema.Int]) })
            for (let n = 0; n < 40; n++) yield* jobs.out(["job", n])
            for (const bulk of [
              jobs.takeAll(["job", any]),
              jobs.collect(["job", any], other),
              jobs.copyCollect(["job", any], other)
            ]) {
              const { reason } = yield* Effect.flip(bulk as Effect.Effect<unknown, StoreError, Store>)
              assert.strictEqual(reason._tag, "LimitExceeded")
              assert.include(reason.message, "the limit requestWrites")
              assert.strictEqual(yield* jobs.count(["job", any]), 40)
              assert.strictEqual(yield* other.count(["job", any]), 0)
            }
            // Smaller batches succeed, each of them atomically.
            for (let left = 40; left > 0; left -= 20) {
              const part = yield* Tx.transact(
                Effect.forEach(Array.from({ length: 20 }), () => jobs.takeIfPresent(["job", any]))
              )
              assert.strictEqual(part.filter(Option.isSome).length, 20)
            }
          })
          yield* Effect.provideContext(body, context)
        })
      )
    )

    test(
      "a transaction sees its own uncommitted tuples, and its take waits if no tuple matches",
      Effect.gen(function* () {
        const seen = yield* Tx.transact(
          Effect.gen(function* () {
            yield* jobs.out(["job", 5])
            yield* jobs.out(["job", 6])
            const first = yield* jobs.takeIfPresent(["job", any])
            return [Option.getOrThrow(first)[1], yield* jobs.count(["job", is(Schema.Int)])]
          })
        )
        assert.deepStrictEqual(seen, [5, 1])
        const waiting = yield* Effect.forkChild(Tx.transact(jobs.take(["job", 7])))
        yield* Effect.sleep(5)
        yield* jobs.out(["job", 7])
        assert.deepStrictEqual(yield* Fiber.join(waiting), ["job", 7])
        assert.deepStrictEqual(yield* jobs.takeAll(["job", any]), [["job", 6]])
      })
    )

    test(
      "the tuple of a leased take comes back when its session is removed, and is a dead letter after maxDeliveries",
      Effect.gen(function* () {
        yield* jobs.out(["job", 1])
        for (const deliveries of [1, 2]) {
          yield* Effect.scoped(
            Effect.gen(function* () {
              const lease = yield* jobs.takeLeased(["job", any])
              assert.strictEqual(lease.deliveries, deliveries)
              const { id } = yield* Sessions.current(Store)
              for (let heartbeat = 0; heartbeat < 10; heartbeat++)
                if (yield* Sessions.remove(Store, id, heartbeat)) break
              assert.include((yield* Effect.flip(lease.done)).reason, { _tag: "Unavailable", code: "LeaseLost" })
              yield* Sessions.renew(Store, yield* Sessions.current(Store))
            })
          )
        }
        assert.strictEqual(yield* jobs.count(["job", any]), 0)
        assert.deepStrictEqual(yield* deadTuples(jobs), [["job", 1]])
      })
    )
  })
}
