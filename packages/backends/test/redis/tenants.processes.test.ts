/** Many stores on one Redis server or cluster: what they share, what they cost, and that they don't harm each other. */
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { afterAll, assert, beforeAll, it } from "@effect/vitest"
import { Effect, Exit, Fiber, Logger, Queue, Schema, Scope, Stream } from "effect"
import { DJobs, DMap, Partitions, Store, Tenants, Tx } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"
import { generousMillis } from "@weft/domain/test/timeouts"
import { keysOf } from "../../src/internal/redis/keys.ts"
import { pollMillis } from "../../src/internal/redis/Poll.ts"
import * as RedisBackend from "../../src/RedisBackend.ts"
import { until } from "../services/kit.ts"
import { withRedis } from "../services/onRedis.ts"
import { type RedisCluster, type RedisServer, startCluster } from "../services/redis.ts"
import { ask, type Client, nextChange, open, serverOf } from "./support.ts"

const tenantCount = isFullScale ? 1000 : 50
const users = DMap.make("users", { key: Schema.Int, value: Schema.String, partitionBy: (key) => key })
const jobs = DJobs.make("jobs", { value: Schema.Int })

const numbers = (length: number) => Array.from({ length }, (_, i) => i)
const sum = (all: ReadonlyArray<number>) => all.reduce((a, b) => a + b, 0)

/** Returns a statistic from INFO, or 0. */
const statOf = async (node: RedisServer, name: string) =>
  Number(new RegExp(`^${name}[:=](\\d+)`, "m").exec(await node.ask("INFO", "all"))?.[1] ?? 0)

const untilStat = (nodes: ReadonlyArray<RedisServer>, name: string, holds: (total: number) => boolean) =>
  Effect.promise(() =>
    until(name, async () => holds(sum(await Promise.all(nodes.map((node) => statOf(node, name))))) || undefined)
  )

/** Waits for `count` distinct numbers. A job may run twice if the machine stalls for a whole lease. */
const untilAll = Effect.fnUntraced(function* (ran: Queue.Queue<number>, count: number) {
  const seen = new Set<number>()
  while (seen.size < count) seen.add(yield* Queue.take(ran))
})

const usedBytes = () => {
  setFlagsFromString("--expose-gc")
  runInNewContext("gc(); gc()")
  const { arrayBuffers, heapUsed } = process.memoryUsage()
  return heapUsed + arrayBuffers
}

const assertStreamsCommit = Effect.fnUntraced(function* (client: Client) {
  const next = yield* Effect.forkChild(nextChange(client, yield* client.version))
  yield* client.set("a", "1")
  assert.strictEqual((yield* Fiber.join(next))._tag, "Commit")
})

/** Subscribes to all changes of a store, and returns them as a queue. */
const subscribe = Effect.fnUntraced(function* (client: Client) {
  return yield* Stream.toQueue(client.store.changes({ from: yield* client.version, values: false }), { capacity: 100 })
})

const assertSharedPoll = Effect.fnUntraced(function* (url: string, nodes: ReadonlyArray<RedisServer>) {
  const total = (name: string) => Effect.promise(() => Promise.all(nodes.map((node) => statOf(node, name))).then(sum))
  const clients = yield* Effect.forEach(numbers(12), (n) =>
    open({ url, namespace: `polled ${n}`, responseTimeout: generousMillis })
  )
  const changes = yield* Effect.forEach(clients, subscribe)
  /** Counts the calls that stores make individually, while each node gets two more shared polls. */
  const ownCalls = Effect.gen(function* () {
    const [before, polls] = [yield* total("cmdstat_evalsha:calls"), yield* total("cmdstat_eval:calls")]
    yield* untilStat(nodes, "cmdstat_eval:calls", (count) => count >= polls + 2 * nodes.length)
    assert.isBelow((yield* total("cmdstat_eval:calls")) - polls, clients.length)
    return (yield* total("cmdstat_evalsha:calls")) - before
  })
  // At first, the streams read the log.
  assert.strictEqual(yield* Effect.repeat(ownCalls, { until: (count) => count === 0, times: 3 }), 0)

  const mute = ["mute", "on", ">secret", "allkeys", "+@all", "resetchannels"]
  for (const node of nodes) yield* ask(node, "ACL", "SETUSER", ...mute)
  const writer = yield* open({
    url: url.replace("//", "//mute:secret@"),
    namespace: "polled 7",
    responseTimeout: generousMillis
  })
  yield* writer.set("a", "1")
  assert.strictEqual((yield* Queue.take(changes[7]!))._tag, "Commit")
})

