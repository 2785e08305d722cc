/** What calls of the Redis store cost on the wire and in the server, in counts that don't depend on the machine. */
import { assert, it } from "@effect/vitest"
import { Effect, identity, Layer, Schema } from "effect"
import { RateLimiter } from "effect/persistence"
import { DCounter, DJobs, DMap, Lock, type Store } from "@weft/domain"
import { type CacheRequest, ReadCache, StoreClock } from "@weft/domain/unstable"
import type { CommitRequest, Write } from "@weft/domain/core/commits/Commit"
import { defaults } from "@weft/domain/core/commits/Limits"
import * as WeftRateLimiter from "@weft/domain/effect/WeftRateLimiter"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import { scriptOf } from "../../src/internal/redis/connections/Connection.ts"
import { keysOf } from "../../src/internal/redis/keys.ts"
import { writeBatch } from "../../src/internal/redis/lua/commitCodec.ts"
import { commitScript } from "../../src/internal/redis/lua/luaCommit.ts"
import { readCacheUpdate } from "../../src/internal/redis/lua/readCodec.ts"
import { type Call, Server } from "../../src/internal/redis/Server.ts"
import * as RedisBackend from "../../src/RedisBackend.ts"
import { value } from "../file/support.ts"
import { onRedis } from "../services/onRedis.ts"
import { ask, connectionTo, open, serverOf } from "./support.ts"

const set = (key: string, text = "1"): Write => ({ _tag: "Set", key, value: value(text) })
const take = (from: string, to?: string): Write => ({ _tag: "Take", from, limit: 1, to, suffix: "" })

/** The commit script, which now counts its calls of string functions, its commands and the elements of their replies. */
const counting = scriptOf(`
local steps = 0
local function counting(library, names)
  local copy = {}
  for name, member in pairs(library) do copy[name] = member end
  for name in string.gmatch(names, '%a+') do
    copy[name] = function(...)
      local results = { library[name](...) }
      steps = steps + 1 + (type(results[1]) == 'table' and #results[1] or 0)
      return unpack(results, 1, table.maxn(results))
    end
  end
  return copy
end
local string, struct, redis = counting(string, 'sub find byte'), counting(struct, 'unpack'), counting(redis, 'call')
local response = (function() ${commitScript({ limits: defaults, recentBytes: 1e6, database: 0, isCluster: false }).text} end)()
redis.call('SET', 'steps', steps)
return response`)

