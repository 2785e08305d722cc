/** A server does not start with an option that should restrict its clients, but would have no effect. */
import * as fs from "node:fs"
import { createServer } from "node:http"
import { join } from "node:path"
import { Effect, Layer, Redacted, Stream } from "effect"
import { HttpRouter } from "effect/http"
import { RpcServer } from "effect/rpc"
import { describe, expect, it } from "vitest"
import { Store, type StoreError } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Collections from "../../src/Collections.ts"
import * as Dashboard from "../../src/Dashboard.ts"
import * as Monitoring from "../../src/Monitoring.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import * as Tcp from "../../src/Tcp.ts"
import * as Tokens from "../../src/Tokens.ts"
import { ada, authority, bob, server } from "../support/certificates.ts"
import { app, login, notes, portOf, remote, visit } from "../support/endUsers.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"
import { serveHere } from "../support/serveHere.ts"
import { directory } from "../support/serveProcess.ts"

const token = Redacted.make("t".repeat(32))
const users = { ada: Redacted.make("ada's") }
const tls = { ...server, ca: authority }
const updates = Stream.never
const [empty, blank] = [Redacted.make(""), Redacted.make(" ".repeat(40))]

type Server = Layer.Layer<never, StoreError, Store | Backend | HttpRouter.HttpRouter>

const raw = (options: StoreServer.Options): Server => StoreServer.layer({ port: 0, ...options })
const api = (options: StoreServer.OptionsWithCollections): Server =>
  StoreServer.layerWith({ notes }, { port: 0, ...options })
const tcp = (options: Omit<Tcp.ServerOptions, "port">): Server => Tcp.layerServer({ port: 0, ...options })
const route = (options: Omit<StoreServer.MountOptions, "path">): Server =>
  StoreServer.layerRoute({ notes }, { path: "/weft", ...options })
const mount = (options: Omit<StoreServer.MountOptions, "path">): Server =>
  StoreServer.layerMount({ notes }, { path: "/weft", server: createServer(), ...options })

const start = (layer: Server) =>
  Layer.build(Layer.provide(layer, [Layer.provideMerge(Store.layer(), MemoryBackend.layer()), HttpRouter.layer]))

it.for<[string, Server, string]>([
  ["certificates without admin", raw({ tls }), "no `admin`"],
  ["certificates without admin, with an API", api({ tls }), "no `admin`"],
  ["certificates without admin, for other RPCs", tcp({ tls }), "no `admin`"],
  ["certificates without admin, with allowAnyone", raw({ tls, allowAnyone: true }), "no `admin`"],
  ["admin and skipPermissions", raw({ tls, admin: "ada", skipPermissions: true }), "`skipPermissions`"],
  ["users and skipPermissions", raw({ tls, users, skipPermissions: true }), "`skipPermissions`"],
  ["skipPermissions without a CA", raw({ tls: server, skipPermissions: true }), "`skipPermissions`"],
  ["admin and a login", api({ tls, admin: "ada", login }), "`admin`"],
  ["updates without credentials", raw({ updates }), "`updates`"],
  ["updates with only a login", route({ login, updates }), "`updates`"],
  ["maxRequestBytes without a login", api({ token, maxRequestBytes: 5000 }), "`maxRequestBytes`"],
  ["maxLogins without a login", mount({ allowAnyone: true, maxLogins: 1 }), "`maxLogins`"],
  ["maxSubscriptions without the raw store", api({ users, maxSubscriptions: 1 }), "`maxSubscriptions`"],
  ["a dashboard with updates, but no tokens", Dashboard.routes({ updates }), "`updates`"],
  ["a dashboard with a secret, but no tokens", Dashboard.routes({ secret: token }), "`secret`"],
  ["a blank token", route({ token: blank }), "A token is empty"],
  ["the hash of an empty token", raw({ token: Tokens.hash(empty) }), "A token is empty"]
])("a server refuses %s", async ([, layer, option]) => {
  const { reason } = await run(Effect.flip(start(layer)))
  expect(reason).toMatchObject({ _tag: "Denied", message: expect.stringContaining(option) })
})

it.for<[string, Server]>([
  ["certificates and admin", raw({ tls, admin: "ada", skipPermissions: false })],
  ["certificates and skipPermissions", tcp({ tls, skipPermissions: true })],
  ["certificates and a token", raw({ tls, token })],
  ["certificates and users", api({ tls, users })],
  ["certificates and a login", api({ tls, login })],
  ["a needless allowAnyone and rawStore", api({ token, allowAnyone: true, rawStore: true })],
  ["updates of a token", mount({ token, updates })],
  ["updates of users", raw({ users, updates })],
  ["updates of its own certificate", raw({ tls: server, updates })],
  ["the limits of a login", route({ login, maxRequestBytes: 5000, maxLogins: 1 })],
  ["maxSubscriptions for its administrator", api({ token, maxSubscriptions: 1 })],
  ["maxSubscriptions and rawStore", api({ rawStore: true, maxSubscriptions: 1 })],
  ["a dashboard with a token and a secret", Dashboard.routes({ token, secret: token, updates })],
  ["a dashboard with users and a secret", Dashboard.routes({ users, secret: token })],
  ["a dashboard for anyone", Dashboard.routes({ allowAnyone: true })],
  ["a dashboard on its own loopback port", Monitoring.layer({ port: 0 }, Dashboard.routes())],
  ["a dashboard whose users come later", Dashboard.routes({ users: {}, updates })],
  ["a dashboard with users and an empty token", Dashboard.routes({ token: empty, users })]
])("a server starts with %s", async ([, layer]) => {
  await expect(run(start(layer))).resolves.toBeDefined()
})

