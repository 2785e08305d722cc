/**
 * Pitfalls of the npm Redis client and of blocking reads. Most titles name the pitfall, and after the colon how the
 * store avoids it.
 */
import { execFile } from "node:child_process"
import { promisify } from "node:util"
import { createClient, SocketTimeoutError } from "redis"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Stream } from "effect"
import { keysOf } from "../../src/internal/redis/keys.ts"
import { until } from "../services/kit.ts"
import { onRedis } from "../services/onRedis.ts"
import type { RedisServer } from "../services/redis.ts"
import { value } from "../file/support.ts"
import { ask, nextChange, open, serverOf } from "./support.ts"

const rawClient = (url: string) =>
  Effect.acquireRelease(
    Effect.promise(() =>
      createClient({ url })
        .on("error", () => {})
        .connect()
    ),
    (client) => Effect.sync(() => client.destroy())
  )

const subscribed = (server: RedisServer) =>
  Effect.promise(() =>
    until("a subscriber", async () =>
      (await server.ask("INFO", "stats")).includes("pubsub_channels:2") ? true : undefined
    )
  )

/** Waits until this many connections are blocked. */
const blocked = (server: RedisServer, count: number) =>
  Effect.promise(() =>
    until("a blocked reader", async () =>
      (await server.ask("INFO", "clients")).includes(`blocked_clients:${count}`) ? true : undefined
    )
  )

