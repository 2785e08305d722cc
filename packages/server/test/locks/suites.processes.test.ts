/**
 * Runs the lock and coordination suites through the typed client. Two processes of `weft serve` share a file. In the
 * middle of some tests, the server that the client uses is killed. With `WEFT_SCALE=full` that happens in every test
 * that allows it.
 */
import { once } from "node:events"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import { afterAll, beforeAll, expect, it } from "vitest"
import type * as Coordination from "@weft/domain/Coordination"
import * as Lock from "@weft/domain/Lock"
import * as CoordinationSuite from "@weft/domain/test/CoordinationSuite"
import { provideCoordinationStore, provideStore } from "@weft/domain/test/internal/provideStore"
import * as LockSuite from "@weft/domain/test/LockSuite"
import { isFullScale } from "@weft/domain/testing/scale"
import { longLease } from "@weft/domain/test/timeouts"
import type { Remote } from "../../src/Collections.ts"
import { clientOf, remote, Traffic } from "../support/lockModule.ts"
import { weftServe } from "../support/serveProcess.ts"

/** A new server costs as much as thirty tests. */
const testsPerKill = isFullScale ? 1 : 70
const momentStep = isFullScale ? 1 : 32

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-locks-"))
const module = path.join(import.meta.dirname, "../support/lockModule.ts")
const start = (port?: number) => weftServe(`file:${path.join(directory, "store")}`, port, ["--module", module])

/** The running servers. The client uses the first. */
const servers: Array<Effect.Success<ReturnType<typeof start>>> = []
/** The port of the server that is dead. */
let vacantPort: number | undefined

const killFirst = Effect.promise(async () => {
  const { port, process } = servers.shift()!
  vacantPort = port
  process.kill("SIGKILL")
  await once(process, "exit")
})

/** All tests share one client, so its session outlives every server. */
const scope = Scope.makeUnsafe()
const traffic = new Traffic()
let client: Context.Context<Remote>

beforeAll(async () => {
  servers.push(await Effect.runPromise(start()))
  servers.push(await Effect.runPromise(start()))
  const layer = clientOf(
    servers.map(({ port }) => port),
    { traffic }
  )
  // A busy machine may pause the client for longer than the default lease.
  const withLongLeases = Layer.provide(layer, longLease)
  client = await Effect.runPromise(Layer.buildWithScope(withLongLeases, scope))
})

afterAll(async () => {
  await Effect.runPromise(Scope.close(scope, Exit.void))
  while (servers.length > 0) await Effect.runPromise(killFirst)
  fs.rmSync(directory, { recursive: true, force: true })
})

let tests = 0
/** The first kill comes by the tenth test, or soon after. */
let testsSinceKill = Math.max(0, testsPerKill - 10)
let kills = 0
let isKillDue = false

/** Begins a test: decides whether it kills a server, and returns the client's Layer. */
const connect = (mayKill: boolean) =>
  Effect.gen(function* () {
    tests++
    isKillDue = mayKill && ++testsSinceKill >= testsPerKill
    if (isKillDue && servers.length < 2) servers.push(yield* start(vacantPort))
    return Layer.succeedContext(client)
  })

/** After this many commits in a row without another message, the server has done what the client has asked. */
const quietCommits = 2

/** Waits until the client is quiet, and has at least `minOpen` calls in flight. */
const untilQuiet = (minOpen: number) =>
  Effect.gen(function* () {
    const commit = Effect.orDie(Effect.provideContext(remote.writes.increment, client))
    // A test may use its locks all the time.
    for (let calm = 0, rounds = 0; calm < quietCommits && rounds < (minOpen === 0 ? 30 : 2000); rounds++) {
      yield* traffic.open.size < minOpen ? Effect.delay(commit, 10) : commit
      const isCalm = traffic.drain().every((tag) => /writes\.|\.status/.test(tag))
      calm = isCalm && traffic.open.size >= minOpen ? calm + 1 : 0
    }
  })

/** Waits until the client is quiet. If a kill is due and a request is waiting, kills the server. */
const settle = Effect.gen(function* () {
  yield* untilQuiet(0)
  const waiting = [...traffic.open.values()].filter((tag) =>
    /\.(acquire|upgrade|lock|lockMode|take|arrive|lead)$/.test(tag)
  ).length
  if (!isKillDue || waiting === 0) return
  isKillDue = false
  testsSinceKill = 0
  kills++
  yield* killFirst
  yield* untilQuiet(waiting)
})

const options = { settle, momentStep }

LockSuite.suite("tree locks over RPC", {
  ...options,
  tree: (limit) => {
    // Throws for an invalid limit.
    Lock.make("checked", limit)
    // No kill if there is a limit: a dead server's share of the limit is freed only when its lease ends.
    return Effect.flatMap(connect(limit === undefined), (layer) =>
      provideStore(limit ? remote.narrow : tests % 2 === 0 ? remote.desk : remote.attic, layer)
    )
  }
})

/** Latches and generations outlive sessions, so each test has names of its own. */
const withOwnNames = (
  { barrier, election, latch, ...rest }: Coordination.Coordination<Remote>,
  prefix: string
): Coordination.Coordination<Remote> => ({
  ...rest,
  barrier: (name, definition) => barrier(prefix + name, definition),
  election: (name) => election(prefix + name),
  latch: (name, definition) => latch(prefix + name, definition)
})

CoordinationSuite.suite("coordination over RPC", {
  ...options,
  coordination: () =>
    Effect.flatMap(connect(true), (layer) => provideCoordinationStore(withOwnNames(remote.tools, `${tests} `), layer))
})

it("servers were killed while requests waited there", () => {
  expect(kills).toBeGreaterThanOrEqual(Math.round(tests / (testsPerKill + 10)))
})
