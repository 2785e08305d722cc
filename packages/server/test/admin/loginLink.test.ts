/** No dashboard is open by default: without a token, it makes one, and prints a link with it. */
import { createServer } from "node:http"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Console, Effect, Layer, Logger, References, Tracer } from "effect"
import { HttpRouter } from "effect/http"
import { expect, it } from "vitest"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Dashboard from "../../src/Dashboard.ts"
import * as Monitoring from "../../src/Monitoring.ts"
import { ask } from "../support/ask.ts"
import { authority, server } from "../support/certificates.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, version } from "../support/served.ts"
import { serveHere } from "../support/serveHere.ts"

const upgrade = {
  connection: "upgrade",
  upgrade: "websocket",
  "sec-websocket-version": "13",
  "sec-websocket-key": btoa("0123456789abcdef")
}

/** Checks that each route needs the token of the link. No request has a header of a proxy, so each looks local. */
const expectGuarded = Effect.fnUntraced(function* (link: string) {
  const [, url, token] = /(https?:\S+)\/login#token=(weft_[\w-]{43})$/.exec(link)!
  const visit = (path: string, options = {}) => ask(`${url}${path}`, { ca: authority, ...options })
  expect((yield* visit("/")).body).toContain('action="login"')
  const refused = [
    yield* visit("/dashboard.js"),
    yield* visit("/rpc", { headers: upgrade }),
    ...(yield* Effect.forEach(["/rpc", "/logout", "/login"], (path) => visit(path, { token: "wrong" })))
  ]
  expect(refused.map(({ status }) => status)).toEqual([401, 401, 401, 401, 401])
  const { cookie } = yield* visit("/login", { token })
  expect((yield* visit("/dashboard.js", { headers: { cookie: cookie!.split(";")[0] } })).status).toBe(200)
  return token!
})

/** Builds a Layer, and returns what it has printed, and what has gone to the Logger and to spans since. */
const start = Effect.fnUntraced(function* (layer: Layer.Layer<never, unknown, any>) {
  const [printed, logs, spans]: [Array<string>, Array<string>, Array<Tracer.Span>] = [[], [], []]
  const span: Tracer.Tracer["span"] = (options) => spans[spans.push(new Tracer.NativeSpan(options)) - 1]!
  yield* Layer.build(Layer.provide(layer, MemoryBackend.layer()) as Layer.Layer<never>).pipe(
    Effect.provideService(Console.Console, { ...console, error: (line: string) => void printed.push(line) }),
    Effect.provideService(Tracer.Tracer, Tracer.make({ span })),
    Effect.provideService(References.MinimumLogLevel, "All"),
    Effect.provide(Logger.layer([Logger.map(Logger.formatJson, (line) => logs.push(line))]))
  )
  return { printed, recorded: () => JSON.stringify([logs, spans.map(({ attributes }) => [...attributes])]) }
})

const mounted = (host: string) =>
  Layer.provide(
    HttpRouter.serve(Dashboard.routes({ path: "/ops/weft" })),
    NodeHttpServer.layer(createServer, { host, port: 0 })
  )

it.for([
  ["a port of its own", Monitoring.layer({ port: 0 }, Dashboard.routes()), "http://127.0.0.1:"],
  ["HTTPS", Monitoring.layer({ port: 0, host: "0.0.0.0", tls: server }, Dashboard.routes()), "https://localhost:"],
  ["the application's server", mounted("127.0.0.1"), "/ops/weft/login"]
] as const)("a dashboard without tokens needs the link that it prints, which no log or span has: %s", ([, layer, at]) =>
  run(
    Effect.gen(function* () {
      const { printed, recorded } = yield* start(layer)
      expect(printed).toEqual([expect.stringContaining(at)])
      const token = yield* expectGuarded(printed[0]!)
      expect(recorded()).toContain("a wrong token")
      expect(recorded()).not.toContain(token)
    })
  )
)

it("a web handler prints the path of its link, and allowAnyone prints none", () =>
  run(
    Effect.gen(function* () {
      const printedBy = (options: Dashboard.Options) =>
        Effect.map(start(Layer.provide(Dashboard.routes(options), HttpRouter.layer)), ({ printed }) => printed)
      expect(yield* printedBy({ path: "/weft" })).toEqual([expect.stringMatching(/ \/weft\/login#token=weft_/)])
      expect(yield* printedBy({ allowAnyone: true })).toEqual([])
      expect(yield* printedBy({ users: {} })).toEqual([])
    })
  ))

it("the token that weft serve makes guards only its dashboard, and ends with it", () =>
  run(
    Effect.gen(function* () {
      const { httpUrl, loginUrl, logs, url } = yield* serveHere({}, "--audit", "--traces")
      const token = yield* expectGuarded(loginUrl!)
      yield* version({ url })
      for (const path of ["/readyz", "/healthz", "/metrics", "/traces"])
        expect(yield* ask(httpUrl + path)).toMatchObject({ status: 200, body: expect.not.stringContaining(token) })
      expect(logs.join()).not.toContain(token)
      expect((yield* ask(`${(yield* serveHere({})).httpUrl}/login`, { token })).status).toBe(401)

      const open = yield* serveHere({}, "--allow-anyone")
      expect([open.loginUrl, (yield* ask(`${open.httpUrl}/dashboard.js`)).status]).toEqual([undefined, 200])
      expect((yield* serveHere({ WEFT_TOKEN: "secret" })).loginUrl).toBeUndefined()
    })
  ))

it.for<[Array<string>, number]>([
  [[], 429],
  [["--proxy", "2"], 303],
  [["--proxy", "Fly-Client-IP"], 303]
])("weft serve %s responds with %s to a login after another visitor's wrong tokens", ([flags, status]) =>
  run(
    Effect.gen(function* () {
      const { httpUrl } = yield* serveHere({ WEFT_TOKEN: "right" }, ...flags)
      const logIn = (token: string, address: string) =>
        ask(`${httpUrl}/login`, {
          token,
          headers: { "fly-client-ip": address, "x-forwarded-for": `${address}, 203.0.113.9` }
        })
      yield* Effect.replicateEffect(logIn("wrong", "192.0.2.1"), 10)
      expect((yield* logIn("right", "192.0.2.1")).status).toBe(429)
      expect((yield* logIn("right", "192.0.2.2")).status).toBe(status)
    })
  )
)

it("an invalid proxy is refused, and so is one without an effect", async () => {
  for (const proxy of [0, 1.5, "2", "", "10.0.0.1", "http://proxy"])
    expect(() => Dashboard.routes({ proxy })).toThrow("`proxy` to be the name of a header")
  const serve = (proxy: string) => runWeft({})("serve", "memory", "--port", "0", "--proxy", proxy)
  expect((await serve("0")).errors).toContain("a header or a number of hops")
  expect((await serve("2")).errors).toContain("--proxy without --http-port")
})
