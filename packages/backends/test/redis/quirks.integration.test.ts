/**
 * Quirks of Redis that would break a naive store. Each test provokes one on a real server, and checks that the Redis
 * store keeps its guarantees.
 */
import { createClient } from "redis"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import type { CommitId } from "@weft/domain/core/commits/Commit"
import { keysOf } from "../../src/internal/redis/keys.ts"
import { until } from "../services/kit.ts"
import { onRedis } from "../services/onRedis.ts"
import type { RedisServer } from "../services/redis.ts"
import { textOf, value } from "../file/support.ts"
import { addressOf, ask, Client, follow, assertLossDetectedAt, nextChange, open, refusal, serverOf } from "./support.ts"

const runId = (server: RedisServer) =>
  Effect.map(ask(server, "INFO", "server"), (info) => /run_id:(\w+)/.exec(info)![1])

onRedis("quirks of Redis", ({ fresh, server: shared }) => {
  it.live("the store begins a new epoch if a primary loses commits, although its run_id is the same", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const a = yield* serverOf()
        const b = yield* serverOf()
        const client = yield* open({ url: a.url, failoverTimeout: 1000 })
        yield* client.set("kept", "1")
        yield* follow(b, a)
        yield* ask(b, "REPLICAOF", "NO", "ONE")
        yield* client.set("a", "lost")
        const lost = yield* client.version
        const before = yield* runId(a)
        yield* follow(a, b)
        yield* ask(a, "REPLICAOF", "NO", "ONE")
        assert.strictEqual(yield* runId(a), before, "run_id does not show the loss")
        yield* assertLossDetectedAt(client, { url: a.url }, "a", lost)
        assert.strictEqual(yield* client.get("kept"), "1")
      })
    )
  )

  it.live("a paused server runs buffered commands when it resumes, but a commit past its deadline has no effect", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const one = yield* serverOf()
        const options = { url: one.url, failoverTimeout: 1000, responseTimeout: 500 }
        // A busy machine can exceed these limits without a pause.
        const retrying = <A, E, R>(call: Effect.Effect<A, E, R>) => Effect.retry(call, { times: 20 })
        const client = yield* retrying(open({ ...options, outageTimeout: 1500 }))
        yield* retrying(client.set("a", "before"))
        const raw = yield* Effect.promise(() => createClient({ url: one.url }).connect())
        const base = yield* retrying(client.version)
        yield* Effect.promise(() => one.pause())
        const byHand = raw.set("raw", "done")
        // The client's own time limit covers only the wait to be sent.
        const withShortTimeout = raw.withCommandOptions({ timeout: 100 }).get("raw")
        const request = client.request(base, [{ _tag: "Set", key: "a", value: value("late") }])
        const error = yield* Effect.flip(client.store.commit([request]))
        assert.strictEqual(error.reason._tag, "CommitUnknown")
        const firstSettled = Promise.race([byHand, withShortTimeout, Promise.resolve("neither")])
        assert.strictEqual(yield* Effect.promise(() => firstSettled), "neither", "the client still waits")
        one.resume()
        assert.strictEqual(yield* Effect.promise(() => byHand), "OK", "a plain command is acknowledged")
        yield* Effect.promise(() => withShortTimeout)
        raw.destroy()
        assert.strictEqual(yield* retrying(client.get("a")), "before")
        assert.strictEqual((yield* retrying(client.store.outcome(request.id!)))._tag, "Rejected")
        yield* retrying(client.set("a", "after"))
      })
    )
  )

  it.live("versions of 1e14 and more, which Lua writes as 1e+14, stay exact", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const client = yield* open(fresh())
        assert.strictEqual(yield* ask(shared(), "EVAL", "return tostring(100000000000001)", 0), "1e+14")
        for (let i = 0; i < 13; i++) {
          yield* ask(shared(), "DEBUG", "CHANGE-REPL-ID")
          yield* client.set("a", `${i}`)
        }
        const version = yield* client.version
        assert.isAbove(version, 1e14)
        yield* client.set("a", "x")
        yield* client.set("b", "y")
        const change = yield* nextChange(client, version)
        assert.strictEqual(change._tag === "Commit" && change.version, version + 1)
        assert.strictEqual(yield* client.version, version + 2)
      })
    )
  )

  it.live("the scripts are sent again after SCRIPT FLUSH", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const client = yield* open(fresh())
        yield* client.set("a", "1")
        yield* ask(shared(), "SCRIPT", "FLUSH")
        yield* client.set("a", "2")
        yield* ask(shared(), "SCRIPT", "FLUSH")
        assert.strictEqual(yield* client.get("a"), "2")
      })
    )
  )

  it.live("a server older than 7.0 is refused, because the errors in its scripts have no codes", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const one = yield* serverOf()
        const older = (reply: Buffer) =>
          Buffer.from(reply.toString("latin1").replace(/redis_version:\d\.\d/, "redis_version:6.2"), "latin1")
        const url = yield* addressOf(() => one, older)
        const refused = yield* Effect.flip(open({ url }))
        assert.match(refused.message, /^Denied: .* is Redis 6\.2\.\d+.*Nothing was opened\. Use Redis 7\.0/s)
      })
    )
  )

  it.live("no version is reused after FLUSHALL, even if only new processes call the server", () =>
    Effect.gen(function* () {
      const one = yield* serverOf()
      const runNewProcess = Effect.gen(function* () {
        yield* Effect.andThen(Effect.sleep(2), ask(one, "FLUSHALL"))
        const client = yield* open({ url: one.url })
        return yield* Effect.forEach(["1", "2"], (text) => Effect.andThen(client.set("a", text), client.version))
      }).pipe(Effect.scoped)
      assert.strictEqual(new Set([...(yield* runNewProcess), ...(yield* runNewProcess)]).size, 4)
    }).pipe(Effect.scoped)
  )

  it.live("after FLUSHALL, versions continue to rise, and change streams get a Gap", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const one = yield* serverOf()
        const client = yield* open({ url: one.url })
        for (let i = 0; i < 3; i++) yield* client.set("a", `${i}`)
        const before = yield* client.version
        yield* ask(one, "FLUSHALL")
        assert.isUndefined(yield* client.get("a"))
        const after = yield* client.version
        assert.isAbove(after, before)
        assert.deepStrictEqual(yield* nextChange(client, before), {
          _tag: "Gap",
          from: before,
          to: after,
          reason: "epoch"
        })
      })
    )
  )

  it.live("at maxmemory a commit fails without writing, deletions succeed, and then writes work again", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const one = yield* serverOf()
        const client = yield* open({ url: one.url, recentBytes: 100_000 })
        const large = "x".repeat(300_000)
        for (let i = 0; i < 10; i++) yield* client.set(`large${i}`, large)
        const used = Number(/used_memory:(\d+)/.exec(yield* ask(one, "INFO", "memory"))![1])
        yield* ask(one, "CONFIG", "SET", "maxmemory", used - 1_000_000)
        const before = yield* client.version
        const error = yield* Effect.flip(client.set("more", "1"))
        assert.match(error.message, /^Unavailable: .*out of memory.*Nothing was written/s)
        assert.strictEqual(yield* client.version, before)
        for (let i = 0; i < 10; i++) yield* client.commit({ _tag: "Delete", key: `large${i}` })
        yield* client.set("more", "2")
        assert.strictEqual(yield* client.get("more"), "2")
      })
    )
  )

  it.live("a server that may evict keys is refused, and a missing Redis key is reported as Corrupt", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const one = yield* serverOf()
        const client = yield* open({ url: one.url })
        yield* client.set("a", "1")
        yield* ask(one, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        const refused = yield* Effect.flip(open({ url: one.url }))
        assert.match(refused.message, /^Denied: .*maxmemory-policy is allkeys-lru.*Set maxmemory-policy to noeviction/s)
        yield* ask(one, "DEL", keysOf("default")[5]!)
        for (const call of [Effect.asVoid(client.get("a")), Effect.asVoid(client.set("a", "2"))]) {
          assert.match((yield* Effect.flip(call)).message, /^Corrupt: .*5 of 6 keys are left/s)
        }
      })
    )
  )

  it.live("a store of another format is refused, and stays as it is", () =>
    Effect.gen(function* () {
      const one = yield* serverOf()
      yield* (yield* open({ url: one.url })).set("a", "1")
      const setFormat = (format: number) =>
        ask(
          one,
          "EVAL",
          `redis.call('HSET', KEYS[1], '', string.char(${format}) .. redis.call('HGET', KEYS[1], ''):sub(2))`,
          1,
          keysOf("default")[0]!
        )
      yield* setFormat(99)
      assert.match((yield* Effect.flip(open({ url: one.url }))).message, /^InvalidInput: .*has format 99/s)
      yield* setFormat(1)
      assert.strictEqual(yield* (yield* open({ url: one.url })).get("a"), "1")
    })
  )

  it.live("a commit is retried after NOREPLICAS or BUSY", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const one = yield* serverOf({ "busy-reply-threshold": 10 })
        const client = yield* open({ url: one.url })
        yield* client.set("a", "1")
        yield* ask(one, "CONFIG", "SET", "min-replicas-to-write", 1)
        assert.include(yield* refusal(one, "SET", "raw", "1"), "NOREPLICAS")
        const waiting = yield* Effect.forkChild(client.set("a", "2"))
        yield* Effect.sleep(200)
        yield* ask(one, "CONFIG", "SET", "min-replicas-to-write", 0)
        assert.strictEqual((yield* Fiber.join(waiting))._tag, "Committed")
        const endless = yield* Effect.forkChild(refusal(one, "EVAL", "while true do end", 0))
        yield* Effect.promise(() =>
          until("a busy server", async () => (await one.ask("GET", "raw").catch(String)).includes("BUSY") || undefined)
        )
        const third = yield* Effect.forkChild(client.set("a", "3"))
        yield* Effect.sleep(100)
        yield* ask(one, "SCRIPT", "KILL")
        assert.strictEqual((yield* Fiber.join(third))._tag, "Committed")
        yield* Fiber.join(endless)
        assert.strictEqual(yield* client.get("a"), "3")
      })
    )
  )

  it.live("beyond limits.clients, the outcomes of the least recently used client are evicted", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const { store } = yield* open({ ...fresh(), limits: { clients: 2 } })
        const [first, second, third] = [new Client(store), new Client(store), new Client(store)]
        const ids: Array<CommitId> = []
        for (const client of [first, second, first, third]) {
          const request = client.request(yield* client.version, [{ _tag: "Set", key: "a", value: value("1") }])
          yield* store.commit([request])
          ids.push(request.id!)
        }
        const outcomes = yield* Effect.forEach(ids, (id) => store.outcome(id))
        assert.deepStrictEqual(
          outcomes.map(({ _tag }) => _tag),
          ["Committed", "Forgotten", "Committed", "Committed"]
        )
      })
    )
  )

  it.live("a read returns the cells after an absent one, although a nil ends a list in Lua", () =>
    Effect.scoped(
      Effect.gen(function* () {
        assert.strictEqual(yield* ask(shared(), "EVAL", "return {1, nil, 3}", 0), "*1\r\n:1\r\n")
        const client = yield* open(fresh())
        yield* client.set("a", "1")
        yield* client.set("c", "3")
        const { cells } = yield* client.store.read({ keys: ["a", "b", "c"], ranges: [] })
        assert.deepStrictEqual(
          cells.map((cell) => textOf(cell?.value)),
          ["1", undefined, "3"]
        )
      })
    )
  )

  it.live("a commit of 20,000 writes succeeds, although the client and Lua limit their arguments", () =>
    Effect.scoped(
      Effect.gen(function* () {
        assert.match(yield* refusal(shared(), "EVAL", "return #{unpack({}, 1, 8000)}", 0), /too many results to unpack/)
        const raw = yield* Effect.promise(() => createClient({ url: shared().url }).connect())
        const many = Array.from({ length: 130_000 }, () => "1")
        const error = yield* Effect.promise(() => raw.eval("return #ARGV", { arguments: many }).then(String, String))
        raw.destroy()
        assert.match(error, /RangeError/)
        const client = yield* open(fresh())
        const writes = Array.from({ length: 20_000 }, (_, i) => ({
          _tag: "Set" as const,
          key: `k${i}`,
          value: value("1")
        }))
        assert.strictEqual((yield* client.commit(...writes))._tag, "Committed")
        assert.strictEqual(yield* client.get("k19999"), "1")
      })
    )
  )
})
