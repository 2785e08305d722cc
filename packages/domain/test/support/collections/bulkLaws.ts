/**
 * Tests operations on many items. `clear` must use several short transactions, so its test counts the cells (stored
 * keys) that each of them changes.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { maxClearedItems } from "../../../src/data/collections/base/Items.ts"
import * as DBytes from "../../../src/data/collections/DBytes.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import type { Change } from "../../../src/core/commits/Commit.ts"
import { isSystemKey } from "../../../src/core/SystemKeys.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { expectRefusal } from "../jobs/support.ts"
import { ensure, type Law } from "./concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

/** Number of items. `clear` needs three transactions for them. */
const itemCount = 2 * maxClearedItems + 100

/** Maximum number of cells that a transaction changes: each item, its index entry, and a few counters. */
const maxCellsPerTransaction = 2 * maxClearedItems + 16

interface TestedCollection {
  readonly fill: Effect.Effect<unknown, StoreError, Store>
  readonly clear: Effect.Effect<void, StoreError, Store>
  readonly size: Effect.Effect<number, StoreError, Store>
}

const numbers = Array.from({ length: itemCount }, (_, i) => i)

const collections = (): Readonly<Record<string, TestedCollection>> => {
  const mapOf = (name: string, timeToLive?: number): TestedCollection => {
    const map = DMap.make(name, { key: Schema.Int, value: ofKind(Schema.Int), timeToLive })
    return { fill: map.setMany(numbers.map((n) => [n, n])), clear: map.clear, size: map.size }
  }
  const queueOf = (name: string, capacity?: number): TestedCollection => {
    const queue = DQueue.make(name, { value: ofKind(Schema.Int), capacity })
    return { fill: queue.offerAll(numbers), clear: queue.clear, size: queue.size }
  }
  const set = DSet.make("law-clear-set", { value: Schema.Int })
  return {
    "a map": mapOf("law-clear-map"),
    "a map with a time to live": mapOf("law-clear-ending", 3_600_000),
    "a set": { fill: set.addMany(numbers), clear: set.clear, size: set.size },
    "a queue": queueOf("law-clear-queue"),
    "a bounded queue": queueOf("law-clear-bounded", 2 * itemCount)
  }
}

/** Returns the number of cells that each commit of `self` has changed. */
const countChangedCells = (self: Effect.Effect<void, StoreError, Store>) =>
  Effect.gen(function* () {
    const { backend } = (yield* Store).engine
    const version = Effect.map(backend.read({ keys: [], ranges: [] }), (reply) => reply.version)
    const from = yield* version
    yield* self
    const to = yield* version
    const changes = yield* backend.changes({ from, values: false }).pipe(
      Stream.takeUntil((change) => (change._tag === "Gap" ? change.to : change.version) >= to),
      Stream.runCollect
    )
    // A report or a heartbeat of the process may commit at any time.
    const isMaintenance = (change: Change) =>
      change._tag === "Commit" && change.changes.every(({ key }) => isSystemKey(key))
    return changes
      .filter((change) => !isMaintenance(change))
      .map((change) => (change._tag === "Commit" ? change.changes.length : 0))
  })

