/** A change stream on key ranges is not woken by commits outside them, except for an occasional `Progress` event. */
import * as path from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Deferred, Effect, Fiber, Layer, Stream } from "effect"
import { Backend } from "@weft/domain/Backend"
import { maxSkippedCommits } from "@weft/domain/core/machine/WaitingStreams"
import * as FileBackend from "../src/FileBackend.ts"
import * as InprocBackend from "../src/InprocBackend.ts"
import * as raft from "./raft/support.ts"
import { client, directory, value } from "./file/support.ts"

const file = Layer.unwrap(Effect.map(directory, (dir) => FileBackend.layer({ path: path.join(dir, "desk.weft") })))
const streams = 20

/**
 * Lets the streams that woke go back to sleep. If each iteration of the event loop had a commit, they would report
 * every commit.
 */
const settle = Effect.replicateEffect(Effect.yieldNow, 20, { discard: true })

describe.each([
  { name: "in memory", layer: InprocBackend.layer() },
  { name: "on a file", layer: file },
  { name: "on a Raft node", layer: raft.layer({ nodes: 1 }) }
])("streams of keys that nobody writes, $name", ({ layer }) => {
  it.live("wake only for their own keys, and to report progress after many other commits", () =>
    Effect.gen(function* () {
      const backend = yield* Backend
      const { commit } = client(backend)
      const write = (...keys: ReadonlyArray<string>) =>
        Effect.andThen(commit(keys.map((key) => ({ _tag: "Set" as const, key, value: value("new") }))), settle)
      yield* write("other")
      const { version } = yield* backend.read({ keys: [], ranges: [] })
      let others = 0
      const fibers = yield* Effect.forEach(Array.from({ length: streams }), (_, i) =>
        Effect.gen(function* () {
          const hasStarted = yield* Deferred.make<void>()
          const isOwn = (key: string) => key === `own ${i}` || key === `last ${i}`
          const ranges = ["own", "last"].map((name) => ({ start: `${name} ${i}`, end: `${name} ${i}\0` }))
          const found = backend.changes({ from: version - 1, ranges, values: true }).pipe(
            Stream.tap((change) => {
              if (change._tag === "Commit") assert.isTrue(change.changes.every(({ key }) => isOwn(key)))
              else others++
              return Deferred.succeed(hasStarted, undefined)
            }),
            Stream.filter((change) => change._tag === "Commit"),
            Stream.take(2),
            Stream.runCollect
          )
          const fiber = yield* Effect.forkChild(found)
          yield* Deferred.await(hasStarted)
          return fiber
        })
      )
      assert.strictEqual(others, streams)
      for (let i = 0; i < 50; i++) yield* write("other")
      for (let i = 0; i < streams; i++) yield* write("other", `own ${i}`)
      assert.isBelow(others, 10 * streams)
      // In few batches, which the store applies one after the other.
      const before = others
      for (let left = maxSkippedCommits; left > 0; left -= 64) {
        yield* Effect.all(
          Array.from({ length: 64 }, () => write("other")),
          { concurrency: "unbounded" }
        )
      }
      for (let i = 0; i < streams; i++) yield* write(`last ${i}`)
      for (const fiber of fibers) {
        const found = yield* Fiber.join(fiber)
        assert.deepStrictEqual(
          found.map((change) => change._tag),
          ["Commit", "Commit"]
        )
      }
      assert.isAtLeast(others - before, streams)
      assert.isBelow(others - before, 10 * streams)
    }).pipe(Effect.provide(layer), Effect.scoped)
  )
})