withRedis("a Redis Cluster of three", () => {
  let cluster: RedisCluster
  // A stalled machine must not make a node count as failed.
  beforeAll(async () => void (cluster = await startCluster(3, 0, { "cluster-node-timeout": 60_000 })))
  afterAll(() => cluster?.remove())
  const stats = (name: string) => Effect.promise(() => Promise.all(cluster.nodes.map((node) => statOf(node, name))))
  const scripts = Effect.map(Effect.forEach(["cmdstat_evalsha:calls", "cmdstat_eval:calls"], stats), (all) =>
    sum(all.flat())
  )

  it.live("subscribed tenants share one poll per node, which finds a commit that had no notification", () =>
    assertSharedPoll(cluster.url, cluster.nodes)
  )

  it.live(
    `${tenantCount} tenants share their connections, need 125 kB each at most, and send nothing while idle`,
    () => {
      class Orgs extends Tenants.Service<Orgs>()("Tenants", {
        backend: (n: number) =>
          RedisBackend.layer({ url: cluster.url, namespace: `tenant ${n}`, responseTimeout: generousMillis }),
        idleTimeToLive: "1 hour"
      }) {}
      const inEach = <E, R>(self: (n: number) => Effect.Effect<unknown, E, R>) =>
        Effect.forEach(numbers(tenantCount), (n) => Effect.provide(self(n), Orgs.get(n)), { concurrency: 50 })
      return Effect.gen(function* () {
        const use = Effect.andThen(users.set(1, "Ada"), users.get(1))
        // Warm-up: the first tenants allocate the shared clients and load their code.
        yield* Effect.forEach(numbers(20), (n) => Effect.provide(use, Orgs.get(-1 - n)), { concurrency: 20 })
        const bytes = usedBytes()
        yield* inEach(() => use)
        // About 107 kB, of which 10 are code that V8 compiles meanwhile. It seems less if earlier tests free memory.
        assert.isBelow((usedBytes() - bytes) / tenantCount, 125_000)

        // A store that waits is polled every `pollMillis`.
        const calls = Effect.zipWith(
          scripts,
          Effect.delay(scripts, pollMillis + 500),
          (before, after) => after - before
        )
        assert.strictEqual(yield* Effect.repeat(calls, { until: (count) => count === 0, times: 5 }), 0)

        const ran = yield* Queue.unbounded<number>()
        const worker = (n: number) =>
          Effect.provide(
            jobs.worker((job) => Queue.offer(ran, job)),
            Orgs.get(n)
          )
        yield* Effect.forkScoped(Effect.forEach(numbers(tenantCount), worker, { concurrency: "unbounded" }))
        yield* untilStat(cluster.nodes, "pubsubshard_channels", (channels) => channels >= tenantCount)
        yield* inEach((n) => jobs.add(n))
        yield* untilAll(ran, tenantCount)
        // Don't count the test's own connection.
        const connections = (yield* stats("connected_clients")).map((n) => n - 1)
        assert.isAtMost(Math.max(...connections), 10)
      }).pipe(Effect.scoped, Effect.provide(Orgs.layer))
    },
    600_000
  )

  it.live("each node gets its share of 16 partitions, and jobs cross from node to node", () => {
    class Shards extends Partitions.Service<Shards>()("Shards", {
      count: 16,
      backend: (index) =>
        RedisBackend.layer({ url: cluster.url, namespace: `shop-${index}`, responseTimeout: generousMillis })
    }) {}
    const count = 300
    return Effect.gen(function* () {
      const signUp = (n: number) => Effect.provide(users.set(n, "new"), Shards.get(n))
      yield* Effect.forEach(numbers(count), signUp, { concurrency: "unbounded" })
      // A node refuses keys in the slots of other nodes.
      const cellsOn = (node: RedisServer) =>
        Promise.all(numbers(16).map((i) => node.ask("ZCARD", keysOf(`shop-${i}`)[3]!).then(Number, () => 0))).then(sum)
      const cells = yield* Effect.promise(() => Promise.all(cluster.nodes.map(cellsOn)))
      assert.isAbove(sum(cells), count)
      for (const own of cells) assert.isAbove(own, sum(cells) / 5, `${cells}`)

      const ran = yield* Queue.unbounded<number>()
      const greet = (n: number, run: DJobs.Run) =>
        Effect.andThen(
          Tx.transact(
            Effect.andThen(
              users.modify(n, () => "greeted"),
              run.complete()
            )
          ),
          Queue.offer(ran, n)
        )
      yield* Effect.forkScoped(Shards.worker(jobs, greet, { concurrency: 8 }))
      for (const n of numbers(12)) yield* Effect.provide(Shards.send(jobs, n, n), Shards.get(n + 1))
      yield* untilAll(ran, 12)
      assert.lengthOf(
        (yield* Shards.all(users.values())).flat().filter((name) => name === "greeted"),
        12
      )
    }).pipe(Effect.scoped, Effect.provide(Shards.layer))
  })

  it.live("a store is copied into 8 partitions, and these into 16", () =>
    Effect.gen(function* () {
      const backendOf = (namespace: string) =>
        RedisBackend.layer({ url: cluster.url, namespace, responseTimeout: generousMillis })
      const partitions = (count: number) =>
        Partitions.Service<{ count: number }>()("Shards", {
          count,
          backend: (index) => backendOf(`of-${count}-${index}`)
        })
      const [Eight, Sixteen] = [partitions(8), partitions(16)]
      const entries = numbers(3000).map((n) => [n, `user ${n}`] as const)
      yield* Effect.provide(users.setMany(entries), Store.layer(backendOf("single")))
      yield* Eight.copyFrom(backendOf("single"), { collections: [users] })
      yield* Sixteen.copyFrom(Eight, { collections: [users] })
      assert.deepStrictEqual(
        yield* Effect.provide(Sixteen.all(users.entries()), Sixteen.layer),
        numbers(16).map((index) => entries.filter(([n]) => Partitions.indexOf(n, 16) === index))
      )
    })
  )

  it.live("a change stream resubscribes on the new node after the store's slot has migrated", () =>
    Effect.gen(function* () {
      const client = yield* open({ url: cluster.url, namespace: "moving", responseTimeout: generousMillis })
      const keys = keysOf("moving")
      const changes = yield* subscribe(client)
      const { node: from, slot } = yield* Effect.promise(() => cluster.ownerOf(keys[0]!))
      const to = cluster.nodes.find((node) => node !== from)!
      const subscribed = (node: RedisServer) =>
        Effect.promise(() =>
          until("a subscriber", async () => (await node.ask("PUBSUB", "SHARDCHANNELS")).includes(keys[1]!) || undefined)
        )
      yield* subscribed(from)
      const [fromId, toId] = [yield* ask(from, "CLUSTER", "MYID"), yield* ask(to, "CLUSTER", "MYID")]
      yield* ask(to, "CLUSTER", "SETSLOT", slot, "IMPORTING", fromId)
      yield* ask(from, "CLUSTER", "SETSLOT", slot, "MIGRATING", toId)
      yield* ask(from, "MIGRATE", "127.0.0.1", to.port, "", 0, 60_000, "KEYS", ...keys)
      for (const node of [to, from]) yield* ask(node, "CLUSTER", "SETSLOT", slot, "NODE", toId)
      yield* subscribed(to)
      assert.strictEqual((yield* Queue.take(changes))._tag, "Gap")
      yield* assertStreamsCommit(client)
    })
  )
})

