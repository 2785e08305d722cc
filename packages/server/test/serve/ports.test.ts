/** The limits of a server over real sockets: who gets a connection, and how a client handles a refusal. */
import { Context, Effect, Fiber, Latch, Layer, Redacted, Schema } from "effect"
import { HttpServer } from "effect/http/HttpServer"
import { SocketServer } from "effect/socket/SocketServer"
import { describe, expect, it } from "vitest"
import { DMap, DQueue, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as Monitoring from "../../src/Monitoring.ts"
import * as Dashboard from "../../src/Dashboard.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { ConnectionPermits } from "../../src/serve/net/ConnectionPermits.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { authority, server as certificate } from "../support/certificates.ts"
import { connect, run, serve, version } from "../support/served.ts"

const [token, greedy, modest] = [Redacted.make("admin"), Redacted.make("greedy"), Redacted.make("modest")]
const forEver = 3_600_000

const notes = DMap.make("notes", { key: Schema.Int, value: Schema.String })
const inbox = DQueue.make("inbox", { value: Schema.Int })
const next = ServerFunction.make("next", { payload: {}, success: Schema.Int, run: () => inbox.take })
const shop = { notes, inbox, next }
const remote = Collections.remote(shop)

const portOf = ({ address }: Pick<SocketServer["Service"], "address">) => ("port" in address ? address.port : 0)

const serveShop = (options: StoreServer.Options, backend = MemoryBackend.layer()) =>
  Effect.map(
    Layer.build(
      Layer.provide(StoreServer.layerWith(shop, { port: 0, rawStore: true, ...options }), Store.layer(backend))
    ),
    (context) => portOf(Context.get(context, SocketServer))
  )

const serveHttp = (options: Monitoring.Options) =>
  Effect.map(
    Layer.build(
      Layer.provide(
        Monitoring.layer({ port: 0, ...options }, Dashboard.routes({ allowAnyone: true })),
        MemoryBackend.layer()
      )
    ),
    (context) => portOf(Context.get(context, HttpServer))
  )

const upgrade = (path: string) =>
  `GET ${path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: ${btoa("0123456789abcdef")}\r\n\r\n`

describe("connections", () => {
  it("a user who has all connections keeps neither the administrator nor another user out", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ token, users: { greedy, modest }, maxConnections: 4 })
        const url = `weft://127.0.0.1:${port}`
        const open = (own: Redacted.Redacted) => Layer.build(RemoteStore.layer({ url, token: own }))
        for (let i = 0; i < 4; i++) yield* open(greedy)
        yield* open(token)
        yield* open(modest)
        yield* version({ url, token })
      })
    ))

  it("connection permits converge to equal shares, and no user displaces the administrator", () => {
    const permits = new ConnectionPermits<string>(5)
    for (const name of ["a1", "a2", "a3", "a4", "a5"]) expect(permits.add("a", name)).toBeUndefined()
    expect(permits.add("a", "a6")).toBe("full")
    expect(["b1", "b2", "b3"].map((name) => permits.add("b", name))).toEqual([
      { user: "a", connection: "a5" },
      { user: "a", connection: "a4" },
      "full"
    ])
    expect(permits.add("a", "a6")).toBe("full")
    for (const name of ["1", "2", "3", "4", "5"]) expect(permits.add(undefined, name)).not.toBe("full")
    expect([permits.add("a", "a6"), permits.add(undefined, "6"), permits.size]).toEqual(["full", "full", 5])
  })

  it("permits stay in equal shares among 100,000 users", () => {
    const users = 100_000
    const permits = new ConnectionPermits<string>(users + 10)
    for (let i = 0; i < 5000; i++) permits.add("greedy", `greedy ${i}`)
    const losers = Array.from({ length: users + 9 }, (_, i) => permits.add(`user ${i}`, `user ${i}`))
    expect(new Set(losers.map((each) => (typeof each === "object" ? each.user : each)))).toEqual(
      new Set([undefined, "greedy"])
    )
    // A scan of all users for each of these would take minutes.
    for (let i = 0; i < users; i++) if (permits.add(`late ${i}`, "") !== "full") expect.unreachable()
    permits.remove("user 7", "user 7")
    expect([permits.add("user 8", "second"), permits.add("late", "late")]).toEqual([
      undefined,
      { user: "user 8", connection: "second" }
    ])
  })

  const ports = [
    ["TLS", "\x16\x03", (limits: StoreServer.Options) => serve({ tls: certificate, ...limits })],
    ["a WebSocket", upgrade("/"), serveShop],
    ["an unfinished upgrade", "GET / HTTP/1.1\r\n", serveShop],
    ["HTTP", "GET /metrics HTTP/1.1\r\n", serveHttp],
    ["HTTPS", "\x16\x03", (limits: Monitoring.Options) => serveHttp({ tls: certificate, ...limits })]
  ] as const

  it.for(ports)("unauthenticated connections are bounded in number: %s", ([name, begin, start]) =>
    run(
      Effect.gen(function* () {
        const port = yield* start({ maxConnections: 2, handshakeTimeout: forEver })
        const strangers = yield* Effect.forEach([1, 2, 3, 4], () =>
          Effect.tap(connect(port), ({ socket }) => Effect.sync(() => socket.write(begin, "latin1")))
        )
        for (const { closed } of strangers.slice(0, 2)) yield* closed
        if (name === "HTTP" || name === "HTTPS")
          expect((yield* Effect.promise(() => fetch(`http://127.0.0.1:${port}/readyz`))).ok).toBe(true)
        else if (name === "TLS") yield* version({ url: `wefts://localhost:${port}`, tls: { ca: authority } })
        else yield* version({ url: `weft://127.0.0.1:${port}` })
      })
    )
  )

  it.concurrent.for(ports)("unauthenticated connections are bounded in time: %s", ([, begin, start]) =>
    run(
      Effect.gen(function* () {
        const { closed, socket } = yield* connect(yield* start({ handshakeTimeout: 50 }))
        socket.write(begin, "latin1")
        yield* closed
      })
    )
  )

  it("the dashboard's WebSocket is not closed to make room for unauthenticated connections", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serveHttp({ maxConnections: 2, handshakeTimeout: forEver })
        const page = yield* connect(port)
        page.socket.write(upgrade("/rpc"))
        expect(yield* page.line).toContain("101")
        const [oldest] = yield* Effect.forEach([1, 2, 3], () => connect(port))
        yield* oldest!.closed
        expect(page.socket.closed).toBe(false)
      })
    ))
})

