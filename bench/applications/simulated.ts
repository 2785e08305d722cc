/**
 * Orders and jobs in simulated time, with 1 to 16 processes. The server is 1 ms away and needs no time. So only
 * round trips, conflicts and waits count, and the figures don't depend on the machine.
 *
 * Orders connect directly or through a pooler, and are checked as in `orders.ts`. Several cold processes must reach 1.4
 * times the rate of one, or 1.25 times behind a pooler. Warm and tuned ones must reach fixed rates.
 *
 * Each worker has 4 handlers for jobs of 20 ms. Also measures the p99 of `add`. Each job must run exactly once, and in
 * order.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Random from "effect/Random"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { Backend } from "@weft/domain/Backend"
import * as DJobs from "@weft/domain/DJobs"
import { withTurns } from "@weft/domain/internal"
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
  /** Runs `work` in a further process, so that the caches of `stores` stay cold. */
  readonly load: (work: (store: OpenStore) => Promise<unknown>) => Promise<unknown>
  /** Simulated milliseconds. */
  readonly now: () => number
  /** Numbers from 0 to below 1, the same in each run. */
  readonly random: () => number
}

/**
 * A `direct` store has a read cache and grants turns, as PostgreSQL, Redis and a server do. A `pooled` one grants no
 * turns, like PostgreSQL behind a pooler. An `uncached` one has no read cache either.
 */
type Connection = "direct" | "pooled" | "uncached"

const grantingTurns = (store: Backend["Service"]) =>
  Effect.map(withTurns(store), (calls) =>
    Backend.of({
      ...store,
      ...calls,
      sync: store.sync,
      capabilities: { ...store.capabilities, hasKeyTurns: true, maxTurns: 4 }
    })
  )

const inWorld = async (
  connection: Connection,
  processes: number,
  use: (world: World) => Promise<Measure>
): Promise<Measure> => {
  const sim = new Sim({ taskDuration: 0.001 })
  const memory = InprocBackend.make()
  const server =
    connection === "direct" ? await sim.run(Scope.provide(grantingTurns(memory), Scope.makeUnsafe())) : memory
  const connect = connection === "uncached" ? FarStore.uncached : FarStore.remote
  const backend = Layer.sync(Backend, () => ({
    ...connect(server, { there: oneWay, back: oneWay }),
    changes: (request) =>
      server.changes(request).pipe(
        Stream.chunks,
        Stream.tap(() => oneWay),
        Stream.flattenIterable
      )
  }))
  const services = Layer.succeedContext(await sim.run(Effect.context<never>()))
  const stores = await Promise.all(Array.from({ length: processes }, () => openStore(backend, services)))
  const numbers = Effect.runSync(Random.withSeed(Effect.service(Random.Random), "inputs"))
  const load: World["load"] = async (work) => {
    const loader = await openStore(Layer.succeed(Backend, memory), services)
    return work(loader).finally(loader.close)
  }
  try {
    return await use({ stores, load, now: () => sim.elapsedMillis, random: () => numbers.nextDoubleUnsafe() })
  } finally {
    await Promise.all(stores.map(({ close }) => close()))
  }
}

const countsOf = (stores: ReadonlyArray<OpenStore>) => sum(stores.map(({ counts }) => counts()))
const plural = (count: number, one: string, many: string) => `${count} ${count === 1 ? one : many}`

const TRANSACTIONS = 1000

interface Setup {
  readonly connection: Connection
  readonly style: Style
  /** A warm process begins with the data in its read cache. */
  readonly cache: "cold" | "warm"
}

/** The same 16 terminals, spread over a number of processes. */
const orders = ({ cache, connection, style }: Setup, processes: number): Subject => ({
  name: plural(processes, "process", "processes"),
  run: (_seconds, scale) =>
    inWorld(connection, processes, async ({ load, now, random, stores }) => {
      const shops = stores.map((store) => weftShop(store, style))
      await load((store) => weftShop(store, style).load())
      if (cache === "warm") for (const shop of shops) await shop.readAhead!()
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

const ordersOf = (setup: Setup, processes: number): Workload => ({
  name: `${setup.connection}, ${setup.style}, ${setup.cache}, ${plural(processes, "process", "processes")}`,
  unit: "perSecond",
  ours: orders(setup, processes)
})

/** A cold process mostly waits for fetches, so more processes are faster. */
const againstOne = (connection: Connection, floor: number): ReadonlyArray<Workload> => {
  const setup: Setup = { connection, style: "plain", cache: "cold" }
  const peer = orders(setup, 1)
  return [2, 4, 8, 16].map((processes) => {
    const workload = ordersOf(setup, processes)
    return { ...workload, name: `${workload.name} against one`, peer, floor }
  })
}

/**
 * A single warm or tuned process commits all terminals in one batch, which several processes can't match. So these
 * floors are orders per second for each number of processes, about a tenth below the results.
 */
const atLeast = (setup: Setup, floors: Readonly<Record<number, number>>): ReadonlyArray<Workload> =>
  Object.entries(floors).map(([processes, min]) => ({
    ...ordersOf(setup, Number(processes)),
    bounds: [{ of: "ours", min }]
  }))

export const orderWorkloads: ReadonlyArray<Workload> = [
  ...againstOne("direct", 1.4),
  ...againstOne("pooled", 1.25),
  ...atLeast({ connection: "direct", style: "plain", cache: "warm" }, { 1: 6000, 8: 840 }),
  ...atLeast({ connection: "pooled", style: "plain", cache: "warm" }, { 8: 520 }),
  ...atLeast({ connection: "direct", style: "tuned", cache: "cold" }, { 1: 3200, 8: 2650 }),
  ...atLeast({ connection: "pooled", style: "tuned", cache: "cold" }, { 8: 2550 })
]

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
    inWorld("uncached", 1 + workers, async (world) => {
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
    inWorld("uncached", 1 + workers, async (world) => {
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
