/** Tenants whose browser clients use one workflow, with the same idempotency key. */
import { createServer } from "node:http"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Effect, Layer, Option } from "effect"
import { HttpRouter, HttpServer } from "effect/http"
import { expect, it } from "vitest"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { Store, Tenants } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { Api } from "@weft/server"
import * as BrowserClient from "@weft/server/BrowserClient"
import * as ServerWorkflow from "@weft/server/ServerWorkflow"
import * as StoreServer from "@weft/server/StoreServer"
import { longQueueTime } from "../../packages/server/test/support/longQueueTime.ts"
import { Order, signals } from "../../packages/server/test/support/orderApi.ts"
import { orderWorker } from "../../packages/server/test/support/orders.ts"
import { run } from "../../packages/server/test/support/served.ts"

const api = { order: Api.workflow(Order, { signals }) }
const { order } = Api.remote(api)
const served = Api.implement(api, { order: ServerWorkflow.make(Order, api.order.options) })
const routes = StoreServer.layerRoute(served, { path: "/:tenant/weft", allowAnyone: true, ...longQueueTime }).pipe(
  Layer.provideMerge(HttpRouter.layer)
)

/** Serves tenants with this Layer. Returns the function that runs an effect in the client of a tenant. */
const serve = Effect.fnUntraced(function* (layer: Layer.Layer<HttpRouter.HttpRouter, unknown, Store>) {
  class Orgs extends Tenants.Service<Orgs>()("Orgs", {
    backend: InprocBackend.byName(),
    layer,
    idleTimeToLive: "1 hour"
  }) {}
  const handle = Effect.flatMap(HttpRouter.params, ({ tenant = "" }) =>
    Effect.provide(
      HttpRouter.HttpRouter.use((router) => router.asHttpEffect()),
      Orgs.get(tenant)
    )
  )
  const server = HttpRouter.serve(HttpRouter.add("*", "/:tenant/*", Effect.orDie(handle))).pipe(
    Layer.provideMerge(NodeHttpServer.layer(createServer, { host: "127.0.0.1", port: 0 })),
    Layer.provide(Orgs.layer)
  )
  const { address } = yield* Effect.provide(HttpServer.HttpServer, yield* Layer.build(server))
  const url = `ws://127.0.0.1:${(address as { port: number }).port}`
  return (tenant: string) =>
    Effect.provide(BrowserClient.layer(api, `${url}/${tenant}/weft`, { timeout: "10 minutes" }))
})

it("each tenant has its own executions", () =>
  run(
    Effect.gen(function* () {
      const at = yield* serve(Layer.provide(Layer.merge(routes, orderWorker), WeftWorkflow.layer()))
      const id = yield* at("acme")(order.start({ key: "a", cents: 1n }))
      expect(yield* at("globex")(order.get(id))).toEqual(Option.none())
      expect(yield* at("globex")(order.start({ key: "a", cents: 2n }))).toBe(id)
      const decide = (tenant: string) =>
        at(tenant)(Effect.andThen(order.signal(id, "decided", tenant), order.awaitResult(id)))
      expect(yield* Effect.forEach(["acme", "globex"], decide)).toEqual([
        { cents: 1n, decision: "acme" },
        { cents: 2n, decision: "globex" }
      ])
    })
  ))

it("an engine outside the tenants is refused", () =>
  run(
    Effect.gen(function* () {
      const engine = yield* Layer.build(Layer.provide(WeftWorkflow.layer(), Store.layerMemory))
      const at = yield* serve(Layer.provide(routes, Layer.succeedContext(engine)))
      const error = yield* Effect.flip(at("acme")(order.start({ key: "a", cents: 1n })))
      expect(error.reason._tag).toBe("InvalidInput")
    })
  ))
