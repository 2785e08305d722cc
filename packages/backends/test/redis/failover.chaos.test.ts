/**
 * A Redis Cluster whose slots move and whose primaries are replaced, under load. Several titles name a pitfall of
 * Redis, and after the colon how the store avoids it.
 */
import { setTimeout as sleep } from "node:timers/promises"
import { createClient, createCluster } from "redis"
import { afterAll, assert, beforeAll, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import { isFullScale } from "@weft/domain/testing/scale"
import { clusterHashes, keysOf } from "../../src/internal/redis/keys.ts"
import { until } from "../services/kit.ts"
import { type RedisCluster, type RedisServer, startCluster, withoutRedis } from "../services/redis.ts"
import { value } from "../file/support.ts"
import { ask, assertLossDetectedAt, nextChange, open, serverOf } from "./support.ts"
import { underTrouble, workers } from "./transfers.ts"
import { describeUnless } from "../services/describeUnless.ts"

const without = withoutRedis()

const idOf = (node: RedisServer) => node.ask("CLUSTER", "MYID")

describeUnless(without, "a Redis Cluster", () => {
  let cluster: RedisCluster
  beforeAll(async () => void (cluster = await startCluster(3, 3)))
  afterAll(() => cluster?.remove())

  /** The steps by which the slot of a namespace moves to another primary. */
  const moveOf = async (namespace: string) => {
    const { node: from, slot } = await cluster.ownerOf(keysOf(namespace)[0]!)
    const to = cluster.nodes.slice(0, 3).find((node) => node !== from)!
    const [fromId, toId] = [await idOf(from), await idOf(to)]
    return {
      from,
      begin: async () => {
        await to.ask("CLUSTER", "SETSLOT", slot, "IMPORTING", fromId)
        await from.ask("CLUSTER", "SETSLOT", slot, "MIGRATING", toId)
      },
      migrate: (keys: ReadonlyArray<string>) => from.ask("MIGRATE", "127.0.0.1", to.port, "", 0, 5000, "KEYS", ...keys),
      end: async () => {
        await to.ask("CLUSTER", "SETSLOT", slot, "NODE", toId)
        await from.ask("CLUSTER", "SETSLOT", slot, "NODE", toId)
      }
    }
  }

  it.live("a slot moves under load, with a pause in the middle: no commit is lost or doubled", () =>
    Effect.gen(function* () {
      const namespace = "moving"
      const keys = keysOf(namespace)
      const move = Effect.promise(async () => {
        const { begin, end, from, migrate } = await moveOf(namespace)
        const probe = keys[0]!.replace("meta", "probe")
        await from.ask("SET", probe, "before")
        await begin()
        await migrate(keys.slice(0, 10))
        // With an absent key, a script would be answered like this until the slot has moved.
        const half = await from.ask("EVAL", "return 1", 2, keys[0]!, keys[12]!).catch(String)
        assert.include(half, "TRYAGAIN")
        // A key that a script has not declared stops it in the middle.
        const undeclared = "redis.call('SET', KEYS[1], 'half') return redis.call('GET', ARGV[1])"
        assert.include(await from.ask("EVAL", undeclared, 1, probe, keys[0]!).catch(String), "non local key")
        assert.strictEqual(await from.ask("GET", probe), "half")
        await from.ask("DEL", probe)
        await sleep(1000)
        await migrate(keys.slice(10))
        await sleep(1000)
        const absent = keys[0]!.replace("meta", "absent")
        assert.include(await from.ask("EVAL", "return 1", 2, keys[0]!, absent).catch(String), "ASK")
        await end()
      })
      yield* underTrouble({ redis: { url: cluster.url, namespace, responseTimeout: 1000 } }, () => move)
    })
  )

  it.live("a blocked reader is not notified that its stream moves to another node: a change reader retries", () =>
    Effect.gen(function* () {
      const namespace = "reader"
      const keys = keysOf(namespace)
      const client = yield* open({ url: cluster.url, namespace })
      yield* client.set("a", "1")
      const next = yield* Effect.forkChild(nextChange(client, yield* client.version))
      const { begin, end, from, migrate } = yield* Effect.promise(() => moveOf(namespace))
      const reader = from.ask("XREAD", "BLOCK", 0, "STREAMS", keys[1]!, "$").catch(() => "ended")
      yield* Effect.promise(() => begin().then(() => migrate(keys)))
      yield* client.set("a", "2")
      yield* Fiber.join(next)
      const heard = Promise.race([reader, Promise.resolve("silent")])
      assert.strictEqual(yield* Effect.promise(() => heard), "silent")
      yield* Effect.promise(end)
    }).pipe(Effect.scoped)
  )

  it.live(
    "a primary paused past its failover acknowledges nothing when it resumes, and the store continues without it",
    () =>
      Effect.gen(function* () {
        const namespace = "failover"
        const replace = Effect.promise(async () => {
          const { node } = await cluster.ownerOf(keysOf(namespace)[0]!)
          const id = await idOf(node)
          const key = keysOf(namespace)[0]!
          const usual = createCluster({ rootNodes: [{ url: node.url }] }).on("error", () => {})
          await usual.connect()
          await usual.exists(key)
          await node.pause()
          const waiting = usual.exists(key).catch(() => 0)
          const other = cluster.nodes.find((one) => one !== node)!
          await until("a failover", async () => {
            const line = (await other.ask("CLUSTER", "NODES")).split("\n").find((one) => one.startsWith(id))!
            return line.split(" ").length <= 8 ? true : undefined
          })
          await sleep(1000)
          const silent = Promise.resolve("silent")
          assert.strictEqual(await Promise.race([waiting, silent]), "silent", "the client waits for the paused server")
          node.resume()
          await waiting
          usual.destroy()
          await sleep(1000)
        })
        const redis = { url: cluster.url, namespace, responseTimeout: 1000 }
        const client = yield* open(redis)
        yield* client.set("before", "1")
        const before = yield* client.version
        // The replica may lack the last commit of each worker: replication is asynchronous.
        yield* underTrouble({ redis, mayLose: workers }, () => replace)
        yield* assertLossDetectedAt(client, redis, "before", before)
      }).pipe(Effect.scoped)
  )

  it.live.skipIf(!isFullScale)(
    "a call that outlasts cluster-node-timeout is acknowledged but lost: the largest commit takes far less",
    () =>
      Effect.gen(function* () {
        const client = yield* open({ url: cluster.url, namespace: "large" })
        const primaries = async () =>
          (await cluster.nodes[0]!.ask("CLUSTER", "NODES")).split("\n").filter((line) => /master -.*\d$/.test(line))
            .length
        const writes = Array.from({ length: 20_000 }, (_, i) => ({
          _tag: "Set" as const,
          key: `k${i}`,
          value: value("1")
        }))
        yield* client.commit(...writes)
        const version = yield* client.version
        yield* client.commit({ _tag: "DeleteRange", start: "k", end: "l" })
        assert.strictEqual(yield* client.version, version + 1, "the same epoch: nobody took over")
        const { node } = yield* Effect.promise(() => cluster.ownerOf("raw"))
        assert.strictEqual(yield* Effect.promise(primaries), 3)
        // A script can't sleep, and its `TIME` does not advance in Redis 8.8 or Valkey. A `MULTI` blocks the server alike.
        const raw = createClient({ url: node.url }).on("error", () => {})
        yield* Effect.promise(() => raw.connect())
        const slow = raw.multi().addCommand(["DEBUG", "SLEEP", "6"]).set("raw", "done")
        assert.strictEqual(String((yield* Effect.promise(() => slow.exec()))[1]), "OK")
        raw.destroy()
        yield* Effect.sleep(5000)
        const owner = yield* Effect.promise(() => cluster.ownerOf("raw"))
        assert.strictEqual(yield* Effect.promise(() => owner.node.ask("GET", "raw")), "")
      }).pipe(Effect.scoped)
  )

  it.live("a large hash can't be migrated: a store created in a cluster spreads its cells over many hashes", () =>
    Effect.gen(function* () {
      const client = yield* open({ url: cluster.url, namespace: "spread" })
      const keys = Array.from({ length: 20_000 }, (_, i) => `k${i}`)
      yield* client.commit(...keys.map((key) => ({ _tag: "Set" as const, key, value: value(key) })))
      assert.strictEqual(yield* client.get("k19999"), "k19999")
      const hashes = keysOf("spread").slice(-clusterHashes)
      const { node } = yield* Effect.promise(() => cluster.ownerOf(hashes[0]!))
      const sizes = yield* Effect.forEach(hashes, (key) => ask(node, "HLEN", key))
      assert.isBelow(Math.max(...sizes.map(Number)), 20_000 / 8)
    }).pipe(Effect.scoped)
  )

  it.live("a store keeps its number of hashes when it is copied out of a cluster, or into one", () =>
    Effect.gen(function* () {
      const single = yield* serverOf()
      for (const namespace of ["out", "in"]) {
        const keys = keysOf(namespace)
        const { node } = yield* Effect.promise(() => cluster.ownerOf(keys[0]!))
        const [from, to] = namespace === "out" ? [node, single] : [single, node]
        yield* (yield* open({ url: from.url, namespace })).set("a", namespace)
        yield* ask(from, "MIGRATE", "127.0.0.1", to.port, "", 0, 60_000, "COPY", "KEYS", ...keys)
        const copy = yield* open({ url: to.url, namespace })
        yield* copy.set("b", "new")
        assert.deepStrictEqual([yield* copy.get("a"), yield* copy.get("b")], [namespace, "new"])
      }
    }).pipe(Effect.scoped)
  )

  it.live("a function exists only on the node that loaded it: the store sends its scripts to each node", () =>
    Effect.gen(function* () {
      const library = "#!lua name=raw\nredis.register_function('raw', function() return 1 end)"
      const call = (node: RedisServer) => Effect.promise(() => node.ask("FCALL", "raw", 0).catch(String))
      const primaries = yield* Effect.promise(async () => {
        const infos = await Promise.all(cluster.nodes.map((node) => node.ask("INFO", "replication")))
        return cluster.nodes.filter((_, i) => infos[i]!.includes("role:master"))
      })
      yield* Effect.promise(() => primaries[0]!.ask("FUNCTION", "LOAD", library))
      assert.strictEqual(yield* call(primaries[0]!), "1")
      assert.include(yield* call(primaries[1]!), "Function not found")
      // Names whose slots are on different nodes.
      const owners = new Set<RedisServer>()
      for (let i = 0; owners.size < 3; i++) {
        const namespace = `node ${i}`
        owners.add((yield* Effect.promise(() => cluster.ownerOf(keysOf(namespace)[0]!))).node)
        yield* (yield* open({ url: cluster.url, namespace })).set("a", "1")
      }
    }).pipe(Effect.scoped)
  )

  it.live("namespaces that are not valid hash tags still have all their keys in one slot", () =>
    Effect.forEach(["", "}", "}{a}", "ö/ü"], (namespace) =>
      Effect.scoped(
        Effect.gen(function* () {
          const slots = yield* Effect.forEach(["a", "b"], (part) =>
            Effect.promise(() => cluster.nodes[0]!.ask("CLUSTER", "KEYSLOT", `{${namespace}}${part}`))
          )
          assert.strictEqual(slots[0] === slots[1], namespace === "ö/ü", "Redis ignores an empty hash tag")
          const client = yield* open({ url: cluster.url, namespace })
          yield* client.set("a", namespace)
          assert.strictEqual(yield* client.get("a"), namespace)
        })
      )
    )
  )
})
