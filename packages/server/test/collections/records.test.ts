/** Records travel as JSON between a typed client and its server, and arrive with exactly their entries. */
import { Effect, Exit, Option, Schema } from "effect"
import { expect, it } from "vitest"
import { DDoc, DMap } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { clientOf, oneStore } from "../support/releases.ts"
import { run } from "../support/served.ts"

const key = Schema.String

const ordersOf = (metadata: Schema.Codec<any>) => ({
  orders: DMap.make("orders", { key, value: Schema.Struct({ metadata: Schema.optional(metadata) }) })
})
const Metadata = Schema.Record(key, Schema.Unknown)
const [older, newer] = [ordersOf(Metadata), ordersOf(Schema.NullOr(Metadata))]

it.for([
  ["an old client of a new server", older, newer],
  ["a new client of an old server", newer, older]
] as const)("after an optional record may be null, %s reads and stores its entries", ([, client, server]) =>
  run(
    Effect.gen(function* () {
      const { local, serve } = yield* oneStore()
      const use = yield* clientOf(client, yield* serve(server))
      const { orders } = Collections.remote(client)
      for (const metadata of [{ source: "shop" }, { $weft: "undefined", value: null }]) {
        yield* local(server.orders.set("read", { metadata }))
        expect(yield* use(orders.get("read"))).toEqual(Option.some({ metadata }))
        yield* use(orders.set("written", { metadata }))
        expect(yield* local(server.orders.get("written"))).toEqual(Option.some({ metadata }))
      }
    })
  )
)

it("a call fails if the key of an entry fails its check, as a local write does", () =>
  run(
    Effect.gen(function* () {
      const Labels = Schema.Record(key.check(Schema.isPattern(/^[a-z]+$/)), key)
      const map = DMap.make("map", { key, value: Labels })
      const doc = DDoc.make("doc", { value: Schema.Struct({ labels: Labels }), initial: { labels: {} } })
      const save = ServerFunction.make("save", {
        payload: { labels: Labels },
        run: ({ labels }) => map.set("k", labels)
      })
      const api = { map, doc, save }
      const { local, serve } = yield* oneStore()
      const use = yield* clientOf(api, yield* serve(api))
      const remote = Collections.remote(api)
      const labels = { team: "red", costCenter: "17" }
      const exits = [
        yield* local(Effect.exit(map.set("k", labels))),
        yield* use(Effect.exit(remote.map.set("k", labels))),
        yield* use(Effect.exit(remote.doc.at("labels").set(labels))),
        yield* use(Effect.exit(remote.save({ labels })))
      ]
      for (const exit of exits)
        expect(Option.getOrThrow(Exit.findErrorOption(exit))).toMatchObject({
          reason: { _tag: "InvalidInput", message: expect.stringContaining("costCenter") }
        })
      expect(yield* local(Effect.all([map.size, doc.get]))).toEqual([0, { labels: {} }])
    })
  ))
