/**
 * Tests `Login`, which authenticates end users by the application's own login: permissions, origins, expiry and limits.
 * "Nobody" is an end user who is not logged in. `visit` opens a browser client, and its `on` runs an effect in it.
 */
import { WebSocket } from "@effect/platform-node/NodeWS"
import { Clock, Effect, Fiber, Layer, Logger, Redacted, References, type Scope, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { Store } from "@weft/domain"
import { unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import * as Client from "../../src/Client.ts"
import { WebSocketLink } from "../../src/client/transport/webSocketTransport.ts"
import * as Collections from "../../src/Collections.ts"
import * as Login from "../../src/Login.ts"
import { introduceOver } from "../../src/protocol/connection/introduction.ts"
import * as Permissions from "../../src/Permissions.ts"
import { Workload, InFlight } from "../../src/serve/limits/Workload.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { oldestProtocol } from "../../src/protocol/connection/protocols.ts"
import { protocol, serve as serveGroup } from "../support/connection.ts"
import {
  app,
  hour,
  login,
  notes,
  portOf,
  reasonOf,
  remote,
  permissionsOfUsers,
  sign,
  skippingClock,
  visit
} from "../support/endUsers.ts"
import { run, version } from "../support/served.ts"

const start = Effect.fnUntraced(function* (options: StoreServer.OptionsWithCollections<Store> = {}) {
  const backend = Layer.succeedContext(yield* Layer.build(MemoryBackend.layer()))
  const port = portOf(
    yield* Layer.build(Layer.provide(StoreServer.layerWith(app, { port: 0, login, ...options }), Store.layer(backend)))
  )
  return { port, locally: Effect.provideContext(yield* Layer.build(Store.layer(backend))) }
})

const needsLogin = { _tag: "Unauthenticated" }
const cookie = (jwt: string) => ({ headers: () => ({ cookie: `theme=dark; jwt=${jwt}` }) })

describe("a login", () => {
  it("takes the identity from a cookie, a header or a token, and each user sees only its own notes", () =>
    run(
      Effect.gen(function* () {
        const { port } = yield* start()
        const [ada, bob, cy] = yield* Effect.forEach(["ada", "bob", "cy"], (user) => sign(user))
        const pages = {
          ada: yield* visit(port, cookie(ada!)),
          bob: yield* visit(port, { headers: () => ({ authorization: `Bearer ${bob}` }) }),
          cy: yield* visit(port, { headers: () => ({ "X-Jwt": cy! }) }),
          // A token with many claims is longer than the other lines of the handshake.
          di: yield* visit(port, { credentials: Effect.map(sign("di", ["x".repeat(8000)]), Redacted.make) })
        }
        for (const [user, { on }] of Object.entries(pages)) yield* on(remote.myNote({ text: `of ${user}` }))
        for (const [user, { on }] of Object.entries(pages)) {
          expect(yield* on(remote.myNotes({}))).toEqual([`of ${user}`])
          expect((yield* on(remote.me({}))).email).toBe(`${user}@shop`)
          expect(yield* on(remote.name({}))).toBe(`login:${user}`)
        }
      })
    ))

  it("gives the default permissions and those of roles, and an entry in Permissions adds to them", () =>
    run(
      Effect.gen(function* () {
        const { locally, port } = yield* start()
        const staff = yield* visit(port, cookie(yield* sign("bob", ["staff"])))
        const { on } = yield* visit(port, cookie(yield* sign("ada", ["constructor", "__proto__", "default"])))
        expect([yield* on(remote.count({})), yield* staff.on(remote.notes.size)]).toEqual([0, 0])
        expect((yield* staff.on(reasonOf(remote.notes.clear)))._tag).toBe("Denied")
        expect(yield* locally(Permissions.permissions.size)).toBe(0)
        // The entry "ada" applies to a user with a token, not to the end user "login:ada".
        yield* locally(Permissions.permissions.set("ada", { read: ["*"] }))
        expect((yield* on(reasonOf(remote.notes.size)))._tag).toBe("Denied")
        yield* locally(Permissions.permissions.set("login:ada", { read: ["notes"] }))
        const next = yield* on(Stream.toPull(remote.notes.follow()))
        yield* next
        yield* locally(Permissions.permissions.remove("login:ada"))
        expect((yield* reasonOf(Effect.forever(next)))._tag).toBe("Denied")
      })
    ))

  it("treats a client without a valid login as nobody, never as the administrator", () =>
    run(
      Effect.gen(function* () {
        const { port } = yield* start({ rawStore: true })
        const forged = yield* sign("ada", ["staff"], new Uint8Array(32))
        for (const page of [{}, cookie(forged), cookie(""), { credentials: Effect.succeed("") }]) {
          const { on } = yield* visit(port, page)
          expect(yield* on(remote.count({}))).toBe(0)
          for (const call of [remote.myNotes({}), remote.name({}), remote.notes.size, remote.notes.clear])
            expect(yield* on(reasonOf<unknown, Collections.Remote>(call))).toMatchObject(needsLogin)
        }
        for (const scheme of ["ws", "weft"])
          for (const token of [undefined, Redacted.make("any")])
            expect((yield* reasonOf(version({ url: `${scheme}://127.0.0.1:${port}`, token })))._tag).toBe("Denied")
        const overTcp = Client.layer(app, `weft://127.0.0.1:${port}`)
        expect((yield* reasonOf(Effect.provide(remote.count({}), overTcp))).message).toContain("ws://")
      })
    ))

  it("refuses anonymous clients if `nobody` has no permissions, and still accepts tokens", () =>
    run(
      Effect.gen(function* () {
        const [token, shop] = [Redacted.make("administrator"), Redacted.make("shop")]
        const closed = Login.make({ authenticate: () => Effect.undefined, permissions: permissionsOfUsers })
        const { port } = yield* start({ login: closed, token, users: { shop } })
        expect(yield* (yield* visit(port)).on(reasonOf(remote.count({})))).toMatchObject(needsLogin)
        const as = (token: Redacted.Redacted) => Effect.provide(Client.layer(app, `ws://127.0.0.1:${port}`, { token }))
        expect(yield* as(token)(remote.notes.size)).toBe(0)
        expect(yield* as(token)(reasonOf(remote.name({})))).toMatchObject(needsLogin)
        expect((yield* as(shop)(reasonOf(remote.inbox.size)))._tag).toBe("Denied")
        yield* version({ url: `weft://127.0.0.1:${port}`, token })
      })
    ))

  it("logs a refusal for a client of another protocol, but not for one that leaves mid-handshake", () => {
    const log: Array<string> = []
    return run(
      Effect.gen(function* () {
        const { port } = yield* start()
        for (const line of [`{"weft":${oldestProtocol}}\n`, "{hello\n"]) {
          const link = new WebSocketLink(new WebSocket(`ws://127.0.0.1:${port}`))
          yield* link.opened
          link.write(line)
          yield* link.pull
          link.destroySoon()
          yield* until(() => link.destroyed)
        }
        // The log has only the first refusal of a kind.
        yield* until(() => log.length > 0)
        expect(log).toEqual([expect.stringContaining("does not speak Weft's protocol: it sent something else")])
      }).pipe(
        Effect.provide(Logger.layer([Logger.make(({ message }) => void log.push(String(message)))])),
        Effect.provideService(References.MinimumLogLevel, "Warn")
      )
    )
  })

  it("does not give the permissions of `nobody` to a user with a token", () =>
    run(
      Effect.gen(function* () {
        const token = Redacted.make("shop")
        const { port } = yield* start({ users: { shop: token } })
        const client = Client.layer(app, `weft://127.0.0.1:${port}`, { token })
        expect((yield* reasonOf(Effect.provide(remote.count({}), client)))._tag).toBe("Denied")
      })
    ))

  it("treats the identity of another Login as unauthenticated", () =>
    run(
      Effect.gen(function* () {
        const other = Login.make({
          authenticate: () => Effect.succeed({ user: "ada", expiresAtMillis: Number.POSITIVE_INFINITY }),
          permissions: permissionsOfUsers
        })
        const { on } = yield* visit((yield* start({ login: other })).port)
        expect(yield* on(reasonOf(remote.me({})))).toMatchObject(needsLogin)
      })
    ))

  it("lets no client in while `authenticate` is broken, and the client tries again", () =>
    run(
      Effect.gen(function* () {
        const ada = { user: "ada", expiresAtMillis: Number.POSITIVE_INFINITY }
        const results: Array<Effect.Effect<Login.Identity, unknown, Store>> = [
          Effect.die("a bug"),
          Effect.tryPromise(() => Promise.reject(new TypeError("fetch failed"))),
          Effect.fail(unavailable("no store")),
          Effect.succeed({ ...ada, user: undefined as never }),
          Effect.succeed({ ...ada, user: "" }),
          Effect.succeed({ ...ada, expiresAtMillis: Number.NaN }),
          Effect.succeed({ ...ada, roles: "staff" as never }),
          Effect.as(notes.size, ada)
        ]
        const flakyLogin = Login.make({
          authenticate: () => results.shift()!,
          permissions: { nobody: { functions: ["name"] } }
        })
        const { on } = yield* visit((yield* start({ login: flakyLogin })).port)
        expect([yield* on(remote.name({})), results.length]).toEqual(["login:ada", 0])
      })
    ))

  it("runs a call without an identity as nobody on the application's own RPC transport", () =>
    run(
      Effect.gen(function* () {
        const serving = serveGroup(Collections.rpcs(app), Collections.layerHandlers(app, { login }))
        const ada = { user: "ada", roles: [], email: "", expiresAtMillis: 0 }
        const client = Effect.fnUntraced(function* (port: number) {
          return Effect.provideContext(yield* Layer.build(Layer.provide(Collections.layerRemote(app), protocol(port))))
        })
        expect(yield* (yield* client(yield* serving))(reasonOf(remote.notes.size))).toMatchObject(needsLogin)
        yield* login.as(ada)(app.myNote({ text: "local" }))
        expect(yield* notes.entries()).toEqual([[["ada", 0], "local"]])
      }).pipe(Effect.provide(Store.layerMemory))
    ))

  it("lets an end user keep a permitted lock when another user's permissions change", () =>
    run(
      Effect.gen(function* () {
        const token = Redacted.make("shop")
        const { locally, port } = yield* start({ audit: true, users: { shop: token } })
        const { on } = yield* visit(port, cookie(yield* sign("ada")))
        yield* locally(Permissions.permissions.set("shop", { locks: [{ path: "/" }] }))
        const shop = Effect.provideContext(yield* Layer.build(Client.layer(app, `weft://127.0.0.1:${port}`, { token })))
        yield* on(remote.tree.write("/carts/ada").scoped)
        expect((yield* on(reasonOf(remote.tree.write("/shop").scoped)))._tag).toBe("Denied")
        // The server checks sessions in name order. Once the shop has lost its lock, the end user's session was
        // checked.
        yield* Effect.forkScoped(shop(remote.tree.write("/shop").withLock(Effect.never)))
        const held = locally(Effect.map(app.tree.status, (all) => all.map(({ path }) => path.join("/"))))
        yield* until(held, (paths) => paths.includes("shop"))
        yield* locally(Permissions.permissions.remove("shop"))
        expect(yield* until(held, (paths) => !paths.includes("shop"))).toContain("carts/ada")
        yield* on(remote.myNote({ text: "" }))
        expect((yield* locally(Permissions.audit.values({ limit: 100 }))).at(-1)).toMatchObject({ user: "login:ada" })
      })
    ))
})

describe("other sites", () => {
  const opens = (port: number, origin: string, host = "shop.example") =>
    Effect.callback<boolean>((resume) => {
      const socket = new WebSocket(`ws://127.0.0.1:${port}`, { origin, headers: { host } })
      socket.on("error", () => resume(Effect.succeed(false)))
      socket.on("open", () => {
        socket.terminate()
        return resume(Effect.succeed(true))
      })
    })

  it("can't open a WebSocket with a visitor's cookies, unless `origins` lists them", () =>
    run(
      Effect.gen(function* () {
        // With tokens alone, every origin may connect.
        const { port } = yield* start({ token: Redacted.make("administrator") })
        const others = ["https://other.example", "https://a.shop.example", "https://shop.example:8443", "null"]
        for (const origin of [...others, "http://shop.example", "http://localhost:3000"])
          expect([origin, yield* opens(port, origin)]).toEqual([origin, false])
        expect(yield* opens(port, "http://localhost:3000", "localhost:3001")).toBe(false)
        expect(yield* opens(port, "http://localhost:3000", "localhost:3000")).toBe(true)
        expect(yield* opens(port, "https://shop.example")).toBe(true)
        const listed = yield* start({ origins: ["https://www.example"] })
        expect(yield* opens(listed.port, "https://www.example")).toBe(true)
        expect(yield* opens(listed.port, "https://shop.example")).toBe(false)
      })
    ))
})

describe("the expiry", () => {
  type SkipTo = (millis: number) => Effect.Effect<void>
  const withSkippingClock = <E>(test: (skipTo: SkipTo) => Effect.Effect<void, E, Scope.Scope>) =>
    run(Effect.flatMap(skippingClock, ({ clock, skipTo }) => Effect.provideService(test(skipTo), Clock.Clock, clock)))

  /** The first attempt to renew is from 60 to 45 seconds before the expiry. */
  const afterFirstAttempt = 44_000

  it.for(["a cookie", "a token"])("a client renews %s without losing its streams", (kind) =>
    withSkippingClock(
      Effect.fnUntraced(function* (skipTo) {
        const { locally, port } = yield* start()
        let [jwt, roles] = ["", ["staff"]]
        const refresh = Effect.map(
          Effect.suspend(() => sign("ada", roles)),
          (fresh) => (jwt = fresh)
        )
        const { on, sockets } = yield* visit(
          port,
          kind === "a token"
            ? { credentials: refresh }
            : { credentials: Effect.asVoid(refresh), headers: () => ({ cookie: `jwt=${jwt}` }) }
        )
        const me = yield* on(Stream.toPull(remote.me.live({})))
        const mine = yield* on(Stream.toPull(remote.myNotes.live({})))
        const followed = yield* on(Stream.toPull(remote.notes.follow()))
        const taker = yield* Effect.forkScoped(on(remote.inbox.take))
        let [{ expiresAtMillis }] = yield* me
        yield* Effect.all([mine, followed])
        for (const text of ["one", "two"]) {
          const old = expiresAtMillis
          yield* skipTo(old - afterFirstAttempt)
          ;[{ expiresAtMillis }] = yield* me
          yield* on(remote.myNote({ text }))
          expect((yield* mine)[0].at(-1)).toBe(text)
          yield* skipTo(old + 1000)
          roles = []
          // The permission of a role lasts as long as its token, and no longer.
          if (text === "one") yield* followed
          else expect((yield* reasonOf(Effect.forever(followed)))._tag).toBe("Denied")
        }
        yield* locally(app.inbox.offer("late"))
        expect(yield* Fiber.join(taker)).toBe("late")
        expect(yield* on(remote.myNotes({}))).toEqual(["one", "two"])
        expect(sockets.length).toBeGreaterThanOrEqual(3)
      })
    )
  )

  it("a renewal is delayed while a stream is open that can't be resumed", () =>
    withSkippingClock(
      Effect.fnUntraced(function* (skipTo) {
        const { locally, port } = yield* start()
        yield* locally(notes.setMany(Array.from({ length: 30_000 }, (_, i) => [["bob", i], ""])))
        const { on } = yield* visit(port, { credentials: sign("ada", ["staff"]) })
        const { expiresAtMillis } = yield* on(remote.me({}))
        let isFirst = true
        const pause = Effect.andThen(
          skipTo(expiresAtMillis - afterFirstAttempt),
          Effect.replicateEffect(remote.count({}), 50)
        )
        const paused = Stream.mapArrayEffect(remote.notes.stream(), (entries) => {
          const step = isFirst ? Effect.as(pause, entries) : Effect.succeed(entries)
          isFirst = false
          return step
        })
        expect(yield* on(Stream.runCount(paused))).toBe(30_000)
        expect((yield* on(remote.me({}))).expiresAtMillis).toBe(expiresAtMillis)
        yield* skipTo(expiresAtMillis - 21_000)
        yield* until(on(remote.me({})), (me) => me.expiresAtMillis > expiresAtMillis)
      })
    ))

  it("calls fail with Unauthenticated if the login was not renewed, and don't continue as nobody", () =>
    withSkippingClock(
      Effect.fnUntraced(function* (skipTo) {
        const { port } = yield* start()
        const { on } = yield* visit(port, cookie(yield* sign("ada")))
        const me = yield* on(Stream.toPull(remote.me.live({})))
        const count = yield* on(Stream.toPull(remote.count.live({})))
        const [[{ expiresAtMillis }]] = yield* Effect.all([me, count])
        yield* skipTo(expiresAtMillis + 1)
        for (const ended of [me, count, on(remote.myNote({ text: "late" }))])
          expect(yield* reasonOf<unknown, never>(ended)).toMatchObject(needsLogin)
      })
    ))

  it("an identity that has expired is nobody, even if `authenticate` accepts it", () =>
    run(
      Effect.gen(function* () {
        const careless = Login.make({
          authenticate: () =>
            Effect.map(Clock.currentTimeMillis, (now) => ({ user: "ada", expiresAtMillis: (now + hour) / 1000 })),
          permissions: permissionsOfUsers
        })
        const { on } = yield* visit((yield* start({ login: careless })).port)
        expect(yield* on(reasonOf(remote.inbox.size))).toMatchObject(needsLogin)
      })
    ))

  it("a client does not become another user when it reconnects with that user's cookie", () =>
    run(
      Effect.gen(function* () {
        const { port } = yield* start()
        let [first, second] = [yield* sign("ada"), ""]
        const ada = yield* visit(port, { headers: () => ({ cookie: `jwt=${first}` }) })
        const nobody = yield* visit(port, { headers: () => ({ cookie: `jwt=${second}` }) })
        for (const { on } of [ada, nobody]) yield* on(remote.count({}))
        first = second = yield* sign("bob")
        // After a slow handshake a client has opened two sockets, and may use either.
        for (const socket of [...ada.sockets, ...nobody.sockets]) socket.terminate()
        expect((yield* ada.on(reasonOf(remote.name({})))).message).toContain("Another user")
        expect(yield* nobody.on(remote.count({}))).toBe(0)
        expect(yield* nobody.on(reasonOf(remote.name({})))).toMatchObject(needsLogin)
      })
    ))
})

describe("the limits of end users", () => {
  it("a call above maxRequestBytes is not sent, and a client that sends one loses its connection", () =>
    run(
      Effect.gen(function* () {
        const { port } = yield* start({ maxRequestBytes: 100_000 })
        const { on, sockets } = yield* visit(port, cookie(yield* sign("ada")))
        yield* on(remote.count({}))
        const opened = sockets.length
        const reason = yield* on(reasonOf(remote.myNote({ text: "€".repeat(40_000) })))
        expect(reason).toMatchObject({ _tag: "LimitExceeded", limit: "maxRequestBytes" })
        for (let i = 0; i < 3; i++) yield* on(remote.myNote({ text: "€".repeat(30_000) }))
        expect(sockets).toHaveLength(opened)
        const link = new WebSocketLink(new WebSocket(`ws://127.0.0.1:${port}`))
        yield* link.opened
        const read = Effect.orDie(Effect.map(link.pull, ([line]) => new TextDecoder().decode(line)))
        yield* introduceOver({ write: (text) => link.write(text), read }, undefined)
        link.write(" ".repeat(200_000))
        yield* until(() => link.destroyed)
      })
    ))

  it("a Ping message ends an unfinished JSON line, so that no line can grow beyond maxRequestBytes", () =>
    run(
      Effect.gen(function* () {
        const webSocket = new WebSocket(`ws://127.0.0.1:${(yield* start({})).port}`)
        const link = new WebSocketLink(webSocket)
        yield* link.opened
        const read = Effect.orDie(Effect.map(link.pull, (lines) => Buffer.concat(lines).toString()))
        yield* introduceOver({ write: (text) => link.write(text), read }, undefined)
        link.write("[")
        // After this round trip, the server has handed that byte to its parser.
        yield* Effect.callback((resume) => webSocket.once("pong", () => resume(Effect.void)).ping())
        link.write('{"_tag":"Ping"}\n')
        yield* Effect.repeat(read, { until: (lines) => lines.includes("Defect") })
        link.destroy()
      })
    ))

  it("a visitor can't fill the log with lines that are not JSON", () =>
    run(
      Effect.gen(function* () {
        const logged: Array<unknown> = []
        const { port } = yield* start({}).pipe(
          Effect.provide(Logger.layer([Logger.make(({ message }) => void logged.push(message))])),
          Effect.provideService(References.MinimumLogLevel, "Error")
        )
        const link = new WebSocketLink(new WebSocket(`ws://127.0.0.1:${port}`))
        yield* link.opened
        const read = Effect.orDie(Effect.map(link.pull, (lines) => Buffer.concat(lines).toString()))
        yield* introduceOver({ write: (text) => link.write(text), read }, undefined)
        link.write("no JSON\n")
        yield* Effect.repeat(read, { until: (lines) => lines.includes("Defect") })
        link.destroy()
        expect(logged).toEqual([])
      })
    ))

  it("maxUserQueueBytes still limits a user while 100,000 others come and go", () =>
    run(
      Effect.gen(function* () {
        const workload = new Workload({ maxUserQueueBytes: 1_000_000 })
        const call = (user: string, bytes: number, work: Effect.Effect<void> = Effect.void) =>
          workload.call({ name: "call", lane: "wait", connection: new InFlight(), user, bytes, weight: 1 }, () => work)
        yield* Effect.forkScoped(call("greedy", 900_000, Effect.never), { startImmediately: true })
        for (let i = 0; i < 100_000; i++) yield* call(`user ${i}`, 900_000)
        expect(yield* reasonOf(call("greedy", 900_000))).toMatchObject({ limit: "maxUserQueueBytes" })
        expect(workload.users).toBeLessThanOrEqual(1024)
      })
    ))
})
