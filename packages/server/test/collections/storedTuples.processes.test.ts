/**
 * Runs the tuple space suite through a typed client. Two processes of `weft serve --module` share a file. In the middle
 * of a test, the server that the client uses is killed: in every test with `WEFT_SCALE=full`, else in some.
 */
import type { ChildProcess } from "node:child_process"
import { once } from "node:events"
import * as fs from "node:fs"
import * as path from "node:path"
import * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import { afterAll, beforeAll, expect } from "vitest"
import * as Prng from "@weft/domain/testing/Prng"
import { provideStore } from "@weft/tuplespace/test/provideStore"
import * as TupleSpaceSuite from "@weft/tuplespace/test/TupleSpaceSuite"
import { any } from "@weft/tuplespace/TupleSpace"
import { isFullScale } from "@weft/domain/testing/scale"
import { longLease } from "@weft/domain/test/timeouts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { directory, weftServe } from "../support/serveProcess.ts"
import { nameOf, spaces } from "../support/suiteSpaces.ts"

const seed = Number(process.env["WEFT_SEED"] ?? 1)
const random = Prng.make(seed)
const testsPerKill = isFullScale ? 1 : 19

const scope = Scope.makeUnsafe()
const remote = Collections.remote(spaces)
let file: string
let servers: Array<{ readonly port: number; readonly process: ChildProcess }>
/** The client's connection. It is replaced after each kill, so that it always goes to the first server. */
let connection: { readonly context: Context.Context<Collections.Remote>; readonly scope: Scope.Closeable } | undefined
let [tests, kills, aheadMillis] = [0, 0, 0]

const start = (port?: number) =>
  weftServe(`file:${file}`, port, ["--module", path.join(import.meta.dirname, "spacesWorker.ts")])

/** Sets the servers' clocks ahead through a file. The file is replaced atomically, because they read it at any time. */
const setClocksAhead = (millis: number) => {
  fs.writeFileSync(`${file}.next`, `${(aheadMillis = millis)}`)
  fs.renameSync(`${file}.next`, `${file}.ahead`)
}

/** Connects a client, alternately by TCP and by WebSockets. */
const connect = Effect.fnUntraced(function* () {
  const urls = servers.map(({ port }) => `${kills % 2 === 0 ? "weft" : "ws"}://127.0.0.1:${port}`)
  // A busy machine must not make the client fail over from a healthy server, or lose its session.
  const client = Client.layer(spaces, urls, { failoverTimeout: 20_000 })
  const scope = Scope.makeUnsafe()
  const context = yield* Layer.buildWithScope(Layer.provide(client, longLease), scope)
  return { context, scope }
})

const disconnect = Effect.suspend(() => {
  const open = connection
  connection = undefined
  return open === undefined ? Effect.void : Scope.close(open.scope, Exit.void)
})

beforeAll(async () => {
  file = path.join(await Effect.runPromise(Scope.provide(directory, scope)), "store")
  setClocksAhead(0)
  servers = await Effect.runPromise(Effect.all([start(), start()], { concurrency: 2 }))
})

afterAll(async () => {
  await Effect.runPromise(disconnect)
  await Promise.all(
    servers.map(({ process }) => {
      process.kill("SIGKILL")
      return once(process, "exit")
    })
  )
  await Effect.runPromise(Scope.close(scope, Exit.void))
  if (tests >= 2 * testsPerKill) expect(kills).toBeGreaterThan(0)
})

const clear = (space: TupleSpaceSuite.SuiteSpace) => {
  const templates = [
    [any, any],
    [any, any, any],
    [any, any, any, any],
    [any, any, any, any, any]
  ] as const
  const takes = templates.map((template) => Effect.asVoid(space.takeAll(template)))
  return Effect.all([Effect.asVoid(space.removeDeadLetters()), ...takes], { concurrency: "unbounded" })
}

const make = Effect.fnUntraced(function* (definition: TupleSpaceSuite.SuiteDefinition) {
  const [first, second] = servers as [(typeof servers)[0], (typeof servers)[0]]
  // No kill in tests of `maxWaiters`: each server counts its own waiters, and these take a moment to reconnect.
  const isKilled = (++tests + seed) % testsPerKill === 0 && definition.maxWaiters === undefined
  let callsUntilKill = Number.POSITIVE_INFINITY
  let killed: Promise<unknown> | undefined
  yield* Effect.addFinalizer(() =>
    Effect.gen(function* () {
      if (killed === undefined) return
      yield* Effect.promise(() => killed!)
      kills++
      yield* disconnect
      servers = [second, yield* start(first.port)]
    })
  )
  const { context } = (connection ??= yield* connect())
  const spaceOf = (which: "space" | "other") =>
    provideStore(remote[nameOf(which, definition)]!, context, (fiber) => {
      const isAhead = fiber.getRef(Clock.Clock).currentTimeMillisUnsafe() > Date.now() + 1_800_000
      if (isAhead !== aheadMillis > 0) setClocksAhead(isAhead ? 3_600_001 : 0)
      if (--callsUntilKill !== 0) return
      killed = once(first.process, "exit")
      // Kills the server while this call is in flight.
      setTimeout(() => first.process.kill("SIGKILL"), random.between(0, 3))
    })
  const [space, other] = [spaceOf("space"), spaceOf("other")]
  yield* Effect.forEach([space, other], clear, { concurrency: 2 })
  if (isKilled) callsUntilKill = random.between(2, 6)
  return { space, other }
})

TupleSpaceSuite.suite(`a space in a store, over RPC (WEFT_SEED=${seed})`, {
  make,
  seriesLength: isFullScale ? 1_000 : 30,
  steps: isFullScale ? 1_000 : 30,
  momentStep: isFullScale ? 1 : 48
})
