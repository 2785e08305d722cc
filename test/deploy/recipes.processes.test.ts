/** Starts the servers of each recipe in `deploy/` with its own arguments and variables. Only ports and folders differ. */
import * as NodeServices from "@effect/platform-node/NodeServices"
import { assert, it } from "@effect/vitest"
import { ConfigProvider, Console, Deferred, Effect, Fiber, Layer, Metric, Redacted, Schema } from "effect"
import * as Command from "effect/cli/Command"
import { DCounter, Store } from "@weft/domain"
import * as RemoteStore from "@weft/server/RemoteStore"
import { weft } from "../../packages/server/src/cli/weft.ts"
import { freePort } from "../../packages/server/test/support/freePort.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"
import { sources } from "../../scripts/files.ts"
import { metricsIn, recipes, secret, type Server } from "./recipes.ts"

const Started = Schema.fromJsonString(Schema.Struct({ url: Schema.String, httpUrl: Schema.String }))

/** Runs `weft` in this process until the scope ends. Returns its addresses. */
const serve = Effect.fnUntraced(function* (args: ReadonlyArray<string>, env: Server["env"]) {
  const started = yield* Deferred.make<string>()
  const console = { ...globalThis.console, log: (line: string) => Deferred.doneUnsafe(started, Effect.succeed(line)) }
  const server = yield* Command.runWith(weft, { version: "test" })(args).pipe(
    Effect.provideService(Console.Console, console),
    Effect.provideService(Metric.MetricRegistry, new Map()),
    Effect.provide(Layer.merge(NodeServices.layer, ConfigProvider.layer(ConfigProvider.fromEnvRecord(env)))),
    Effect.forkScoped
  )
  const line = yield* Effect.raceFirst(Deferred.await(started), Effect.as(Fiber.join(server), "it has ended"))
  return yield* Schema.decodeEffect(Started)(line.replaceAll("0.0.0.0", "127.0.0.1"))
})

const start = Effect.fnUntraced(function* (servers: ReadonlyArray<Server>) {
  const ports = new Map<string, number>()
  for (const { host } of servers) ports.set(host, yield* freePort)
  const startOne = Effect.fnUntraced(function* ({ args, env, host }: Server) {
    const store = env["WEFT_STORE"]!.replace("/var/lib/weft", yield* directory).replace(/([\w.-]+):7000/g, (_, name) =>
      name === "0.0.0.0" ? `${name}:${ports.get(host)}` : `127.0.0.1:${ports.get(name)}`
    )
    const onFreePorts = args.map((arg) => (arg === "7411" || arg === "7412" ? "0" : arg))
    return yield* serve(onFreePorts, { ...env, WEFT_STORE: store })
  })
  return yield* Effect.forEach(servers, startOne, { concurrency: "unbounded" })
})

const clientOf = (url: string) => Store.layer(RemoteStore.layer({ url, token: Redacted.make(secret) }))
const get = (url: string) => Effect.promise(async () => (await fetch(url)).text())
const visits = DCounter.make("visits")

for (const [name, serversOf] of Object.entries(recipes)) {
  it.live(`${name}: its servers start, and share one store`, () =>
    Effect.gen(function* () {
      for (const [i, { httpUrl, url }] of (yield* start(serversOf())).entries()) {
        assert.strictEqual(yield* Effect.provide(visits.addAndGet(1), clientOf(url)), i + 1)
        assert.include(yield* get(`${httpUrl}/readyz`), "ready")
      }
    })
  )
}

it("each metric of the alerts and the dashboard exists", () => {
  const code = sources().filter(({ path }) => /^packages\/\w+\/src\//.test(path))
  const declared = code.flatMap(({ text }) =>
    Array.from(text.matchAll(/Metric\.(\w+)\(\s*"(weft_\w+)"/g)).flatMap(([, kind, name]) =>
      kind === "histogram" ? [`${name}_bucket`, `${name}_count`, `${name}_sum`] : name!
    )
  )
  for (const recipe of ["alerts.yaml", "dashboard.json"]) {
    assert.isNotEmpty(metricsIn(recipe))
    assert.includeMembers(declared, [...metricsIn(recipe)], recipe)
  }
})
