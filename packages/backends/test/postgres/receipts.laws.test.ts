/**
 * Group commit on PostgreSQL, by which processes share syncs. A batch commits asynchronously, and then writes a
 * receipt: a durability marker, in a row with `store & 3 = 1` (`docs/internals/POSTGRES.md`). A commit without a
 * receipt is invisible, until any later call writes a receipt. If the receipt is overdue (missing for several seconds),
 * even a read writes it.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Option, Stream } from "effect"
import type { Write } from "@weft/domain/core/commits/Commit"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { until } from "@weft/domain/test/until"
import * as PostgresTx from "../../src/PostgresTx.ts"
import { textOf, value } from "../file/support.ts"
import { describeUnless } from "../services/describeUnless.ts"
import { onPostgres } from "../services/onPostgres.ts"
import { withoutPostgres } from "../services/postgres.ts"
import { withoutSlowDisk } from "../services/slowDisk.ts"
import {
  ask,
  open,
  requireStandby,
  startServer,
  untilCommitsWait,
  untilRow,
  waitingForStandby
} from "./operations/support.ts"
import { clientLayer, names, storeLayer } from "./withSql/support.ts"

const set = (key: string, text: string): Write => ({ _tag: "Set", key, value: value(text) })

/** Makes each batch believe that another process has just committed. */
const forceGroupCommit = (schema: string): string => `
  alter table ${schema}.log alter writer set default 0, alter written set default 'infinity';
  update ${schema}.log set writer = default, written = default`

const receiptsOf = (schema: string): string => `from ${schema}.cells where store & 3 = 1`

