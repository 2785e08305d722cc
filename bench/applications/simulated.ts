/**
 * Orders and jobs in simulated time, with 1 to 16 processes. The server is 1 ms away and needs no time, and clients
 * have no read cache. So only round trips, conflicts and waits count, and the figures don't depend on the machine.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Random from "effect/Random"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { Backend } from "@weft/domain/Backend"
import * as DJobs from "@weft/domain/DJobs"
import { Sim } from "@weft/domain/testing/Sim"
import * as Tx from "@weft/domain/Tx"
import * as FarStore from "@weft/domain/test/FarStore"
import { type Measure, percentile, type Subject, type Workload } from "../lib.ts"
import { callersOf, latencyCounts, withCounts } from "../support/callers.ts"
import { growth, sum } from "../support/counts.ts"
import { type OpenStore, openStore } from "../support/store.ts"
import { checkConsistency, makeTerminals } from "./ordersModel.ts"
import { type Style, weftShop } from "./ordersWeft.ts"

const oneWay = Effect.sleep(1)

interface World {
  /** A store for each process. */
  readonly stores: ReadonlyArray<OpenStore>
  /** Simulated milliseconds. */
  readonly now: () => number
  /** Numbers from 0 to below 1, the same in each run. */
  readonly random: () => number
}

const inWorld = async (processes: number, use: (world: World) => Promise<Measure>): Promise<Measure> => {
  const sim = new Sim({ taskDuration: 0.001 })
  const server = InprocBackend.make()
  const backend = Layer.succeed(Backend, {
    ...FarStore.uncached(server, { there: oneWay, back: oneWay }),
    changes: (request) =>
      server.changes(request).pipe(
        Stream.chunks,
        Stream.tap(() => oneWay),
        Stream.flattenIterable
      )
  })
  const services = Layer.succeedContext(await sim.run(Effect.context<never>()))
  const stores = await Promise.all(Array.from({ length: processes }, () => openStore(backend, services)))
  const numbers = Effect.runSync(Random.withSeed(Effect.service(Random.Random), "inputs"))
  try {
    return await use({ stores, now: () => sim.elapsedMillis, random: () => numbers.nextDoubleUnsafe() })
  } finally {
    await Promise.all(stores.map(({ close }) => close()))
  }
}

const countsOf = (stores: ReadonlyArray<OpenStore>) => sum(stores.map(({ counts }) => counts()))
const plural = (count: number, one: string, many: string) => `${count} ${count === 1 ? one : many}`

const TRANSACTIONS = 1000

/** The same 16 terminals, spread over a number of processes. */
const orders = (style: Style, processes: number): Subject => ({
  name: plural(processes, "process", "processes"),
  run: (_seconds, scale) =>
    inWorld(processes, async ({ now, random, stores }) => {
      const shops = stores.map((store) => weftShop(store, style))
      await shops[0]!.load()
      const { acknowledged, transact } = makeTerminals(random)
      const total = Math.ceil(TRANSACTIONS * scale)
      const millis: Array<number> = []
      const [from, before] = [now(), countsOf(stores)]
      let perSecond = 0
      const loops = shops.flatMap((shop, i) =>
        callersOf(i, processes).map(async (terminal) => {
          while (millis.length < total) {
            const start = now()
            await transact(shop, terminal)
            // The rate leaves out the end, when some terminals have stopped. The latencies include it.
            if (millis.push(now() - start) === total) perSecond = (total / (now() - from)) * 1000
          }
        })
      )
      await Promise.all(loops)
      const counts = growth(before, countsOf(stores), millis.length)
      checkConsistency(await shops[0]!.totals(), [acknowledged])
      return withCounts(perSecond, { ...counts, ...latencyCounts(millis) })
    })
})

export const orderWorkloads: ReadonlyArray<Workload> = (["plain", "tuned"] as const).flatMap((style) =>
  [2, 4, 8, 16].map((processes) => ({
    name: `${style}, ${processes} processes against one`,
    unit: "perSecond",
    ours: orders(style, processes),
    peer: orders(style, 1),
    // With 16 processes, no two terminals share one, so nothing is batched.
    floor: processes <= 8 ? 1 : undefined
  }))
)

/** In each worker process. */
const HANDLERS = 4
const JOB_MILLIS = 20
const BACKLOG_PER_HANDLER = 50
const LIGHT_JOBS = 300
const LIGHT_JOBS_PER_SECOND = 20