it.for(["maxConnections", "maxSubscriptions"])(
  "a server refuses NaN as %s, which would limit nothing",
  async (name) => {
    await expect(run(serve({ [name]: Number.NaN }))).rejects.toThrow(`${name} must be a whole number`)
  }
)

it.for<[string, Omit<Tcp.ServerOptions, "port">, Omit<Tcp.ClientOptions, "port">, unknown]>([
  ["no credentials", {}, {}, "Unauthenticated"],
  [
    "a certificate without a user",
    { tls, skipPermissions: true },
    { tls: { ca: authority, ...ada } },
    "Unauthenticated"
  ],
  ["the administrator's token", { token }, { token }, 0],
  ["the administrator's certificate", { tls, admin: "ada" }, { tls: { ca: authority, ...ada } }, 0],
  ["a user's token", { users }, { token: users.ada }, "Denied"]
])("the login of layerHandlers restricts a client of Tcp unless the server knows it: %s", ([, own, given, expected]) =>
  run(
    Effect.gen(function* () {
      const serving = RpcServer.layer(Collections.rpcs({ notes })).pipe(
        Layer.provide(Collections.layerHandlers({ notes }, { login })),
        Layer.provideMerge(Tcp.layerServer({ port: 0, ...own })),
        Layer.provide(Store.layerMemory)
      )
      const connection = Tcp.layerClient({ port: portOf(yield* Layer.build(serving)), ...given })
      const size = Effect.provide(
        Collections.remote({ notes }).notes.size,
        Layer.provide(Collections.layerRemote({ notes }), connection)
      )
      expect(yield* Effect.catch(size, ({ reason }) => Effect.succeed(reason._tag))).toBe(expected)
    })
  )
)

const outside = { "x-forwarded-for": "192.0.2.1, 127.0.0.1" }

it.for<[string, StoreServer.OptionsWithCollections, Record<string, string>, unknown]>([
  ["refuses another machine", {}, outside, "Denied"],
  ["refuses one in the header of its proxy", { proxy: "Fly-Client-IP" }, { "fly-client-ip": "192.0.2.1" }, "Denied"],
  ["refuses one in X-Real-IP", {}, { "x-real-ip": "192.0.2.1" }, "Denied"],
  ["refuses one in Forwarded", {}, { forwarded: 'proto=https;For="[2001:db8::1]:80"' }, "Denied"],
  ["accepts this machine in Forwarded", {}, { forwarded: 'for="[::1]:80", for="[::ffff:127.0.0.1]"' }, 0],
  ["accepts this machine", {}, { "x-forwarded-for": "::1" }, 0],
  ["accepts another machine with allowAnyone", { allowAnyone: true }, outside, 0],
  ["accepts another machine with a login", { login }, outside, 0]
])("behind a proxy, a loopback server without tokens %s", ([, options, headers, expected]) =>
  run(
    Effect.gen(function* () {
      const served = Layer.provide(StoreServer.layerWith(app, { port: 0, ...options }), Store.layerMemory)
      const { on } = yield* visit(portOf(yield* Layer.build(served)), { headers: () => headers })
      expect(yield* Effect.catch(on(remote.count({})), ({ reason }) => Effect.succeed(reason._tag))).toBe(expected)
    })
  )
)

describe("weft serve", () => {
  const weft = (...args: Array<string>) => Effect.promise(() => runWeft({})(...args))
  const refusalOf = (...flags: Array<string>) =>
    Effect.map(weft("serve", "memory", "--port", "0", ...flags), ({ errors }) => errors)
  const moduleOf = (name: string) => ["--module", join(import.meta.dirname, "../support", name)]
  const certificateFlags = Effect.fnUntraced(function* ({ cert, key }: typeof ada) {
    const folder = yield* directory
    return Object.entries({ ca: authority, cert, key: Redacted.value(key) }).flatMap(([name, text]) => {
      fs.writeFileSync(join(folder, name), text)
      return [`--tls-${name}`, join(folder, name)]
    })
  })

  it("with --tls-ca needs --admin, or --skip-permissions, which opens no more than the API", () =>
    run(
      Effect.gen(function* () {
        const [own, ofBob] = [yield* certificateFlags(server), yield* certificateFlags(bob)]
        expect(yield* refusalOf(...own)).toContain("--admin")
        const setAsBob = (...flags: Array<string>) =>
          Effect.flatMap(serveHere({}, ...own, ...flags), ({ url }) =>
            weft("set", "--create", "salaries", "bob", "9000", "--store", url, ...ofBob)
          )
        expect((yield* setAsBob("--admin", "ada")).errors).toContain("may not")
        expect(yield* setAsBob("--skip-permissions")).toMatchObject({ exitCode: 0 })
        expect((yield* setAsBob("--skip-permissions", ...moduleOf("lockModule.ts"))).errors).toContain("only its API")
        const publicMetrics = ["--http-port", "0", "--http-host", "0.0.0.0"]
        expect(yield* refusalOf(...own, "--skip-permissions", ...publicMetrics)).toContain("add --allow-anyone")
        // The advice works, and leaves the certificates in force.
        expect((yield* setAsBob("--admin", "ada", "--http-host", "0.0.0.0", "--allow-anyone")).errors).toContain(
          "may not"
        )
      })
    ))

  it.for([
    ["--origin", "https://shop.example"],
    ["--max-client-bytes", "1000000"],
    ["--max-live-bytes", "1000000"]
  ])("needs --module for %s", (flags) =>
    run(
      Effect.gen(function* () {
        expect(yield* refusalOf(...flags)).toContain(`${flags[0]} applies only`)
        yield* serveHere({}, ...flags, ...moduleOf("lockModule.ts"))
      })
    )
  )
})
