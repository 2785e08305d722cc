/** One port serves a store, its collections and its functions, over TCP and WebSockets. */
import { once } from "node:events"
import * as net from "node:net"
import * as path from "node:path"
import { WebSocket } from "@effect/platform-node/NodeWS"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as RpcClient from "effect/rpc/RpcClient"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import * as Stream from "effect/Stream"
import { describe, expect, it } from "vitest"
import { DMap, DQueue, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Api from "../../src/Api.ts"
import * as Permissions from "../../src/auth/Permissions.ts"
import * as BrowserClient from "../../src/BrowserClient.ts"
import { loadModule } from "../../src/cli/servers/userModule.ts"
import { names } from "../support/settingsModule.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { toHeaders } from "../../src/protocol/calls/callId.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { oldestProtocol } from "../../src/protocol/connection/protocols.ts"
import { ada as certificateOfAda, authority, bob, eve, server } from "../support/certificates.ts"
import { proxy } from "../support/connection.ts"
import { run } from "../support/served.ts"
import { accounts, Overdrawn, shop } from "../support/shop.ts"

const remote = Collections.remote(shop)
const [token, ada] = [Redacted.make("secret"), Redacted.make("ada's")]

const serve = (options: StoreServer.OptionsWithCollections = {}, backend = MemoryBackend.layer()) =>
  Effect.map(
    Layer.build(Layer.provide(StoreServer.layerWith(shop, { port: 0, ...options }), Store.layer(backend))),
    (context) => {
      const { address } = Context.get(context, SocketServer)
      return "port" in address ? address.port : 0
    }
  )

const clients = {
  TCP: (ports: ReadonlyArray<number>, options?: Client.Options) => Client.layer(shop, urls("weft", ports), options),
  WebSockets: (ports: ReadonlyArray<number>, options?: Client.Options) =>
    Client.layer(shop, urls("ws", ports), options),
  "the WebSockets of browsers": (ports: ReadonlyArray<number>, options?: Client.Options) =>
    BrowserClient.layer(Api.of(shop), urls("ws", ports), options)
}
const urls = (scheme: string, ports: ReadonlyArray<number>) => ports.map((port) => `${scheme}://127.0.0.1:${port}`)
const rawStore = (port: number) => Store.layer(RemoteStore.layer({ url: `weft://127.0.0.1:${port}`, token }))

describe.each(Object.entries(clients))("over %s", (_, client) => {
  it("a function is one transaction, and fails with its own error", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ token })
        const long = "é".repeat(200_000)
        yield* Effect.gen(function* () {
          expect(yield* remote.book({ account: "ada", amount: 5n })).toBe(5n)
          const error = yield* Effect.flip(remote.book({ account: "ada", amount: -6n }))
          expect(error).toEqual(new Overdrawn({ balance: 5n }))
          yield* remote.letters.offer(long)
          expect(yield* remote.letters.take).toBe(long)
        }).pipe(Effect.provide(client([port], { token })))
        expect(yield* Effect.provide(accounts.get("ada"), rawStore(port))).toEqual(Option.some(5n))
        const refused = yield* Effect.flip(Effect.provide(remote.accounts.size, client([port], { token: ada })))
        expect(refused.reason._tag).toBe("Denied")
      })
    ))

  it("a call keeps its time limit while the client is still connecting", () =>
    run(
      Effect.gen(function* () {
        const silent = yield* Effect.acquireRelease(
          Effect.sync(() => net.createServer((socket) => socket.on("error", () => {}).resume())),
          (listener) => Effect.sync(() => listener.close())
        )
        yield* Effect.promise(() => once(silent.listen(0, "127.0.0.1"), "listening"))
        const { port } = silent.address() as net.AddressInfo
        const error = yield* Effect.flip(Effect.provide(remote.accounts.size, client([port], { timeout: 20 })))
        expect(error.reason._tag).toBe("Unavailable")
      })
    ))

  it("a client fails over from an unresponsive server, and its call takes effect once", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ failoverTimeout: 200 })
        const line = yield* proxy(() => port)
        yield* Effect.gen(function* () {
          const taking = yield* Effect.forkChild(remote.letters.take)
          yield* remote.letters.size
          line.swallowResponses()
          expect(yield* remote.book({ account: "ada", amount: 1n })).toBe(1n)
          yield* remote.letters.offer("hello")
          expect(yield* Fiber.join(taking)).toBe("hello")
          expect(yield* remote.letters.size).toBe(0)
          // By default, the calls of this server's clients would have only 3 seconds.
        }).pipe(Effect.provide(client([line.port, port], { timeout: "1 minute" })))
      })
    ))
})

