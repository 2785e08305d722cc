/**
 * Processes that share a file write one at a time, each under the writer lease. Tests when a process keeps that lease
 * and when it hands it over. The clock moves only if a test moves it.
 */
import * as path from "node:path"
import { setImmediate } from "node:timers/promises"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import * as Limits from "@weft/domain/core/commits/Limits"
import { Database } from "../../src/internal/file/Database.ts"
import { FileStore } from "../../src/internal/file/FileStore.ts"
import { Writer } from "../../src/internal/file/Writer.ts"
import { sliceMillis } from "../../src/internal/file/WriterQueue.ts"
import { client, memoryDirectory } from "./support.ts"

const options = { limits: Limits.defaults, cacheBytes: 1e6, maxLogBytes: 1e6, flushCells: 1000 }

const eventLoopTicks = (count: number) =>
  Effect.replicateEffect(
    Effect.promise(() => setImmediate()),
    count
  )

/** Opens a file twice. `busy` has the lease. */
const setUp = Effect.gen(function* () {
  const clock = { millis: 0 }
  const file = path.join(yield* memoryDirectory, "desk.weft")
  const open = Effect.acquireRelease(
    Effect.sync(() => {
      const database = new Database({ path: file, journal: "wal", pageBytes: 4096, version: 0 })
      return new Writer(new FileStore(database, options), 250, assert.fail, () => clock.millis)
    }),
    (each) => Effect.promise(() => each.close())
  )
  const writer = yield* open
  const [busy, other] = [client(writer), client(yield* open)]
  // A process takes the lease only when it has noticed another one.
  for (const each of [other, busy, busy]) yield* each.set("a", "1")
  return { busy, clock, other, hasLease: () => writer.hasLease }
})

it.live("a process that pauses before each commit, as on a slow disk, keeps the lease until it is idle", () =>
  Effect.gen(function* () {
    const { busy, hasLease } = yield* setUp
    for (let commits = 0; commits < 8; commits++) {
      yield* eventLoopTicks(24)
      assert.isTrue(hasLease(), `after ${commits} commits`)
      yield* busy.set("a", "2")
    }
    yield* eventLoopTicks(50)
    assert.isFalse(hasLease())
  })
)

it.live("a process that stays busy passes the lease on at the end of its time slice", () =>
  Effect.gen(function* () {
    const { busy, clock, other } = yield* setUp
    const waiting = yield* Effect.forkChild(other.set("b", "1"))
    let commits = 0
    while (waiting.pollUnsafe() === undefined) {
      yield* eventLoopTicks(24)
      clock.millis = ++commits
      yield* busy.set("a", "2")
    }
    yield* Fiber.join(waiting)
    assert.strictEqual(commits, sliceMillis)
  })
)
