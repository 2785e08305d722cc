/** If a part of a Ceph cluster hangs, the calls that need it fail after their retries, and all others continue. */
import { readdirSync, readFileSync, readlinkSync } from "node:fs"
import { it } from "@effect/vitest"
import { Array, Effect, Fiber, Result } from "effect"
import { expect, onTestFinished } from "vitest"
import * as CephBackend from "../../src/CephBackend.ts"
import type { CephStore } from "../../src/internal/ceph/CephStore.ts"
import { type Cluster, locking } from "../../src/internal/ceph/Cluster.ts"
import { HeadObject } from "../../src/internal/ceph/Head.ts"
import { load } from "../../src/internal/ceph/librados.ts"
import { codes } from "../../src/internal/ceph/radosError.ts"
import { MayCreate } from "../../src/internal/shared/creation.ts"
import { Client } from "../redis/support.ts"
import type { CephCluster } from "../services/ceph.ts"
import { untilTrue } from "../services/kit.ts"
import { onCeph } from "../services/onCeph.ts"
import { objects } from "./objects.ts"
import { awaitFlush, clientOf, hang, openScoped, readOf, setWrites } from "./support.ts"

const open = (options: CephBackend.Options) => Effect.map(CephBackend.make(options), (store) => new Client(store))

const failFast = { responseTimeout: "1 second", retries: 1 } as const

/** With `failFast`, a busy machine needs several tries. */
const patiently = Effect.retry({ times: 30 })

const timeout = { reason: { _tag: "Unavailable" }, message: expect.stringMatching(/did not respond .* in time/) }
const otherStore = { reason: { _tag: "Denied", code: "OtherStore" } }

onCeph(
  "a partial outage of Ceph",
  ({ cluster, fresh }) => {
    const osdOf = ({ name, pool }: CephBackend.Options, object: string) =>
      Effect.promise(async () => {
        const map = await cluster().ask({ prefix: "osd map", pool, object, nspace: `weft/${name}` })
        return `osd.${JSON.parse(map).acting_primary}`
      })

    /** Creates a store whose shard has the keys "a" and "b", and is on another osd than its head object. */
    const dividedStore = Effect.gen(function* () {
      // The osds stay members of the cluster while they hang, so each test finds both.
      yield* Effect.promise(() => cluster().ask({ prefix: "osd set", key: "nodown" }))
      const options = fresh()
      const store = yield* openScoped({ ...options, flushRows: 1 })
      for (const key of "ab") yield* Effect.andThen(clientOf(store).set(key, "old"), awaitFlush(store))
      const shard = store.localState.head.shards[0]!.object
      const osd = yield* osdOf(options, shard)
      return { options, osd, shard, isDivided: osd !== (yield* osdOf(options, HeadObject.object)) }
    }).pipe(Effect.scoped, Effect.repeat({ until: ({ isDivided }) => isDivided }))

    it.live("a read and a commit that need a hung shard fail, and later commits continue", () =>
      Effect.gen(function* () {
        const { options, osd } = yield* dividedStore
        const client = yield* patiently(open({ ...options, ...failFast }))
        yield* patiently(client.get("b"))
        const { resume } = yield* hang(cluster(), osd)
        const errors = yield* Effect.all([Effect.flip(client.get("a")), Effect.flip(client.set("a", "refused"))], {
          concurrency: 2
        })
        expect(errors).toMatchObject([timeout, timeout])
        expect((yield* patiently(client.set("b", "new")))._tag).toBe("Committed")
        yield* resume
        expect(yield* patiently(client.get("a"))).toBe("old")
        expect(yield* (yield* open(options)).get("b")).toBe("new")
      })
    )

    it.live("many reads of a hung shard hold up no call to the head object", () =>
      Effect.gen(function* () {
        const { options, osd, shard } = yield* dividedStore
        const store = yield* openScoped({ ...options, responseTimeout: "10 minutes" })
        yield* Effect.promise(() => readOf(store, { keys: ["b"], ranges: [] }))
        const { resume } = yield* hang(cluster(), osd)
        let ended = 0
        const read = () => store.cluster.read(shard, [{ names: ["a"] }], locking.wait).finally(() => ended++)
        const reads = Array.makeBy(200, read)
        expect((yield* clientOf(store).set("b", "new"))._tag).toBe("Committed")
        expect(ended).toBe(0)
        yield* resume
        expect(yield* Effect.promise(() => Promise.all(reads))).not.toContainEqual(expect.any(Number))
      })
    )

    it.live("calls that queue for a hung object don't each wait for a timeout of their own", () =>
      Effect.gen(function* () {
        const { options, osd, shard } = yield* dividedStore
        const raw = yield* objects({ ...options, ...failFast })
        let sent = 0
        const send = raw["send"].bind(raw)
        raw["send"] = (start) => {
          sent++
          return send(start)
        }
        yield* hang(cluster(), osd)
        const reads = Array.makeBy(640, () => raw.read(shard, [{ names: ["a"] }], locking.wait))
        expect(new Set(yield* Effect.promise(() => Promise.all(reads)))).toEqual(new Set([codes.timedOut]))
        expect(sent).toBeGreaterThanOrEqual(64)
        expect(sent).toBeLessThanOrEqual(128)
      })
    )
  },
  { osds: 2 }
)

