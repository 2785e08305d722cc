/** Which notifications a commit sends. A poll would find the commit, too, so the laws of streams don't show that. */
import * as PgConnection from "@effect/sql-pg/PgConnection"
import { assert, it } from "@effect/vitest"
import { Effect, Exit, Fiber, Option, Queue, Redacted, Scope, Stream } from "effect"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { until } from "@weft/domain/test/until"
import { registerListenerSql } from "../../src/internal/postgres/sql/listenersSql.ts"
import { listenNameOf, tagOf } from "../../src/internal/postgres/tags.ts"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import { Client } from "../redis/support.ts"
import { onPostgres } from "../services/onPostgres.ts"
import { Wiretap } from "./wiretap.ts"

const [mails, users] = [encode(["mails"]), encode(["users"])]
const namespace = "t\u00e9nant"

onPostgres("notifications", ({ fresh, url }) => {
  it.live(
    "a stream hears of commits on its channels without a poll, also of those that it begins to follow later",
    () =>
      Effect.gen(function* () {
        const options = { ...fresh(), namespace }
        const writer = new Client(yield* PostgresBackend.make(options))
        const reader = yield* PostgresBackend.make({ ...options, pollMillis: 3_600_000 })
        for (const start of [mails, users]) {
          const ranges = [{ start, end: prefixEnd(start) }]
          const commits = yield* reader.changes({ from: yield* writer.version, ranges, values: false }).pipe(
            Stream.filter((change) => change._tag !== "Progress"),
            Stream.toQueue({ capacity: "unbounded" })
          )
          for (let i = 0; i < 5; i++) {
            yield* writer.set(start, `${i}`)
            assert.include(yield* Queue.take(commits), { version: yield* writer.version })
          }
        }
      })
  )

  it.live("a new stream does not wait until the process has left all channels of a closed store", () =>
    Effect.gen(function* () {
      const tap = new Wiretap(url())
      const options = { ...tap.options, schema: fresh().schema, pollMillis: 3_600_000 }
      const follow = Effect.fnUntraced(function* (client: Client, count: number) {
        const starts = Array.from({ length: count }, (_, i) => encode([`map ${i}`]))
        const ranges = starts.map((start) => ({ start, end: prefixEnd(start) }))
        return client.store.changes({ from: yield* client.version, ranges, values: false }).pipe(Stream.runDrain)
      })
      const closing = yield* Scope.fork(yield* Effect.scope)
      const old = new Client(yield* Scope.provide(PostgresBackend.make({ ...options, namespace }), closing))
      const later = yield* follow(new Client(yield* PostgresBackend.make(options)), 1)
      yield* Effect.forkIn(yield* follow(old, 20), closing)
      // The process also listens to the name of the schema.
      yield* until(() => tap.listens.length === 21)

      tap.holdResponses()
      yield* Scope.close(closing, Exit.void)
      tap.listens.length = tap.calls.length = 0
      yield* Effect.forkScoped(later)
      yield* until(() => tap.calls.includes("read_log"))
      tap.releaseResponses()
      yield* until(() => tap.listens.includes("LISTEN"))
      assert.isBelow(tap.listens.indexOf("LISTEN"), 5)
    })
  )

  it.live("a quiet process announces its commit before it has the response, and shows only a version", () =>
    Effect.gen(function* () {
      const { schema, url: address } = fresh()
      const tap = new Wiretap(url())
      const writer = new Client(yield* PostgresBackend.make({ ...tap.options, schema, namespace }))
      const connection = yield* (yield* PgConnection.make({ url: Redacted.make(address) })).pin
      yield* connection.query(registerListenerSql(`"${schema}"`))
      // From this commit, the process learns that somebody listens.
      yield* writer.set(mails, "")
      const heard = yield* connection.listen(listenNameOf(schema, namespace, users))
      const announcedAhead = Effect.gen(function* () {
        yield* Effect.andThen(Effect.sleep(20), Queue.clear(heard))
        const request = writer.request(yield* writer.version, [{ _tag: "Add", key: users, delta: 1 }])
        tap.holdResponses()
        const commit = yield* Effect.forkChild(writer.store.commit([request]))
        const early = yield* Effect.timeoutOption(Queue.take(heard), 1000)
        tap.releaseResponses()
        yield* Fiber.join(commit)
        return Option.getOrUndefined(early)?.payload === `${tagOf(namespace)}:${yield* writer.version}`
      })
      // On a busy machine, the last notification may still be on its way.
      yield* until(announcedAhead, (wasAhead) => wasAhead)
    })
  )

  it.live("a process that waits does not read the log after each of its commits on other channels", () =>
    Effect.gen(function* () {
      const tap = new Wiretap(url())
      const client = new Client(
        yield* PostgresBackend.make({ ...tap.options, schema: fresh().schema, pollMillis: 3_600_000 })
      )
      const ranges = [{ start: users, end: prefixEnd(users) }]
      const commits = yield* client.store.changes({ from: yield* client.version, ranges, values: false }).pipe(
        Stream.filter((change) => change._tag !== "Progress"),
        Stream.toQueue({ capacity: "unbounded" })
      )
      const reads = Effect.gen(function* () {
        tap.calls.length = 0
        for (let i = 0; i < 20; i++) yield* client.set(mails, `${i}`)
        yield* Effect.andThen(client.set(users, ""), Queue.take(commits))
        return tap.calls.filter((call) => call === "read_log").length
      })
      // At first the process does not listen yet.
      yield* until(reads, (count) => count <= 3)
    })
  )

  it.live("while nobody listens, a quiet process sends no notification, and its calls share one connection", () =>
    Effect.gen(function* () {
      const { schema } = fresh()
      const tapped = Effect.gen(function* () {
        const tap = new Wiretap(url())
        const client = new Client(yield* PostgresBackend.make({ ...tap.options, schema }))
        yield* Effect.forEach([mails, users, "a"], (key) => client.set(key, ""), { concurrency: "unbounded" })
        return tap
      })
      // On a busy machine, a call may take so long that the next one does not wait for it.
      const { calls } = yield* until(Effect.scoped(tapped), (tap) => tap.maxConnections === 1)
      assert.notInclude(calls, "pg_notify")
    })
  )

  it.live.each([
    { limits: { recentCommits: 40 }, bytes: 1 },
    // The log counts a large value once, so the 40 commits fill it about once.
    { recentBytes: 80_000, bytes: 2000 }
  ])("other channels hear nothing, but all listeners hear of each quarter of the log: %o", ({ bytes, ...limits }) =>
    Effect.gen(function* () {
      const options = { ...fresh(), namespace, ...limits }
      const writer = new Client(yield* PostgresBackend.make(options))
      const connection = yield* (yield* PgConnection.make({ url: Redacted.make(options.url) })).pin
      yield* connection.query(registerListenerSql(`"${options.schema}"`))
      const all = yield* connection.listen(options.schema)
      const ofUsers = yield* connection.listen(listenNameOf(options.schema, namespace, users))
      for (let i = 0; i < 40; i++) yield* writer.set(mails, "x".repeat(bytes))
      yield* writer.set(users, "")
      assert.strictEqual((yield* Queue.take(ofUsers)).payload, `${tagOf(namespace)}:${yield* writer.version}`)
      yield* until(() => Queue.sizeUnsafe(all) >= 3)
      const heard = yield* Queue.takeAll(all)
      assert.isAtMost(heard.length, 6)
      for (const { payload } of heard) assert.strictEqual(payload.split(":")[0], tagOf(namespace))
    })
  )
})
