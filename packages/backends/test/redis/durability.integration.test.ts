/** A store opens only on a Redis server that keeps it through a restart, unless its user says that it need not. */
import { createClient } from "redis"
import { assert, expect, it } from "@effect/vitest"
import { Effect, Logger } from "effect"
import { IsTenant } from "@weft/domain/internal/DefaultLimits"
import { collectGarbage } from "@weft/domain/test/collectGarbage"
import { aofStateOf } from "../../src/internal/redis/appendOnlyFile.ts"
import type * as RedisBackend from "../../src/RedisBackend.ts"
import { until } from "../services/kit.ts"
import { withRedis } from "../services/onRedis.ts"
import { startCluster } from "../services/redis.ts"
import { sentinelAddress } from "../services/sentinel.ts"
import { addressOf, ask, type Client, follow, open, sentinelOf, serverOf } from "./support.ts"

const withoutAof = { appendonly: "no" }

const refusalOf = (options: RedisBackend.Options) =>
  Effect.map(Effect.flip(Effect.scoped(open(options))), ({ message }) => message)

const isRefused = /^Denied: .*has no append-only file/

const problemsOf = ({ store }: Client) => store.capabilities.problems!

/** A process warns once for each URL, and an earlier test may have had the same port. No other uses these databases. */
const databases = { failover: 13, unsynced: 14 }

const logTo = (lines: Array<string>) =>
  Effect.provide(Logger.layer([Logger.make(({ message }) => void lines.push(String(message)))]))

it("INFO tells a missing file from one that is being loaded, copied or written", () => {
  assert.strictEqual(aofStateOf("loading:1\r\naof_enabled:0", "role:master"), "loading")
  assert.strictEqual(aofStateOf("loading:0\r\naof_enabled:0", "role:slave"), "replica")
  assert.strictEqual(aofStateOf("", "role:master"), "off")
  assert.strictEqual(aofStateOf("aof_enabled:1\r\naof_rewrite_in_progress:1\r\naof_base_size:89", ""), "on")
  const first = "aof_enabled:1\r\naof_rewrite_scheduled:1\r\naof_base_size:0\r\naof_last_bgrewrite_status:"
  assert.deepStrictEqual([aofStateOf(`${first}ok`, ""), aofStateOf(`${first}err`, "")], ["unfinished", "off"])
})