/** Lets some writes to the head object time out, as if a replica hung: its primary osd still responds to reads. */
const loseHeadWrites = (cluster: Cluster, isLost = () => true) => {
  const write = cluster.write.bind(cluster)
  const lost = { count: 0 }
  cluster.write = async (object, operation) => {
    if (object !== HeadObject.object || !isLost()) return write(object, operation)
    lost.count++
    return codes.timedOut
  }
  return lost
}

const failureOf = (call: () => Promise<unknown>) => Effect.promise(() => call().catch((error: unknown) => error))

onCeph("a head object that can be read, but not written", ({ fresh }) => {
  it.live("a new epoch and the creation of a store fail after their retries", () =>
    Effect.gen(function* () {
      const store = yield* openScoped({ ...fresh(), retries: 2 })
      const lost = loseHeadWrites(store.cluster)
      expect(yield* failureOf(() => store.raiseEpoch(store.localState.version))).toMatchObject(timeout)
      expect(lost.count).toBe(3)
      yield* Effect.promise(() => store.cluster.delete(HeadObject.object))
      expect(yield* failureOf(() => store.logReader.open(true))).toMatchObject(timeout)
      expect(lost.count).toBe(6)
    })
  )

  it.live("a split ends after the retries of its commit", () =>
    Effect.gen(function* () {
      const store = yield* openScoped({ ...fresh(), flushRows: 1, shardCells: 10, retries: 2 })
      const lost = loseHeadWrites(store.cluster, () => store.committer.validLayout?.shards.length === 2)
      yield* clientOf(store).commit(setWrites(0, 12))
      yield* awaitFlush(store)
      expect(lost.count).toBe(3)
    })
  )

  it.live("a read fails if the last row does not become safe, also if it has joined an earlier wait for that", () =>
    Effect.gen(function* () {
      const options = { ...fresh(), retries: 0 }
      const [store, other] = [yield* openScoped(options), yield* openScoped(options)]
      yield* Effect.repeat(
        Effect.promise(() => store.logReader.catchUpSafely()),
        { until: () => store.logReader["waitingRead"] === undefined }
      )
      const waiting = holdWaitingRead(store)
      // This read ends without its wait for writers, because the last row is safe.
      yield* Effect.promise(() => store.logReader.catchUpSafely())
      yield* clientOf(other).set("a", "1")
      const read = yield* Effect.forkChild(failureOf(() => store.logReader.catchUpSafely()))
      yield* untilTrue("the new row", () => store.localState.seq === other.localState.seq)
      waiting.isDue = true
      expect(yield* Fiber.join(read)).toMatchObject(timeout)
    })
  )

  /** Holds each read that waits for writers. Once `isDue` is set, the first one times out during another read. */
  const holdWaitingRead = ({ cluster }: CephStore) => {
    const read = cluster.read.bind(cluster)
    const held: Array<(code: number) => void> = []
    const waiting = { isDue: false }
    cluster.read = (object, queries, flags) => {
      if (flags === locking.wait) return new Promise((resolve) => held.push(resolve))
      if (waiting.isDue) held[0]!(codes.timedOut)
      return read(object, queries, flags)
    }
    return waiting
  }
})

