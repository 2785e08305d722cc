/**
 * A Redis server dies, hangs, or comes back without its last commits, under load. No commit may count twice, and a loss
 * must begin a new epoch. `underTrouble` runs workers that transfer money during a fault, and checks their ledger.
 */
import * as fs from "node:fs"
import * as path from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import * as Version from "@weft/domain/core/commits/Version"
import { isFullScale } from "@weft/domain/testing/scale"
import { until } from "../services/kit.ts"
import { withRedis } from "../services/onRedis.ts"
import { type RedisServer, repairLog } from "../services/redis.ts"
import { assertLossDetectedAt, open, serverOf } from "./support.ts"
import { underTrouble } from "./transfers.ts"

const durable = { appendonly: "yes", appendfsync: "always" }

/** Cuts bytes off the end of the newest part of a server's AOF (append-only file), as a crash of its machine does. */
const truncateAof = (server: RedisServer, bytes: number): void => {
  const directory = path.join(server.directory, "appendonlydir")
  const parts = fs.readdirSync(directory).filter((name) => name.endsWith(".incr.aof"))
  const newest = path.join(directory, parts.sort((a, b) => Number(a.split(".")[2]) - Number(b.split(".")[2])).at(-1)!)
  fs.truncateSync(newest, fs.statSync(newest).size - bytes)
}

const register = (): void => {
  const kills = isFullScale ? 20 : 2
  it.live(
    `killed and started again ${kills} times under 16 workers: every acknowledged commit is there, once`,
    () =>
      Effect.gen(function* () {
        const server = yield* serverOf(durable, false)
        const kill = Effect.promise(async () => {
          for (let i = 0; i < kills; i++) {
            await server.stop()
            repairLog(server)
            await server.start()
            await sleep(isFullScale ? 1500 : 500)
          }
        })
        const redis = { url: server.url, responseTimeout: 1000, failoverTimeout: 4000 }
        const { refused, unknown } = yield* underTrouble({ redis }, () => kill)
        assert.deepStrictEqual({ refused, unknown }, { refused: 0, unknown: 0 }, "the workers notice nothing")
      }).pipe(Effect.scoped),
    600_000
  )

  const pauses = isFullScale ? 5 : 1
  it.live(
    `paused ${pauses} times for longer than all timeouts under 16 workers: outcomes are resolved, each counted once`,
    () =>
      Effect.gen(function* () {
        const server = yield* serverOf()
        const stop = Effect.promise(async () => {
          for (let i = 0; i < pauses; i++) {
            await server.pause()
            await sleep(isFullScale ? 4000 : 2500)
            server.resume()
            await sleep(isFullScale ? 3000 : 500)
          }
        })
        const redis = { url: server.url, responseTimeout: 300, outageTimeout: 600, failoverTimeout: 1000 }
        const { refused, unknown } = yield* underTrouble({ redis, store: { commitGracePeriod: 500 } }, () => stop)
        assert.isAbove(refused + unknown, 0, "no worker was left without a response")
      }).pipe(Effect.scoped),
    600_000
  )

  const cuts = isFullScale ? 5 : 1
  it.live(
    `the AOF's tail is lost ${cuts} times under 16 workers (everysec): a new epoch, and no partial transfer`,
    () =>
      Effect.gen(function* () {
        const server = yield* serverOf({ appendonly: "yes", appendfsync: "everysec" }, false)
        const client = yield* open({ url: server.url })
        const cut = Effect.gen(function* () {
          for (let i = 0; i < cuts; i++) {
            yield* client.set("a", `${i}`)
            const lost = yield* client.version
            yield* Effect.promise(async () => {
              await server.stop()
              truncateAof(server, 5000)
              repairLog(server)
              await server.start()
            })
            yield* Effect.scoped(assertLossDetectedAt(client, { url: server.url }, "a", lost))
          }
        })
        // The commits that were cut from the file exist nowhere else. Weft can only report their loss.
        yield* underTrouble({ redis: { url: server.url, responseTimeout: 1000 }, mayLose: Infinity }, () => cut)
      }).pipe(Effect.scoped),
    600_000
  )

  it.live("a torn AOF: the store continues in a new epoch, and is durable only after the AOF is rewritten", () =>
    Effect.gen(function* () {
      const server = yield* serverOf(durable, false)
      const before = yield* Effect.scoped(
        Effect.gen(function* () {
          const client = yield* open({ url: server.url })
          yield* client.set("kept", "1")
          yield* client.set("torn", "1")
          return yield* client.version
        })
      )
      yield* Effect.promise(async () => {
        await server.stop()
        truncateAof(server, 20)
        await server.start()
      })
      yield* Effect.scoped(
        Effect.gen(function* () {
          const client = yield* open({ url: server.url })
          assert.strictEqual(yield* client.get("kept"), "1")
          assert.isUndefined(yield* client.get("torn"))
          assert.isAbove(Version.epochOf(yield* client.version), Version.epochOf(before))
          const { capabilities } = client.store
          yield* Effect.promise(() =>
            until("durable", async () => (capabilities.durability === "disk" ? true : undefined))
          )
          yield* client.set("later", "1")
        })
      )
      yield* Effect.promise(async () => {
        await server.stop()
        await server.start()
      })
      yield* Effect.scoped(
        Effect.gen(function* () {
          const client = yield* open({ url: server.url })
          assert.strictEqual(yield* client.get("later"), "1", "a commit after the repair outlives the next start")
        })
      )
    }).pipe(Effect.scoped)
  )
}

// Each test has a server of its own, and waits most of the time.
withRedis("a Redis server in trouble", register, { concurrent: true })
