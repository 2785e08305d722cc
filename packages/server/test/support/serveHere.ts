/** A `weft serve` in the process of a test, with files for its secrets, and clients that keep it busy. */
import * as NodeServices from "@effect/platform-node/NodeServices"
import * as ConfigProvider from "effect/ConfigProvider"
import * as Console from "effect/Console"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Metric from "effect/Metric"
import * as References from "effect/References"
import * as Command from "effect/cli/Command"
import { expect } from "vitest"
import { DCounter, Store } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { weft } from "../../src/cli/weft.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"

/** Runs `weft serve` until the scope ends. It has metrics of its own. */
export const serveStoreHere = Effect.fnUntraced(function* (
  store: string,
  environment: Record<string, string>,
  ...args: Array<string>
) {
  const started = yield* Deferred.make<{ readonly url: string; readonly httpUrl: string; readonly loginUrl?: string }>()
  const logs: Array<string> = []
  const console: Console.Console = {
    ...globalThis.console,
    log: (line: string) => void Deferred.doneUnsafe(started, Effect.succeed(JSON.parse(line))),
    error: (line: string) => void logs.push(line)
  }
  const all = ["serve", store, "--json", "--port", "0", "--http-port", "0", ...args]
  const server = yield* Command.runWith(weft, { version: "test" })(all).pipe(
    Effect.provideService(Console.Console, console),
    Effect.provideService(References.MinimumLogLevel, "Info"),
    Effect.provideService(Metric.MetricRegistry, new Map()),
    Effect.provide(Layer.merge(NodeServices.layer, ConfigProvider.layer(ConfigProvider.fromEnvRecord(environment)))),
    Effect.forkScoped
  )
  const urls = yield* Effect.raceFirst(Deferred.await(started), Effect.andThen(Fiber.join(server), Effect.never))
  // Probes and metrics need no TLS.
  const plainUrl = urls.httpUrl.replace("https:", "http:")
  const get = (path: string) => Effect.promise(async () => (await fetch(plainUrl + path)).text())
  const count = (text: string) => logs.filter((line) => line.includes(text)).length
  /** Changes files, and waits until the server has logged `text` once more. */
  const afterChange = <E>(change: Effect.Effect<unknown, E>, text = "Loaded new credentials (token, ") =>
    Effect.suspend(() => {
      const before = count(text)
      return Effect.andThen(change, until(Effect.sync(() => count(text) > before)))
    })
  return { ...urls, logs, get, afterChange }
})

export const serveHere = (environment: Record<string, string>, ...args: Array<string>) =>
  serveStoreHere("memory", environment, ...args)

/**
 * Starts a client that adds to the counter `name` without a pause. `continues` waits for further commits, and dies if one
 * has failed. `stop` also checks that each commit has counted once.
 */
export const busyClient = Effect.fnUntraced(function* (name: string, options: RemoteStore.Options) {
  const counter = DCounter.make(name)
  const store = yield* Layer.build(Store.layer(RemoteStore.layer(options)))
  let done = 0
  let isStopped = false
  const step = Effect.map(Effect.delay(counter.increment, 10), () => done++)
  const fiber = yield* Effect.forkScoped(Effect.provide(Effect.repeat(step, { until: () => isStopped }), store))
  const continues = Effect.suspend(() => {
    const before = done
    return Effect.raceFirst(until(Effect.sync(() => done > before + 2)), Effect.orDie(Fiber.join(fiber)))
  })
  const stop = Effect.gen(function* () {
    yield* continues
    isStopped = true
    yield* Fiber.join(fiber)
    expect(yield* Effect.provide(counter.get, store)).toBe(done)
  })
  yield* continues
  return { continues, stop }
})
