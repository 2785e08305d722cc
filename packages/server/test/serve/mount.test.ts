/** The server within an HTTP server of the application: Effect's router, Hono and Express. */
import { once } from "node:events"
import * as fs from "node:fs"
import * as http from "node:http"
import { type AddressInfo, connect } from "node:net"
import * as os from "node:os"
import * as path from "node:path"
import { text } from "node:stream/consumers"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { WebSocket, WebSocketServer } from "@effect/platform-node/NodeWS"
import { serve as serveHono } from "@hono/node-server"
import { Context, Effect, Exit, Layer, Logger, References, Scope, Stream } from "effect"
import { HttpRouter, HttpServer, HttpServerResponse } from "effect/http"
import { RpcSerialization, RpcServer } from "effect/rpc"
import express from "express"
import { Hono } from "hono"
import { describe, expect, it, onTestFinished } from "vitest"
import { Store } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import * as Api from "../../src/Api.ts"
import * as BrowserClient from "../../src/BrowserClient.ts"
import * as Collections from "../../src/Collections.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { app, login, notes, reasonOf, remote, sign, visit } from "../support/endUsers.ts"
import { run } from "../support/served.ts"

const options = { path: "/weft", login } as const

const listening = (listen: (ready: () => void) => http.Server) =>
  Effect.acquireRelease(
    Effect.callback<http.Server>((resume) => {
      const server = listen(() => resume(Effect.succeed(server)))
    }),
    // `close` waits for all sockets, so a mount that leaves one open would hang the test.
    (server) => Effect.callback<void>((resume) => void server.close(() => resume(Effect.void)))
  )

const mounted = Effect.fnUntraced(function* (listen: (ready: () => void) => http.Server) {
  const server = yield* listening(listen)
  yield* Layer.build(StoreServer.layerMount(app, { ...options, server }))
  return (server.address() as AddressInfo).port
})

const routed = <E, R>(routes: Layer.Layer<never, E, R>, port = 0) =>
  HttpRouter.serve(routes).pipe(
    Layer.provideMerge(NodeHttpServer.layer(http.createServer, { host: "127.0.0.1", port })),
    Layer.build,
    Effect.map((context) => (Context.get(context, HttpServer.HttpServer).address as { port: number }).port)
  )

const hello = HttpRouter.add("GET", "/hello", HttpServerResponse.text("hello"))

/** Each starts a server with the route `/hello` and the API, and returns its port. */
const servers: Record<string, (port: number) => Effect.Effect<number, unknown, Scope.Scope | Store>> = {
  "Effect's router": (port) => routed(Layer.merge(hello, StoreServer.layerRoute(app, options)), port),
  Hono: (port) => {
    const { fetch } = new Hono().get("/hello", (c) => c.text("hello"))
    // Test files share a process, so Hono must leave the global `Request` and `Response` alone.
    const at = { fetch, hostname: "127.0.0.1", port, overrideGlobalObjects: false }
    return mounted((ready) => serveHono(at, ready) as http.Server)
  },
  Express: (port) => {
    const routes = express().get("/hello", (_, response) => void response.send("hello"))
    return mounted((ready) => routes.listen(port, "127.0.0.1", ready))
  }
}

/** Returns the status of the response to an upgrade. */
const statusOf = (url: string, origin?: string) =>
  Effect.callback<number>((resume) => {
    const socket = new WebSocket(url, origin === undefined ? {} : { origin }).on("error", () => {})
    const end = (status: number) => {
      socket.terminate()
      return resume(Effect.succeed(status))
    }
    socket.on("open", () => end(101)).on("unexpected-response", (_, { statusCode }) => end(statusCode!))
  })

const inStore = <A, E>(test: Effect.Effect<A, E, Scope.Scope | Store>) =>
  run(Effect.provide(Effect.scoped(test), Store.layerMemory))

describe.for(Object.entries(servers))("in %s", ([, start]) => {
  it("BrowserClient uses the API on the port and the Store of the application, also after a restart", () =>
    inStore(
      Effect.gen(function* () {
        const first = yield* Scope.fork(yield* Effect.scope)
        const port = yield* Scope.provide(start(0), first)
        const client = BrowserClient.layer(Api.of(app), `ws://127.0.0.1:${port}/weft`, { credentials: sign("ada") })
        const on = Effect.provideContext(yield* Layer.build(client))
        const mine = yield* on(Stream.toPull(remote.myNotes.live({})))
        expect(yield* mine).toEqual([[]])
        yield* on(remote.myNote({ text: "by the page" }))
        expect(yield* mine).toEqual([["by the page"]])
        const get = fetch(`http://127.0.0.1:${port}/hello`, { headers: { connection: "close" } })
        expect(yield* Effect.promise(async () => (await get).text())).toBe("hello")
        yield* Scope.close(first, Exit.void)
        yield* notes.set(["ada", 1], "by the application")
        yield* start(port)
        expect(yield* mine).toEqual([["by the page", "by the application"]])
      })
    ))

  it("the server accepts a login by cookie, and refuses other origins and other paths", () =>
    inStore(
      Effect.gen(function* () {
        const port = yield* start(0)
        const headers = { cookie: `jwt=${yield* sign("ada")}`, origin: `http://127.0.0.1:${port}` }
        expect(yield* (yield* visit(port, { headers: () => headers })).on(remote.name({}))).toBe("login:ada")
        expect((yield* (yield* visit(port)).on(reasonOf(remote.notes.size)))._tag).toBe("Unauthenticated")
        expect(yield* statusOf(`ws://127.0.0.1:${port}/weft?a=b`)).toBe(101)
        expect(yield* statusOf(`ws://127.0.0.1:${port}/weft`, "https://other.example")).toBe(403)
        expect(yield* statusOf(`ws://127.0.0.1:${port}/other`)).toBe(404)
        const plain = yield* Effect.promise(() => fetch(`http://127.0.0.1:${port}/weft`))
        expect([404, 426]).toContain(plain.status)
      })
    ))
})

