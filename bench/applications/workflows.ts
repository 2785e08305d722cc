/** Orders of five steps, a durable sleep and a signal, in one process on PostgreSQL: 50 at once, and then one alone. */
import { join } from "node:path"
import type { Parts, Unit, Workload } from "../lib.ts"
import { type Plan, rateOfCallers } from "../support/callers.ts"
import { withChildren } from "../support/children.ts"
import { onSystem, type System } from "../support/systems.ts"
import type { Api } from "./workflowsChild.ts"

const program = join(import.meta.dirname, "workflowsChild.ts")

/** V8 optimizes after a number of calls, and an order takes long. So the first warm-up is this many times as long. */
const WARM_UPS = 5

const measuring =
  (system: System) =>
  (seconds: number, scale: number): Promise<Parts> =>
    onSystem({ system }, ({ address, counts }) =>
      withChildren<Api, Parts>({ program, settings: address, count: 1 }, async ([child]) => {
        const each = [(plan: Plan) => child!.call("run", plan)]
        const many = await rateOfCallers(each, counts, { seconds, scale: scale * WARM_UPS, callers: 50 })
        const alone = await rateOfCallers(each, counts, { seconds, scale, callers: 1 })
        return {
          "50 at once": many,
          "one alone, CPU time": { ...alone, value: alone.details!["cpuMicros"]! },
          "50 at once, WAL": { value: many.details!["walBytes"]! },
          "one alone, WAL": { value: alone.details!["walBytes"]! }
        }
      })
    )

const weft = measuring("Weft on PostgreSQL")
const dbos = measuring("DBOS")

const workload = (part: string, unit: Unit, goal: number): Workload => ({
  name: part,
  unit,
  ours: { name: "Weft", run: weft, part },
  peer: { name: "DBOS", run: dbos, part },
  goal
})

export const workloads: ReadonlyArray<Workload> = [
  workload("50 at once", "perSecond", 1.3),
  workload("one alone, CPU time", "micros", 0.67),
  workload("50 at once, WAL", "bytes", 0.33),
  workload("one alone, WAL", "bytes", 0.33)
]
