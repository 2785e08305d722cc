/**
 * Which notifications (`NOTIFY`) a commit sends on PostgreSQL, and to which names a process listens. The shared tests
 * of change streams can't check this, because polling would find the commit, too. A quiet process is one with few
 * commits. `Wiretap` records the calls to the server.
 */
import * as PgConnection from "@effect/sql-pg/PgConnection"
import { assert, it } from "@effect/vitest"
import { Effect, Exit, Fiber, Option, Queue, Redacted, Scope, Stream } from "effect"
import type { Write } from "@weft/domain/core/commits/Commit"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { until } from "@weft/domain/test/until"
import { registerListenerSql } from "../../src/internal/postgres/sql/listenersSql.ts"
import { channelTagOf, listenNameOf, tagOf } from "../../src/internal/postgres/tags.ts"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import { textOf, value } from "../file/support.ts"
import { Client } from "../redis/support.ts"
import { onPostgres } from "../services/onPostgres.ts"
import { Wiretap } from "./wiretap.ts"

const [mails, users] = [encode(["mails"]), encode(["users"])]
const namespace = "t\u00e9nant"
const usersTag = channelTagOf(namespace, users)

/** Follows the channels that begin with these keys. */
const follow = Effect.fnUntraced(function* (client: Client, starts: ReadonlyArray<string>) {
  const ranges = starts.map((start) => ({ start, end: prefixEnd(start) }))
  return yield* client.store.changes({ from: yield* client.version, ranges, values: false }).pipe(
    Stream.filter((change) => change._tag !== "Progress"),
    Stream.toQueue({ capacity: "unbounded" })
  )
})

const maps = (length: number) => Array.from({ length }, (_, i) => encode([`map ${i}`]))