onRedis("pitfalls of the client", ({ fresh, server: shared }) => {
  it.live("a blocking read stalls its connection: the store's change reader uses a separate connection", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const one = yield* serverOf()
        const raw = yield* rawClient(one.url)
        const order: Array<string> = []
        const reader = raw
          .sendCommand(["XREAD", "BLOCK", "300", "STREAMS", "none", "$"])
          .then(() => order.push("reader"))
        yield* Effect.promise(() => Promise.all([reader, raw.get("a").then(() => order.push("get"))]))
        assert.deepStrictEqual(order, ["reader", "get"])
        // Without pub/sub access, the change reader uses a blocking read.
        yield* ask(one, "ACL", "SETUSER", "default", "resetchannels")
        const client = yield* open({ url: one.url })
        yield* client.set("a", "1")
        const next = yield* Effect.forkChild(nextChange(client, yield* client.version))
        yield* blocked(one, 1)
        // Behind the change reader, each would wait for up to a second.
        for (let i = 0; i < 200; i++) yield* client.get("a")
        yield* client.set("a", "2")
        assert.strictEqual((yield* Fiber.join(next))._tag, "Commit")
      })
    )
  )

  it.live(
    "a lost connection crashes a process without an error listener: the store and its change readers continue",
    () =>
      Effect.scoped(
        Effect.gen(function* () {
          const one = yield* serverOf()
          const client = yield* open({ url: one.url })
          yield* client.set("a", "1")
          const next = yield* Effect.forkChild(nextChange(client, yield* client.version))
          const script = `import { createClient } from "redis"
          const client = await createClient({ url: "${one.url}" }).connect()
          await client.blPop("none", 0)`
          const process = promisify(execFile)(globalThis.process.execPath, ["--input-type=module", "-e", script])
          const ended = process.then(() => "ended", String)
          yield* blocked(one, 1)
          yield* subscribed(one)
          yield* ask(one, "CLIENT", "KILL", "TYPE", "normal")
          yield* ask(one, "CLIENT", "KILL", "TYPE", "pubsub")
          assert.include(yield* Effect.promise(() => ended), "Socket closed unexpectedly")
          yield* client.set("a", "2")
          assert.strictEqual((yield* Fiber.join(next))._tag, "Commit")
        })
      )
  )

  it.live("a store waits to connect while its server refuses clients because it has too many", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const one = yield* serverOf({ maxclients: 1 })
        const second = yield* Effect.scoped(
          Effect.gen(function* () {
            yield* open({ url: one.url })
            // With other settings, it needs a connection of its own.
            const second = yield* Effect.forkDetach(Effect.scoped(open({ url: one.url, responseTimeout: 4000 })))
            yield* Effect.sleep(500)
            return second
          })
        )
        yield* Fiber.join(second)
      })
    )
  )

  it.live("an ACL may allow scripts but forbid a command in them: opening fails with Denied", () =>
    Effect.scoped(
      Effect.gen(function* () {
        yield* ask(shared(), "ACL", "SETUSER", "partly", "on", ">secret", "~*", "+@all", "-time")
        const { namespace, url } = fresh()
        const error = yield* Effect.flip(open({ url: url.replace("//", "//partly:secret@"), namespace }))
        assert.match(error.message, /^Denied: .* refuses this user/)
      })
    )
  )

  it.live("socketTimeout closes an idle client permanently: an idle store stays open", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const raw = createClient({ url: shared().url, socket: { socketTimeout: 100 } }).on("error", () => {})
        // On a busy machine, the time limit may already end the handshake.
        yield* Effect.promise(() => raw.connect().catch((error) => assert.instanceOf(error, SocketTimeoutError)))
        const client = yield* open({ ...fresh(), responseTimeout: 300 })
        yield* Effect.promise(() => until("a closed client", async () => (raw.isOpen ? undefined : true)))
        yield* Effect.sleep(700)
        yield* client.set("a", "1")
        assert.strictEqual(yield* client.get("a"), "1")
      })
    )
  )

  it.live("the client keeps only the last of duplicate stream fields: a change still has all its keys", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const raw = yield* rawClient(shared().url)
        yield* ask(shared(), "XADD", "raw", "*", "a", "1", "a", "2")
        const entries = yield* Effect.promise(() => raw.xRange("raw", "-", "+"))
        assert.deepStrictEqual({ ...entries![0]!.message }, { a: "2" })
        const client = yield* open(fresh())
        const base = yield* client.version
        const keys = ["10", "9", "a", "\xfe", "\xff"]
        yield* client.commit(...keys.map((key) => ({ _tag: "Set" as const, key, value: value("1") })))
        const change = yield* nextChange(client, base)
        assert.deepStrictEqual(change._tag === "Commit" && change.changes.map(({ key }) => key), keys)
      })
    )
  )

  it.live("a large reply overflows the server's output buffer: the change reader reads in small pages", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const one = yield* serverOf({ "client-output-buffer-limit": "normal 6mb 0 0" })
        const client = yield* open({ url: one.url })
        const base = yield* client.version
        const large = "x".repeat(1_000_000)
        for (let i = 0; i < 12; i++) yield* client.set(`large${i}`, large)
        const raw = yield* rawClient(one.url)
        const all = raw.sendCommand(["XRANGE", keysOf("default")[1]!, "-", "+"]).then(() => "all of it", String)
        assert.include(yield* Effect.promise(() => all), "Socket closed unexpectedly")
        const changes = yield* Stream.runCollect(Stream.take(client.store.changes({ from: base, values: true }), 12))
        assert.strictEqual(changes.filter(({ _tag }) => _tag === "Commit").length, 12)
      })
    )
  )

  it.live("XREAD beyond the end of a reset stream returns nothing: a change reader checks, and reports a Gap", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const one = yield* serverOf()
        const client = yield* open({ url: one.url })
        yield* client.store.raiseEpoch!(0)
        yield* client.set("a", "old")
        const from = yield* client.version
        const next = yield* Effect.forkChild(nextChange(client, from))
        yield* subscribed(one)
        yield* ask(one, "FLUSHALL")
        const newcomer = yield* open({ url: one.url })
        yield* newcomer.set("a", "new")
        assert.strictEqual(
          yield* ask(one, "XREAD", "BLOCK", 100, "STREAMS", keysOf("default")[1]!, `${from}-1`),
          "*-1\r\n"
        )
        const change = yield* Fiber.join(next)
        assert.strictEqual(change._tag === "Gap" && change.reason, "epoch")
      })
    )
  )
})