onRedis("costs on Redis", ({ fresh, server: shared }) => {
  it.live("a single call declares 6 keys, and stays within its budget of bytes and commands", () =>
    Effect.gen(function* () {
      const server = yield* serverOf({ "slowlog-log-slower-than": 0, "slowlog-max-len": 1000 })
      const views = DCounter.make("views")
      const names = DMap.make("names", { key: Schema.Int, value: Schema.String })
      const times = 20
      const measure = Effect.fnUntraced(function* (call: Effect.Effect<unknown, unknown, Store>) {
        yield* ask(server, "CONFIG", "RESETSTAT")
        // The pause keeps the calls apart. A lock that is requested right after its release often costs a further call.
        yield* Effect.repeat(Effect.andThen(call, Effect.sleep(3)), { times: times - 1 })
        const info = yield* ask(server, "INFO", "stats", "commandstats")
        // Pings, health checks and trimming are rare, so they are lost in the rounding.
        const each = (count: string | undefined) => Math.floor(Number(count) / times)
        const commands = Array.from(info.matchAll(/cmdstat_(\S+):calls=(\d+)/g)).flatMap(([, name, calls]) =>
          each(calls) === 0 || name === "ping" ? [] : [`${name} ${each(calls)}`]
        )
        const bytesOf = (way: string) => each(new RegExp(`total_net_${way}_bytes:(\\d+)`).exec(info)![1])
        const calls = Math.round(Number(/cmdstat_evalsha:calls=(\d+)/.exec(info)![1]) / times)
        return { commands: commands.sort().join(", "), calls, bytes: bytesOf("input"), received: bytesOf("output") }
      })
      // The first round opens the collection, and a slow round has heartbeats. Both only add cost, so one round within
      // the budget is enough.
      const expectCost = (
        call: Effect.Effect<unknown, unknown, Store>,
        check: (cost: Effect.Success<ReturnType<typeof measure>>) => void
      ) => Effect.flatMap(measure(call), (cost) => Effect.try(() => check(cost))).pipe(Effect.retry({ times: 50 }))
      yield* Effect.gen(function* () {
        yield* expectCost(views.increment, ({ bytes, commands }) => {
          assert.strictEqual(commands, "evalsha 1, exists 1, hmget 2, hset 2, info 1, pubsub|numsub 1, time 1, xadd 2")
          assert.isAtMost(bytes, 500)
        })
        let key = 0
        yield* expectCost(
          Effect.suspend(() => names.get(key++)),
          ({ bytes, commands }) => {
            assert.strictEqual(commands, "evalsha 1, exists 1, hget 1, hmget 1, info 1, time 1")
            assert.isAtMost(bytes, 450)
          }
        )
        const limiter = yield* RateLimiter.RateLimiter
        const others = [
          ["a job", DJobs.make("mails", { value: Schema.String }).add("text"), 1, 900],
          ["a rate limit", limiter.consume({ key: "user", limit: 100_000, window: "1000000 hours" }), 1, 1400],
          ["a lock around a write", Lock.write("/names/1").withLock(names.set(1, "Ada")), 3, 4800]
        ] as const
        for (const [name, call, calls, maxBytes] of others) {
          yield* expectCost(call, (cost) => {
            assert.strictEqual(cost.calls, calls, name)
            assert.isAtMost(cost.bytes + cost.received, maxBytes, name)
          })
        }
      }).pipe(
        Effect.provide(
          RateLimiter.layer.pipe(
            Layer.provide(WeftRateLimiter.layerStore()),
            Layer.provideMerge(longLeaseStore(RedisBackend.layer({ url: server.url })))
          )
        )
      )
      assert.match(yield* ask(server, "SLOWLOG", "GET", 5), /EVALSHA\r\n\$40\r\n\w+\r\n\$1\r\n6\r\n/)
    })
  )

  /** Commits a batch with the script that counts. */
  const countSteps = Effect.fnUntraced(function* (
    namespace: string,
    requests: ReadonlyArray<CommitRequest>,
    asked?: CacheRequest
  ) {
    const { connection } = yield* connectionTo(shared().url, namespace)
    const empty: Call = { script: counting, write: (to) => writeBatch(to, [], []) }
    const learned = { cache: new ReadCache(), clock: yield* StoreClock.make("") }
    const settings = { storeLabel: "", failoverMillis: 60_000, outageTimeoutMillis: 60_000, ...learned }
    const server = new Server(connection, settings, empty, empty)
    const call: Call = { script: counting, write: (to) => writeBatch(to, requests, []), ...(asked && { asked }) }
    const response = yield* server.call(call, identity, String)
    return { ...response, steps: Number(yield* ask(shared(), "GET", "steps")) }
  })

  it.live("a call that follows no channel costs no more after others' commits, and keeps its cache", () =>
    Effect.gen(function* () {
      const options = fresh()
      const client = yield* open(options)
      const since = yield* client.version
      const alone = yield* countSteps(options.namespace, [], { since, channels: [] })
      for (const key of "abc") yield* client.commit(set(key))
      const afterOthers = yield* countSteps(options.namespace, [], { since, channels: [] })
      assert.strictEqual(afterOthers.steps, alone.steps)
      // The version watermark, and the list of replies, which has only the empty list of sums.
      afterOthers.rest.number()
      afterOthers.rest.array()
      afterOthers.rest.array()
      assert.deepStrictEqual(readCacheUpdate(afterOthers).recent, { from: since, missedUpTo: since + 3, commits: [] })
    })
  )

  /** Batches in which each request scans a range. Each function returns the parts of request `i`. */
  const batches: Record<string, (i: number, base: number) => Partial<CommitRequest>> = {
    "adds of jobs": (i) => ({ writes: [set(`job${i}`), { _tag: "Add", key: "count", delta: 1 }, take("idle")] }),
    "takes from one queue": () => ({ writes: [take("queue", "active")] }),
    "takes from many queues": (i) => ({ writes: [set(`own${i}/`), take(`own${i}/`, "active")] }),
    "takes of what the batch has added": (i) => ({ writes: [set(`own${i}a`), set(`own${i}b`), take("own")] }),
    "checks of ranges": (i, version) => ({
      ranges: [{ start: `lock${i}/a`, end: `lock${i}/z`, version }],
      writes: [set(`lock${i}/b`)]
    }),
    "deletions of ranges": (i) => ({ writes: [{ _tag: "DeleteRange", start: `queue${i}`, end: `queue${i}\0` }] })
  }

  it.live.each(Object.keys(batches))("the work of a batch grows with its length, not with its square: %s", (name) =>
    Effect.gen(function* () {
      const stepsOfEach = Effect.fnUntraced(function* (length: number) {
        const options = fresh()
        const client = yield* open(options)
        const numbers = Array.from({ length }, (_, i) => 1000 + i)
        yield* client.commit(...numbers.map((i) => set(`queue${i}`)))
        const base = yield* client.version
        const requests = numbers.map((i) => client.request(base, [], batches[name]!(i, base)))
        const { steps, version } = yield* countSteps(options.namespace, requests)
        assert.isAbove(version, base + (name.includes("added") ? length / 2 : length - 1))
        return steps / length
      })
      // A heap of 8 times as many keys needs a few more comparisons.
      assert.isBelow(yield* stepsOfEach(400), 2 * (yield* stepsOfEach(50)))
    })
  )

  it.live("the log stores a value only once when a take moves it", () =>
    Effect.gen(function* () {
      const options = fresh()
      const client = yield* open(options)
      yield* client.commit(set("queue1", "x".repeat(10_000)))
      yield* client.commit(take("queue", "active"))
      const last = "return #redis.call('XREVRANGE', KEYS[1], '+', '-', 'COUNT', 1)[1][2][2]"
      assert.closeTo(Number(yield* ask(shared(), "EVAL", last, 1, keysOf(options.namespace)[1]!)), 10_000, 200)
    })
  )
})