withRedis("stores that share a server", () => {
  it.live("subscribed stores share one poll, which finds a commit that had no notification", () =>
    Effect.flatMap(serverOf(), (server) => assertSharedPoll(server.url, [server]))
  )

  it.live("a store that is corrupt, denied, closed or sent garbage does not affect the others", () =>
    Effect.gen(function* () {
      const server = yield* serverOf()
      yield* ask(server, "ACL", "SETUSER", "default", "resetkeys", "~{weft:t*")
      const tenant = (namespace: string) => open({ url: server.url, namespace, responseTimeout: generousMillis })
      const scope = yield* Scope.fork(yield* Effect.scope)
      // The client that will be closed opens the shared connections, and subscribes to the same store as `good`.
      const closed = yield* Scope.provide(Effect.tap(tenant("t1"), subscribe), scope)
      const [good, corrupt] = [yield* tenant("t1"), yield* tenant("t2")]
      const changes = yield* subscribe(good)
      yield* subscribe(corrupt)
      yield* untilStat([server], "pubsub_channels", (channels) => channels === 4)
      yield* Scope.close(scope, Exit.void)
      assert.include((yield* Effect.flip(closed.get("a"))).message, "closed")
      assert.match((yield* Effect.flip(tenant("stranger"))).message, /^Denied: .*"stranger"/)
      yield* ask(server, "PUBLISH", keysOf("t2")[1]!, "nonsense")
      yield* ask(server, "DEL", keysOf("t2")[3]!)
      assert.match((yield* Effect.flip(corrupt.get("a"))).message, /^Corrupt: .*"t2"/)
      yield* good.set("a", "1")
      assert.strictEqual((yield* Queue.take(changes))._tag, "Commit")
      assert.include(yield* ask(server, "PUBSUB", "CHANNELS"), keysOf("t1")[1]!)
      // One connection for calls, one for Pub/Sub, and the test's own.
      yield* untilStat([server], "connected_clients", (clients) => clients === 3)
    })
  )

  it.live("without Pub/Sub permission, 12 waiting stores use at most 10 connections, and see their commits", () => {
    const logs: Array<string> = []
    return Effect.gen(function* () {
      const server = yield* serverOf()
      yield* ask(server, "ACL", "SETUSER", "default", "resetchannels")
      const clients = yield* Effect.forEach(numbers(12), (n) =>
        open({ url: server.url, namespace: `t${n}`, responseTimeout: generousMillis })
      )
      const changes = yield* Effect.forEach(clients, subscribe)
      yield* Effect.promise(() =>
        until("a warning", async () => logs.find((line) => line.includes("may not use channels")))
      )
      yield* Effect.forEach(clients, (client) => client.set("a", "1"))
      for (const each of changes) assert.strictEqual((yield* Queue.take(each))._tag, "Commit")
      assert.isAtMost(yield* Effect.promise(() => statOf(server, "connected_clients")), 10)
    }).pipe(Effect.provide(Logger.layer([Logger.make(({ message }) => void logs.push(String(message)))])))
  })
})
