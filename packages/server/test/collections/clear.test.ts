/** A store limits what one transaction removes. A client is not limited, because it then removes in steps. */
import { Array, Context, Effect, Layer, Option, Schema, Stream } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { DBytes, DCounter, DList, DMap, DQueue, DSet, DTopic, Store } from "@weft/domain"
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
  counters: DCounter.byKey("counters", { key }),
  plain: DMap.make("plain", { key, value }),
  bytes: DBytes.make("bytes"),
  topic: DTopic.make("topic", { value })
}
const { bytes, counters, list, map, plain, queue, set, topic } = Collections.remote(api)

/** More than one step removes, and the last step is not full. */
const all = Array.range(1, 1_200)

const asClient = <E>(test: Effect.Effect<void, E, any>, limits = {}) =>
  run(
    Effect.gen(function* () {
      const store = Store.layer(MemoryBackend.layer({ limits: { deleteRangeKeys: 100, ...limits } }))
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

it("clears a map that has an index which the server does not declare", () =>
  asClient(
    Effect.gen(function* () {
      const indexed = DMap.indexed("plain", { key, value, indexes: { value: { key, of: (n) => [n] } } })
      yield* indexed.setMany(all.map((n) => [n, n]))
      expect(yield* indexed.by.value.keys()).toEqual(all)
      yield* plain.clear
      expect([yield* plain.size, yield* indexed.by.value.keys()]).toEqual([0, []])
    })
  ))

it("clears the reserved items of a queue after its steps", () =>
  asClient(
    Effect.gen(function* () {
      yield* queue.offerAll(all)
      const { base, queueCells } = Description.of(api.queue)!
      const reserved = queueCells!.reservedItems + "x"
      yield* base.operation("reserve", (tx) => tx.set(reserved, base.values.encode(tx, 7, reserved)))
      yield* queue.clear
      expect(yield* base.operation("look", (tx) => tx.get(reserved))).toBeUndefined()
    })
  ))

it.each(Object.entries({ client: bytes, store: api.bytes }))("cuts off many blocks of bytes, by a %s", (_, bytes) =>
  asClient(
    Effect.gen(function* () {
      const block = 16 * 1_024
      yield* Effect.forEach(Array.range(0, 250), (n) => api.bytes.write(n * block, Uint8Array.of(1, 2, 3)))
      yield* bytes.resize(block + 2)
      expect(yield* bytes.size).toBe(block + 2)
      yield* bytes.resize(300 * block)
      expect((yield* api.bytes.read()).filter((byte) => byte > 0)).toEqual(Uint8Array.of(1, 2, 3, 1, 2))
    })
  )
)

it.each(["position", "last"])("trims a topic by `%s`, before a message that is published later", (by) =>
  asClient(
    Effect.gen(function* () {
      yield* Effect.forEach(Array.chunksOf(all, 100), topic.publishAll)
      const { position } = (yield* Stream.runCollect(Stream.take(api.topic.messages({ from: { last: 3 } }), 1)))[0]!
      yield* Effect.all([topic.trim(by === "last" ? { last: 2 } : position), topic.publish(0)], { concurrency: 2 })
      expect(yield* topic.values({ limit: 9 })).toEqual([1_199, 1_200, 0])
    }),
    { requestWrites: 200 }
  )
)
