/** A row and a job in one transaction of `pg`, by `add_job` of Weft and of graphile-worker. The worker has its own process. */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import { latencies, type Parts, type Unit, type Workload } from "../lib.ts"
import { type Plan, rateOfCallers } from "../support/callers.ts"
import { type Child, withChildren } from "../support/children.ts"
import { onSystem } from "../support/systems.ts"
import type { Api, Settings } from "./sqlFunctionChild.ts"

const program = join(import.meta.dirname, "sqlFunctionChild.ts")

/** Jobs for each second of `--seconds`, whose latency is measured. */
const SAMPLES = 200

const measure =
  (queue: Settings["queue"]) =>
  (seconds: number, scale: number): Promise<Parts> =>
    onSystem({ system: "Weft on PostgreSQL" }, ({ address, counts }) => {
      const inChild = <A>(use: (child: Child<Api>) => Promise<A>) =>
        withChildren<Api, A>({ program, settings: { ...address, queue }, count: 1 }, ([child]) => use(child!))
      return inChild(async (caller) => {
        const rate = () => rateOfCallers([(plan: Plan) => caller.call("run", plan)], counts, { seconds, scale })
        await caller.call("load")
        const withWorker = await inChild(async (worker) => {
          await worker.call("work")
          const busy = await rate()
          await worker.call("awaitJobs", await caller.call("users"))
          const commits = await caller.call("trickle", SAMPLES * seconds)
          const users = await caller.call("users")
          const starts = await worker.call("awaitJobs", users)
          assert.deepEqual([starts.length, new Map(starts).size], [users, users], "Rows and jobs differ")
          const startOf = new Map(starts)
          return { busy, latency: latencies(commits.map(([user, millis]) => startOf.get(user)! - millis)) }
        })
        return { ...withWorker, alone: await rate() }
      })
    })

const [ours, peer] = [measure("Weft"), measure("graphile-worker")]

const workload = (name: string, part: string, unit: Unit, goal: number): Workload => ({
  name,
  unit,
  goal,
  ours: { name: "Weft", run: ours, part },
  peer: { name: "graphile-worker", run: peer, part }
})

export const workloads: ReadonlyArray<Workload> = [
  workload("a row and a job by the SQL function, 16 clients", "alone", "perSecond", 0.9),
  workload("a row and a job by the SQL function, 16 clients and a worker", "busy", "perSecond", 0.9),
  workload("a job by the SQL function, from commit to start", "latency", "micros", 1 / 3)
]