it("a retry of a call that has failed with its own error fails again, although it could succeed now", () =>
  run(
    Effect.gen(function* () {
      const connection = yield* Layer.build(RemoteStore.layerConnection({ url: urls("weft", [yield* serve()]) }))
      const client = yield* Effect.provideContext(RpcClient.make(Collections.rpcs(shop)), connection)
      const headers = toHeaders({ series: "a", sequence: 1 })
      const withdraw = Effect.suspend(() => client["book.call"]({ account: "ada", amount: -1n }, { headers }))
      expect(yield* Effect.flip(withdraw)).toBeInstanceOf(Overdrawn)
      yield* client["book.call"]({ account: "ada", amount: 5n })
      expect(yield* Effect.flip(withdraw)).toBeInstanceOf(Overdrawn)
    })
  ))

it("a function needs its own permission and no other, and the audit log names its caller", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({ token, users: { ada }, audit: true })
      const [admin, user] = [
        yield* Layer.build(rawStore(port)),
        yield* Layer.build(clients.WebSockets([port], { token: ada }))
      ]
      const allow = (permissions: object) =>
        Effect.provideContext(Permissions.permissions.set("ada", { read: [], write: [], ...permissions }), admin)
      const book = Effect.provideContext(remote.book({ account: "ada", amount: 1n }), user)
      yield* allow({ write: ["*"] })
      expect(yield* Effect.flip(book)).toMatchObject({ reason: { _tag: "Denied" } })
      yield* allow({ functions: ["book"] })
      expect(yield* book).toBe(1n)
      expect((yield* Effect.flip(Effect.provideContext(remote.accounts.size, user))).reason._tag).toBe("Denied")
      const records = yield* Effect.provideContext(Permissions.audit.values({ limit: 1_000 }), admin)
      expect(JSON.stringify(records.filter(({ user }) => user === "ada"))).toContain("accounts")
    })
  ))

it("WebSockets use the server's TLS, and client certificates identify their users", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({ tls: { ...server, ca: authority }, admin: "ada" })
      const size = (url: string, tls: Client.Options["tls"], timeout = 30_000) =>
        Effect.provide(
          remote.accounts.size,
          Client.layer(shop, `${url}://localhost:${port}/weft`, { tls, timeout })
        ).pipe(Effect.catch(({ reason }) => Effect.succeed(reason._tag)))
      expect(yield* size("wss", { ca: authority, ...certificateOfAda })).toBe(0)
      expect(yield* size("wss", { ca: authority, ...bob })).toBe("Denied")
      expect(yield* size("wss", { ca: authority, ...eve })).toBe("Denied")
      expect(yield* size("wss", certificateOfAda)).toBe("Denied")
      expect(yield* size("ws", { ca: authority })).toBe("InvalidInput")
    })
  ))

it("a user who is permitted only a function may call it, and is told which other permission it lacks", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({ token, users: { ada } })
      yield* Effect.provide(Permissions.permissions.set("ada", { functions: ["book"] }), rawStore(port))
      yield* Effect.gen(function* () {
        expect(yield* remote.book({ account: "ada", amount: 5n })).toBe(5n)
        const { message } = yield* Effect.flip(remote.accounts.get("ada"))
        expect(message).toContain('may not read the collection of "accounts.get"')
      }).pipe(Effect.provide(clients.TCP([port], { token: ada })))
    })
  ))

it("a client's error says if its Layer lacks the collection, or the server has no TLS", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve()
      const messageOf = (call: Effect.Effect<unknown, Error, Collections.Remote>, url: string) =>
        Effect.provide(call, Client.layer({ letters: shop.letters }, url, { retry: Schedule.recurs(0) })).pipe(
          Effect.flip,
          Effect.map(({ message }) => message)
        )
      for (const call of [
        remote.accounts.size,
        remote.accounts.set("a", 1n),
        Stream.runDrain(remote.accounts.changes())
      ])
        expect(yield* messageOf(call, `weft://127.0.0.1:${port}`)).toMatchSnapshot()
      expect(yield* messageOf(remote.letters.size, `wefts://127.0.0.1:${port}`)).toContain("does not use TLS")
    })
  ))

