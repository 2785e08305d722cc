/**
 * Transactions on a Ceph cluster with one osd on BlueStore, each with a get and a set. The peer is one guarded write at a time
 * with the same binding. Each subject has its own cluster.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as CephBackend from "@weft/backends/CephBackend"
import * as DMap from "@weft/domain/DMap"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import { Cluster } from "../../packages/backends/src/internal/ceph/Cluster.ts"
import { type CephCluster, startCeph, withoutCeph } from "../../packages/backends/test/services/ceph.ts"
import { latencies, type Subject, warmUp, type Workload } from "../lib.ts"
import { alternate, fiberRate, promiseRate } from "../support/disk.ts"
import { FIBERS, must } from "../support/peers.ts"

const counts = DMap.make("counts", { key: Schema.String, value: Schema.Int })

const onCluster = async <A>(use: (cluster: CephCluster) => Promise<A>): Promise<A> => {
  const missing = withoutCeph()
  if (missing !== undefined) throw new Error(missing)
  const cluster = await startCeph({ store: "bluestore" })
  try {
    return await use(cluster)
  } finally {
    await cluster.remove()
  }
}

const increment = (key: string) =>
  Tx.transact(Effect.flatMap(counts.get(key), (found) => counts.set(key, found._tag === "Some" ? found.value + 1 : 1)))

/** A get and a set per transaction, by 64 fibers with a key each. No increment may be lost. */
const ours: Subject = {
  name: `Tx.transact on Ceph: get and set, ${FIBERS} fibers`,
  run: (seconds) =>
    onCluster((cluster) => {
      let done = 0
      const program = Effect.gen(function* () {
        const value = yield* fiberRate(
          (fiber) => () => Effect.tap(increment(`k${fiber}`), () => Effect.sync(() => void done++)),
          FIBERS,
          seconds
        )
        const held = yield* Effect.forEach(Array.from({ length: FIBERS }), (_, i) => counts.get(`k${i}`))
        const sum = held.reduce((all, found) => all + (found._tag === "Some" ? found.value : 0), 0)
        must(sum === done, `${done} increments were acknowledged and ${sum} are there`)
        return { value }
      })
      return Effect.runPromise(Effect.provide(program, Store.layer(CephBackend.layer(cluster.options("bench")))))
    })
}

/** Compares an entry of an object, and sets it and one more. One such write at a time. */
const guardedWrites = async (cluster: CephCluster) => {
  const options = {
    ...cluster.options("raw"),
    storeLabel: "the peer",
    client: "admin",
    namespace: "raw",
    responseTimeoutSeconds: 3
  }
  const objects = await Cluster.connect(options)
  const value = Buffer.alloc(100, 1)
  let guard = Buffer.alloc(0)
  let count = 0
  const write = async (): Promise<void> => {
    const next = Buffer.from(String(++count))
    const put = [["value", value] as const, ["guard", next] as const]
    const code = await objects.write("object", { create: count === 1, expect: [["guard", guard]], put })
    must(code === 0, `a guarded write failed with ${code}`)
    guard = next
  }
  return { write, close: () => objects.close() }
}

const raw: Subject = {
  name: "one guarded write at a time with the same binding",
  run: (seconds) =>
    onCluster(async (cluster) => {
      const { close, write } = await guardedWrites(cluster)
      const value = await promiseRate(write, 1, seconds)
      await close()
      return { value }
    })
}

/** Runs before the other one begins. */
const BLOCK = 20

/** One fiber, alternating with guarded writes by hand on the same cluster. `ofPeer` is the ratio of their rates. */
const besideRaw: Subject = {
  name: "Tx.transact on Ceph: get and set, one fiber, alternating with one guarded write at a time",
  run: (seconds) =>
    onCluster(async (cluster) => {
      const { close, write } = await guardedWrites(cluster)
      const program = alternate(increment("k"), Effect.promise(write), seconds, BLOCK)
      const { ours, ratio, theirs } = await Effect.runPromise(
        Effect.provide(program, Store.layer(CephBackend.layer(cluster.options("bench"))))
      )
      await close()
      return { value: ours, details: { peerPerSecond: theirs, ofPeer: ratio } }
    })
}

/** The time of a read, while fibers of another store write or not. */
const reads = (writers: number): Subject => ({
  name: `DMap.get on Ceph beside ${writers} writers`,
  run: (seconds) =>
    onCluster((cluster) => {
      const open = Layer.build(Layer.fresh(Store.layer(CephBackend.layer(cluster.options("bench")))))
      const program = Effect.gen(function* () {
        const [reader, writer] = yield* Effect.all([open, open])
        yield* Effect.provide(counts.set("read", 1), reader)
        const write = (i: number) => Effect.provide(Effect.forever(increment(`k${i}`)), writer)
        const writing = yield* Effect.forkChild(
          Effect.forEach(Array.from({ length: writers }), (_, i) => write(i), { concurrency: "unbounded" })
        )
        const times: Array<number> = []
        const from = performance.now()
        while (performance.now() - from < (warmUp(seconds) + seconds) * 1000) {
          const before = performance.now()
          yield* Effect.provide(counts.get("read"), reader)
          if (before - from > warmUp(seconds) * 1000) times.push(performance.now() - before)
        }
        yield* Fiber.interrupt(writing)
        return latencies(times)
      })
      return Effect.runPromise(Effect.scoped(program))
    })
})

export const workloads: ReadonlyArray<Workload> = [
  {
    name: "one fiber",
    unit: "perSecond",
    ours: besideRaw
  },
  {
    name: `${FIBERS} fibers, a key each`,
    unit: "perSecond",
    ours,
    peer: raw,
    floor: 20
  },
  {
    name: "a read beside 16 writers, over one in a quiet store",
    unit: "micros",
    ours: reads(16),
    peer: reads(0)
  }
]
