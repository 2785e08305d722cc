/**
 * One process has 100 tenants, each with a job queue and a worker, and nothing to do. The figure is the CPU time that
 * the process and its server use in a second. No worker has had a job yet.
 *
 * The store is PostgreSQL or Redis. The peers have a queue for each tenant: BullMQ, and pg-boss with `useListenNotify`,
 * which saves most of its polls. All subjects run at once, because they mostly wait, for 30 times `--seconds`. At the
 * end, each tenant's worker must run a job.
 */
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { until } from "../../packages/backends/test/services/kit.ts"
import type { Measure, Part, Workload } from "../lib.ts"
import { range } from "../support/callers.ts"
import { type Child, withChildren } from "../support/children.ts"
import { growth, now } from "../support/counts.ts"
import { onSystem, type Started, type System } from "../support/systems.ts"
import type { Api } from "./idleTenantsChild.ts"

const program = join(import.meta.dirname, "idleTenantsChild.ts")

const TENANTS = 100

/** The time between the opening of the last tenant and the measurement. */
const SETTLE_SECONDS = 10

/** The measurement takes this many times `--seconds`. Both peers do some of their work only every 30 seconds. */
const LONGER = 30

/** V8 would make a full collection when the process becomes idle. That happens once, so it is no cost of each second. */
const nodeOptions = ["--no-memory-reducer"]

const measureIdle = async (child: Child<Api>, serverCounts: Started["counts"], seconds: number): Promise<Measure> => {
  const countsNow = async () => ({ ...(await serverCounts()), processMicros: await child.call("cpuMicros") })
  const [before, start] = [await countsNow(), now()]
  await sleep(seconds * LONGER * 1000)
  const { cpuMicros, ...details } = growth(before, await countsNow(), (now() - start) / 1000)
  return { value: cpuMicros! + details["processMicros"]!, details: { serverMicros: cpuMicros!, ...details } }
}

/** A worker that has stopped would be the cheapest of all. So each must run a job at the end. */
const checkWorkers = async (child: Child<Api>, tenants: number): Promise<void> => {
  await Promise.all(range(tenants).map((tenant) => child.call("add", tenant)))
  await until("a job of each tenant", async () => (await child.call("tenantsWithJob")) === tenants || undefined)
}

const measure = (system: System, seconds: number, scale: number): Promise<Measure> =>
  onSystem({ system, appendfsync: "everysec" }, ({ address, counts }) =>
    withChildren<Api, Measure>({ program, settings: address, count: 1, nodeOptions }, async ([child]) => {
      const tenants = Math.ceil(TENANTS * scale)
      for (const tenant of range(tenants)) await child!.call("open", tenant)
      await sleep(SETTLE_SECONDS * scale * 1000)
      const idle = await measureIdle(child!, counts, seconds)
      await checkWorkers(child!, tenants)
      return idle
    })
  )

const systems = ["Weft on PostgreSQL", "pg-boss", "Redis", "BullMQ"] as const

/** The systems mostly wait, and only their CPU time counts. So they run at the same time, each with its own server. */
const run: Part["run"] = async (seconds, scale) =>
  Object.fromEntries(await Promise.all(systems.map(async (system) => [system, await measure(system, seconds, scale)])))

const workload = (store: string, ours: System, peer: System): Workload => ({
  name: `${store}, ${TENANTS} tenants: CPU time in a second`,
  unit: "micros",
  ours: { name: "Weft", run, part: ours },
  peer: { name: peer, run, part: peer }
})

export const workloads: ReadonlyArray<Workload> = [
  workload("PostgreSQL", "Weft on PostgreSQL", "pg-boss"),
  workload("Redis", "Redis", "BullMQ")
]
