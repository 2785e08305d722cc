/**
 * The writer of `large.processes.test.ts`. It fills the map, sends a message, and moves cents between orders until it
 * receives a message. Then it sends its `Report`. Its arguments are the address of the store and the number of orders.
 */
import { Effect, Option } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Store, Tx } from "@weft/domain"
import { orderOf, orders } from "./orders.ts"

export interface Report {
  readonly writes: number
  readonly longestMillis: number
}

const [address, count] = [process.argv[2]!, Number(process.argv[3])]
let isStopped = false
process.once("message", () => (isStopped = true))
process.on("disconnect", () => process.exit(0))

const add = Effect.fnUntraced(function* (id: number, cents: number) {
  const order = Option.getOrThrow(yield* orders.get(id))
  yield* orders.set(id, { ...order, cents: order.cents + cents })
})

await Effect.gen(function* () {
  for (let from = 0; from < count; from += 1000) {
    yield* orders.setMany(Array.from({ length: 1000 }, (_, i) => [from + i, orderOf(from + i)]))
  }
  let [writes, longestMillis] = [0, 0]
  while (!isStopped) {
    const began = performance.now()
    // The two orders are at the two ends of the map, so a copy of several versions would have another sum.
    yield* Tx.transact(Effect.andThen(add(writes % 500, -1), add(count - 1 - (writes % 500), 1)))
    longestMillis = Math.max(longestMillis, performance.now() - began)
    if (writes++ === 0) process.send!("writing")
    yield* Effect.sleep(5)
  }
  process.send!({ writes, longestMillis } satisfies Report)
}).pipe(Effect.provide(Store.layer(Backends.layer(address))), Effect.runPromise)
