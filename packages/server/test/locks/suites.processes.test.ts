/**
 * The suites of locks and coordination through the typed client. Two `weft serve` share a file. In the middle of some
 * tests, the one that the client talks to is killed. With `WEFT_SCALE=full` that happens in every test that can have it.
 */
import { once } from "node:events"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { afterAll, beforeAll, expect, it } from "vitest"
import type * as Coordination from "@weft/domain/Coordination"
import * as Lock from "@weft/domain/Lock"
import * as CoordinationSuite from "@weft/domain/testing/CoordinationSuite"
import { provideCoordinationStore, provideStore } from "@weft/domain/testing/internal/provideStore"
import * as LockSuite from "@weft/domain/testing/LockSuite"
import type { Remote } from "../../src/Collections.ts"
import { clientOf, remote, Traffic } from "../support/lockModule.ts"
import { weftServe } from "../support/serveProcess.ts"

const full = process.env["WEFT_SCALE"] === "full"
/** A new server costs more than ten tests. */
const testsPerKill = full ? 1 : 20
const momentStep = full ? 1 : 16

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-locks-"))
const module = path.join(import.meta.dirname, "../support/lockModule.ts")
const start = weftServe(`file:${path.join(directory, "store")}`, undefined, ["--module", module])

/** A client connects to the first. */
const servers: Array<Effect.Success<typeof start>> = []
const fill = Effect.gen(function* () {
  while (servers.length < 2) servers.push(yield* start)
})
const killFirst = Effect.promise(async () => {
  const { process } = servers.shift()!
  process.kill("SIGKILL")
  await once(process, "exit")
})

beforeAll(() => Effect.runPromise(fill))
afterAll(async () => {
  while (servers.length > 0) await Effect.runPromise(killFirst)
  fs.rmSync(directory, { recursive: true, force: true })
})

let tests = 0
let testsSinceKill = 0
let kills = 0
/** That of the test that runs. */
let settle: Effect.Effect<void> = Effect.void

/** After so many commits in a row without another message, the server has done what the client has asked. */
const quietCommits = 3

/** Gives a test a client of its own. Its session ends with the test, and so do all its locks. */
const connect = (mayKill: boolean) =>
  Effect.gen(function* () {
    yield* fill
    tests++
    let isDue = mayKill && ++testsSinceKill >= testsPerKill
    const traffic = new Traffic()
    const context = yield* Layer.build(
      clientOf(
        servers.map(({ port }) => port),
        { traffic }
      )
    )
    const commit = Effect.orDie(Effect.provideContext(remote.writes.increment, context))
    const quiet = (minOpen: number) =>
      Effect.gen(function* () {
        // A test may use its locks all the time.
        for (let calm = 0, rounds = 0; calm < quietCommits && rounds < (minOpen === 0 ? 30 : 2000); rounds++) {
          yield* traffic.open.size < minOpen ? Effect.delay(commit, 10) : commit
          const isCalm = traffic.drain().every((tag) => /writes\.|\.status/.test(tag))
          calm = isCalm && traffic.open.size >= minOpen ? calm + 1 : 0
        }
      })
    settle = Effect.gen(function* () {
      yield* quiet(0)
      // The server dies when a request waits there.
      const waiting = [...traffic.open.values()].filter((tag) => /^(attic|desk|tools)\./.test(tag)).length
      if (!isDue || waiting === 0) return
      isDue = false
      testsSinceKill = 0
      kills++
      yield* killFirst
      yield* quiet(waiting)
    })
    return Layer.succeedContext(context)
  })

const options = { settle: Effect.suspend(() => settle), momentStep }

LockSuite.suite("tree locks over RPC", {
  ...options,
  tree: (limit) => {
    // Throws for a limit that is none.
    Lock.make("checked", limit)
    // What a dead server has reserved of the limit is free again only after its lease.
    return Effect.flatMap(connect(limit === undefined), (client) =>
      provideStore(limit ? remote.narrow : tests % 2 === 0 ? remote.desk : remote.attic, client)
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
    Effect.flatMap(connect(true), (client) => provideCoordinationStore(withOwnNames(remote.tools, `${tests} `), client))
})

it("servers were killed while requests waited there", () => {
  expect(kills).toBeGreaterThanOrEqual(Math.floor(tests / testsPerKill / 3))
})
