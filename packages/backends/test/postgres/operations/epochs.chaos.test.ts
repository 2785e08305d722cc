/**
 * A PostgreSQL server restarts, crashes, is suspended, fails over or is restored. The store must notice each loss of
 * commits, and begin a new epoch.
 */
import * as fs from "node:fs"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import { epochOf } from "@weft/domain/core/commits/Version"
import { defaults } from "../../../src/internal/postgres/defaults.ts"
import { type Client, assertLossDetected, nextChange } from "../../redis/support.ts"
import { withPostgres } from "../../services/onPostgres.ts"
import { type PostgresServer, runProgram } from "../../services/postgres.ts"
import {
  ask,
  commitToLose,
  epoch,
  type Network,
  networkTo,
  open,
  scoped,
  startServer,
  sessionOf,
  noRestarts,
  untilRow
} from "./support.ts"

/** A server with one commit that every later copy has, and a client that stays open. */
const setUp = Effect.fnUntraced(function* (options = {}) {
  const server = yield* startServer()
  const network = yield* networkTo(server)
  const client = yield* open(network.url, options)
  yield* client.set("kept", "1")
  return { server, network, client }
})

/** Crashes the server behind an address, and starts `next` in its place. */
const replaceBy = (network: Network, next: PostgresServer) =>
  Effect.promise(async () => {
    await network.target.crash()
    await next.start({ restore_command: "false" })
    network.target = next
  })

/**
 * A new process opens the store first. It must find a new epoch, and the old process must not trust what it has read.
 */
const assertNewEpoch = Effect.fnUntraced(function* (url: string, client: Client, lost: number, options = {}) {
  const newcomer = yield* open(url, options)
  assert.isAbove(yield* epoch(newcomer), epochOf(lost))
  assert.deepStrictEqual([yield* newcomer.get("kept"), yield* newcomer.get("lost")], ["1", undefined])
  yield* assertLossDetected(client, newcomer, "lost", lost)
})

const restarts = (): void => {
  it.live("a clean restart and VACUUM FULL keep the epoch, and a commit waits for the server", () =>
    Effect.gen(function* () {
      const { client, server } = yield* setUp()
      const before = yield* client.version
      yield* ask(server, "vacuum full weft.crash_sentinels, weft.stores, weft.log, weft.cells, weft.clients")
      yield* Effect.promise(() => server.stop())
      const commit = yield* Effect.forkChild(client.set("later", "1"), { startImmediately: true })
      yield* Effect.promise(() => server.start())
      assert.deepStrictEqual(yield* Fiber.join(commit), { _tag: "Committed", version: before + 1 })
      assert.strictEqual((yield* nextChange(client, before))._tag, "Commit")
    })
  )

  it.live("with synchronous_commit off, one killed process loses no acknowledged commit", () =>
    Effect.gen(function* () {
      // Nothing else writes the log soon.
      const lazy = { wal_writer_delay: "10s", bgwriter_delay: "10s", autovacuum: "off" }
      const server = yield* startServer({ synchronous_commit: "off", ...lazy })
      const client = yield* open(server.url)
      for (let i = 1; i <= 20; i++) yield* client.set("a", `${i}`)
      const before = yield* client.version
      yield* Effect.promise(() => server.crashOneBackend())
      assert.strictEqual(yield* (yield* open(server.url)).get("a"), "20")
      assert.strictEqual(yield* epoch(client), epochOf(before) + 1)
    })
  )

  it.live("a hosted database that empties unlogged tables whenever it sleeps does not use up the epochs", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const [usual, noBudget] = [yield* open(server.url), yield* open(server.url, { ...noRestarts, namespace: "told" })]
      const admin = yield* sessionOf(server.superuserUrl)
      const sleep = Effect.fnUntraced(function* (times: number) {
        for (let i = 0; i < times; i++) {
          yield* admin("delete from weft.crash_sentinels")
          for (const client of [usual, noBudget]) assert.strictEqual((yield* client.set("a", `${i}`))._tag, "Committed")
        }
        return [yield* epoch(usual), yield* epoch(noBudget)] as const
      })
      const [spent, none] = yield* sleep(3 * defaults.restartEpochs)
      assert.strictEqual(none, 0)
      // The budget of epochs for restarts grows by one each week, and may have grown already.
      assert.oneOf(spent, [defaults.restartEpochs, defaults.restartEpochs + 1])
      yield* admin("update weft.stores set restarts_until = restarts_until - interval '1 week'")
      assert.deepStrictEqual(yield* sleep(5), [spent + 1, 0])
    })
  )
}

