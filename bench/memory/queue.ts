/**
 * `DQueue`: one offer and one take, with an empty queue and with a million items waiting. The peer is Effect's
 * `TxQueue` in one process. With a million items, each take reads an item that is no longer in any processor cache.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as TxQueue from "effect/TxQueue"
import * as DQueue from "@weft/domain/DQueue"
import { effectRate, type Subject, type Workload } from "../lib.ts"
import { onMemory } from "./ours.ts"
import { must } from "../support/peers.ts"

const MANY = 1_000_000
const ITEMS_A_TRANSACTION = 5_000

const subject = (waiting: number): Subject => ({
  name: `DQueue offer + take, ${waiting.toLocaleString("en")} waiting`,
  run: (seconds) => {
    const queue = DQueue.make("queue", { value: Schema.Int })
    let offered = 0
    let taken = 0
    const pair = Effect.gen(function* () {
      yield* queue.offer(offered++)
      must((yield* queue.take) === taken++, "an item came out of order")
    })
    const program = Effect.gen(function* () {
      for (let from = 0; from < waiting; from += ITEMS_A_TRANSACTION) {
        const length = Math.min(ITEMS_A_TRANSACTION, waiting - from)
        yield* queue.offerAll(Array.from({ length }, () => offered++))
      }
      const value = yield* effectRate(pair, seconds)
      const size = yield* queue.size
      must(size === waiting, `${size} items wait instead of ${waiting}`)
      return { value }
    })
    return onMemory(program)
  }
})

const txQueue: Subject = {
  name: "TxQueue.unbounded offer + take",
  run: (seconds) =>
    Effect.runPromise(
      Effect.gen(function* () {
        const queue = yield* TxQueue.unbounded<number>()
        let offered = 0
        let taken = 0
        const pair = Effect.gen(function* () {
          yield* TxQueue.offer(queue, offered++)
          must((yield* TxQueue.take(queue)) === taken++, "an item came out of order")
        })
        return { value: yield* effectRate(pair, seconds) }
      })
    )
}

export const workloads: ReadonlyArray<Workload> = [
  { name: "offer and take, nothing else waiting", unit: "perSecond", ours: subject(0), peer: txQueue },
  {
    name: "offer and take, a million waiting, against none",
    unit: "perSecond",
    ours: subject(MANY),
    peer: subject(0),
    floor: 0.25
  }
]
