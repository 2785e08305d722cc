/** A client that has only declarations works with a server that has the real collections. */
import { assert, expect, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import * as Domain from "@weft/domain"
import * as Coordination from "@weft/domain/Coordination"
import * as Api from "../../src/Api.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { protocol, serve } from "../support/connection.ts"
import { api as gameApi } from "./api.ts"
import { game } from "./server.ts"

class Other extends Domain.Store.named<Other>()("other") {}

const value = Schema.BigInt
const api = {
  ...gameApi,
  set: Api.set("set", { value }),
  list: Api.list("list", { value }),
  ref: Api.ref("ref", { value, initial: 0n }),
  doc: Api.doc("doc", { value: Schema.Struct({ sums: Schema.Record(Schema.String, value) }), initial: { sums: {} } }),
  counter: Api.counter("counter", { storeName: "other" }),
  bytes: Api.bytes("bytes"),
  queue: Api.queue("queue", { value }),
  ranked: Api.priorityQueue("ranked", { value }),
  topic: Api.topic("topic", { value }),
  jobs: Api.jobs("jobs", { value, result: Schema.Date }),
  tools: Api.coordination(),
  mutex: Api.mutex("mutex"),
  shelf: Api.readWriteLock("shelf"),
  slots: Api.semaphore("slots", { permits: 2 }),
  latch: Api.latch("latch", { count: 2 }),
  barrier: Api.barrier("barrier", { parties: 2 }),
  election: Api.election("election"),
  twice: Api.fn("twice", { payload: { value }, success: value, error: Schema.Literal("negative") })
}

const collections = Api.implement(api, {
  ...game,
  set: Domain.DSet.make("set", api.set.options),
  list: Domain.DList.make("list", api.list.options),
  ref: Domain.DRef.make("ref", api.ref.options),
  doc: Domain.DDoc.make("doc", api.doc.options),
  counter: Domain.DCounter.make("counter", { store: Other }),
  bytes: Domain.DBytes.make("bytes"),
  queue: Domain.DQueue.make("queue", api.queue.options),
  ranked: Domain.DPriorityQueue.make("ranked", api.ranked.options),
  topic: Domain.DTopic.make("topic", api.topic.options),
  jobs: Domain.DJobs.make("jobs", api.jobs.options),
  tools: Coordination.make(),
  mutex: Coordination.mutex("mutex"),
  shelf: Coordination.readWriteLock("shelf"),
  slots: Coordination.semaphore("slots", api.slots.options),
  latch: Coordination.latch("latch", api.latch.options),
  barrier: Coordination.barrier("barrier", api.barrier.options),
  election: Coordination.election("election"),
  twice: ServerFunction.make("twice", {
    ...api.twice.options,
    run: ({ value }) => (value < 0n ? Effect.fail("negative" as const) : Effect.succeed(2n * value))
  })
})

const rpcSchemasOf = ({ requests }: RpcGroup.RpcGroup<any>) =>
  Array.from(requests.values(), ({ _tag, payloadSchema, successSchema }: Rpc.AnyWithProps) => [
    _tag,
    Schema.toJsonSchemaDocument(Schema.Tuple([payloadSchema, successSchema]))
  ])

it("declarations produce the same RPCs and Schemas as the real collections", () => {
  assert.deepStrictEqual(rpcSchemasOf(Collections.rpcs(api)), rpcSchemasOf(Collections.rpcs(collections)))
})

it("the compiler refuses a server that differs from the declarations, and a client with real collections", () => {
  // @ts-expect-error: it has other values
  Api.implement({ set: api.set }, { set: Domain.DSet.make("set", { value: Schema.String }) })
  // @ts-expect-error: it has no `~member`
  expect(() => Api.remote({ set: collections.set })).toThrowErrorMatchingInlineSnapshot(
    `[TypeError: "set" is not a declaration: use Api.map and the like, or Api.of]`
  )
})

it.live("handles from declarations have the types and errors of the real ones", () =>
  Effect.gen(function* () {
    const { doc, leaders, players, ranked, twice } = Api.remote(api)
    const port = yield* serve(Collections.rpcs(game), Collections.layerHandlers(game))
    const rest = { doc: collections.doc, ranked: collections.ranked, twice: collections.twice }
    const restPort = yield* serve(Collections.rpcs(rest), Collections.layerHandlers(rest))
    const at = (port: number) => Effect.provide(Layer.provide(Collections.layerRemote(api), protocol(port)))
    const ada = { points: 1, seen: new Date(0) }
    yield* Effect.gen(function* () {
      yield* players.set("ada", ada)
      assert.deepStrictEqual(yield* players.by.points.get(1), [["ada", ada]])
      assert.deepStrictEqual(yield* leaders({ limit: 1 }), ["ada"])
    }).pipe(at(port))
    yield* Effect.gen(function* () {
      yield* ranked.offer(yield* twice({ value: 2n }), { priority: 1 })
      assert.deepStrictEqual(yield* ranked.poll, Option.some(4n))
      assert.strictEqual(yield* Effect.flip(twice({ value: -1n })), "negative")
      const sums = doc.at("sums")
      yield* sums.at("ada").update((sum = 0n) => sum + 2n)
      assert.deepStrictEqual(yield* doc.get, { sums: { ada: 2n } })
      assert.strictEqual((yield* Effect.flip(sums.at("a".repeat(100_000)).set(1n))).reason._tag, "LimitExceeded")
      // @ts-expect-error: the Schema has no such field
      assert.throws(() => doc.at("sum"), '"doc" has no part "sum". It has: sums')
    }).pipe(at(restPort))
  }).pipe(Effect.provide(Domain.Store.layerMemory))
)
