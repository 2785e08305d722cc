/** On a transport without Weft's handshake, a client sends no call to a server that is older than itself. */
import { createServer } from "node:http"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Effect, Layer, References, Schedule, Schema, type Scope, Stream } from "effect"
import { FetchHttpClient, HttpRouter, HttpServer } from "effect/http"
import { type Rpc, RpcClient, type RpcGroup, RpcMiddleware, RpcSerialization, RpcServer } from "effect/rpc"
import { expect, it } from "vitest"
import { DList, Store } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import { protocolTag } from "../../src/protocol/connection/protocols.ts"
import { listen, protocol, proxy } from "../support/connection.ts"

const api = { notes: DList.make("notes", { value: Schema.Int }) }
const { notes } = Collections.remote(api)
const group = Collections.rpcs(api)
const checkTag = `${protocolTag}.check`

const serve = <R extends Rpc.Any>(rpcs: RpcGroup.RpcGroup<R>) =>
  listen(Layer.provide(RpcServer.layer(rpcs), Collections.layerHandlers(api)))
/** A server that can't tell its protocol. */
const oldServer = serve(group.omit(checkTag as never))
const clientOf = (port: number) => Effect.provide(Layer.provide(Collections.layerRemote(api), protocol(port)))
const run = (program: () => Generator<Effect.Effect<unknown, unknown, Store | Scope.Scope>, void, never>) =>
  Effect.gen(program).pipe(
    Effect.scoped,
    Effect.provide(Store.layerMemory),
    Effect.provideService(References.MinimumLogLevel, "None"),
    Effect.runPromise
  )

const refusal = { reason: { _tag: "Denied", message: expect.stringContaining("Upgrade Weft on the server") } }

it("an older server gets no write, no read and no stream", () =>
  run(function* () {
    const calls = [notes.append(1), notes.values(), Stream.runDrain(notes.changes())].map(Effect.flip)
    const errors = yield* clientOf(yield* oldServer)(Effect.all(calls, { concurrency: "unbounded" }))
    expect(errors).toMatchObject([refusal, refusal, refusal])
    expect(yield* api.notes.values()).toEqual([])
  }))

it("each new connection is checked", () =>
  run(function* () {
    const [current, old] = [yield* serve(group), yield* oldServer]
    let target = current
    const { cut, port } = yield* proxy(() => target)
    const moveTo = (next: number) =>
      Effect.sync(() => {
        target = next
        cut()
      })
    yield* clientOf(port)(
      Effect.gen(function* () {
        yield* notes.append(1)
        yield* moveTo(old)
        expect(yield* Effect.flip(notes.values())).toMatchObject(refusal)
        expect(yield* Effect.flip(notes.append(2))).toMatchObject(refusal)
        yield* moveTo(current)
        yield* Effect.retry(notes.append(3), Schedule.spaced(10))
      })
    )
    expect(yield* api.notes.values()).toEqual([1, 3])
  }))

it.each([undefined, { window: 1 }])(
  "over HTTP, the server is checked again after a request has failed: batch %j",
  (batch) =>
    run(function* () {
      const routeOf = (path: `/${string}`, rpcs: typeof group) =>
        Layer.fresh(RpcServer.layerHttp({ group: rpcs, path, protocol: "http" }))
      const routes = Layer.merge(routeOf("/current", group), routeOf("/old", group.omit(checkTag as never)))
      const server = HttpRouter.serve(routes, { disableLogger: true }).pipe(
        Layer.provide([Collections.layerHandlers(api), RpcSerialization.layerNdjson]),
        Layer.provideMerge(NodeHttpServer.layer(createServer, { host: "127.0.0.1", port: 0 }))
      )
      const { address } = yield* Effect.provide(HttpServer.HttpServer, yield* Layer.build(server))
      // The server is replaced after the first call, and one request finds none.
      let paths = ["current"]
      const send: typeof fetch = (_, request) => {
        const path = paths.length > 1 ? paths.shift() : paths[0]
        return path === "down" ? Promise.reject(new Error("refused")) : fetch(`http://${address}/${path}`, request)
      }
      const client = Collections.layerRemote(api).pipe(
        Layer.provide(RpcClient.layerProtocolHttp({ url: `http://${address}`, batch })),
        Layer.provide([FetchHttpClient.layer, RpcSerialization.layerNdjson])
      )
      yield* Effect.gen(function* () {
        yield* notes.append(1)
        paths = ["down", "old"]
        expect(yield* Effect.flip(notes.values())).toMatchObject(refusal)
        expect(yield* Effect.flip(notes.append(2))).toMatchObject(refusal)
        paths = ["current"]
        yield* notes.append(3)
      }).pipe(Effect.provide(client), Effect.provideService(FetchHttpClient.Fetch, send))
      expect(yield* api.notes.values()).toEqual([1, 3])
    })
)

it("calls share one check and keep their order, also if a middleware of the application refuses the check", () =>
  run(function* () {
    class Gate extends RpcMiddleware.Service<Gate>()("Gate", { error: Schema.String }) {}
    let checks = 0
    const gate = Layer.succeed(Gate, (next, { rpc }) =>
      rpc._tag === checkTag ? Effect.suspend(() => Effect.fail(`check ${++checks}`)) : next
    )
    const port = yield* Effect.provide(serve(group.middleware(Gate)), gate)
    const appends = Effect.forEach([1, 2, 3], (n) => notes.append(n), { concurrency: "unbounded" })
    yield* clientOf(port)(Effect.andThen(appends, notes.append(4)))
    expect(yield* api.notes.values()).toEqual([1, 2, 3, 4])
    expect(checks).toBe(1)
  }))