describe("a mount", () => {
  it("logs a request that it refuses, but not a client that has left before its upgrade", () =>
    inStore(
      Effect.gen(function* () {
        const logs: Array<string> = []
        const logged = Layer.merge(
          Logger.layer([Logger.make(({ message }) => logs.push(String(message)))]),
          Layer.succeed(References.MinimumLogLevel, "Warn")
        )
        const server = yield* listening((ready) => http.createServer().listen(0, "127.0.0.1", ready))
        yield* Effect.provide(Layer.build(StoreServer.layerMount(app, { ...options, server })), logged)
        const { port } = server.address() as AddressInfo
        // The server sees such a socket if the client leaves while a route waits, as for a tenant to open.
        server.prependOnceListener(
          "upgrade",
          (_, socket) => void Object.defineProperty(socket, "readable", { value: false })
        )
        for (const key of ["Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n", "Origin: https://other.example\r\n"]) {
          const request = `GET /weft HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n${key}\r\n`
          const socket = connect(port, "127.0.0.1", () => socket.write(request))
          yield* Effect.promise(() => once(socket.resume(), "close"))
        }
        yield* until(() => logs.length > 0)
        expect(logs).toEqual([expect.stringMatching(/^Refused a client .* not among the origins/)])
      })
    ))

  it("without authentication starts only with allowAnyone", () =>
    inStore(
      Effect.gen(function* () {
        const at = { server: http.createServer(), path: "/weft" } as const
        expect((yield* reasonOf(Layer.build(StoreServer.layerMount(app, at)))).message).toContain("allowAnyone")
        yield* Layer.build(StoreServer.layerMount(app, { ...at, allowAnyone: true }))
      })
    ))

  it("leaves other WebSockets to the application, also on a Unix domain socket", () =>
    inStore(
      Effect.gen(function* () {
        const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-mount-"))
        onTestFinished(() => fs.rmSync(directory, { recursive: true, force: true }))
        const file = path.join(directory, "http")
        const server = yield* listening((ready) => http.createServer().listen(file, ready))
        yield* Layer.build(StoreServer.layerMount(app, { ...options, server }))
        const own = new WebSocketServer({ noServer: true })
        server.on("upgrade", (request, socket, head) => {
          if (request.url === "/chat") own.handleUpgrade(request, socket, head, () => {})
        })
        for (const at of ["/chat", "/weft"]) expect(yield* statusOf(`ws+unix:${file}:${at}`)).toBe(101)
      })
    ))

  it("passes all other requests with an Upgrade header to the application's routes", () =>
    inStore(
      Effect.gen(function* () {
        const echo = http.createServer((request, response) => request.pipe(response))
        const server = yield* listening((ready) => echo.listen(0, "127.0.0.1", ready))
        const { port } = server.address() as AddressInfo
        const post = (at: string, upgrade: string) =>
          Effect.promise(async () => {
            const how = { method: "POST", headers: { connection: "upgrade, close", upgrade }, agent: false }
            const [response] = await once(http.request(`http://127.0.0.1:${port}${at}`, how).end("body"), "response")
            return text(response)
          })
        const others = Effect.all([post("/orders", "h2c"), post("/weft", "h2c"), post("/chat", "websocket")])
        const first = yield* Scope.fork(yield* Effect.scope)
        yield* Layer.buildWithScope(StoreServer.layerMount(app, { ...options, server, path: "/first" }), first)
        yield* Layer.build(StoreServer.layerMount(app, { ...options, server }))
        for (const ofFirst of [101, 200]) {
          expect(yield* others).toEqual(["body", "body", "body"])
          expect(yield* statusOf(`ws://127.0.0.1:${port}/weft`)).toBe(101)
          expect(yield* statusOf(`ws://127.0.0.1:${port}/first`)).toBe(ofFirst)
          yield* Scope.close(first, Exit.void)
        }
      })
    ))

  it("BrowserClient fails immediately against a plain RPC server, and the error names the alternatives", () =>
    inStore(
      Effect.gen(function* () {
        const plain = RpcServer.layerHttp({ group: Collections.rpcs(app), path: "/rpc", protocol: "websocket" })
        for (const format of [RpcSerialization.layerJson, RpcSerialization.layerNdjson]) {
          const port = yield* routed(Layer.provide(plain, [Collections.layerHandlers(app), format]))
          const client = BrowserClient.layer(Api.of(app), `ws://127.0.0.1:${port}/rpc`)
          const reason = yield* reasonOf(Effect.provide(remote.count({}), client))
          expect(reason).toMatchObject({ _tag: "Denied", message: expect.stringMatching(/layerRoute.*layerRemote/) })
        }
      })
    ))
})
