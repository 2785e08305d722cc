/** Indexes over RPC: declarations by fields, typed prefixes, the order of fields, and permissions. */
import * as BigDecimal from "effect/BigDecimal"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import { DMap, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Api from "../../src/Api.ts"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { protocol, serve } from "../support/connection.ts"
import { longQueueTime } from "../support/longQueueTime.ts"
import { run } from "../support/served.ts"

const Sale = Schema.Struct({ receipt: Schema.String, day: Schema.Date, price: Schema.NullOr(Schema.BigDecimal) })
const api = {
  sales: Api.map("sales", {
    key: Schema.Number,
    value: Sale,
    indexes: { receipt: { fields: ["receipt"], unique: true }, day: { fields: ["day", "price"] } }
  })
}
const collections = Api.implement(api, { sales: DMap.indexed("sales", api.sales.options) })
const { sales } = Api.remote(api)

const [monday, tuesday] = [new Date(0), new Date(86_400_000)]
const sale = (receipt: string, day: Date, price: number) => ({
  receipt,
  day,
  price: BigDecimal.fromNumberUnsafe(price)
})

for (const format of ["ndjson", "binary"] as const) {
  it(`${format}: a client counts, skips, finds and removes by an index of fields`, () =>
    Effect.gen(function* () {
      const port = yield* serve(Collections.rpcs(collections), Collections.layerHandlers(collections), format)
      const use = Effect.gen(function* () {
        const { day, receipt } = sales.by
        yield* sales.setMany([
          [1, sale("a", monday, 100)],
          [2, sale("b", monday, 9.5)],
          [3, sale("c", tuesday, 1)]
        ])
        expect(yield* day.keys({ prefix: [monday] })).toEqual([2, 1])
        expect(yield* day.count({ through: [monday, BigDecimal.fromNumberUnsafe(20)] })).toBe(1)
        expect(yield* day.keys({ offset: 1, limit: 1 })).toEqual([1])
        expect(yield* receipt.get("d")).toEqual(Option.none())
        const [key, found] = Option.getOrThrow(yield* receipt.get("c"))
        const [streamed] = yield* Stream.runCollect(sales.stream())
        expect(key).toBe(3)
        for (const value of [found, streamed![1]]) expect(Object.keys(value)).toEqual(Object.keys(Sale.fields))
        yield* sales.set(4, { receipt: "d", day: monday, price: null })
        expect(yield* day.keys({ prefix: [monday] })).toEqual([4, 2, 1])
        expect(yield* day.keys({ prefix: [monday, null] })).toEqual([4])
        expect(yield* day.get([monday, null])).toMatchObject([[4, { price: null }]])
        expect(yield* day.keys({ through: [monday, BigDecimal.fromNumberUnsafe(20)] })).toEqual([2])
        expect(yield* day.removeRange({ prefix: [monday] })).toBe(3)
        expect(yield* sales.keys()).toEqual([3])
      })
      yield* Effect.provide(use, Collections.layerRemote(collections).pipe(Layer.provide(protocol(port, format))))
    }).pipe(Effect.provide(Store.layerMemory), run))
}

it("a user who may only read can count and find by an index, but not remove by it", () =>
  Effect.gen(function* () {
    const backend = Layer.succeed(Backend, MemoryBackend.make())
    const ada = Redacted.make("ada's token")
    const options = { port: 0, token: Redacted.make("administrator"), users: { ada }, ...longQueueTime }
    const served = yield* Layer.build(Layer.provide(StoreServer.layerWith(collections, options), Store.layer(backend)))
    const { address } = Context.get(served, SocketServer)
    const direct = Effect.provideContext(yield* Layer.build(Store.layer(backend)))
    const asAda = Effect.provideContext(
      yield* Layer.build(Client.layer(collections, `weft://${address}`, { token: ada }))
    )
    const { day, receipt } = sales.by
    const reads = [day.count(), day.keys(), receipt.get("a")] as const
    const remove = day.removeRange({ prefix: [monday] })

    yield* direct(collections.sales.set(1, sale("a", monday, 1)))
    for (const read of reads) expect(String(yield* asAda(Effect.flip<unknown, unknown, any>(read)))).toContain("Denied")
    yield* direct(permissions.set("ada", { read: ["sales"], write: [] }))
    expect(yield* asAda(Effect.all(reads))).toMatchObject([1, [1], { _tag: "Some" }])
    expect((yield* asAda(Effect.flip(remove))).reason._tag).toBe("Denied")
    yield* direct(permissions.set("ada", { read: [], write: ["sales"] }))
    expect(yield* asAda(remove)).toBe(1)
  }).pipe(run))
