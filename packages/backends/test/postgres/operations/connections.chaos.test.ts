/**
 * Commits take effect once, and streams continue, if connections to PostgreSQL are cut, blocked, or go through a
 * pooler.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Stream } from "effect"
import type { Write } from "@weft/domain/core/commits/Commit"
import { QuietCalls } from "../../../src/internal/postgres/connections/QuietCalls.ts"
import type { Client } from "../../redis/support.ts"
import { describeUnless } from "../../services/describeUnless.ts"
import { untilTrue } from "../../services/kit.ts"
import { withPostgres } from "../../services/onPostgres.ts"
import { startPgBouncer, withoutPgBouncer } from "../../services/pgbouncer.ts"
import {
  ask,
  networkTo,
  open,
  requireStandby,
  scoped,
  startServer,
  sessionOf,
  untilCommitsWait,
  untilRow,
  waitingForStandby
} from "./support.ts"

/** Each time this write is applied, it makes a new version, so a duplicate shows. */
const increment: Write = { _tag: "Add", key: "counter", delta: 1 }

const noPolls = { pollInterval: 3_600_000 }

const listeners = "from pg_stat_activity where application_name = 'weft listener' and query <> '' and state = 'idle'"

/** Starts a stream. Returns a function that commits with another client, and waits until the stream has that commit. */
const follow = Effect.fnUntraced(function* (reader: Client) {
  let reached = yield* reader.version
  const changes = reader.store.changes({ from: reached, values: false })
  yield* Effect.forkScoped(
    Stream.runForEach(changes, (change) =>
      Effect.sync(() => (reached = change._tag === "Gap" ? Number.NaN : change.version))
    )
  )
  return Effect.fnUntraced(function* (writer: Client) {
    // The stream's initial read may find the first commit, so several are needed.
    for (let i = 0; i < 3; i++) {
      yield* writer.commit(increment)
      const version = yield* writer.version
      yield* untilTrue("the stream has the commit", () => reached === version)
    }
  })
})

withPostgres("cut connections to PostgreSQL", () => {
  it.live("a commit whose response is lost takes effect once", () =>
    Effect.gen(function* () {
      const network = yield* networkTo(yield* startServer())
      const client = yield* open(network.url)
      const before = yield* client.version
      let cuts = 0
      // Only a response that reports the commit has its version.
      const version = Buffer.alloc(8)
      version.writeDoubleBE(before + 1)
      network.cutsAt = (response) => response.includes(version) && cuts++ < 5
      assert.deepStrictEqual(yield* client.commit(increment), { _tag: "Committed", version: before + 1 })
      assert.isAbove(cuts, 5)
      assert.strictEqual(yield* client.version, before + 1)
    })
  )

  it.effect("a TestClock blocks neither the retry of a call, nor a call queued behind a hanging call", () =>
    Effect.gen(function* () {
      const network = yield* networkTo(yield* startServer())
      const client = yield* open(network.url)
      let responses = 0
      network.cutsAt = () => responses++ === 0
      assert.isUndefined(yield* client.get("a"))
      const calls = new QuietCalls()
      yield* Effect.forkChild(calls.afterOthers(Effect.never))
      yield* calls.afterOthers(Effect.void)
    })
  )

  it.live("a commit that waits for the lock blocks no read, and takes effect once despite its retries", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const reader = yield* open(server.url)
      const before = yield* reader.version
      const client = yield* Effect.retry(open(server.url, { responseTimeout: 500 }), { times: 20 })
      const holder = yield* sessionOf(server.url)
      yield* holder("begin; select weft.begin_epoch('default', '', -1, 0)")
      const commit = yield* Effect.forkChild(client.commit(increment))
      const copies = new Set<number>()
      while (copies.size < 2) {
        const waiting = yield* ask<{ pid: number }>(server, "select pid from pg_locks where not granted")
        for (const { pid } of waiting) copies.add(pid)
        yield* Effect.sleep(50)
      }
      assert.strictEqual(yield* reader.version, before)
      yield* holder("commit")
      assert.deepInclude(yield* Fiber.join(commit), { _tag: "Committed", version: before + 1 })
      yield* untilRow(server, "select where not exists (select from pg_locks where locktype = 'advisory')")
      assert.strictEqual(yield* reader.version, before + 1)
    })
  )

  it.live("a retried commit is not acknowledged before the standby has it, even if it is already visible", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const client = yield* open(server.url)
      const before = yield* client.version
      yield* untilCommitsWait(server)
      const commit = yield* Effect.forkChild(client.commit(increment))
      const waiting = `${waitingForStandby} and query like '%commit_batch%'`
      yield* untilRow(server, `select ${waiting}`)
      const [first] = yield* ask<{ pid: number }>(server, `select pid, pg_terminate_backend(pid) ${waiting}`)
      yield* untilRow(server, `select ${waiting} and pid <> ${first!.pid}`)
      assert.strictEqual(yield* client.version, before + 1)
      assert.isUndefined(commit.pollUnsafe())
      yield* requireStandby(server, "")
      assert.deepStrictEqual(yield* Fiber.join(commit), { _tag: "Committed", version: before + 1 })
    })
  )

  it.live("with SERIALIZABLE as the default of the database, concurrent commits all succeed", () =>
    Effect.gen(function* () {
      const server = yield* startServer({ default_transaction_isolation: "serializable" })
      yield* commitConcurrently(server.url)
    })
  )
})

