/**
 * `DJobs` beside BullMQ. One process adds jobs, and each worker process has 16 handlers that do nothing, unless a
 * workload says otherwise. Every job must run exactly once. Redis syncs its file once a second, as is usual for BullMQ.
 *
 * - A backlog has 22,500 jobs for each of 1 or 4 workers, for a worker with 1 handler, or for a typed client with 64.
 *   It is measured after each worker has run 15,000 jobs, or 10,000 with 2 servers.
 * - Other workloads are the first 20,000 jobs of 4 new workers, batches of 100 beside plain jobs, and adding jobs.
 * - The light load is the time from `add` to the start, with 8 workers that are mostly idle, for 5 times `--seconds`.
 */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { until } from "../../packages/backends/test/services/kit.ts"
import { latencies, type Measure, type Workload } from "../lib.ts"
import { CALLERS, rateOfCallers, withCounts } from "../support/callers.ts"
import { type Child, withChildren } from "../support/children.ts"
import { type Counts, growth, now, sum, together } from "../support/counts.ts"
import {
  onSystem,
  type Options,
  postgresQueues,
  type Started,
  type System,
  type WeftSystem,
  withWeftServer
} from "../support/systems.ts"
import type { Api, Settings } from "./jobsChild.ts"

/** A worker has reached its speed after so many jobs, because V8 has then optimized its code. */
const WARM_UP_JOBS = 15_000
const HANDLERS = 16
const LIGHT_JOBS_PER_SECOND = 10
const IDLE_SECONDS = 2

interface Processes {
  readonly producer: Child<Api>
  readonly workers: ReadonlyArray<Child<Api>>
  readonly serverCounts: () => Promise<Counts>
}

type Scenario = (processes: Processes, seconds: number, scale: number) => Promise<Measure>

const startWork = ({ workers }: Processes, batchSize: number | null = null) =>
  Promise.all(workers.map((worker) => worker.call("work", batchSize)))

/** The counts of the server and of all processes. */
const countsOf = async ({ producer, serverCounts, workers }: Processes): Promise<Counts> =>
  sum(await Promise.all([...[producer, ...workers].map((child) => child.call("counts")), serverCounts()]))

/** On a slow machine, a queue on PostgreSQL needs minutes for the largest backlog. */
const BACKLOG_SECONDS = 600

/** Waits until at least `count` jobs have started. Returns how many have, and when. */
const untilStarted = ({ workers }: Processes, count: number) =>
  until(
    `the start of ${count} jobs`,
    async () => {
      const each = await Promise.all(workers.map((worker) => worker.call("startedCount")))
      const jobs = each.reduce((a, b) => a + b)
      return jobs >= count ? { jobs, at: now() } : undefined
    },
    BACKLOG_SECONDS
  )

/** Waits for the last job, and checks that each ran once. Returns the jobs in the order in which they were added. */
const finish = async ({ producer, workers }: Processes) => {
  await until("the end of all jobs", async () => ((await producer.call("unfinished")) === 0 ? true : undefined))
  const started = (await Promise.all(workers.map((worker) => worker.call("started")))).flat()
  const added = await producer.call("added")
  const runs = Map.groupBy(started, ({ id }) => id)
  assert.equal(runs.size, added, "A job was lost")
  const repeated = [...runs.values()].filter(({ length }) => length > 1).slice(0, 5)
  assert.equal(started.length, added, `Jobs ran twice: ${JSON.stringify(repeated)}`)
  return started.toSorted((a, b) => a.id - b.id)
}

/** Jobs per second. `warmUp` is the share of the backlog that is not measured. */
const backlogOf =
  (size?: number, batchSize?: number, warmUp = 2 / 3): Scenario =>
  async (processes, _seconds, scale) => {
    const count = Math.ceil((size ?? 1.5 * WARM_UP_JOBS * processes.workers.length) * scale)
    await processes.producer.call("fill", count)
    await startWork(processes, batchSize)
    const first = await untilStarted(processes, count * warmUp)
    const before = await countsOf(processes)
    const last = await untilStarted(processes, count * 0.98)
    const jobs = last.jobs - first.jobs
    assert.ok(jobs > 0, "The backlog was gone before the measurement began. Raise --scale.")
    const perJob = growth(before, await countsOf(processes), jobs)
    await finish(processes)
    return withCounts((jobs / (last.at - first.at)) * 1000, perJob)
  }