withRedis("a Redis without an append-only file", () => {
  it.live("is refused by each kind of address, also without CONFIG, and nothing is written", () =>
    Effect.gen(function* () {
      const server = yield* serverOf(withoutAof)
      const { url } = server
      yield* ask(server, "ACL", "SETUSER", "weft", "on", ">secret", "~*", "+@all", "-@admin")
      const sentinel = sentinelAddress([(yield* sentinelOf(server)).port])
      const user = url.replace("//", "//weft:secret@")
      const cluster = yield* Effect.acquireRelease(
        Effect.promise(() => startCluster(1, 0, withoutAof)),
        (started) => Effect.promise(() => started.remove())
      )
      const urls = [url, user, sentinel, cluster.url].map((url) => ({ url }))
      for (const options of [...urls, { client: createClient({ url }) }])
        assert.match(yield* refusalOf(options), isRefused)
      assert.match(yield* Effect.provideService(refusalOf({ url }), IsTenant, true), isRefused)
      assert.match(yield* refusalOf({ url, durability: "disk" as never }), /^InvalidInput: .*durability/)
      assert.match(yield* refusalOf({ url: `${url}?durability=disk` }), /^InvalidInput: .*durability/s)
      assert.strictEqual(yield* ask(server, "DBSIZE"), "0")
      assert.match(yield* ask(server, "INFO", "persistence"), /rdb_changes_since_last_save:0.*aof_rewrites:0/s)
    })
  )

  it.live("keeps its data if the operator follows the error, and opens only once the first file is whole", () =>
    Effect.gen(function* () {
      const server = yield* serverOf(withoutAof)
      const { url } = server
      yield* Effect.scoped(Effect.tap(open({ url, durability: "memory" }), (client) => client.set("a", "1")))
      assert.match(yield* refusalOf({ url }), /CONFIG SET appendonly yes.*in_progress:0.*CONFIG REWRITE.*=memory/)
      // The delay of each key makes the rewrite take a second. A kill before its end would lose all.
      yield* ask(server, "CONFIG", "SET", "rdb-key-save-delay", 200_000, "appendonly", "yes")
      yield* Effect.scoped(open({ url, outageTimeout: 0 }))
      yield* Effect.promise(() => server.stop().then(() => server.start({ appendonly: "yes" })))
      assert.strictEqual(yield* (yield* open({ url })).get("a"), "1")
    })
  )

  it.live("opens with the option durability, and then raises no alert", () =>
    Effect.gen(function* () {
      const { url } = yield* serverOf(withoutAof)
      const memory = yield* open({ url: `${url}?durability=memory` })
      const external = yield* open({ url: `${url}?durability=external` })
      yield* memory.set("a", "1")
      assert.strictEqual(yield* external.get("a"), "1")
      expect(memory.store.capabilities).toMatchObject({ durability: "memory", isDiskless: true, warning: undefined })
      expect(external.store.capabilities).toMatchObject({ durability: "disk", isDiskless: false, warning: undefined })
      assert.deepStrictEqual([yield* problemsOf(memory), yield* problemsOf(external)], [[], []])
    })
  )

  it.live("is reported after a failover to it, while the process and its tenants continue", () => {
    const lines: Array<string> = []
    return Effect.gen(function* () {
      const old = yield* serverOf({ appendfsync: "always" })
      const next = yield* serverOf(withoutAof)
      yield* follow(next, old)
      let primary = old
      const url = `${yield* addressOf(() => primary)}/${databases.failover}`
      const client = yield* open({ url })
      // No setting cures the risk of a replica.
      assert.isUndefined(client.store.capabilities.warning)
      assert.deepStrictEqual(yield* problemsOf(client), [])
      assert.strictEqual(client.store.capabilities.durability, "memory")
      assert.match(lines.join(), /has a replica/)
      assert.match(yield* refusalOf({ url: next.url, outageTimeout: 0 }), /^Unavailable: .*is a replica/)

      yield* follow(next, old)
      yield* ask(next, "REPLICAOF", "NO", "ONE")
      primary = next
      yield* ask(old, "REPLICAOF", "127.0.0.1", next.port)
      assert.strictEqual((yield* client.set("a", "1"))._tag, "Committed")
      expect(yield* problemsOf(client)).toEqual([{ level: "error", message: expect.stringContaining("append-only") }])
      yield* Effect.promise(() => until("a warning", async () => lines.find((line) => line.includes("append-only"))))
      assert.strictEqual(yield* (yield* Effect.provideService(open({ url }), IsTenant, true)).get("a"), "1")
      assert.match(yield* Effect.provideService(refusalOf({ url, namespace: "new" }), IsTenant, true), isRefused)
      assert.match(yield* refusalOf({ url }), isRefused)
    }).pipe(logTo(lines))
  })
})

withRedis("a Redis that does not sync each commit", () => {
  it.live("is named in one warning, however many stores it has, and so is a second such server", () => {
    const lines: Array<string> = []
    return Effect.gen(function* () {
      const servers = yield* Effect.replicateEffect(serverOf({ appendfsync: "everysec" }), 2)
      const urls = servers.map(({ url }) => `${url}/${databases.unsynced}`)
      for (const namespace of ["a", "b"]) for (const url of urls) yield* open({ url, namespace })
      expect(lines.filter((line) => line.includes("appendfsync always"))).toEqual(
        urls.map((url) => expect.stringContaining(`namespace "a" on ${url}`))
      )
    }).pipe(logTo(lines))
  })
})

withRedis("a given client", () => {
  it.live("is not kept in memory after its store has closed", () =>
    Effect.gen(function* () {
      const { url } = yield* serverOf({ appendfsync: "everysec" })
      const openOnce = Effect.suspend(() => {
        const client = createClient({ url })
        return Effect.as(Effect.scoped(open({ client })), new WeakRef(client))
      })
      const client = yield* openOnce
      const isGone = async () => {
        collectGarbage()
        return client.deref() === undefined || undefined
      }
      yield* Effect.promise(() => until("the collection of the client", isGone))
    })
  )
})