/** Four processes create the schema at the same time, and commit at the same time. */
const commitConcurrently = Effect.fnUntraced(function* (url: string) {
  const unbounded = { concurrency: "unbounded" } as const
  const clients = yield* Effect.replicateEffect(open(url), 4, unbounded)
  const before = yield* clients[0]!.version
  yield* Effect.forEach(clients, (client) => Effect.replicateEffect(client.commit(increment), 25), unbounded)
  assert.strictEqual(yield* clients[0]!.version, before + 100)
})

withPostgres("notifications of PostgreSQL", () => {
  it.live("wake a stream without any poll, also after its connection was ended", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const writer = yield* open(server.url)
      const getsCommitsOf = yield* follow(yield* open(server.url, noPolls))
      yield* untilRow(server, `select ${listeners}`)
      yield* getsCommitsOf(writer)
      yield* ask(server, `select pg_terminate_backend(pid) ${listeners}`)
      yield* getsCommitsOf(writer)
    })
  )

  it.live("are not part of a commit, so another application's NOTIFY blocks no commit", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const client = yield* open(server.url)
      yield* follow(client)
      yield* untilRow(server, "select from pg_locks where locktype = 'advisory' and mode = 'ShareLock' and granted")
      // The standby receives all commits, and applies none. Only the other application waits for that.
      yield* ask(server, "alter role postgres set synchronous_commit = remote_apply")
      yield* ask(yield* scoped(() => server.standby()), "select pg_wal_replay_pause()")
      // Until it has committed, a transaction that notifies has a lock that all others need to notify.
      yield* untilCommitsWait(server, "notify elsewhere", "*")
      yield* client.commit(increment)
      yield* untilRow(server, "select from pg_stat_activity where wait_event = 'object' and usename = 'weft'")
      for (let i = 0; i < 20; i++) assert.strictEqual((yield* client.commit(increment))._tag, "Committed")
    })
  )
})

describeUnless(withoutPgBouncer(), "PgBouncer in transaction mode", () => {
  it.live("many clients share two server connections, and leave no prepared statement or lock", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const pooler = yield* scoped(() => startPgBouncer(server, { default_pool_size: 2 }))
      yield* commitConcurrently(pooler.url)
      assert.isEmpty(yield* ask(server, "select from pg_locks where locktype = 'advisory'"))
      const session = yield* sessionOf(pooler.url)
      assert.isEmpty((yield* session("select from pg_prepared_statements")).rows)
    })
  )

  it.live("if open transactions hold all its connections, the error says so", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const pooler = yield* scoped(() => startPgBouncer(server, { default_pool_size: 1 }))
      // On a busy machine, opening may take longer than this client waits.
      const client = yield* Effect.retry(open(pooler.url, { responseTimeout: 3000, outageTimeout: 0 }), { times: 20 })
      yield* (yield* sessionOf(pooler.url))("begin; select 1")
      assert.include((yield* Effect.flip(client.get("a"))).message, "its own pool")
    })
  )

  it.live("drops notifications, so a stream polls, or listens at listenUrl", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const pooler = yield* scoped(() => startPgBouncer(server))
      const writer = yield* open(pooler.url)
      yield* (yield* follow(yield* open(pooler.url)))(writer)
      assert.isEmpty(yield* ask(server, `select ${listeners}`))
      yield* (yield* follow(yield* open(pooler.url, { ...noPolls, listenUrl: server.url })))(writer)
    })
  )

  it.live("a crash of the server behind it loses nothing, and the store continues", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const client = yield* open((yield* scoped(() => startPgBouncer(server))).url)
      yield* client.set("a", "1")
      yield* Effect.promise(() => server.crash())
      const read = yield* Effect.forkChild(client.get("a"), { startImmediately: true })
      yield* Effect.promise(() => server.start())
      assert.strictEqual(yield* Fiber.join(read), "1")
      assert.strictEqual((yield* client.set("a", "2"))._tag, "Committed")
    })
  )
})
