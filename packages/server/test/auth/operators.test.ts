/**
 * Tests the security of a server and its command line, as operators see it: token files, TLS options, metrics of
 * refusals, the audit log, and output that leaks nothing.
 */
import * as fs from "node:fs"
import { join } from "node:path"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Metric from "effect/Metric"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { SocketServer } from "effect/socket/SocketServer"
import { describe, expect, it } from "vitest"
import { DMap, DQueue, Migrations, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import * as Cells from "@weft/domain/core/sessions/SessionCells"
import { perCollection } from "@weft/domain/core/SystemKeys"
import { Value } from "@weft/domain/core/values/Value"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { until } from "@weft/domain/test/until"
import { checkSafety } from "../../src/auth/safety.ts"
import { audit, permissions } from "../../src/auth/Permissions.ts"
import * as Tokens from "../../src/auth/Tokens.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { authority, server } from "../support/certificates.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve, version } from "../support/served.ts"
import { serveHere } from "../support/serveHere.ts"
import { directory } from "../support/serveProcess.ts"

const [admin, shop] = [Redacted.make("a".repeat(32)), Redacted.make("s".repeat(32))]
const mapOf = (name: string) => DMap.make(name, { key: Schema.String, value: Schema.String })

/** A server with the user "shop", who may read "prices" and write "shop-*". */
const served = Effect.gen(function* () {
  const users = join(yield* directory, "users")
  fs.writeFileSync(users, `shop:${Redacted.value(Tokens.hash(shop))}\n`)
  const here = yield* serveHere({ WEFT_TOKEN: Redacted.value(admin) }, "--users", users, "--audit", "--traces")
  const backendOf = (token: Redacted.Redacted) => RemoteStore.layer({ url: here.url, token })
  const as = (token: Redacted.Redacted) => Effect.provide(Store.layer(backendOf(token)))
  yield* permissions.set("shop", { read: ["prices"], write: ["shop-*"] }).pipe(as(admin))
  const weft = (token: Redacted.Redacted, line: string, isTerminal = false) =>
    Effect.promise(() =>
      runWeft({ WEFT_STORE: here.url, WEFT_TOKEN: Redacted.value(token) }, undefined, isTerminal)(...line.split(" "))
    )
  return { ...here, as, backendOf, weft }
})

describe("tokens", () => {
  it("a server needs only the hash of a token, and the hash opens no connection", () =>
    run(
      Effect.gen(function* () {
        const file = join(yield* directory, "users")
        const { printed } = yield* Effect.promise(() => runWeft({})("token", "create", "shop", "--file", file))
        const [, hash = ""] = /^shop:(sha256:[0-9a-f]{64})\n$/.exec(fs.readFileSync(file, "utf8")) ?? []
        expect(fs.statSync(file).mode & 0o777).toBe(0o600)
        const url = `weft://127.0.0.1:${yield* serve({ token: [admin, Redacted.make(hash)] })}`
        for (const token of [admin, Redacted.make(printed)]) yield* version({ url, token })
        for (const wrong of [hash, hash.slice("sha256:".length)])
          expect((yield* Effect.flip(version({ url, token: Redacted.make(wrong) }))).reason._tag).toBe("Denied")
      })
    ))

  it("weft token hashes, lists and revokes the tokens of a file, and keeps its other lines", () =>
    run(
      Effect.gen(function* () {
        const file = join(yield* directory, "users")
        const token = (line: string) => Effect.promise(() => runWeft({})("token", ...line.split(" "), "--file", file))
        fs.writeFileSync(file, `# a comment\nshop:${Redacted.value(shop)}\nshop:${Redacted.value(admin)}`)
        yield* token("hash")
        yield* token("create ada")
        expect((yield* token("list --json")).printed).toContain(`"id":"${Tokens.idOf(admin)}","hashed":true`)
        expect((yield* token(`revoke ada --id ${Tokens.idOf(admin)}`)).exitCode).toBe(2)
        yield* token(`revoke shop --id ${Tokens.idOf(admin)}`)
        yield* token("revoke ada")
        expect(fs.readFileSync(file, "utf8")).toBe(`# a comment\nshop:${Redacted.value(Tokens.hash(shop))}\n`)
        expect((yield* token("create a:b")).exitCode).toBe(1)
        fs.writeFileSync(file, "shop:short\n")
        expect((yield* token("hash")).errors).toContain("fewer than 32")
      })
    ))

  it("a server that listens beyond localhost refuses tokens of fewer than 32 characters", () =>
    run(
      Effect.gen(function* () {
        const short = Redacted.make("x".repeat(31))
        for (const given of [{ token: short }, { token: [admin, short] }, { token: admin, users: { ada: [short] } }]) {
          const { message } = yield* Effect.flip(checkSafety({ host: "0.0.0.0", ...given }))
          expect(message).toContain("fewer than 32 characters")
          expect(message).not.toContain("xxx")
          yield* checkSafety(given)
        }
        yield* Effect.flip(checkSafety({ token: Redacted.make("sha256:abc") }))
        yield* Effect.flip(checkSafety({ token: admin, users: { ada: Tokens.hash(admin) } }))
      })
    ))
})