export const bulkLaws: ReadonlyArray<Law> = [
  {
    name: "DBytes refuses a read that is too long, and an offset beyond the maximum",
    run: Effect.gen(function* () {
      const bytes = DBytes.make("law-bytes-long")
      yield* bytes.resize(2 ** 50)
      for (const refused of [bytes.read(), bytes.write(Number.MAX_SAFE_INTEGER, new Uint8Array(2))]) {
        const { reason } = yield* Effect.flip<unknown, StoreError, Store>(refused)
        ensure(reason._tag === "InvalidInput", reason._tag)
      }
      yield* bytes.write(2 ** 40, Uint8Array.of(7))
      const part = yield* bytes.read({ from: 2 ** 40 - 1, until: 2 ** 40 + 2 })
      ensure(part.join() === "0,7,0" && (yield* bytes.size) === 2 ** 50, `read ${part.join()}`)
    })
  },
  {
    name: "removeRange removes a prefix in short steps, with its index cells and totals, and nothing else",
    run: Effect.gen(function* () {
      const byValue = { key: Schema.Int, of: (n: number) => [n] }
      const options = { key: Schema.String, value: ofKind(Schema.Int) }
      const map = DMap.indexed("law-range", { ...options, indexes: { byValue }, totals: { perValue: byValue } })
      const keys = ["a", "b", "b;", "c", ...numbers.slice(0, maxClearedItems + 10).map((n) => `b:${n}`)]
      yield* map.setMany(keys.map((key) => [key, 1]))
      const remove = Effect.map(map.removeRange({ prefix: "b:" }), (count) => assert.equal(count, maxClearedItems + 10))
      assert.equal((yield* countChangedCells(remove)).filter((cells) => cells > 10).length, 2)
      assert.equal(yield* Effect.flip(Tx.transact(Effect.flip(map.removeRange({ from: "b" })))), 3)
      assert.equal(yield* Tx.transact(map.removeRange({ after: "b;", through: "c" })), 1)
      assert.equal(yield* map.removeRange({ from: "z", until: "a" }), 0)
      for (const bounds of [{}, { prefix: undefined }, { from: "a", limit: 1 }])
        yield* expectRefusal(map.removeRange(bounds as never), "InvalidInput", /removeRange/)
      assert.deepEqual(yield* map.keys(), ["a", "b", "b;"])
      const { count } = yield* map.totals.perValue.get(1)
      assert.deepEqual([yield* map.size, (yield* map.by.byValue.get(1)).length, count], [3, 3, 3])
    })
  },
  {
    name: "a read refuses a prefix that is undefined, and ignores such a bound",
    run: Effect.gen(function* () {
      const key = Schema.String
      const map = DMap.indexed("law-no-prefix", { key, value: key, indexes: { own: { key, of: (each) => [each] } } })
      const set = DSet.make("law-no-prefix-set", { value: key })
      yield* Effect.andThen(map.set("a", "a"), set.add("a"))
      const reads = [map.entries, map.values, map.keys, map.first, map.count, map.page, set.values, set.first]
      const ofIndex = [map.by.own.values, map.by.own.count, map.by.own.page]
      for (const read of [...reads, ...ofIndex]) {
        // @ts-expect-error The types refuse it, too.
        yield* expectRefusal(Effect.asVoid(read({ prefix: undefined })), "InvalidInput", /`prefix` is undefined/)
      }
      const noPrefix: {} = { prefix: undefined }
      for (const stream of [map.stream(noPrefix), map.follow(noPrefix), map.by.own.follow(noPrefix)])
        yield* expectRefusal(
          Stream.runHead<unknown, StoreError, Store>(stream),
          "InvalidInput",
          /`prefix` is undefined/
        )
      assert.deepEqual(yield* map.keys({ from: undefined, after: undefined, through: undefined }), ["a"])
      // @ts-expect-error The types refuse it, too.
      yield* expectRefusal(map.removeRange({ from: undefined }), "InvalidInput", /`from`/)
      // @ts-expect-error The types refuse it, too.
      yield* expectRefusal(map.takeFirst({ after: undefined }), "InvalidInput", /`after`/)
      // @ts-expect-error The types refuse it, too.
      yield* expectRefusal(set.takeFirst({ until: undefined }), "InvalidInput", /`until`/)
    })
  },
  {
    name: "clear empties a large collection in short steps, or in one step within a transaction",
    run: Effect.gen(function* () {
      for (const [what, { clear, fill, size }] of Object.entries(collections())) {
        yield* fill
        ensure((yield* size) === itemCount, `${what} was not filled`)
        const changedCells = yield* countChangedCells(clear)
        ensure((yield* size) === 0, `${what} has ${yield* size} items after clear`)
        ensure(Math.max(...changedCells) <= maxCellsPerTransaction, `${what}: steps of ${changedCells.join(" ")} cells`)
        yield* fill
        const [cells = 0, ...furtherCommits] = yield* countChangedCells(Tx.transact(clear))
        ensure(
          cells > itemCount && furtherCommits.length === 0 && (yield* size) === 0,
          `${what}: ${cells} cells, then ${furtherCommits.join(" ")}`
        )
      }
    })
  }
]