/** The median time from `add` to the start of the handler, while most workers are idle. */
const lightLoad: Scenario = async (processes, seconds, scale) => {
  const warm = Math.ceil(2 * scale * LIGHT_JOBS_PER_SECOND)
  const count = Math.ceil(5 * seconds * LIGHT_JOBS_PER_SECOND)
  const trickle = async (jobs: number, total: number): Promise<Counts> => {
    await processes.producer.call("trickle", jobs, LIGHT_JOBS_PER_SECOND)
    await untilStarted(processes, total)
    // The last job gets as much time for its acknowledgement as the others.
    await sleep(1000 / LIGHT_JOBS_PER_SECOND)
    return countsOf(processes)
  }
  await startWork(processes)
  const before = await trickle(warm, warm)
  const after = await trickle(count, warm + count)
  await sleep(IDLE_SECONDS * 1000)
  const idle = growth(after, await countsOf(processes), IDLE_SECONDS * processes.workers.length)
  const { details, value } = latencies((await finish(processes)).slice(warm).map((job) => job.waitedMillis))
  const p99Micros = details!["p99Micros"]!
  return withCounts(value, { ...growth(before, after, count), p99Micros, idleMessagesPerSecond: idle["messages"]! })
}

const backlog = backlogOf()

/** Jobs per second that callers add, without workers. */
const addingBy =
  (callers: number): Scenario =>
  async ({ producer, serverCounts }, seconds, scale) => {
    const measure = await rateOfCallers([(plan) => producer.call("addByCallers", plan)], serverCounts, {
      seconds,
      scale,
      callers
    })
    assert.equal(await producer.call("unfinished"), await producer.call("added"), "A job was lost")
    return measure
  }

const program = join(import.meta.dirname, "jobsChild.ts")
const module = join(import.meta.dirname, "jobsWeft.ts")

const measuring =
  (scenario: Scenario, workers: number, options: Options, handlers = HANDLERS) =>
  (seconds: number, scale: number) =>
    onSystem(options, ({ address, counts }) =>
      withChildren<Api, Measure>(
        { program, settings: { address, handlers } satisfies Settings, count: 1 + workers },
        ([producer, ...others]) =>
          scenario({ producer: producer!, workers: others, serverCounts: counts }, seconds, scale)
      )
    )

const subjects = (scenario: Scenario, workers: number, system: WeftSystem = "Redis", handlers = HANDLERS) => {
  // A file syncs each commit, so its peer must, too.
  const appendfsync = system === "file" ? "always" : "everysec"
  const on = (options: Options) => measuring(scenario, workers, options, handlers)
  return {
    ours: { name: "DJobs", run: on({ system, appendfsync, module }) },
    peer: { name: `BullMQ, appendfsync ${appendfsync}`, run: on({ system: "BullMQ", appendfsync }) }
  }
}