const losses = (): void => {
  it.live("a standby is refused, and its promotion begins an epoch", () =>
    Effect.gen(function* () {
      const { client, network, server } = yield* setUp(noRestarts)
      const standby = yield* scoped(() => server.standby())
      const refusal = yield* Effect.flip(open(standby.url))
      assert.strictEqual(refusal.reason._tag, "Denied")
      assert.match(refusal.message, /standby.*primary/)
      yield* Effect.promise(() => standby.stop())
      const lost = yield* commitToLose(client)
      yield* replaceBy(network, standby)
      yield* Effect.promise(() => standby.promote())
      yield* assertNewEpoch(network.url, client, lost, noRestarts)
    })
  )

  it.live("a base backup that is simply started begins an epoch, though it keeps the timeline", () =>
    Effect.gen(function* () {
      const { client, network, server } = yield* setUp()
      const backup = yield* scoped(() => server.backup())
      const lost = yield* commitToLose(client)
      yield* replaceBy(network, backup)
      yield* assertNewEpoch(network.url, client, lost)
    })
  )

  it.live("two recoveries to one point get the same timeline, but no version twice", () =>
    Effect.gen(function* () {
      const { client, network, server } = yield* setUp(noRestarts)
      const first = yield* scoped(() => server.backup())
      fs.writeFileSync(path.join(first.data, "recovery.signal"), "")
      const second = yield* scoped(() => first.copy())
      const recover = (backup: PostgresServer) =>
        Effect.andThen(replaceBy(network, backup), untilRow(backup, "select where not pg_is_in_recovery()"))
      const before = yield* epoch(client)
      yield* recover(first)
      assert.strictEqual(yield* epoch(yield* open(first.url, noRestarts)), before + 1)
      const lost = yield* commitToLose(client)
      yield* recover(second)
      const newcomer = yield* open(second.url, noRestarts)
      assert.isAbove(yield* newcomer.version, lost)
      yield* assertLossDetected(client, newcomer, "lost", lost)
    })
  )

  it.live("pg_restore into the same database begins an epoch, and running processes continue", () =>
    Effect.gen(function* () {
      const { client, server } = yield* setUp(noRestarts)
      const dump = path.join(server.directory, "weft.dump")
      yield* Effect.promise(() => runProgram("pg_dump", ["--format=custom", "--schema=weft", "-f", dump, server.url]))
      const lost = yield* commitToLose(client)
      yield* Effect.promise(() =>
        runProgram("pg_restore", ["--clean", "--if-exists", "--single-transaction", "-d", server.url, dump])
      )
      yield* assertNewEpoch(server.url, client, lost, noRestarts)
    })
  )

  it.live("restoring a cold copy begins an epoch if a process has seen a later version, or by raiseEpoch", () =>
    Effect.gen(function* () {
      const { client, network, server } = yield* setUp()
      const other = yield* open(network.url, { namespace: "other" })
      const idle = yield* open(network.url, { namespace: "overtaken" })
      for (const each of [other, idle]) yield* each.set("kept", "1")
      yield* Effect.promise(() => server.stop())
      const copy = yield* scoped(() => server.copy())
      yield* Effect.promise(() => server.start())
      const [lost, otherLost] = [yield* commitToLose(client), yield* commitToLose(other)]
      const idleLost = yield* commitToLose(idle)
      yield* replaceBy(network, copy)

      yield* client.version
      yield* assertNewEpoch(network.url, client, lost)

      // The store has reached the version of the lost commit again before the idle process sends anything.
      const newcomer = yield* open(network.url, { namespace: "overtaken" })
      yield* newcomer.set("lost", "another value")
      assert.strictEqual(yield* newcomer.version, idleLost)
      assert.strictEqual(yield* idle.get("lost"), "another value")
      assert.isAbove(yield* epoch(idle), epochOf(idleLost))

      const operator = yield* open(network.url, { namespace: "other" })
      assert.strictEqual(yield* operator.version, otherLost - 1)
      yield* operator.store.raiseEpoch!(yield* operator.version)
      yield* assertNewEpoch(network.url, other, otherLost, { namespace: "other" })
    })
  )
}

withPostgres("PostgreSQL restarts", restarts)
withPostgres("PostgreSQL loses commits", losses)