onPostgres("receipts", ({ fresh, server, url }) => {
  const setUp = Effect.gen(function* () {
    const { schema } = fresh()
    const options = { schema, limits: { recentCommits: 4 } }
    const [writer, other] = [yield* open(url(), { ...options, outageTimeout: 0 }), yield* open(url(), options)]
    yield* ask(server(), forceGroupCommit(schema))
    /** Commits as a writer that dies before its receipt. */
    const orphan = Effect.fnUntraced(function* (...writes: ReadonlyArray<Write>) {
      yield* ask(server(), `alter table ${schema}.cells add constraint dies check (store & 3 <> 1) not valid`)
      const request = writer.request(yield* writer.version, writes)
      assert.strictEqual((yield* Effect.flip(writer.store.commit([request]))).reason._tag, "CommitUnknown")
      yield* ask(server(), `alter table ${schema}.cells drop constraint dies`)
      return request.id!
    })
    return { schema, other, orphan }
  })

  it.live("a commit without a receipt is invisible to reads and streams, even after the log is trimmed", () =>
    Effect.gen(function* () {
      const { orphan, other, schema } = yield* setUp
      const large = "b".repeat(2000)
      yield* other.commit(set("a", "old"), set("b", large), set("d", "old"))
      const version = yield* other.version
      yield* orphan(set("a", "new"), { _tag: "Delete", key: "b" }, set("c", "new"))
      for (let i = 0; i < 6; i++) yield* orphan(set("a", `${i}`))
      const { store } = yield* open(url(), { schema })
      const ranges = [false, true].map((reverse) => ({ start: "a", end: "z", limit: 2, reverse }))
      const reply = yield* store.read({ keys: ["a", "b", "c", "d"], ranges })
      assert.strictEqual(reply.version, version)
      assert.deepStrictEqual(
        reply.cells.map((cell) => textOf(cell?.value)),
        ["old", large, undefined, "old"]
      )
      assert.deepStrictEqual(
        reply.ranges.map((entries) => entries.map(({ key }) => key).join()),
        ["a,b", "d,b"]
      )
      const pull = yield* Stream.toPull(store.changes({ from: version - 1, values: true }))
      assert.deepStrictEqual(yield* pull, [{ _tag: "Gap", from: version - 1, to: version, reason: "trimmed" }])
    })
  )

  it.live("a change stream stops before a commit without a receipt", () =>
    Effect.gen(function* () {
      const { orphan, other } = yield* setUp
      const from = yield* other.version
      const start = encode(["followed"])
      yield* Effect.all([other.set(start, "old"), other.set(encode(["other"]), "old"), orphan(set(start, "new"))])
      const pull = yield* Stream.toPull(
        other.store.changes({ from, ranges: [{ start, end: prefixEnd(start) }], values: true })
      )
      assert.deepStrictEqual(
        (yield* pull).map(({ _tag }) => _tag),
        ["Commit", "Progress"]
      )
    })
  )

  it.live("a conflict, a read validation or `outcome` writes the receipt of the commit that it reveals", () =>
    Effect.gen(function* () {
      const { orphan, other } = yield* setUp
      for (const key of ["conflict", "check", "outcome"]) {
        const id = yield* orphan(set(key, "new"))
        const request = other.request(yield* other.version, [], { reads: [{ key, version: 0 }] })
        assert.isUndefined(yield* other.get(key))
        if (key === "outcome") yield* other.store.outcome(id)
        else yield* other.store.commit([key === "check" ? { ...request, id: undefined } : request])
        assert.strictEqual(yield* other.get(key), "new", key)
      }
    })
  )

  it.live("a read writes an overdue receipt, which makes the commit visible", () =>
    Effect.gen(function* () {
      const { orphan, other, schema } = yield* setUp
      yield* orphan(set("a", "new"))
      yield* ask(server(), `update ${schema}.log set written = now() - interval '6 seconds'`)
      yield* until(other.get("a"), (text) => text === "new")
    })
  )

  it.live("a receipt becomes overdue even while newer commits without receipts keep arriving", () =>
    Effect.gen(function* () {
      const { orphan, other, schema } = yield* setUp
      yield* orphan(set("a", "new"))
      yield* ask(server(), `update ${schema}.log set written = now() + interval '1 day'`)
      yield* Effect.all([orphan(set("b", "new")), orphan(set("c", "new"))])
      const earlier = ["written", "waits_since"].map((column) => `${column} = ${column} - interval '2 days'`)
      yield* ask(server(), `update ${schema}.log set ${earlier.join()}`)
      yield* until(other.get("a"), (text) => text === "new")
      yield* orphan(set("d", "new"))
      assert.isEmpty(yield* ask(server(), `select from ${schema}.heads where waits_since < now()`))
    })
  )

  it.live("PostgresTx does not conflict forever with a commit that has no receipt", () =>
    Effect.gen(function* () {
      const { schema } = yield* setUp
      const inProcess = Effect.provide([storeLayer({ url: url(), schema }, { reportInterval: 0 }), clientLayer(url())])
      yield* inProcess(Effect.andThen(names.set("a", 1), names.set("a", 2)))
      yield* ask(server(), `delete ${receiptsOf(schema)}`)
      const seen: Array<number> = []
      const increment = Effect.flatMap(names.get("a"), (found) => names.set("a", seen.push(Option.getOrThrow(found))))
      yield* inProcess(PostgresTx.transact(increment))
      assert.deepStrictEqual(seen, [1, 2])
    })
  )

  it.live("receipts don't accumulate, even if the commits change nothing", () =>
    Effect.gen(function* () {
      const { other, schema } = yield* setUp
      yield* Effect.replicateEffect(other.set("a", "new"), 10)
      yield* Effect.replicateEffect(other.commit({ _tag: "Delete", key: "absent" }), 10)
      assert.lengthOf(yield* ask(server(), `select ${receiptsOf(schema)}`), 1)
    })
  )

  it.live("a single writer writes no receipts", () =>
    Effect.gen(function* () {
      const { schema } = fresh()
      const client = yield* open(url(), { schema, maxConnections: 1 })
      yield* Effect.replicateEffect(client.set("a", "new"), 10)
      assert.isEmpty(yield* ask(server(), `select ${receiptsOf(schema)}`))
    })
  )
})

