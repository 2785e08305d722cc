/** The librados client that the Ceph stores of a process share: its threads, its reconnections and its shutdown. */
import { readdirSync, readFileSync } from "node:fs"
import { it } from "@effect/vitest"
import { Array, Effect, Exit, Fiber, Layer, Schema, Scope } from "effect"
import { expect, onTestFinished } from "vitest"
import { DCounter, DQueue, Store, Tenants } from "@weft/domain"
import * as CephBackend from "../../src/CephBackend.ts"
import { load } from "../../src/internal/ceph/librados.ts"
import { codes } from "../../src/internal/ceph/radosError.ts"
import { until, untilTrue } from "../services/kit.ts"
import { onCeph } from "../services/onCeph.ts"
import { objects, watcherOf } from "./objects.ts"
import { hang } from "./support.ts"

const visits = DCounter.make("visits")
const inbox = DQueue.make("inbox", { value: Schema.String })

const open = Effect.fnUntraced(function* (options: CephBackend.Options) {
  const scope = yield* Scope.fork(yield* Effect.scope)
  const context = yield* Layer.buildWithScope(Store.layer(CephBackend.layer(options), { reportInterval: 0 }), scope)
  const run = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.provideContext(self, context)
  return { run, close: Scope.close(scope, Exit.void) }
})

const threads = () => readdirSync("/proc/self/task")

/** Waits until this process has this many connections. Each has one thread of this name. */
const untilConnections = (count: number) =>
  untilTrue(
    `${count} connections`,
    () =>
      threads().filter((id) => readFileSync(`/proc/self/task/${id}/comm`, "utf8") === "ms_dispatch\n").length === count
  )

/** Counts the calls of librados that block a thread of libuv's pool, until the test ends. */
const countBlockingCalls = Effect.promise(async () => {
  const lib: Record<string, any> = await load()
  const counts = { now: 0, most: 0, connects: 0 }
  for (const [name, native] of Object.entries(lib)) {
    if (native.async === undefined) continue
    const async = (...args: Array<any>) => {
      const done = args.pop()
      counts.most = Math.max(counts.most, ++counts.now)
      native.async(...args, (...result: Array<unknown>) => {
        counts.now--
        if (name === "connect") counts.connects++
        done(...result)
      })
    }
    lib[name] = Object.assign((...args: Array<unknown>) => native(...args), { async })
    onTestFinished(() => void (lib[name] = native))
  }
  return counts
})

