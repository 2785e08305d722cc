/** Each command of the ready-made objects. One node is enough, because `random.test.ts` compares replicas. */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Option, Order, Schema } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import * as Objects from "../../src/Objects.ts"
import { startNode } from "../support/objects.ts"

const Item = Schema.Struct({ name: Schema.String, size: Schema.Number })
const bySize = Order.mapInput(Order.Number, ({ size }: typeof Item.Type) => size)

const startObjects = Effect.suspend(() =>
  startNode(
    "a",
    {
      counter: Objects.counter,
      list: Objects.list(Schema.String),
      dict: Objects.dict(Schema.String, Schema.Int),
      set: Objects.set(Item),
      queue: Objects.queue(Schema.Int, { maxSize: 2 }),
      smallest: Objects.priorityQueue(Item, { maxSize: 3, order: bySize }),
      words: Objects.priorityQueue(Schema.String)
    },
    { transport: new LocalNetwork(), members: { a: "a" } }
  )
).pipe(Effect.map(({ objects }) => objects))

const isNotFound = (effect: Effect.Effect<unknown, unknown>) =>
  Effect.map(Effect.flip(effect), (error) => assert.instanceOf(error, Objects.NotFound))

describe("ready-made objects", () => {
  it.live("counter: set, add, sub, inc", () =>
    Effect.gen(function* () {
      const { counter } = yield* startObjects
      const results = [yield* counter.set(42), yield* counter.add(10), yield* counter.sub(2), yield* counter.inc()]
      assert.deepStrictEqual(results, [42, 52, 50, 51])
      assert.strictEqual(yield* counter.read(), 51)
    })
  )

  it.live("list: reset, set, append, extend, insert, remove, pop, sort", () =>
    Effect.gen(function* () {
      const { list } = yield* startObjects
      yield* list.reset(["d", "b"])
      yield* list.append("a")
      yield* list.extend(["c", "b"])
      yield* list.insert({ index: 1, value: "e" })
      yield* list.set({ index: -1, value: "f" })
      assert.deepStrictEqual(yield* list.read(), ["d", "e", "b", "a", "c", "f"])
      yield* list.remove("e")
      assert.deepStrictEqual([yield* list.pop(), yield* list.pop(1)], ["f", "b"])
      yield* list.sort({ reverse: false })
      assert.deepStrictEqual(yield* list.read(), ["a", "c", "d"])
      yield* list.sort({ reverse: true })
      yield* isNotFound(list.remove("x"))
      yield* isNotFound(list.pop(3))
      yield* isNotFound(list.set({ index: -4, value: "x" }))
      assert.deepStrictEqual(yield* list.read(), ["d", "c", "a"])
      yield* list.reset([])
      yield* isNotFound(list.pop())
    })
  )

  it.live("dict: reset, set, setdefault, update, pop, clear", () =>
    Effect.gen(function* () {
      const { dict } = yield* startObjects
      yield* dict.reset([["z", 0]])
      yield* dict.set({ key: "a", value: 1 })
      assert.strictEqual(yield* dict.setdefault({ key: "a", value: 7 }), 1)
      assert.strictEqual(yield* dict.setdefault({ key: "b", value: 7 }), 7)
      yield* dict.update([
        ["b", 8],
        ["c", 9]
      ])
      assert.deepStrictEqual([yield* dict.pop("a"), yield* dict.pop("a")], [Option.some(1), Option.none()])
      const map = yield* dict.read()
      assert.deepStrictEqual([map.size, map.has("a"), map.get("b"), map.get("a")], [3, false, 8, undefined])
      assert.deepStrictEqual(
        [[...map.keys()], [...map.values()]],
        [
          ["z", "b", "c"],
          [0, 8, 9]
        ]
      )
      yield* dict.clear()
      assert.strictEqual((yield* dict.read()).size, 0)
      // A state that was read does not change.
      assert.strictEqual(map.size, 3)
    })
  )

  it.live("set: reset, add, remove, discard, pop, update, clear", () =>
    Effect.gen(function* () {
      const { set } = yield* startObjects
      const [a, b, c] = ["a", "b", "c"].map((name) => ({ name, size: 1 }))
      yield* set.reset([a!])
      yield* set.add({ ...a! })
      yield* set.update([b!, c!])
      assert.deepStrictEqual([...(yield* set.read()).keys()], [a, b, c])
      yield* set.remove(b!)
      yield* isNotFound(set.remove(b!))
      yield* set.discard(b!)
      assert.deepStrictEqual([yield* set.pop(), yield* set.pop()], [a, c])
      yield* isNotFound(set.pop())
      yield* set.add(a!)
      yield* set.clear()
      assert.isFalse((yield* set.read()).has(a!))
    })
  )

  it.live("queue: put, get, and maxSize", () =>
    Effect.gen(function* () {
      const { queue } = yield* startObjects
      assert.deepStrictEqual([yield* queue.put(3), yield* queue.put(1), yield* queue.put(2)], [true, true, false])
      assert.strictEqual((yield* queue.read()).size, 2)
      const taken = [yield* queue.get(), yield* queue.get(), yield* queue.get()]
      assert.deepStrictEqual(taken, [Option.some(3), Option.some(1), Option.none()])
    })
  )

  it.live("priority queue: returns the smallest item first, and equal items in FIFO order", () =>
    Effect.gen(function* () {
      const { smallest, words } = yield* startObjects
      const puts = yield* Effect.forEach([2, 1, 2, 0], (size, at) => smallest.put({ name: `${at}`, size }))
      assert.deepStrictEqual(puts, [true, true, true, false])
      const taken = yield* Effect.forEach([1, 2, 3, 4], () => smallest.get())
      assert.deepStrictEqual(
        taken.map((item) => Option.getOrUndefined(item)?.name),
        ["1", "0", "2", undefined]
      )
      for (const word of ["b", "a"]) yield* words.put(word)
      assert.deepStrictEqual(yield* words.get(), Option.some("a"))
    })
  )
})