onPostgres("notifications", ({ fresh, url }) => {
  /** That database does not exist. So only responses tell the process of commits, and no notification overtakes one. */
  const withoutWakeUps = () => ({ listenUrl: `${url()}_absent`, pollInterval: 3_600_000 })

  it.live("a stream is notified of commits on its channels without a poll, also on channels followed later", () =>
    Effect.gen(function* () {
      const options = { ...fresh(), namespace }
      const writer = new Client(yield* PostgresBackend.make(options))
      const reader = yield* PostgresBackend.make({ ...options, pollInterval: 3_600_000 })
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

  it.live("an idle store learns from its poll that the server's clock has jumped", () =>
    Effect.gen(function* () {
      const tap = new Wiretap(url())
      const store = yield* PostgresBackend.make({ ...tap.options, schema: fresh().schema })
      const clock = store.capabilities.clock!
      yield* follow(new Client(store), [users])
      // At first the stream reads the log, which also tells the time.
      yield* until(
        Effect.gen(function* () {
          tap.calls.length = 0
          clock.observe(Date.now() + 3_600_000, clock.monotonicMillis())
          yield* until(() => clock.nowMillis() < Date.now() + 60_000)
          return !tap.calls.includes("read_log")
        })
      )
    })
  )

  it.live("a process listens to at most 256 names, and batches its LISTEN and UNLISTEN statements", () =>
    Effect.gen(function* () {
      const tap = new Wiretap(url())
      const options = { ...tap.options, schema: fresh().schema, pollInterval: 3_600_000 }
      const staying = new Client(yield* PostgresBackend.make({ ...options, namespace }))
      const commits = yield* follow(staying, [users])
      const closing = yield* Scope.fork(yield* Effect.scope)
      const names = new Set([listenNameOf(options.schema, usersTag)])
      for (const other of ["a", "b", "c"]) {
        const client = new Client(yield* Scope.provide(PostgresBackend.make({ ...options, namespace: other }), closing))
        yield* Scope.provide(follow(client, maps(200)), closing)
        for (const start of maps(200)) names.add(listenNameOf(options.schema, channelTagOf(other, start)))
      }
      assert.isAtMost(names.size, 256)
      const count = (verb: string) => tap.listens.flat().filter((each) => each.startsWith(verb)).length
      // The process also listens to the name of the schema.
      yield* until(() => count("LISTEN") === names.size + 1)
      assert.isBelow(tap.listens.length, 30)

      yield* Scope.close(closing, Exit.void)
      yield* until(() => count("UNLISTEN") === names.size - 1)
      assert.isBelow(tap.listens.length, 35)
      const writer = new Client(yield* PostgresBackend.make({ url: url(), schema: options.schema, namespace }))
      yield* writer.set(users, "")
      assert.include(yield* Queue.take(commits), { version: yield* writer.version })
    })
  )

  it.live("a commit on another channel with the same LISTEN name makes no stream read the log", () =>
    Effect.gen(function* () {
      const tap = new Wiretap(url())
      const { schema } = fresh()
      const nameOf = (start: string) => listenNameOf(schema, channelTagOf(namespace, start))
      const twin = maps(5000).find((start) => nameOf(start) === nameOf(users))!
      const reader = yield* PostgresBackend.make({ ...tap.options, schema, namespace, pollInterval: 3_600_000 })
      const writer = new Client(yield* PostgresBackend.make({ url: url(), schema, namespace }))
      const commits = yield* follow(new Client(reader), [users])
      const reads = Effect.gen(function* () {
        tap.calls.length = 0
        // Each commit gets a notification of its own.
        for (let i = 0; i < 10; i++) yield* Effect.delay(writer.set(twin, `${i}`), 10)
        yield* Effect.andThen(writer.set(users, ""), Queue.take(commits))
        return tap.calls.filter((call) => call === "read_log").length
      })
      // At first the process does not listen yet.
      yield* until(reads, (count) => count === 1)
    })
  )

  it.live("a quiet process notifies before its commit has a response, with only a tag and a version", () =>
    Effect.gen(function* () {
      const { schema, url: address } = fresh()
      const tap = new Wiretap(url())
      const writer = new Client(yield* PostgresBackend.make({ ...tap.options, schema, namespace }))
      const connection = yield* (yield* PgConnection.make({ url: Redacted.make(address) })).pin
      yield* connection.query(registerListenerSql(`"${schema}"`))
      // From this commit, the process learns that somebody listens.
      yield* writer.set(mails, "")
      const heard = yield* connection.listen(listenNameOf(schema, usersTag))
      const announcedAhead = Effect.gen(function* () {
        yield* Effect.andThen(Effect.sleep(20), Queue.clear(heard))
        const request = writer.request(yield* writer.version, [{ _tag: "Add", key: users, delta: 1 }])
        tap.holdResponses()
        const commit = yield* Effect.forkChild(writer.store.commit([request]))
        const early = yield* Effect.timeoutOption(Queue.take(heard), 1000)
        tap.releaseResponses()
        yield* Fiber.join(commit)
        return Option.getOrUndefined(early)?.payload === `${usersTag}:${yield* writer.version}`
      })
      // On a busy machine, the last notification may still be on its way.
      yield* until(announcedAhead, (wasAhead) => wasAhead)
    })
  )

  it.live("a process that waits does not read the log after each of its commits on other channels", () =>
    Effect.gen(function* () {
      const tap = new Wiretap(url())
      const { schema } = fresh()
      const client = new Client(yield* PostgresBackend.make({ ...tap.options, schema, pollInterval: 3_600_000 }))
      const other = new Client(yield* PostgresBackend.make({ url: url(), schema }))
      const ranges = [{ start: users, end: prefixEnd(users) }]
      const commits = yield* client.store.changes({ from: yield* client.version, ranges, values: false }).pipe(
        Stream.filter((change) => change._tag !== "Progress"),
        Stream.toQueue({ capacity: "unbounded" })
      )
      const reads = Effect.gen(function* () {
        tap.calls.length = 0
        for (let i = 0; i < 20; i++) yield* Effect.andThen(other.set(mails, ""), client.set(mails, `${i}`))
        yield* Effect.andThen(client.set(users, ""), Queue.take(commits))
        return tap.calls.filter((call) => call === "read_log").length
      })
      // At first the process does not listen yet.
      yield* until(reads, (count) => count <= 3)
    })
  )

  it.live("a stream of keys gets the commits of its own process from their responses, as the log has them", () =>
    Effect.gen(function* () {
      const tap = new Wiretap(url())
      const { schema } = fresh()
      const client = new Client(yield* PostgresBackend.make({ ...tap.options, schema, ...withoutWakeUps() }))
      const commits = yield* follow(client, [users])
      yield* Effect.andThen(client.set(users, "first"), Queue.take(commits))
      const from = yield* client.version
      const set = (key: string): Write => ({ _tag: "Set", key, value: value("") })
      const batch = [[set(`${users}b`), set(`${users}a`)], [{ _tag: "Delete", key: "absent" }], [set(users)]] as const
      tap.calls.length = 0
      yield* client.set(mails, "")
      yield* client.store.commit(batch.map((writes, atMillis) => client.request(from, writes, { atMillis })))
      const streamed = yield* Effect.replicateEffect(Queue.take(commits), 2)
      assert.notInclude(tap.calls, "read_log")
      const other = yield* PostgresBackend.make({ url: url(), schema })
      const logged = other.changes({ from, ranges: [{ start: users, end: prefixEnd(users) }], values: false })
      assert.deepStrictEqual(streamed, yield* Stream.runCollect(Stream.take(logged, 2)))
    })
  )

  it.live("an own commit makes a stream read the log if it follows a commit of another process, or wants cells", () =>
    Effect.gen(function* () {
      const options = { ...fresh(), ...withoutWakeUps() }
      const [client, other] = (yield* Effect.replicateEffect(PostgresBackend.make(options), 2)).map(
        (store) => new Client(store)
      )
      const keys = yield* follow(client!, [users])
      yield* Effect.andThen(client!.set(users, "first"), Queue.take(keys))
      const from = yield* client!.version
      yield* other!.set(users, "theirs")
      yield* client!.store.commit([client!.request(from, [{ _tag: "Set", key: users, value: value("ours") }])])
      assert.include(yield* Queue.take(keys), { version: from + 1 })
      assert.include(yield* Queue.take(keys), { version: from + 2 })

      const cells = yield* client!.store.changes({ from: from + 1, values: true }).pipe(
        Stream.flatMap((change) => Stream.fromIterable(change._tag === "Commit" ? change.changes : [])),
        Stream.map(({ after }) => textOf(after?.value)),
        Stream.toQueue({ capacity: "unbounded" })
      )
      assert.strictEqual(yield* Queue.take(cells), "ours")
      yield* client!.set(users, "last")
      assert.strictEqual(yield* Queue.take(cells), "last")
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
  ])("a commit notifies only its channel, and all channels once per quarter of the log: %o", ({ bytes, ...limits }) =>
    Effect.gen(function* () {
      const options = { ...fresh(), namespace, ...limits }
      const writer = new Client(yield* PostgresBackend.make(options))
      const connection = yield* (yield* PgConnection.make({ url: Redacted.make(options.url) })).pin
      yield* connection.query(registerListenerSql(`"${options.schema}"`))
      const all = yield* connection.listen(options.schema)
      const ofUsers = yield* connection.listen(listenNameOf(options.schema, usersTag))
      for (let i = 0; i < 40; i++) yield* writer.set(mails, "x".repeat(bytes))
      yield* writer.set(users, "")
      assert.strictEqual((yield* Queue.take(ofUsers)).payload, `${usersTag}:${yield* writer.version}`)
      yield* until(() => Queue.sizeUnsafe(all) >= 3)
      const heard = yield* Queue.takeAll(all)
      assert.isAtMost(heard.length, 6)
      for (const { payload } of heard) assert.strictEqual(payload.split(":")[0], tagOf(namespace))
    })
  )
})