it("over WebSockets, a client with another Schema gets its values as they are, or an error", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({ rawStore: true })
      const other = {
        letters: DQueue.make("letters", { value: Schema.NullOr(Schema.String) }),
        accounts: DMap.make("accounts", { key: Schema.String, value: Schema.Boolean })
      }
      const { accounts: flags, letters } = Collections.remote(other)
      yield* Effect.provide(accounts.set("ada", 1n), rawStore(port))
      yield* Effect.gen(function* () {
        yield* letters.offer("ab")
        const { message } = yield* Effect.flip(letters.offer(null))
        expect(message).toContain(`declare "letters" differently`)
        expect(message).toContain("Nothing was changed")
        expect((yield* Effect.flip(flags.get("ada"))).reason._tag).toBe("Undecodable")
      }).pipe(Effect.provide(Client.layer(other, `ws://127.0.0.1:${port}`)))
      expect(yield* Effect.provide(shop.letters.take, rawStore(port))).toBe("ab")
    })
  ))

it("weft serve --module serves a module's collections and functions, and reports an empty or missing module", () =>
  run(
    Effect.gen(function* () {
      const load = (name: string) => loadModule(path.join(import.meta.dirname, "../support", name))
      expect(Object.keys((yield* load("shop.ts")).members).toSorted()).toEqual(["accounts", "book", "letters"])
      expect((yield* Effect.flip(load("freePort.ts"))).message).toContain("exports no collection")
      expect((yield* Effect.flip(load("missing.ts"))).message).toContain("can't be loaded")
    })
  ))

it("weft serve --module uses a store with the settings that the module gives it", () =>
  run(
    Effect.gen(function* () {
      const { layer } = yield* loadModule(path.join(import.meta.dirname, "../support/settingsModule.ts"))
      const served = layer.pipe(Layer.provideMerge(Store.layer()), Layer.provide(MemoryBackend.layer()))
      const stored = Effect.andThen(names.add("ada"), names.values())
      expect(yield* Effect.provide(stored, served)).toEqual(["ada of the module"])
    })
  ))

/** Returns whether a WebSocket opens for a page of this origin. */
const opens = (port: number, origin: string) =>
  Effect.callback<boolean>((resume) => {
    const webSocket = new WebSocket(`ws://127.0.0.1:${port}`, { origin })
    webSocket.on("error", () => resume(Effect.succeed(false)))
    webSocket.on("open", () => {
      resume(Effect.succeed(true))
      webSocket.terminate()
    })
  })

it("other web sites can't use a server without tokens", () =>
  run(
    Effect.gen(function* () {
      const origins = ["http://localhost:5173", "https://shop.example", "http://127.0.0.1.example", "null"]
      const whichOpen = (port: number) => Effect.forEach(origins, (origin) => opens(port, origin))
      expect(yield* whichOpen(yield* serve())).toEqual([true, false, false, false])
      expect(yield* whichOpen(yield* serve({ token }))).toEqual([true, true, true, true])
      expect(yield* whichOpen(yield* serve({ token, origins: [origins[1]!] }))).toEqual([false, true, false, false])
    })
  ))

it("the server keeps serving after malformed WebSocket messages and a plain HTTP request", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve()
      const handshake = [`{"weft":${oldestProtocol}}\n`, "{}\n"]
      for (const messages of [["x".repeat(100_000)], ["hello"], [...handshake, 'null\n[1]\n{"_tag":"Request"}\n{\n']]) {
        yield* Effect.callback<void>((resume) => {
          const webSocket = new WebSocket(`ws://127.0.0.1:${port}`)
          const next = () => (messages.length > 0 ? webSocket.send(messages.shift()!) : webSocket.terminate())
          webSocket.on("open", next).on("message", next)
          webSocket.on("error", () => {}).on("close", () => resume(Effect.void))
        })
      }
      expect((yield* Effect.promise(() => fetch(`http://127.0.0.1:${port}`))).status).toBe(426)
      expect(yield* Effect.provide(remote.accounts.size, clients.WebSockets([port]))).toBe(0)
    })
  ))
