/** What a single, unbatched request costs on Redis, while another process commits, too. */
import { createHook } from "node:async_hooks"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Schema } from "effect"
import { RateLimiter } from "effect/persistence"
import { DCounter, DJobs, DMap, Lock, type Store } from "@weft/domain"
import { priorityPrefix } from "@weft/domain/core/commits/Footprint"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import * as WeftRateLimiter from "@weft/domain/effect/WeftRateLimiter"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import { scriptOf } from "../../src/internal/redis/connections/Connection.ts"
import * as RedisBackend from "../../src/RedisBackend.ts"
import { value } from "../file/support.ts"
import { onRedis } from "../services/onRedis.ts"
import { ask, type Client, connectionTo, open } from "./support.ts"

const names = DMap.make("names", { key: Schema.Int, value: Schema.String })

const read = "evalsha 1, exists 1, hget 1, hmget 1, info 1, time 1"
const commit = "evalsha 1, exists 1, hmget 2, hset 2, info 1, pubsub|numsub 1, time 1, xadd 2"

type Request = (i: number) => Effect.Effect<unknown, unknown, Store | RateLimiter.RateLimiter>

const views = DCounter.make("views")
const mails = DJobs.make("mails", { value: Schema.String })
const limit = { key: "user", limit: 100_000, window: "1000000 hours" } as const

const requests: ReadonlyArray<readonly [name: string, request: Request, commands: string]> = [
  ["a get", (i) => names.get(i), read],
  ["a counter", () => views.increment, commit],
  ["a rate limit", () => RateLimiter.RateLimiter.use((limiter) => limiter.consume(limit)), commit],
  ["a job", () => mails.add("text"), `${commit}, zadd 1, zrangebylex 1`],
  [
    "a lock",
    () => Lock.write("/names/1").withLock(Effect.void),
    "evalsha 2, exists 2, hdel 1, hmget 4, hset 3, info 2, pubsub|numsub 2, time 2, xadd 4, zadd 1, zrangebylex 3, zrem 1"
  ]
]

const commandsIn = (info: string): string =>
  Array.from(info.matchAll(/cmdstat_(?!config)(\S+):calls=(\d+)/g), ([, name, calls]) => `${name} ${calls}`)
    .sort()
    .join(", ")

/** Commits with one call. */
const write = (client: Client, base: number, key: string) =>
  client.store.commit([client.request(base, [{ _tag: "Set", key, value: value("1") }])])

onRedis("unbatched requests on Redis", ({ fresh, server }) => {
  for (const [name, request, commands] of requests) {
    it.live(`${name} runs few commands`, () =>
      Effect.gen(function* () {
        const options = fresh()
        const other = yield* open(options)
        const store = longLeaseStore(RedisBackend.layer(options))
        const services = yield* Layer.build(
          RateLimiter.layer.pipe(Layer.provide(WeftRateLimiter.layerStore()), Layer.provideMerge(store))
        )
        const base = yield* other.version
        // The first requests open the collection, and subscribe to its channels. Later ones may coincide with a
        // heartbeat or a ping.
        let found = "none"
        for (let i = 0; i < 2000 && found !== commands; i++) {
          yield* write(other, base, "other")
          yield* ask(server(), "CONFIG", "RESETSTAT")
          yield* Effect.provideContext(request(i), services)
          found = commandsIn(yield* ask(server(), "INFO", "commandstats"))
        }
        assert.strictEqual(found, commands)
      })
    )
  }

  it.live("a cached range of priority cells is invalidated by the next call after one is added", () =>
    Effect.gen(function* () {
      const options = fresh()
      const [client, other] = [yield* open(options), yield* open(options)]
      const cells = { start: priorityPrefix, end: prefixEnd(priorityPrefix) }
      const cached = Effect.map(client.version, () => client.store.readCache!.range(cells))
      yield* client.store.read({ keys: [], ranges: [cells] })
      yield* other.set("other", "1")
      assert.deepStrictEqual(yield* cached, [])
      yield* other.set(`${priorityPrefix}1`, "1")
      yield* other.set("other", "2")
      assert.isUndefined(yield* cached)
    })
  )

  it.live("a commit goes to the socket without an iteration of the event loop", () =>
    Effect.gen(function* () {
      const client = yield* open({ ...fresh(), failoverTimeout: 3_600_000 })
      const base = yield* client.version
      const created: Array<string> = []
      const hook = createHook({ init: (_, type) => void created.push(type) }).enable()
      const sent = yield* Effect.forkChild(write(client, base, "key"), { startImmediately: true })
      hook.disable()
      yield* Fiber.join(sent)
      assert.notInclude(created, "Immediate")
    })
  )

  it.live("a response reaches its caller without a process.nextTick", () =>
    Effect.gen(function* () {
      const client = yield* open(fresh())
      const base = yield* client.version
      let ticks = Infinity
      const hook = createHook({ init: (_, type) => void (ticks += type === "TickObject" ? 1 : 0) }).enable()
      // The test runner has ticks of its own now and then.
      for (let i = 0; i < 100 && ticks > 0; i++) {
        ticks = 0
        yield* write(client, base, "key")
      }
      hook.disable()
      assert.strictEqual(ticks, 0)
    })
  )

  it.live("calls that are written immediately and calls that share a write each get their own response", () =>
    Effect.gen(function* () {
      const { connection, topology } = yield* connectionTo(server().url, "echo", "é")
      const echo = scriptOf("return ARGV[1]")
      yield* Effect.promise(() => connection.load(echo, Buffer.from("")))
      const route = yield* Effect.promise(() => topology.routeTo(""))
      const script = (text: string) => connection.run(echo, Buffer.from(text))
      const plain = (text: string) => route.send(["ECHO", text], true)
      for (const calls of [
        [script, script, script],
        [plain, script, script],
        [script, plain, script]
      ]) {
        const texts = ["", "é".repeat(100_000), "last"]
        const responses = yield* Effect.promise(() => Promise.all(calls.map((call, i) => call(texts[i]!))))
        assert.deepStrictEqual(responses.map(String), texts)
      }
    })
  )
})