onCeph("the shared librados client", ({ cluster, fresh }) => {
  const ask = (command: Record<string, unknown>) => Effect.promise(() => cluster().ask(command))
  const createPool = (pool: string) => ask({ prefix: "osd pool create", pool, pg_num: 1 })

  it.live("serves 100 tenants with separate data, with at most 1.2 times the threads of one tenant", () =>
    Effect.gen(function* () {
      class Shops extends Tenants.Service<Shops>()("Shops", {
        backend: (name: string) => CephBackend.layer(cluster().options(`shop ${name}`)),
        idleTimeToLive: "1 hour"
      }) {}
      const visit = (i: number) => Effect.provide(Effect.andThen(visits.add(i), visits.get), Shops.get(`${i}`))
      yield* Effect.gen(function* () {
        yield* visit(1)
        const withOne = threads().length
        const others = Array.range(2, 100)
        expect(yield* Effect.forEach(others, visit, { concurrency: "unbounded" })).toEqual(others)
        expect(threads().length).toBeLessThanOrEqual(1.2 * withOne)
      }).pipe(Effect.provide(Shops.layer))
      yield* untilConnections(0)
      expect(yield* (yield* open(cluster().options("shop 57"))).run(visits.get)).toBe(57)
    })
  )

  it.live("is shared only by stores with the same user, key and responseTimeout, and closes with the last", () =>
    Effect.gen(function* () {
      const [first, second] = yield* Effect.all([open(fresh()), open(fresh())], { concurrency: 2 })
      yield* untilConnections(1)
      const longTimeout = yield* open({ ...fresh(), responseTimeout: "1 minute" })
      yield* untilConnections(2)
      const { key } = fresh()
      const wrong = [{ client: "nobody" }, { key: `${key.slice(0, 20)}AAAA${key.slice(24)}` }]
      yield* Effect.forEach(wrong, (login) => Effect.flip(open({ ...fresh(), ...login })), { concurrency: 2 })
      yield* Effect.all([longTimeout.close, first.close])
      yield* second.run(visits.add(1))
      yield* untilConnections(1)
      yield* second.close
      yield* untilConnections(0)
    })
  )

  it.live("closes after its last call, even if that outlasts the last store", () =>
    Effect.gen(function* () {
      const options = { ...fresh(), responseTimeout: "1 minute" } as const
      const raw = yield* objects(options)
      const { resume } = yield* hang(cluster(), "osd.0")
      const write = () => raw.write("o", { create: true, expect: [], put: [] })
      const [inFlight, closed] = [write(), raw.close()]
      expect(yield* Effect.promise(write)).toBe(codes.closed)
      // A store that opens meanwhile must not get the connection that is closing.
      const next = yield* Effect.forkChild(open(options))
      yield* untilConnections(2)
      yield* resume
      expect(yield* Effect.promise(() => Promise.all([inFlight, closed]))).toEqual([0, undefined])
      yield* untilConnections(1)
      yield* (yield* Fiber.join(next)).run(visits.add(1))
    })
  )

  it.live("a stuck pool blocks no other pool, even with more writes in flight than librados allows by default", () =>
    Effect.gen(function* () {
      const responseTimeout = "1 minute"
      const healthy = yield* open({ ...fresh(), responseTimeout })
      yield* createPool("stuck")
      const stores = yield* Effect.replicateEffect(
        Effect.suspend(() => objects({ ...fresh(), pool: "stuck", responseTimeout })),
        20
      )
      const set = (name: string, val: string) => ask({ prefix: "osd pool set", pool: "stuck", var: name, val })
      yield* Effect.all([set("size", "2"), set("min_size", "2")])
      // Makes the client fetch the new OSD map, in which the stuck pool lacks a replica.
      yield* createPool("newer")
      yield* objects({ ...fresh(), pool: "newer", responseTimeout })
      const put = [["x", new Uint8Array(90_000)]] as const
      let ended = 0
      const writes = stores.flatMap((raw) =>
        Array.makeBy(64, () => raw.write("o", { create: true, expect: [], put }).finally(() => ended++))
      )
      yield* healthy.run(visits.add(1))
      expect(ended).toBe(0)
      yield* ask({ prefix: "osd pool delete", pool: "stuck", pool2: "stuck", yes_i_really_really_mean_it: true })
      yield* Effect.promise(() => Promise.all(writes))
    })
  )

  it.live("blocks only one libuv thread in an outage, while stores wait, write, open and close", () =>
    Effect.gen(function* () {
      const options = () => ({ ...fresh(), responseTimeout: "1 second", retries: 1 }) as const
      const stores = yield* Effect.replicateEffect(
        Effect.retry(
          Effect.suspend(() => open(options())),
          { times: 30 }
        ),
        8
      )
      const staying = stores.slice(4)
      const takes = yield* Effect.forEach(stores, ({ run }) => Effect.forkChild(run(inbox.take)))
      // A client of an earlier test may still be closing, in a thread of its own.
      yield* untilConnections(1)
      const counts = yield* countBlockingCalls
      const { resume } = yield* hang(cluster(), "mon.a", "osd.0")
      for (const { run } of stores) yield* Effect.forkChild(run(visits.add(1)))
      const opening = yield* Effect.forkChild(open(options()))
      yield* untilTrue("a failed reconnection", () => counts.connects > 0)
      yield* Effect.forEach(stores.slice(0, 4), ({ close }) => close, { concurrency: 4 })
      expect(yield* Effect.flip(Fiber.join(opening))).toMatchObject({ reason: { _tag: "Unavailable" } })
      expect(counts.most).toBe(1)
      yield* resume
      for (const { run } of staying) yield* Effect.eventually(run(inbox.offer("back")))
      expect(yield* Fiber.joinAll(takes.slice(4))).toEqual(staying.map(() => "back"))
      yield* untilConnections(1)
    })
  )

  it.live("an interrupted open does not wait for the monitors, and leaks no thread or connection", () =>
    Effect.gen(function* () {
      const options = { ...fresh(), responseTimeout: "1 minute" } as const
      const counts = yield* countBlockingCalls
      const { resume } = yield* hang(cluster(), "mon.a")
      for (let i = 0; i < 5; i++) {
        const opening = yield* Effect.forkChild(Effect.scoped(open(options)), { startImmediately: true })
        yield* untilTrue("connecting", () => counts.now > 0)
        yield* Fiber.interrupt(opening)
      }
      expect(counts).toEqual({ now: 1, most: 1, connects: 0 })
      yield* resume
      yield* untilTrue("a connection", () => counts.connects > 0)
      yield* untilConnections(0)
      const raw = yield* objects(options)
      expect(yield* Effect.promise(() => raw.delete("head"))).toBe(codes.notFound)
    })
  )

  it.live("after a blocklisting, one new connection renews the watches of all stores", () =>
    Effect.gen(function* () {
      yield* createPool("second")
      // Calls that time out would also replace the connection.
      const all = [fresh(), fresh(), { ...fresh(), pool: "second" }].map(
        (options) => ({ ...options, responseTimeout: "1 minute" }) as const
      )
      const stores = yield* Effect.forEach(all, open)
      const takes = yield* Effect.forEach(stores, ({ run }) => Effect.forkChild(run(inbox.take)))
      const [addr] = yield* Effect.forEach(all, ({ name, pool }) => watcherOf(cluster(), pool, name))
      yield* ask({ prefix: "osd blocklist", blocklistop: "add", addr })
      const renewed = yield* Effect.forEach(all, ({ name, pool }) => watcherOf(cluster(), pool, name, addr))
      expect(new Set(renewed).size).toBe(1)
      yield* untilConnections(1)
      for (const [i, { run }] of stores.entries()) yield* run(inbox.offer(`${i}`))
      expect(yield* Fiber.joinAll(takes)).toEqual(["0", "1", "2"])
    })
  )

  it.live("a notification reaches only the watcher of its own store, until the watcher closes", () =>
    Effect.gen(function* () {
      const heard: Array<number> = []
      const all = [fresh(), fresh()]
      const [watchers, notifiers] = [yield* Effect.forEach(all, objects), yield* Effect.forEach(all, objects)]
      yield* Effect.promise(async () => {
        for (const [i, raw] of watchers.entries()) {
          await raw.write("o", { create: true, expect: [], put: [] })
          await raw.watch(
            "o",
            () => heard.push(i),
            () => heard.push(-1)
          )
        }
        for (const raw of notifiers) expect(await raw.notify("o")).toBe(1)
        await watchers[0]!.close()
        await until("the end of the watch", async () => (await notifiers[0]!.notify("o")) === 0 || undefined)
      })
      expect(heard).toEqual([0, 1])
    })
  )
})