onCeph("Ceph without a monitor", ({ cluster, fresh }) => {
  const ask = (command: Record<string, unknown>) => Effect.promise(() => cluster().ask(command))
  const createPool = (pool: string) => ask({ prefix: "osd pool create", pool, pg_num: 1 })
  const longTimeout = { responseTimeout: "10 minutes" } as const

  it.live("a further store in an open pool opens with the pool's last known state", () =>
    Effect.gen(function* () {
      yield* open({ ...fresh(), ...longTimeout })
      yield* hang(cluster(), "mon.a")
      const further = yield* open({ ...fresh(), ...longTimeout })
      expect(further.store.capabilities.warning).toContain("only one copy")
      expect((yield* further.set("a", "1"))._tag).toBe("Committed")
    })
  )

  it.live("opening gives a monitor more time in its retries, whichever code librados reports for its timeout", () =>
    Effect.gen(function* () {
      const lib = yield* Effect.promise(load)
      const { connect, set } = lib
      onTestFinished(() => void Object.assign(lib, { connect, set }))
      const results = [1, codes.timedOut]
      const timeouts: Array<string> = []
      Object.assign(lib, {
        connect: {
          async: (handle: unknown, done: (error: null, code: number) => void) =>
            results.length > 0 ? done(null, results.shift()!) : connect.async(handle, done)
        },
        set: (handle: unknown, name: string, value: string) => {
          if (name === "client_mount_timeout") timeouts.push(value)
          return set(handle, name, value)
        }
      })
      yield* open({ ...fresh(), responseTimeout: "70 seconds" })
      expect(timeouts).toEqual(["70", "140", "140"])
    })
  )

  it.live.each([
    { fate: "renamed", command: { prefix: "osd pool rename", srcpool: "renamed", destpool: "old" } },
    {
      fate: "deleted",
      command: { prefix: "osd pool delete", pool: "deleted", pool2: "deleted", yes_i_really_really_mean_it: true }
    }
  ])("a further store does not open in a pool that was $fate and replaced", ({ command, fate: pool }) =>
    Effect.gen(function* () {
      yield* createPool(pool)
      const options = { ...fresh(), pool, ...longTimeout }
      yield* (yield* open(options)).set("a", "old")
      // This connection is idle, so it does not learn of the change.
      yield* ask(command)
      yield* createPool(pool)
      // With another timeout, a store has another client, like another process.
      const inNewPool = { ...fresh(), pool, responseTimeout: "1 minute" } as const
      yield* open(inNewPool)
      const { resume } = yield* hang(cluster(), "mon.a")
      const existing = yield* Effect.forkChild(
        Effect.flip(Effect.provideService(open({ ...inNewPool, ...longTimeout }), MayCreate, false))
      )
      const reopened = yield* Effect.forkChild(Effect.flip(open(options)))
      // Both stores stop waiting for the monitor, and read the old pool.
      yield* Effect.sleep(2000)
      yield* resume
      expect(yield* Fiber.joinAll([existing, reopened])).toMatchObject([otherStore, otherStore])
    })
  )
})

/** The monitor to which this process has a connection. */
const monitorInUse = ({ monitors }: CephCluster): string | undefined => {
  const files = readdirSync("/proc/self/fd").map((fd) =>
    Result.getOrNull(Result.try(() => readlinkSync(`/proc/self/fd/${fd}`)))
  )
  const ports = readFileSync("/proc/self/net/tcp", "utf8")
    .split("\n")
    .map((line) => line.trim().split(/\s+/))
    .filter((row) => files.includes(`socket:[${row[9]}]`))
    .map((row) => parseInt(row[2]!.split(":")[1]!, 16))
  const names = monitors
    .split(",")
    .flatMap((address, i) => (ports.includes(Number(address.split(":")[1])) ? [`mon.${"abc"[i]}`] : []))
  return names.length === 1 ? names[0] : undefined
}

onCeph(
  "Ceph with one hung monitor of three",
  ({ cluster, fresh }) =>
    it.live("stores open in the same pool, and in another pool through another monitor", () =>
      Effect.gen(function* () {
        yield* Effect.promise(() => cluster().ask({ prefix: "osd pool create", pool: "other", pg_num: 1 }))
        const first = yield* openScoped(fresh())
        const client = first.cluster["client"]
        const { connection } = client
        yield* untilTrue("one monitor", () => monitorInUse(cluster()) !== undefined)
        yield* hang(cluster(), monitorInUse(cluster())!)
        expect((yield* (yield* open(fresh())).set("a", "1"))._tag).toBe("Committed")
        // The other monitors may need an election first.
        const inOtherPool = yield* patiently(open({ ...fresh(), pool: "other" }))
        expect((yield* inOtherPool.set("a", "1"))._tag).toBe("Committed")
        expect(client.connection === connection).toBe(false)
      })
    ),
  { monitors: 3 }
)
