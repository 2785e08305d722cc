/** libpq's environment variables are obeyed or refused, and the advice of each error in opening works. */
import * as fs from "node:fs"
import * as path from "node:path"
import type * as PgConnection from "@effect/sql-pg/PgConnection"
import { Effect, Exit, type Layer, Redacted, Scope } from "effect"
import { afterAll, beforeAll, expect, it } from "vitest"
import { DCounter, Store } from "@weft/domain"
import * as Backends from "../../src/Backends.ts"
import { Environment } from "../../src/internal/postgres/connections/environment.ts"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import { certificate, withoutOpenssl } from "../services/certificate.ts"
import { describeUnless } from "../services/describeUnless.ts"
import { handOver, type PostgresServer, startPostgres, withoutPostgres } from "../services/postgres.ts"

describeUnless(withoutPostgres() ?? withoutOpenssl(), "opening a PostgreSQL store", () => {
  const scope = Scope.makeUnsafe()
  let server: PostgresServer
  let own: Effect.Success<typeof certificate>
  let other: typeof own
  const password = "s3c@r&t?=/"

  beforeAll(async () => {
    server = await startPostgres()
    ;[own, other] = await Effect.runPromise(Scope.provide(Effect.all([certificate, certificate]), scope))
    await server.ask(`create role secret login password '${password}' in role weft; create role outsider login;
      create role by_cert login in role weft; revoke connect on database weft from public`)
    const hba = "host all secret all scram-sha-256\nhostssl all by_cert all trust clientcert=verify-ca\n"
    const files = {
      "server.crt": own.cert,
      "server.key": own.key,
      "pg_hba.conf": `${hba}host all postgres,weft,outsider all trust\n`
    }
    for (const [name, text] of Object.entries(files)) {
      fs.writeFileSync(path.join(server.data, name), text, { mode: 0o600 })
      handOver(path.join(server.data, name))
    }
    await server.stop()
    await server.start({ ssl: "on", ssl_ca_file: "server.crt" })
    // The role weft owns the tables, so that its members may use them.
    await open(server.url)
  })
  afterAll(() => Promise.all([server.remove(), Effect.runPromise(Scope.close(scope, Exit.void))]))

  const sessions = `select distinct concat_ws(' ', usename, datname, case when ssl then 'tls' else 'clear' end) as session
    from pg_stat_activity join pg_stat_ssl using (pid) where application_name = `
  let opened = 0

  /** Returns the user, the database and the encryption of the store's connections, or its error. */
  const open = (given: string | PostgresBackend.Options, variables: Record<string, string> = {}) => {
    const PGAPPNAME = `test${++opened}`
    const backend: Layer.Layer<any, any> =
      typeof given === "string" ? Backends.layer(given) : PostgresBackend.layer(given)
    const ask = Effect.promise(() => server.ask(`${sessions}'${PGAPPNAME}'`))
    return Effect.andThen(DCounter.make("visits").add(1), ask).pipe(
      Effect.provide(Store.layer(backend)),
      Effect.provideService(Environment, { PGAPPNAME, ...variables }),
      Effect.match({ onSuccess: (rows) => rows.map(({ session }) => session).join(), onFailure: (e) => e.message }),
      Effect.runPromise
    )
  }
  const as = (user: string, query = "") => `${server.url.replace("//weft@", `//${user}@`)}${query}`
  const client = (url: string, more: PgConnection.Config = {}) => ({
    client: { config: { url: Redacted.make(url), ...more } }
  })
  const [tls, clear] = ["weft weft tls", "weft weft clear"]

  it("the variables supply what a URL leaves out, and no message shows the password", async () => {
    const all = { PGHOST: "127.0.0.1", PGPORT: `${server.port}`, PGUSER: "secret", PGDATABASE: "weft" }
    expect(await open("postgres://", { ...all, PGPASSWORD: password })).toBe("secret weft tls")
    expect(await open(client(as("secret")), { PGPASSWORD: password })).toBe("secret weft clear")
    const wrong = await open("postgres://", { ...all, PGPASSWORD: `${password}x` })
    expect([wrong.includes("authentication failed"), wrong.includes("s3c")]).toEqual([true, false])
    const elsewhere = { PGHOST: "/nowhere", PGPORT: "1", PGUSER: "x", PGDATABASE: "x", PGSSLMODE: "verify-full" }
    expect(await open(`${server.url}?sslmode=disable`, { ...elsewhere, PGSSLROOTCERT: "/no-such-file" })).toBe(clear)
    expect(await open(server.url, { PGSSLMODE: "", PGDATA: "/data", PGSYSCONFDIR: "/etc" })).toBe(tls)
  })

  it("the variables of a session reach the server", async () => {
    for (const given of [server.url, client(server.url)]) {
      for (const name of ["PGTZ", "PGDATESTYLE", "PGGEQO"])
        expect(await open(given, { [name]: "nonsense" })).toMatch(/^Denied.*(nonsense|geqo)/)
      for (const PGOPTIONS of ["nonsense", "-c nonsense=1", "-c port=1", "-c log_statement=all"])
        expect(await open(given, { PGOPTIONS })).toMatch(/^Denied: A setting is invalid/)
      expect(await open(given, { PGCONNECT_TIMEOUT: "soon" })).toMatch(/^Denied.*connect_timeout/)
      expect(await open(given, { PGOPTIONS: "-c search_path=shop" })).toContain('the schema "shop"')
      const usual = { PGTZ: "Asia/Tokyo", PGDATESTYLE: "German", PGGEQO: "default", PGCLIENTENCODING: "utf8" }
      expect(await open(given, { ...usual, PGGSSENCMODE: "disable", PGHOSTADDR: "127.0.0.1" })).toMatch(/^weft weft/)
    }
  })

  it("the stores of a client share their connections, also if a variable completes it", async () => {
    const given = client(server.url)
    const stores = Effect.forEach(["a", "b"], (namespace) => PostgresBackend.make({ ...given, namespace }))
    const [first, second] = await stores.pipe(
      Effect.scoped,
      Effect.provideService(Environment, { PGAPPNAME: "shared" }),
      Effect.runPromise
    )
    expect(first!.capabilities.connections!()).toBe(second!.capabilities.connections!())
  })

  it("the variables of TLS are obeyed for a URL", async () => {
    const { url } = server
    expect(await open(url, { PGSSLMODE: "disable" })).toBe(clear)
    const strict = { PGSSLMODE: "require", PGREQUIRESSL: "1", PGCHANNELBINDING: "require", PGSSLROOTCERT: "system" }
    for (const [name, value] of Object.entries(strict)) {
      expect(await open(url, { [name]: value })).toContain("can't be verified")
      expect(await open(`${url}?sslmode=no-verify`, { [name]: value })).toBe(tls)
    }
    const verified = { PGSSLMODE: "verify-full", PGSSLROOTCERT: own.certFile }
    expect(await open(url, { ...verified, PGSSLCERT: "/no-such-file" })).toBe(tls)
    expect(await open(`${url}?sslrootcert=${other.certFile}`, verified)).toContain("can't be verified")
    const wrongCa = { PGSSLROOTCERT: other.certFile }
    expect(await open(`${url}?sslmode=require&uselibpqcompat=true`, wrongCa)).toContain("can't be verified")
    // As in libpq, a CA alone implies no mode.
    expect(await open(url, wrongCa)).toBe(clear)
    expect(await open(as("by_cert"), { PGSSLCERT: own.certFile, PGSSLKEY: own.keyFile })).toBe("by_cert weft tls")
    expect(await open(as("by_cert"), { PGSSLCERT: own.certFile })).toContain("Set PGSSLKEY")
    expect(await open({ url, tls: { ca: own.cert } }, { PGSSLMODE: "disable" })).toContain("Add an sslmode")
  })

  it("a variable that asks for TLS is refused for a client without a setting for TLS", async () => {
    const asking = { PGSSLMODE: "require", PGCHANNELBINDING: "require", PGSSLROOTCERT: "a", PGSSLCERT: own.certFile }
    for (const [name, value] of Object.entries(asking))
      expect(await open(client(server.url), { [name]: value })).toMatch(`${name}=${value}, which a PgClient ignores`)
    expect(await open(client(server.url, { ssl: { ca: own.cert } }), asking)).toBe(tls)
    expect(await open(client(`${server.url}?sslmode=disable`), asking)).toBe(clear)
    expect(await open(client(server.url), { PGSSLMODE: "disable" })).toBe(clear)
  })

  it("no variable moves a store, and both ways out of the refusal work", async () => {
    await server.ask("create database shop owner weft")
    const url = server.url.replace(/\/weft$/, "")
    const variables = { PGDATABASE: "shop" }
    expect(await open(url, { PGDATABASE: "weft" })).toBe(tls)
    const ways = (await open(url, variables)).match(/dbname=\w+/g)!
    expect([await open(`${url}?${ways[0]}`, variables), await open(`${url}?${ways[1]}`, variables)]).toEqual([
      tls,
      "weft shop tls"
    ])
    expect(await open(client(url), variables)).toMatch(/database: "weft".*database: "shop"/)
    expect(await open(client(url, { database: "weft" }), variables)).toBe(clear)
    const port = `${server.port}`
    expect(await open("postgres://weft@127.0.0.1/weft", { PGPORT: port })).toMatch(RegExp(`port=5432.*port=${port}`))
    expect(await open(`postgres://weft@/weft?port=${port}`, { PGHOST: "127.0.0.1" })).toMatch(
      /host=localhost.*host=127/
    )
    const withoutUser = client(`postgres://127.0.0.1:${port}`)
    expect(await open(withoutUser, { USER: "ada", PGUSER: "weft" })).toMatch(/database: "ada".*database: "weft"/)
  })

  it.for([
    ["PGSERVICE", "shop"],
    ["PGHOSTADDR", "127.0.0.2"],
    ["PGPASSFILE", "/pgpass"],
    ["PGREQUIREAUTH", "scram-sha-256"],
    ["PGGSSENCMODE", "require"],
    ["PGSSLCRL", "/crl"],
    ["PGSSLMINPROTOCOLVERSION", "TLSv1.3"],
    ["PGSSLROOTCERT", "/no-such-file"],
    ["PGTARGETSESSIONATTRS", "standby"]
  ])("%s=%s is refused", async ([name, value]) => {
    for (const given of [server.url, client(server.url)])
      expect(await open(given, { [name!]: value! })).toMatch(`InvalidInput: The environment has ${name}=${value}`)
  })

  it("the advice on an unknown certificate works for a URL, and for a client", async () => {
    const url = `${server.url}?sslmode=require`
    expect(await open(url)).toMatch(/sslrootcert=FILE.*sslmode=no-verify/)
    const certificates = { cert: own.cert, key: own.key }
    expect(await open({ url: `${url}&sslrootcert=${own.certFile}`, tls: certificates })).toBe(tls)
    const advice = await open(client(url))
    expect(advice).toMatch(/^Denied.*ssl: { ca }.*ssl: { rejectUnauthorized: false }/)
    expect(advice).not.toMatch(/sslrootcert|no-verify/)
    for (const ssl of [{ ca: own.cert }, { rejectUnauthorized: false }])
      expect(await open(client(url, { ssl }))).toBe(tls)
    expect(await open(client(`${server.url}?sslmode=no-verify`))).toMatch(/^Denied.*remove sslmode from its URL/)
  })

  it("the advice on a certificate for another host works for a URL, and for a client", async () => {
    const url = server.url.replace("127.0.0.1", "localhost")
    const trusting = `${url}?sslrootcert=${own.certFile}`
    expect(await open(trusting)).toMatch(/^Denied.*another host.*sslmode=verify-ca/)
    expect(await open(`${trusting}&sslmode=verify-ca`)).toBe(tls)
    expect(await open(client(url, { ssl: { ca: own.cert } }))).toContain("add servername")
    expect(await open(client(url, { ssl: { ca: own.cert, servername: "db.example" } }))).toBe(tls)
  })

  it("a role that may not connect is told so", async () => {
    expect(await open(as("outsider"))).toMatch(/^Denied.*Grant the role CONNECT/)
  })

  it("the advice on a server without TLS works for a client", async () => {
    await server.stop()
    await server.start({ ssl: "off" })
    const url = `${server.url}?sslmode=require`
    expect(await open(client(url))).toMatch(/^Denied.*ssl: false/)
    expect(await open(client(url, { ssl: false }))).toBe(clear)
  })
})