export const workloads: ReadonlyArray<Workload> = [
  { name: "Redis, a backlog, 1 worker with 1 handler", unit: "perSecond", ...subjects(backlog, 1, "Redis", 1) },
  { name: "Redis, a backlog, 1 worker with 16 handlers", unit: "perSecond", ...subjects(backlog, 1) },
  {
    name: "Redis, a backlog, 1 remote worker with 64 handlers",
    unit: "perSecond",
    ...subjects(backlog, 1, "served from Redis", 64)
  },
  { name: "Redis, a backlog, 4 workers", unit: "perSecond", ...subjects(backlog, 4), goal: 1.3 },
  {
    name: "Redis, the first 20,000 jobs of 4 workers",
    unit: "perSecond",
    ...subjects(backlogOf(20_000, undefined, 0), 4)
  },
  {
    name: "Redis, batches of 100 beside plain jobs, 1 worker",
    unit: "perSecond",
    // The measured part of a smaller backlog would be gone after a few polls.
    ours: subjects(backlogOf(4 * WARM_UP_JOBS, 100), 1).ours,
    peer: subjects(backlog, 1).peer,
    floor: 2,
    goal: 4
  },
  { name: "Redis, 10 jobs a second, 8 workers: from add to start", unit: "micros", ...subjects(lightLoad, 8) },
  { name: "Redis, 16 callers add jobs", unit: "perSecond", ...subjects(addingBy(CALLERS), 0), goal: 0.8 },
  { name: "file, a backlog, 1 worker", unit: "perSecond", ...subjects(backlog, 1, "file") }
]

const onPostgres = (name: string, scenario: Scenario, workers: number, peers: ReadonlyArray<System>) => {
  const ours = { name: "DJobs", run: measuring(scenario, workers, { system: "Weft on PostgreSQL" }) }
  return peers.map((peer): Workload => ({
    name: `${name}, beside ${peer}`,
    unit: "perSecond",
    ours,
    peer: { name: peer, run: measuring(scenario, workers, { system: peer }) }
  }))
}

const smallBacklog = backlogOf(30_000)

/** Starts a server on the store, and so many clients of it. */
const withClients = (
  store: Started,
  count: number,
  use: (clients: ReadonlyArray<Child<Api>>, serverCounts: Started["counts"]) => Promise<Measure>
) =>
  withWeftServer(store, join(import.meta.dirname, "jobsServed.ts"), ({ address, counts }) =>
    withChildren<Api, Measure>(
      { program, settings: { address, handlers: HANDLERS } satisfies Settings, count },
      (clients) => use(clients, counts)
    )
  )

/** Each server is 1 ms from PostgreSQL, and has one remote worker. Both take from the head of the same queue. */
const throughTwoServers = (seconds: number, scale: number) =>
  onSystem({ system: "Weft on PostgreSQL", delayMillis: 1 }, (store) =>
    withClients(store, 2, ([producer, first], firstCounts) =>
      withClients(store, 1, ([second], secondCounts) => {
        const serverCounts = together(store.counts, firstCounts, secondCounts)
        return smallBacklog({ producer: producer!, workers: [first!, second!], serverCounts }, seconds, scale)
      })
    )
  )

const twoWorkers = { name: "DJobs", run: measuring(backlog, 2, { system: "Weft on PostgreSQL" }) }

/** A batch of pg-boss is its way to prefetch. */
const besideBatchesOf = (size: number): Workload => ({
  name: `a backlog of 45,000, 2 workers, beside pg-boss with batches of ${size}`,
  unit: "perSecond",
  ours: twoWorkers,
  peer: { name: "pg-boss", run: measuring(backlog, 2, { system: "pg-boss" }, size) }
})

/** A part of the benchmark `postgres`. */
export const postgresWorkloads: ReadonlyArray<Workload> = [
  ...onPostgres("64 callers add jobs", addingBy(64), 0, ["graphile-worker", "pg-boss"]),
  ...onPostgres("a backlog of 90,000, 4 workers", backlog, 4, postgresQueues).map((workload) =>
    workload.peer?.name === "pg-boss" ? { ...workload, goal: 1.3 } : workload
  ),
  {
    name: "a backlog of 30,000, 2 servers with a remote worker each, beside pg-boss",
    unit: "perSecond",
    ours: { name: "DJobs", run: throughTwoServers },
    peer: { name: "pg-boss", run: measuring(smallBacklog, 2, { system: "pg-boss", delayMillis: 1 }) },
    // If the servers conflict, a job needs more than one round trip.
    bounds: [{ of: "roundTrips", max: 0.6 }]
  },
  ...[16, 128].map(besideBatchesOf)
]
