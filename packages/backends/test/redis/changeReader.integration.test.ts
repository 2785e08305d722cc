/**
 * Change streams of a Redis store must miss no commit: when they are far behind, when the server pushes commits by
 * pub/sub, and when they fall back to XREAD.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Queue, Stream } from "effect"
import { onRedis, withRedis } from "../services/onRedis.ts"
import { ask, open, serverOf } from "./support.ts"

/** Commits in one batch, and batches. A change reader keeps fewer commits in memory than these are together. */
const size = 1000
const batches = 10

onRedis("a stream of changes", ({ fresh }) => {
  it.live("catches up without a Gap, even if one call returns more commits than the reader buffers", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const client = yield* open({ ...fresh(), limits: { recentCommits: 2 * size * batches } })
        const from = yield* client.version
        for (let i = 0; i < batches; i++) {
          const base = yield* client.version
          const requests = Array.from({ length: size }, () =>
            client.request(base, [{ _tag: "Add", key: "n", delta: 1 }])
          )
          yield* client.store.commit(requests)
        }
        const to = from + size * batches
        const seen = yield* client.store.changes({ from, values: false }).pipe(
          Stream.takeUntil((change) => (change._tag === "Gap" ? change.to : change.version) >= to),
          Stream.runFold(
            () => ({ version: from, gaps: 0 }),
            (sum, change) =>
              change._tag === "Commit" && change.version === sum.version + 1
                ? { ...sum, version: change.version }
                : { ...sum, gaps: sum.gaps + 1 }
          )
        )
        assert.deepStrictEqual(seen, { version: to, gaps: 0 })
      })
    )
  )
})

for (const [name, channels] of [
  ["with pub/sub access, a stream gets commits by push", "allchannels"],
  ["without pub/sub access, a stream gets commits by reads", "resetchannels"]
] as const)
  it.live(
    `${name}, and misses none that is large or made during a disconnect`,
    () =>
      Effect.scoped(
        Effect.gen(function* () {
          const server = yield* serverOf()
          yield* ask(server, "ACL", "SETUSER", "default", channels)
          const options = { url: `redis://127.0.0.1:${server.port}` }
          const [writer, reader] = [yield* open(options), yield* open(options)]
          const changes = reader.store.changes({ from: yield* reader.version, values: false })
          const seen = yield* Stream.toQueue(changes, { capacity: "unbounded" })
          const write = Effect.fnUntraced(function* (key: string, text = "") {
            yield* writer.set(key, text)
            const change = yield* Queue.take(seen)
            assert.deepStrictEqual(change._tag === "Commit" && change.changes, [{ key }])
          })
          for (let i = 0; i < 50; i++) yield* write(`small ${i}`)
          const stats = yield* ask(server, "INFO", "commandstats")
          const reads = [...stats.matchAll(/cmdstat_x(?:read|range):calls=(\d+)/g)].reduce(
            (sum, [, n]) => sum + Number(n),
            0
          )
          assert.strictEqual(reads < 25, channels === "allchannels", `${reads} reads`)
          yield* write("large", "x".repeat(100_000))
          yield* ask(server, "CLIENT", "KILL", "TYPE", "pubsub")
          yield* write("missed")
          yield* write("after")
        })
      ),
    60_000
  )

withRedis("a stream of changes on a server of its own", () => {
  it.live(
    "a process that has stopped waiting gets no pushes, until it waits again",
    () =>
      Effect.scoped(
        Effect.gen(function* () {
          const server = yield* serverOf()
          const options = { url: `redis://127.0.0.1:${server.port}` }
          const [writer, reader] = [yield* open(options), yield* open(options)]
          const untilSubscribers = (count: number) =>
            Effect.repeat(Effect.delay(ask(server, "INFO", "stats"), 10), {
              until: (stats) => stats.includes(`pubsub_channels:${count}`)
            })
          const waitFor = Effect.fnUntraced(function* (key: string) {
            const changes = reader.store.changes({ from: yield* reader.version, values: false })
            const first = yield* Effect.forkChild(Stream.runCollect(Stream.take(changes, 1)))
            yield* untilSubscribers(2)
            yield* writer.set(key, "")
            const [change] = yield* Fiber.join(first)
            assert.deepStrictEqual(change?._tag === "Commit" && change.changes, [{ key }])
          })
          yield* waitFor("before")
          for (let i = 0; i < batches; i++) {
            const base = yield* writer.version
            yield* writer.store.commit(
              Array.from({ length: size }, () => writer.request(base, [{ _tag: "Add", key: "n", delta: 1 }]))
            )
          }
          yield* untilSubscribers(0)
          yield* waitFor("after")
        })
      ),
    60_000
  )
})