it("clients, servers and commands reject a TLS option that would have no effect", () =>
  run(
    Effect.gen(function* () {
      const url = `weft://127.0.0.1:${yield* serve({})}`
      const secure = `wefts://localhost:${yield* serve({ tls: server })}`
      const clients = [
        { url, tls: {} },
        { url, tls: { ca: authority } },
        { url: secure, tls: { ca: "" } },
        { url: secure, tls: { ca: authority, cert: server.cert } }
      ]
      for (const client of clients) expect((yield* Effect.flip(version(client))).reason._tag).toBe("InvalidInput")
      for (const options of [{}, { tls: server }, { tls: { ...server, ca: authority }, token: admin }])
        expect((yield* Effect.flip(serve({ ...options, admin: "ada" }))).message).toContain("--admin")
      const ca = join(yield* directory, "ca")
      fs.writeFileSync(ca, authority)
      for (const line of [`list --store ${url}`, "list --store memory", `status ${url}`, "serve memory --port 0"]) {
        const { errors } = yield* Effect.promise(() => runWeft({})(...line.split(" "), "--tls-ca", ca))
        expect(errors).toMatch(/does not encrypt|are for servers|needs both/)
      }
    })
  ))

it("refused clients, calls and logins are counted and logged, without their tokens", () =>
  run(
    Effect.gen(function* () {
      const { as, get, httpUrl, logs, url } = yield* served
      yield* Effect.flip(version({ url, token: Redacted.make("TopSecret") }))
      yield* Effect.flip(mapOf("wages").get("ada").pipe(as(shop)))
      const body = new URLSearchParams({ token: "TopSecret" })
      yield* Effect.promise(() => fetch(`${httpUrl}/login`, { method: "POST", body }))
      const metrics = yield* get("/metrics")
      for (const what of ["client", "call", "login"]) {
        expect(metrics).toMatch(new RegExp(`^weft_server_refusals_total.*what="${what}".* [1-9]`, "m"))
        expect(logs.join()).toContain(`Refused a ${what} (Denied)`)
      }
      expect(logs.join()).not.toContain("TopSecret")
    })
  ))

it("a read-only user's read with a decoding default is no refusal, but its write and its drop are", () =>
  run(
    Effect.gen(function* () {
      const { as, get } = yield* served
      const refused = Effect.map(get("/metrics"), (text) =>
        Number(/^weft_server_refusals_total.* (\d+)$/m.exec(text)?.[1] ?? 0)
      )
      const [key, cents] = [Schema.String, Schema.Int]
      yield* DMap.make("prices", { key, value: Schema.Struct({ cents }) })
        .set("tea", { cents: 1 })
        .pipe(as(admin))
      const unit = Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("kg")))
      const prices = DMap.make("prices", { key, value: Schema.Struct({ cents, unit }) })
      expect(yield* prices.values().pipe(as(shop))).toEqual([{ cents: 1, unit: "kg" }])
      expect(yield* refused).toBe(0)
      yield* Effect.flip(prices.set("tea", { cents: 2, unit: "g" }).pipe(as(shop)))
      expect(yield* refused).toBe(1)
      yield* Effect.flip(Migrations.drop("prices").pipe(as(shop)))
      expect(yield* refused).toBeGreaterThan(1)
    })
  ))