describe("refusals", () => {
  it("a client that gets Overloaded does not fail over", () =>
    run(
      Effect.gen(function* () {
        const memory = MemoryBackend.make()
        const [isOpen, hasBegun] = [yield* Latch.make(true), yield* Latch.make()]
        const held: Backend["Service"] = {
          ...memory,
          capabilities: { ...memory.capabilities, reach: "network" },
          sync: undefined,
          commit: (requests) =>
            Effect.andThen(
              requests.some(({ id }) => id !== undefined) ? hasBegun.open : Effect.void,
              isOpen.whenOpen(Effect.suspend(() => memory.commit(requests)))
            )
        }
        const port = yield* serveShop({ maxQueueBytes: 100_000 }, Layer.succeed(Backend, held))
        // This server has another store, so a client that failed over to it would find no notes.
        const other = yield* serveShop({})
        const client = Client.layer(shop, `weft://127.0.0.1:${port},127.0.0.1:${other}`, { failoverTimeout: 120_000 })
        const large = "x".repeat(60_000)
        yield* Effect.gen(function* () {
          yield* remote.notes.set(0, "")
          yield* Effect.andThen(isOpen.close, hasBegun.close)
          const first = yield* Effect.forkChild(remote.notes.set(1, large))
          yield* hasBegun.await
          const error = yield* Effect.ensuring(Effect.flip(remote.notes.set(2, large)), isOpen.open)
          expect(error).toMatchObject({ isRetryable: true, reason: { _tag: "Overloaded", limit: "maxQueueBytes" } })
          yield* Fiber.join(first)
          expect(yield* remote.notes.keys()).toEqual([0, 1])
        }).pipe(Effect.provide(client))
      })
    ))

  it("40 functions that wait for queue items don't block the offerAll that supplies them", () =>
    run(
      Effect.gen(function* () {
        const url = `weft://127.0.0.1:${yield* serveShop({})}`
        const items = Array.from({ length: 40 }, (_, i) => i)
        const takes = Effect.forEach(items, () => remote.next({}), { concurrency: "unbounded" })
        const both = Effect.all([takes, remote.inbox.offerAll(items)], { concurrency: 2 })
        const [taken] = yield* Effect.provide(both, Client.layer(shop, url))
        expect(taken.toSorted((a, b) => a - b)).toEqual(items)
      })
    ))
})