describeUnless(withoutPostgres() ?? withoutSlowDisk(), "group commit", () => {
  it.live("commits wait for the standby concurrently, and are neither visible nor acknowledged until then", () =>
    Effect.gen(function* () {
      const server = yield* startServer({ synchronous_commit: "on" })
      const clients = yield* Effect.replicateEffect(open(server.url), 4)
      const before = yield* clients[0]!.version
      yield* ask(server, forceGroupCommit("weft"))
      yield* untilCommitsWait(server)
      const commits = yield* Effect.forEach(clients, (client, i) => Effect.forkChild(client.set(`${i}`, "new")))
      yield* untilRow(server, `select ${waitingForStandby} and usename = 'weft' having count(*) = 4`)
      assert.strictEqual(yield* clients[0]!.version, before)
      for (const commit of commits) assert.isUndefined(commit.pollUnsafe())
      yield* requireStandby(server, "")
      yield* Fiber.joinAll(commits)
      assert.strictEqual(yield* clients[0]!.version, before + 4)
    })
  )

  it.live("retries don't exhaust PostgreSQL's connections while the synchronous standby is down", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const client = yield* Effect.retry(open(server.url, { responseTimeout: 500 }), { times: 20 })
      yield* ask(server, forceGroupCommit("weft"))
      yield* untilCommitsWait(server)
      yield* Effect.forkChild(client.set("a", "new"))
      yield* untilRow(server, "select from pg_stat_activity where wait_event = 'advisory'")
      assert.isAtMost((yield* ask(server, `select ${waitingForStandby} and usename = 'weft'`)).length, 2)
    })
  )

  it.live("a commit fails with CommitUnknown, and is not rejected, if the NOTIFY of its receipt blocks", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const client = yield* open(server.url, { outageTimeout: 0, limits: { recentCommits: 2 } })
      yield* ask(server, forceGroupCommit("weft"))
      // A transaction that notifies blocks all others that notify.
      yield* untilCommitsWait(server, "notify others")
      const request = client.request(yield* client.version, [set("a", "new")])
      const error = yield* Effect.flip(client.store.commit([request]))
      yield* requireStandby(server, "")
      assert.strictEqual((yield* client.store.outcome(request.id!))._tag, "Committed")
      assert.strictEqual(error.reason._tag, "CommitUnknown", error.message)
    })
  )

  it.live("a new listener does not hold a blocked connection while the synchronous standby is down", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const client = yield* open(server.url)
      const from = yield* client.version
      yield* untilCommitsWait(server)
      yield* Effect.forkChild(client.set("a", "new"))
      yield* untilRow(server, `select ${waitingForStandby} and usename = 'weft'`)
      const change = yield* Effect.forkChild(Stream.runHead(client.store.changes({ from, values: false })))
      const listeners = ask(server, "select pid from pg_stat_activity where wait_event = 'advisory'")
      const [first] = yield* until(listeners, (rows) => rows.length > 0)
      yield* until(listeners, (rows) => rows.every(({ pid }) => pid !== first!["pid"]))
      yield* requireStandby(server, "")
      yield* Fiber.join(change)
    })
  )

  it.live("concurrent commits of 12 processes share disk syncs", () =>
    Effect.gen(function* () {
      const server = yield* startServer({}, 1)
      const disk = server.disk!
      const clients = yield* Effect.replicateEffect(open(server.url), 12)
      const round = Effect.forEach(clients, (client, i) => client.set(`${i}`, "new"), { concurrency: "unbounded" })
      yield* round
      disk.setSyncMillis(200)
      const syncsOfRound = Effect.suspend(() => {
        const before = disk.syncs
        return Effect.map(round, () => disk.syncs - before)
      })
      // On a busy machine, the commits of a round may be further apart than a sync takes.
      yield* until(syncsOfRound, (syncs) => syncs <= 5)
    })
  )
})
