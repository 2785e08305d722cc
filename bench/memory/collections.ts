/**
 * Lists, topics, priority queues and indexes with a hundred and with a hundred thousand items. The cost of an operation
 * must not depend on how many there are.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DList from "@weft/domain/DList"
import * as DMap from "@weft/domain/DMap"
import * as DPriorityQueue from "@weft/domain/DPriorityQueue"
import * as DTopic from "@weft/domain/DTopic"
import type { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import { effectRate, type Subject, type Workload } from "../lib.ts"
import { onMemory } from "./ours.ts"

const FEW = 100
const MANY = 100_000
const ITEMS_A_TRANSACTION = 5_000

/** `add` adds items to a collection. `one` is measured, and leaves as many items as it finds. */
interface Kind {
  readonly add: (items: ReadonlyArray<number>) => Effect.Effect<unknown, unknown, Store>
  readonly one: (
    next: () => number,
    items: number
  ) => Effect.Effect<Effect.Effect<unknown, unknown, Store>, unknown, Store>
}

/** One of a hundred items that are spread over all, because random access to many is slow in any structure. */
const spread = (i: number, items: number): number => (i % FEW) * (items / FEW)

const list = DList.make("list", { value: Schema.Int })
const topic = DTopic.make("topic", { value: Schema.Int })
const queue = DPriorityQueue.make("queue", { value: Schema.Int })
const people = DMap.indexed("people", {
  key: Schema.Int,
  value: Schema.Int,
  indexes: { city: { key: Schema.Int, of: (city) => [city] } }
})

const kinds = {
  "list: get by index": {
    add: list.appendAll,
    one: (next, items) => Effect.succeed(Effect.suspend(() => list.get(spread(next(), items))))
  },
  "list: append and removeFirst": {
    add: list.appendAll,
    one: () => Effect.succeed(Effect.andThen(list.append(1), list.removeFirst))
  },
  "topic: publish and take": {
    add: topic.publishAll,
    one: () =>
      Effect.map(topic.subscribe("reader"), (reader) => Effect.andThen(topic.publish(1), Tx.transact(reader.take)))
  },
  "priority queue: offer and take": {
    add: (items) => Effect.forEach(items, (i) => queue.offer(i, { priority: i % 10 }), { discard: true }),
    one: (next) =>
      Effect.succeed(Effect.suspend(() => Effect.andThen(queue.offer(1, { priority: next() % 10 }), queue.take)))
  },
  "index: set and get": {
    add: (items) => people.setMany(items.map((i) => [i, i] as const)),
    one: (next, items) =>
      Effect.succeed(
        Effect.suspend(() => {
          const key = spread(next(), items)
          return Effect.andThen(people.set(key, items + key), people.by.city.get(items + key))
        })
      )
  }
} satisfies Readonly<Record<string, Kind>>

const subject = (name: keyof typeof kinds, items: number): Subject => ({
  name: `${name}, ${items.toLocaleString("en")} items`,
  run: (seconds) => {
    const { add, one }: Kind = kinds[name]
    let at = 0
    const next = () => (at += 611_953)
    const program = Effect.gen(function* () {
      for (let from = 0; from < items; from += ITEMS_A_TRANSACTION) {
        const length = Math.min(ITEMS_A_TRANSACTION, items - from)
        yield* Tx.transact(add(Array.from({ length }, (_, i) => from + i)))
      }
      // Otherwise only the large collection would begin with the garbage of its preparation.
      globalThis.gc!()
      return { value: yield* effectRate(yield* one(next, items), seconds) }
    })
    return onMemory(program)
  }
})

export const workloads: ReadonlyArray<Workload> = (Object.keys(kinds) as Array<keyof typeof kinds>).map(
  (name): Workload => ({
    name: `${name} among a hundred thousand, against a hundred`,
    unit: "perSecond",
    ours: subject(name, MANY),
    peer: subject(name, FEW),
    floor: 0.25
  })
)
