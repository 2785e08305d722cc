/** Tests for calls on more than a page of entries, which consist of several operations. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DList from "../../../src/data/collections/DList.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import type { Law } from "./concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

/** More than two pages. */
const ids = Array.from({ length: 2_100 }, (_, id) => id)
const pairs = ids.map((id) => [id, id] as const)
const last = ids.length - 1

const mapOf = (name: string) => DMap.make(name, { key: Schema.Int, value: ofKind(Schema.Int) })

export const longCallLaws: ReadonlyArray<Law> = [
  {
    name: "a long read has each entry once, in each direction and up to each limit",
    run: Effect.gen(function* () {
      const indexes = { parity: { key: Schema.Int, of: (value: number) => [value % 2] } }
      const map = DMap.indexed("long-read", { key: Schema.Int, value: ofKind(Schema.Int), indexes })
      yield* map.setMany(pairs)
      const byParity = pairs.toSorted(([a], [b]) => (a % 2) - (b % 2))
      for (const limit of [1_024, 1_025, 2_048, undefined]) {
        assert.deepEqual(yield* map.entries({ limit }), pairs.slice(0, limit))
        assert.deepEqual(
          yield* map.by.parity.results({ limit }).pipe(Effect.map((all) => all.map(([key]) => key))),
          byParity.slice(0, limit).map(([key]) => key)
        )
        assert.deepEqual(yield* map.by.parity.entries({ limit, reverse: true }), byParity.toReversed().slice(0, limit))
      }
      const withOwnWrites = Effect.all([map.remove(1_023), map.set(5, 5, { timeToLive: 0 })]).pipe(
        Effect.andThen(map.keys({ after: 2, until: last, reverse: true }))
      )
      const expected = ids.filter((id) => id > 2 && id < last && id !== 5 && id !== 1_023)
      assert.deepEqual(yield* Tx.transact(withOwnWrites), expected.reverse())
    })
  },
  {
    name: "a long list keeps its order, and a search finds the first equal item",
    run: Effect.gen(function* () {
      const list = DList.make("long-list", { value: ofKind(Schema.Int) })
      const half = ids.slice(0, 1_100)
      yield* Effect.all([list.appendAll(half), list.prependAll(half)])
      assert.deepEqual(yield* list.values({ from: 1, until: -1 }), [...half, ...half].slice(1, -1))
      for (const id of [1_023, 1_024]) assert.deepEqual(yield* list.indexOf(id), Option.some(id))
      assert.deepEqual(
        [yield* list.count(1_023), yield* list.removeValue(1_023), yield* list.count(1_023)],
        [2, true, 1]
      )
    })
  },
  {
    name: "a long write that fails at its end writes nothing, also if its transaction continues",
    run: Effect.gen(function* () {
      const map = mapOf("long-write")
      const fails = Effect.flip(map.setMany([...pairs, [-1, 0.5]]))
      yield* Effect.all([fails, Tx.transact(fails)])
      assert.equal(yield* map.size, 0)
    })
  },
  {
    name: "a long read sees one state while another transaction, or another fiber of its own, writes",
    run: Effect.gen(function* () {
      const map = mapOf("long-state")
      yield* map.setMany(pairs)
      const transfer = Tx.transact(Effect.all([map.update(0, (n) => n - 1), map.update(last, (n) => n + 1)]))
      const besideTransfers = Effect.gen(function* () {
        const writer = yield* Effect.forkChild(Effect.repeat(Effect.andThen(transfer, Effect.yieldNow), { times: 5 }))
        const values = yield* map.values()
        yield* Fiber.join(writer)
        return values[0]! + values[last]!
      })
      assert.deepEqual([yield* besideTransfers, yield* Tx.transact(besideTransfers)], [last, last])
    })
  }
]