const jobs = DJobs.make("jobs", { value: Schema.Int })

/** Starts a worker in each process but the first, and waits until all are idle. */
const startWorkers = async ({ now, stores }: World) => {
  const [producer, workers] = [stores[0]!, stores.slice(1)]
  const started: Array<{ readonly id: number; readonly at: number }> = []
  const handler = (id: number) =>
    Effect.suspend(() => {
      started.push({ id, at: now() })
      return Effect.sleep(JOB_MILLIS)
    })
  for (const { run } of workers) await run(Effect.forkDetach(jobs.worker(handler, { concurrency: HANDLERS, grace: 0 })))
  await producer.run(Effect.sleep(500))
  /** Waits for the last job, and checks that each ran once. Returns the jobs in the order of their start. */
  const finish = async (count: number) => {
    const deadline = now() + 60_000
    while (started.length < count && now() < deadline) await producer.run(Effect.sleep(JOB_MILLIS))
    await producer.run(Effect.sleep(2 * JOB_MILLIS))
    assert.equal(new Set(started.map(({ id }) => id)).size, count, "A job was lost")
    assert.equal(started.length, count, "A job ran twice")
    return started
  }
  return { producer, finish }
}

const backlog = (workers: number): Subject => ({
  name: plural(workers, "worker", "workers"),
  run: (_seconds, scale) =>
    inWorld(1 + workers, async (world) => {
      const { finish, producer } = await startWorkers(world)
      const count = Math.ceil(BACKLOG_PER_HANDLER * scale) * HANDLERS * workers
      const ids = Array.from({ length: count }, (_, id) => id)
      const before = countsOf(world.stores.slice(1))
      await producer.run(Tx.transact(Effect.forEach(ids, (id) => jobs.add(id), { discard: true })))
      const started = await finish(count)
      // Handlers start their jobs in waves. From the first wave to the last, each does the same number of jobs.
      const measured = count - HANDLERS * workers
      const perSecond = (measured / (started[measured]!.at - started[0]!.at)) * 1000
      const maxOvertaken = Math.max(...started.map(({ id }, position) => position - id))
      return withCounts(perSecond, { ...growth(before, countsOf(world.stores.slice(1)), count), maxOvertaken })
    })
})

const alwaysBusy = (workers: number): Subject => ({
  name: "handlers that never wait for the store",
  run: async () => ({ value: (workers * HANDLERS * 1000) / JOB_MILLIS })
})

/** The p99 of `add`, while jobs arrive at random times. */
const lightLoad = (workers: number): Subject => ({
  name: plural(workers, "worker", "workers"),
  run: (_seconds, scale) =>
    inWorld(1 + workers, async (world) => {
      const { now, random, stores } = world
      const { finish, producer } = await startWorkers(world)
      const count = Math.ceil(LIGHT_JOBS * scale)
      const before = countsOf(stores)
      const addedAt: Array<number> = []
      const adds: Array<Promise<number>> = []
      for (let id = 0; id < count; id++) {
        await producer.run(Effect.sleep((-Math.log(1 - random()) * 1000) / LIGHT_JOBS_PER_SECOND))
        addedAt.push(now())
        adds.push(producer.run(jobs.add(id)).then(() => now() - addedAt[id]!))
      }
      const addMillis = await Promise.all(adds)
      const waits = (await finish(count)).map(({ at, id }) => at - addedAt[id]!)
      return withCounts(percentile(addMillis, 0.99) * 1000, {
        ...growth(before, countsOf(stores), count),
        startP50Millis: percentile(waits, 0.5),
        startP99Millis: percentile(waits, 0.99)
      })
    })
})

export const jobWorkloads: ReadonlyArray<Workload> = [
  ...[1, 2, 4, 8, 16].map((workers): Workload => ({
    name: `a backlog, ${plural(workers, "worker", "workers")}`,
    unit: "perSecond",
    ours: backlog(workers),
    limit: alwaysBusy(workers),
    bounds: [
      { of: "ratioLimit", min: 0.6 },
      // Jobs are taken in order, so only those that are taken at the same time can overtake each other.
      { of: "maxOvertaken", max: workers * HANDLERS }
    ]
  })),
  {
    name: "20 jobs a second: p99 of add beside 16 workers, against one",
    unit: "micros",
    ours: lightLoad(16),
    peer: lightLoad(1),
    floor: 0.5
  }
]
