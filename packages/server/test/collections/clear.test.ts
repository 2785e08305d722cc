/** `deleteRangeKeys` limits `clear` in a transaction. A client is not limited, because it then clears in steps. */
import { Array, Context, Effect, Layer, Option, Schema } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { DCounter, DList, DMap, DQueue, DSet, Store } from "@weft/domain"
import { clearFirst, Description } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"

const [key, value] = [Schema.Int, Schema.Int]
const api = {
  map: DMap.indexed("map", { key, value, indexes: { value: { key, of: (n) => [n], unique: true } } }),
  set: DSet.make("set", { value, timeToLive: "1 day" }),
  list: DList.make("list", { value }),
  queue: DQueue.make("queue", { value }),
  counters: DCounter.byKey("counters", { key })
}
const { counters, list, map, queue, set } = Collections.remote(api)

/** More than one step removes, and the last step is not full. */
const all = Array.range(1, 1_200)

const asClient = <E>(test: Effect.Effect<void, E, any>) =>
  run(
    Effect.gen(function* () {
      const store = Store.layer(MemoryBackend.layer({ limits: { deleteRangeKeys: 100 } }))
      const local = yield* Layer.build(Layer.provideMerge(StoreServer.layerWith(api, { port: 0 }), store))
      const client = Client.layer(api, `weft://${Context.get(local, SocketServer).address}`)
      yield* Effect.provide(Effect.scoped(test), [client, Layer.succeedContext(local)])
    }) as Effect.Effect<void, unknown>
  )

it("clears a map with its index, before a write that has started later", () =>
  asClient(
    Effect.gen(function* () {
      yield* map.setMany(all.map((n) => [n, n]))
      yield* Effect.all([map.clear, map.set(0, 7)], { concurrency: 2 })
      expect([yield* map.size, yield* map.entries(), yield* map.by.value.keys()]).toEqual([1, [[0, 7]], [0]])
    })
  ))

it("clears a set", () =>
  asClient(
    Effect.gen(function* () {
      yield* set.addMany(all)
      yield* set.clear
      expect([yield* set.size, yield* set.values()]).toEqual([0, []])
    })
  ))

it("clears a list, which then works as a new one", () =>
  asClient(
    Effect.gen(function* () {
      yield* list.appendAll(all)
      yield* list.clear
      yield* Effect.andThen(list.append(2), list.prepend(1))
      expect([yield* list.size, yield* list.values()]).toEqual([2, [1, 2]])
    })
  ))

it("leaves a whole list between two steps", () =>
  asClient(
    Effect.gen(function* () {
      yield* list.appendAll([1, 2, 3])
      expect(yield* clearFirst(Description.of(api.list)!, 2)).toBe(2)
      expect([yield* list.size, yield* list.get(0)]).toEqual([1, Option.some(3)])
    })
  ))

it("clears the available and the delayed items of a queue, and leaves a leased one", () =>
  asClient(
    Effect.gen(function* () {
      yield* queue.offerAll(all)
      yield* queue.offerAll(all, { delay: "1 day" })
      const leased = yield* queue.takeLeased
      yield* queue.clear
      expect([yield* queue.size, yield* queue.delayed(), yield* queue.poll]).toEqual([0, [], Option.none()])
      yield* leased.done
      yield* queue.offer(7)
      expect(yield* queue.size).toBe(1)
    })
  ))

it("clears counters with their expiry times", () =>
  asClient(
    Effect.gen(function* () {
      yield* Effect.forEach(all, (n) => api.counters.add(n, 1, { timeToLive: "1 day" }))
      yield* counters.clear
      expect(yield* counters.entries()).toEqual([])
    })
  ))