let sequence = 0
const request = () => ({
  id: { client: "s", sequence: ++sequence },
  resolvedBelow: 0,
  base: 0,
  atMillis: 0,
  reads: [],
  ranges: []
})

it("the HTTP endpoints reveal no stored key to a visitor without a login", () =>
  run(
    Effect.gen(function* () {
      const { backendOf, get } = yield* served
      const { commit } = yield* Effect.provide(Backend, yield* Layer.build(backendOf(admin)))
      for (const parts of [
        ["logins", true, "marker-1"],
        ["logins", true, "marker-2"],
        [null, "lock", "marker"]
      ]) {
        const key = encode(parts)
        const writes = [{ _tag: "Set", key, value: new Value(Uint8Array.of(1)) }] as const
        yield* commit([{ ...request(), writes }])
        expect(yield* commit([{ ...request(), reads: [{ key, version: 0 }], writes }])).toMatchObject([
          { _tag: "Conflict" }
        ])
      }
      expect(yield* get("/metrics")).toContain('weft_server_conflicts_total{collection="logins"} 2')
      // The last cell is not a valid lock request, so the store reports a problem.
      expect(yield* get("/metrics")).toContain('weft_problems{kind="failing",subject="store",level="error"')
      for (const path of ["/metrics", "/traces", "/healthz", "/"]) expect(yield* get(path)).not.toContain("marker")
    })
  ))

it("the audit log names every collection of a commit, also if only a Schema changes", () =>
  run(
    Effect.gen(function* () {
      const { as, backendOf } = yield* served
      const names = Array.from({ length: 60 }, (_, i) => `shop-${i}`)
      yield* Tx.transact(Effect.forEach(names, (name) => mapOf(name).set("a", "b"))).pipe(as(shop))
      const { commit } = yield* Effect.provide(Backend, yield* Layer.build(backendOf(shop)))
      for (const key of [encode(["shop-0", true, "a"]), perCollection.schemas + encode(["shop-x", 1])])
        expect(yield* commit([{ ...request(), writes: [{ _tag: "Delete", key }] }])).toMatchObject([
          { _tag: "Committed" }
        ])
      const records = (yield* audit.values({ limit: 1_000 }).pipe(as(admin))).filter(({ user }) => user === "shop")
      expect(records.slice(-3).map(({ collections }) => collections.toSorted())).toEqual([
        names.toSorted(),
        ["shop-0"],
        ["shop-x"]
      ])
    })
  ))

it("weft_server_refusals_total counts denied typed calls and streams", () =>
  run(
    Effect.gen(function* () {
      const collections = { wages: mapOf("wages") }
      const layer = StoreServer.layerWith(collections, { port: 0, token: admin, users: { shop } })
      const { address } = Context.get(
        yield* Layer.build(Layer.provide(layer, Store.layer(MemoryBackend.layer()))),
        SocketServer
      )
      const client = Client.layer(collections, `weft://127.0.0.1:${"port" in address ? address.port : 0}`, {
        token: shop
      })
      const { wages } = Collections.remote(collections)
      yield* Effect.provide(
        Effect.all([Effect.flip(wages.get("ada")), Effect.flip(Stream.runDrain(wages.changes()))]),
        client
      )
      const counted = (yield* Metric.snapshot).filter(({ id }) => id === "weft_server_refusals_total")
      expect(counted).toMatchObject([{ attributes: { what: "call", reason: "Denied" }, state: { count: 2 } }])
    }).pipe(Effect.provideService(Metric.MetricRegistry, new Map()))
  ))

