/** What the address of a PostgreSQL server says, and how long opening waits for it. No server is needed. */
import { assert, it } from "@effect/vitest"
import { Effect, Redacted } from "effect"
import { ConnectionError, SqlError } from "effect/sql/SqlError"
import { appSchemaOf } from "../../src/internal/postgres/appSchema.ts"
import * as Endpoint from "../../src/internal/postgres/connections/Endpoint.ts"
import * as Server from "../../src/internal/postgres/connections/Server.ts"
import { tlsOptionsToTry } from "../../src/internal/postgres/connections/tls.ts"
import { hasSeveralHosts } from "../../src/internal/postgres/connections/url.ts"
import { callFailed } from "../../src/internal/postgres/postgresError.ts"
import { openTimeoutOf } from "../../src/internal/shared/openTimeout.ts"

it.each([
  ["", undefined],
  ["schema=&options=-c%20jit%3Doff&schema_cache=x", undefined],
  ["schema=Shop", "Shop"],
  ["schema=a&schema=shop", "shop"],
  ["currentSchema=Shop,public", "shop"],
  ["default_schema=shop", "shop"],
  ["schema_name=shop", "shop"],
  ["schema_search_path=shop", "shop"],
  ['search_path="$user",public', "public"],
  ['search_path=pg_catalog,"My ""Shop""",public', 'My "Shop"'],
  ["options=-csearch_path%3Dshop", "shop"],
  ["options=--search-path=shop", "shop"],
  ['options=-c search_path=a -c SEARCH_PATH="my\\ shop" -c jit=off', "my shop"],
  ["schema=public&search_path=shop", "shop"],
  ["search_path=b&schema=a", "a,b"]
])("the app schema of ?%s is %s", (query, expected) => {
  const url = `postgres://ada@db/shop?${query}`
  assert.strictEqual(appSchemaOf(url), expected)
  assert.strictEqual(appSchemaOf({ url: Redacted.make(url) }), expected)
})

it("the settings of a client give an app schema, too, and win over its URL", () => {
  const url = Redacted.make("postgres://ada@db/shop?options=-csearch_path=other")
  assert.strictEqual(appSchemaOf({ url, startupOptions: "-c search_path=shop" }), "shop")
  assert.strictEqual(appSchemaOf({ startupParameters: { search_path: "shop" } }), "shop")
})

it.each([
  ["ada@a,b/shop", true],
  ["ada@a:1,b:2/shop", true],
  ["[::1]:1,[::1]:2/shop", true],
  ["a%2Cb/shop", true],
  ["/shop?host=a,b", true],
  ["/shop?host=/run/a,/run/b", true],
  ["a/shop?port=1,2", true],
  ["ada:one,two@a/sh,op?options=-csearch_path=a,b&target_session_attrs=read-write", false],
  ["/shop?host=/run/a,b", false],
  ["%2Frun%2Fa,b/shop", false]
])("postgres://%s has several hosts: %s", (rest, expected) =>
  assert.strictEqual(hasSeveralHosts(`postgres://${rest}`), expected)
)

const hostsWhere = (isOptional: boolean, hosts: string) => hosts.split(" ").map((host) => [host, isOptional] as const)

const addresses: Readonly<Record<string, ReadonlyArray<string>>> = {
  "inside.example": ["10.0.0.1", "fd00::1"],
  "outside.example": ["203.0.113.1"],
  "both.example": ["10.0.0.1", "2001:db8::1"]
}

const waysTo = (host: string) =>
  tlsOptionsToTry(new URL(`postgres://${host}/shop`), undefined, {}, (name, _, done) =>
    done(name in addresses ? null : new Error("ENOTFOUND"), addresses[name]?.map((address) => ({ address })) ?? [])
  )!

it.effect.each([
  ...hostsWhere(true, "localhost db db.shop.svc db.shop.svc.cluster.local shop.internal inside.example 127.0.0.1"),
  ...hostsWhere(true, "10.1.2.3 172.31.0.1 192.168.0.1 100.64.0.1 [::1] [fd00::1] [::ffff:10.0.0.1]"),
  ...hostsWhere(false, "outside.example both.example 203.0.113.1 [2001:db8::1] [::ffff:203.0.113.1]")
])("without an sslmode, only a private host may do without a verified certificate: %s", ([host, isOptional]) =>
  Effect.map(waysTo(host), (ways) =>
    assert.deepStrictEqual(ways, isOptional ? [{ rejectUnauthorized: false }, false] : [{}])
  )
)

it.effect("a name without an address is an outage, and does not count as private", () =>
  Effect.map(Effect.flip(waysTo("typo.example")), (error) =>
    assert.deepInclude(callFailed(error, false), { kind: "unreachable", message: "ENOTFOUND" })
  )
)

it.each([
  [{ message: "self-signed certificate" }, "untrusted"],
  [{ message: "certificate authentication failed", severity: "FATAL" }, "denied"],
  [{ message: "tlsv13 alert certificate required" }, "denied"]
])("only a fault of the server's certificate gets the advice to trust it: %o", (fields, kind) => {
  const cause = Object.assign(new Error(), fields)
  assert.strictEqual(callFailed(new SqlError({ reason: new ConnectionError({ cause }) }), false).kind, kind)
})

it.each([
  [undefined, false, 10_000],
  [40_000, false, 40_000],
  [40_000, true, 10_000],
  [0, true, 0]
])("with the outageTimeout %s, opening (in a command: %s) waits %s ms", (given, isCommand, expected) =>
  assert.strictEqual(openTimeoutOf(given, isCommand), expected)
)

it.live.each([
  [0, "unreachable"],
  [Infinity, "denied"]
] as const)("the first call is repeated for %s ms, but not after a wrong password", ([openTimeoutMillis, kind]) =>
  Effect.gen(function* () {
    const errors = ["ECONNREFUSED", "password authentication failed"]
    const stream = () => {
      throw new Error(errors.shift() ?? "certificate of an attempt too many")
    }
    const endpoint = yield* Endpoint.make([{ username: "ada", stream }], "the server", 60_000)
    const server = yield* Server.make({ endpoint, maxConnections: 1, outageTimeoutMillis: 60_000, openTimeoutMillis })
    assert.strictEqual((yield* Effect.flip(server.query("select"))).kind, kind)
  })
)
