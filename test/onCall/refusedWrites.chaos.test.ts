/**
 * If a store refuses writes, `weft problems`, `/healthz` and `/metrics` must report that, although no process can write
 * a report to the store. Reads must still work.
 */
import { spawnSync } from "node:child_process"
import { mkdirSync } from "node:fs"
import { fileURLToPath } from "node:url"
import { it } from "@effect/vitest"
import { Effect, Fiber, Layer, Stream } from "effect"
import { expect } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { Backup, DCounter, Store, Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import * as Postgres from "../../packages/backends/test/postgres/operations/support.ts"
import * as Redis from "../../packages/backends/test/redis/support.ts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { withPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { type RedisServer, startCluster } from "../../packages/backends/test/services/redis.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"
import { serveStoreHere } from "../../packages/server/test/support/serveHere.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"

const visits = DCounter.make("visits")

const problemsOf = (store: string) => Effect.promise(() => runWeft({})("problems", "--store", store))

const expectReported = Effect.fnUntraced(function* (
  address: string,
  cause: string,
  setRefusal: (isOn: boolean) => Effect.Effect<unknown>
) {
  const start = Effect.suspend(() => Layer.build(Store.layer(Backends.layer(address), { reportInterval: 0 })))
  const running = yield* start
  yield* Effect.provide(visits.add(1), running)
  yield* setRefusal(true)
  const untilSecond = Tx.transact(Effect.flatMap(visits.get, (count) => (count < 2 ? Tx.retry : Effect.void)))
  const waiting = yield* Effect.forkScoped(Effect.provide(untilSecond, yield* start))

  const { get, url } = yield* serveStoreHere(address, {})
  yield* until(Effect.map(get("/healthz"), (health) => health.includes(cause)))
  yield* until(Effect.map(get("/metrics"), (text) => /^weft_problems(?=.*"store")(?=.*"error")/m.test(text)))
  expect(yield* get("/readyz")).toContain("true")
  for (const store of [address, url])
    expect(yield* problemsOf(store)).toMatchObject({ exitCode: 3, printed: expect.stringContaining(cause) })
  for (const store of [running, yield* start]) {
    expect(yield* Effect.provide(visits.get, store)).toBe(1)
    yield* Effect.provide(Stream.runDrain(Backup.stream()), store)
  }

  yield* setRefusal(false)
  yield* Effect.provide(visits.add(1), running)
  yield* Fiber.join(waiting)
  for (const store of [address, url]) expect(yield* problemsOf(store)).toMatchObject({ exitCode: 0 })
})

withRedis("a Redis near its maxmemory", () => {
  /** Sets `maxmemory` so that the memory in use is this share of it. */
  const fillTo = Effect.fnUntraced(function* (server: RedisServer, share: number) {
    const used = Number(/^used_memory:(\d+)/m.exec(yield* Redis.ask(server, "INFO", "memory"))![1])
    yield* Redis.ask(server, "CONFIG", "SET", "maxmemory", Math.round(used / share))
  })
  // Compared with this, the memory of connections and scripts is small.
  const addBallast = (server: RedisServer, key: string) => Redis.ask(server, "SETRANGE", key, 60_000_000, "x")
  const warning = (level: string) => expect.stringMatching(`${level} .*uses \\d+ MB of its maxmemory of \\d+ MB`)
  const isFine = { exitCode: 0, printed: expect.not.stringContaining("MB of its maxmemory") }

  it.live("is reported before it refuses writes, also for a user without CONFIG", () =>
    Effect.gen(function* () {
      const server = yield* Redis.serverOf()
      yield* Redis.ask(server, "ACL", "SETUSER", "weft", "on", ">secret", "~*", "&*", "+@all", "-config")
      const address = server.url.replace("//", "//weft:secret@")
      const { get, url } = yield* serveStoreHere(address, {})
      yield* addBallast(server, "ballast")
      expect(yield* problemsOf(url)).toMatchObject(isFine)
      yield* fillTo(server, 0.93)
      for (const store of [address, url])
        expect(yield* problemsOf(store)).toMatchObject({ exitCode: 3, printed: warning("error") })
      expect(yield* get("/metrics")).toMatch(/^weft_problems(?=.*"store")(?=.*"error")/m)
      yield* Effect.provide(visits.add(1), Store.layer(Backends.layer(address)))

      yield* Redis.ask(server, "CONFIG", "SET", "maxmemory-policy", "volatile-lru")
      expect(yield* problemsOf(url)).toMatchObject({ exitCode: 0, printed: warning("warning") })
      yield* fillTo(server, 0.8)
      expect(yield* problemsOf(url)).toMatchObject(isFine)

      // No store works without INFO, so the command says what is missing.
      yield* Redis.ask(server, "ACL", "SETUSER", "weft", "-info")
      expect(yield* problemsOf(address)).toMatchObject({ exitCode: 1, errors: expect.stringContaining("needs +info") })
    })
  )

  it.live("is reported in a cluster only if it is the node that has the store", () =>
    Effect.gen(function* () {
      const cluster = yield* Effect.acquireRelease(
        Effect.promise(() => startCluster(2)),
        (started) => Effect.promise(() => started.remove())
      )
      yield* Effect.provide(visits.add(1), Store.layer(Backends.layer(cluster.url)))
      for (const node of cluster.nodes) {
        const hasStore = (yield* Redis.ask(node, "DBSIZE")) !== "0"
        const keys = ["a", "b"]
        const owners = yield* Effect.promise(() => Promise.all(keys.map((key) => cluster.ownerOf(key))))
        yield* addBallast(node, keys[owners.findIndex((owner) => owner.node === node)]!)
        yield* fillTo(node, 0.93)
        expect(yield* problemsOf(cluster.url)).toMatchObject(hasStore ? { printed: warning("error") } : isFine)
        yield* Redis.ask(node, "CONFIG", "SET", "maxmemory", 0)
      }
    })
  )
})

withRedis("a Redis that refuses writes", () => {
  it.live("is reported if it is out of memory", () =>
    Effect.flatMap(Redis.serverOf(), (server) =>
      expectReported(server.url, "out of memory", (isOn) =>
        Redis.ask(server, "CONFIG", "SET", "maxmemory", Number(isOn))
      )
    )
  )

  it.live("is reported if it can't write to its disk", () =>
    Effect.gen(function* () {
      const server = yield* Redis.serverOf()
      // A folder at the snapshot's path makes the save fail. Redis then refuses writes, but only while `save` is set.
      mkdirSync(`${server.directory}/dump.rdb`)
      yield* Redis.ask(server, "BGSAVE")
      yield* until(Effect.map(Redis.ask(server, "INFO"), (info) => info.includes("rdb_last_bgsave_status:err")))
      yield* expectReported(server.url, "MISCONF", (isOn) =>
        Redis.ask(server, "CONFIG", "SET", "save", isOn ? "3600 1" : "")
      )
    })
  )
})

withPostgres("a PostgreSQL that refuses writes", () => {
  const setReadOnly = (server: Parameters<typeof Postgres.ask>[0], isOn: boolean) =>
    Effect.all([
      Postgres.ask(server, `alter system set default_transaction_read_only = ${isOn}`),
      Postgres.ask(server, "select pg_reload_conf()"),
      Postgres.untilRow(server, `select where current_setting('transaction_read_only')::boolean = ${isOn}`)
    ])

  it.live("is reported if it has turned read-only", () =>
    Effect.flatMap(Postgres.startServer(), (server) =>
      expectReported(`${server.url}?outageTimeout=500ms`, "is read-only", (isOn) => setReadOnly(server, isOn))
    )
  )

  it.live("gets no retries of commits after the first failure, so that no read waits behind them", () =>
    Effect.gen(function* () {
      const server = yield* Postgres.startServer()
      const store = yield* Layer.build(Store.layer(Backends.layer(server.url), { reportInterval: 0 }))
      const add = Effect.provide(visits.add(1), store)
      yield* add
      yield* setReadOnly(server, true)
      yield* until(Effect.isFailure(add))
      // Each refused attempt costs a connection. Retries for five seconds would open more than ten.
      const opened = Effect.map(Postgres.ask(server, "select sum(sessions) as n from pg_stat_database"), ([row]) =>
        Number(row!["n"])
      )
      const [before, commits] = [yield* opened, 5]
      yield* Effect.replicateEffect(Effect.flip(add), commits)
      expect((yield* opened) - before).toBeLessThan(5 * commits)
    })
  )
})

const onSmallDisk = (folder: string, script: string, megabytes = 1) =>
  spawnSync("unshare", [
    "--mount",
    "--map-root-user",
    "sh",
    "-c",
    `mount -t tmpfs -o size=${megabytes}m none ${folder} && ${script}`
  ])

describeUnless(
  onSmallDisk("/tmp", "true").status === 0 ? undefined : "this user may not mount a file system",
  "a file",
  () => {
    it.live.each(["file:PATH", "raft:?id=a&path=PATH"])("%s is reported if its disk is nearly full", (url) =>
      Effect.map(directory, (here) => {
        const program = fileURLToPath(new URL("nearlyFull.ts", import.meta.url))
        const script = `'${process.execPath}' '${program}' '${url.replace("PATH", `${here}/store`)}' ${here}/pad`
        const { stderr, stdout } = onSmallDisk(here, script, 100)
        expect(String(stdout), String(stderr)).toMatch(/^weft_problems(?=.*"store")(?=.*"error")[^]*MB free/)
      })
    )

    it.live("is reported if its disk is too full to open it", () =>
      Effect.map(directory, (here) => {
        const program = fileURLToPath(new URL("../../packages/server/src/weft.ts", import.meta.url))
        const weft = (line: string) => `'${process.execPath}' '${program}' ${line} --store file:${here}/store`
        const script = `${weft("set notes a b --create")}; cat /dev/zero > ${here}/pad; ${weft("problems")}`
        const { status, stdout } = onSmallDisk(here, script)
        expect([status, String(stdout)]).toEqual([3, expect.stringContaining("the disk is full")])
      })
    )
  }
)
