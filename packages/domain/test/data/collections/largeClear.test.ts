/** Each step of a large removal deletes one range, so its commit does not grow with its items. */
import { Array, Effect, Layer, Schema } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DCounter, DMap, DSet, Store, Tx } from "../../../src/index.ts"

const [key, value] = [Schema.Int, Schema.Int]
const [map, set, counters] = [DMap.make("c", { key, value }), DSet.make("c", { value }), DCounter.byKey("c", { key })]
const all = Array.range(1, 2_048)
const fillMap = map.setMany(all.map((n) => [n, n]))

it.each([
  { name: "clear of a map", fill: fillMap, remove: map.clear, size: map.size, left: 0 },
  { name: "clear of a set", fill: set.addMany(all), remove: set.clear, size: set.size, left: 0 },
  { name: "removeRange", fill: fillMap, remove: map.removeRange({ from: 3, until: 2_048 }), size: map.size, left: 3 },
  {
    name: "clear of counters",
    fill: Tx.transact(Effect.forEach(all, (n) => counters.add(n, 1))),
    remove: counters.clear,
    size: Effect.map(counters.entries(), ({ length }) => length),
    left: 0
  }
])("$name", ({ fill, left, remove, size }) => {
  const server = MemoryBackend.make()
  let writes = 0
  const commit: typeof server.commit = (requests) => {
    for (const request of requests) writes += request.writes.length
    return server.commit(requests)
  }
  const test = Effect.gen(function* () {
    yield* fill
    writes = 0
    yield* remove
    expect(writes).toBeLessThanOrEqual(4)
    expect(yield* size).toBe(left)
  })
  const store = Store.layer(Layer.succeed(Backend, { ...server, sync: undefined, commit }), { reportInterval: 0 })
  return Effect.runPromise(Effect.provide(test, store))
})