it("the audit log records the cleanup actions that the server runs when a user's session ends", () =>
  run(
    Effect.gen(function* () {
      const { as, backendOf } = yield* served
      yield* mapOf("shop-stock").set("tea", "3").pipe(as(admin))
      const { commit } = yield* Effect.provide(Backend, yield* Layer.build(backendOf(shop)))
      // Its session has never existed, so it counts as ended.
      const value = Cells.cleanupValue({ kind: "remove", keys: [encode(["shop-stock", true, "tea"])] })
      const writes = [{ _tag: "Set", key: Cells.cleanupPrefix("shop/x") + encode([0]), value }] as const
      expect(yield* commit([{ ...request(), writes }])).toMatchObject([{ _tag: "Committed" }])
      yield* permissions.remove("shop").pipe(as(admin))
      yield* until(Effect.map(mapOf("shop-stock").has("tea"), (has) => !has)).pipe(as(admin))
      // The cleanup may come before the removal of the permissions, or after it.
      expect(yield* audit.values({ limit: 1_000 }).pipe(as(admin))).toContainEqual(
        expect.objectContaining({ collections: ["shop-stock"], cleanupOf: ["shop"] })
      )
    })
  ))

describe("the command line", () => {
  it("works with a restricted user's token, and never names a collection that the user may not read", () =>
    run(
      Effect.gen(function* () {
        const { as, weft } = yield* served
        const tasks = StoreTupleSpace.make("shop-tasks", { tuple: Schema.Tuple([Schema.Int]) })
        const inbox = DQueue.make("shop-inbox", { value: Schema.String })
        const writes = [
          mapOf("prices").set("tea", "3"),
          mapOf("wages").set("ada", "9"),
          inbox.offer("hi"),
          tasks.out([1])
        ]
        yield* Effect.all(writes).pipe(as(admin))
        const lines = {
          "get prices tea": "3",
          "range prices": "tea",
          "set --create shop-notes a b": "",
          "delete shop-notes a": "",
          "drop shop-notes --yes": "",
          "queue take shop-inbox": "hi",
          "tuple read shop-tasks _": "[1]",
          "export prices": "tea",
          list: "prices",
          status: "memory"
        }
        for (const [line, part] of Object.entries(lines)) {
          const result = yield* weft(shop, line)
          expect({ line, ...result }).toEqual({ line, errors: "", exitCode: 0, printed: expect.stringContaining(part) })
          expect(result.printed).not.toMatch(/wages|weft\.rights/)
        }
        expect((yield* weft(shop, "get shop-none a")).errors).toContain("Use one of prices.")
        for (const line of ["get wages ada", "set prices tea 4", "export"])
          expect((yield* weft(shop, line)).errors).toContain('User "shop" may not')
        expect((yield* weft(shop, "export")).errors).toContain("Name those that you may read")
      })
    ))

  it("escapes stored control characters on a terminal, but prints them unchanged into a pipe", () =>
    run(
      Effect.gen(function* () {
        const { as, weft } = yield* served
        const text = "\u001b[7m\u009b\r\u202emarker"
        const inbox = DQueue.make("inbox", { value: Schema.Array(Schema.String) })
        yield* Effect.all([mapOf("notes").set("a", text), mapOf(text).set(text, text), inbox.offer([text])]).pipe(
          as(admin)
        )
        for (const line of [
          "get notes a",
          "get notes a --json",
          "range notes",
          "queue take inbox",
          "list",
          "export",
          "get none a"
        ]) {
          const { errors, printed } = yield* weft(admin, line, true)
          expect(printed + errors).toContain("marker")
          for (const character of ["\u001b", "\u009b", "\r", "\u202e"])
            expect(printed + errors).not.toContain(character)
        }
        expect(JSON.parse((yield* weft(admin, "get notes a --json", true)).printed)).toBe(text)
        expect((yield* weft(admin, "get notes a")).printed).toBe(text)
      })
    ))
})
