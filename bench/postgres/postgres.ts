/** A store in PostgreSQL, beside what an application would use on the same server. The server syncs every commit. */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import { postgresWorkloads as jobWorkloads } from "../applications/jobs.ts"
import type { Subject, Workload } from "../lib.ts"
import { type Plan, rateOfCallers } from "../support/callers.ts"
import { type Child, withChildren } from "../support/children.ts"
import { onSystem } from "../support/systems.ts"
import type { Api, Settings } from "./postgresChild.ts"

const program = join(import.meta.dirname, "postgresChild.ts")

/** V8 optimizes after a number of calls, and processes that take turns to sync make few. */
const LONGER_WARM_UP = 2

interface Load {
  readonly processes: number
  /** In all processes together. */
  readonly callers: number
}

const subject = (name: string, work: Settings["work"], { callers, processes }: Load): Subject => ({
  name,
  run: (seconds, scale) =>
    onSystem({ system: "Weft on PostgreSQL" }, ({ address, counts }) => {
      const settings: Settings = { ...address, work }
      return withChildren({ program, settings, count: processes }, async (children: ReadonlyArray<Child<Api>>) => {
        const first = children[0]!
        await first.call("prepare")
        const each = children.map((child) => (plan: Plan) => child.call("run", plan))
        const measure = await rateOfCallers(each, counts, { seconds, scale: scale * LONGER_WARM_UP, callers })
        const acknowledged = await Promise.all(children.map((child) => child.call("acknowledged")))
        const expected = acknowledged.reduce((a, b) => a + b)
        for (const stored of await first.call("stored"))
          assert.equal(stored, expected, "Stored and acknowledged differ")
        return measure
      })
    })
})

const getAndSet = (name: string, load: Load): Workload => ({
  name: `get and set, ${name}`,
  unit: "perSecond",
  ours: subject("Weft", "incrementInWeft", load),
  peer: subject("serializable by hand, 10 connections", "incrementByHand", load)
})

const clients = { processes: 1, callers: 16 }

export const workloads: ReadonlyArray<Workload> = [
  getAndSet("1 fiber", { processes: 1, callers: 1 }),
  getAndSet("64 fibers", { processes: 1, callers: 64 }),
  getAndSet("4 processes of 16 fibers", { processes: 4, callers: 64 }),
  ...jobWorkloads,
  {
    name: "a row and a job in one transaction, 16 clients",
    unit: "perSecond",
    ours: subject("PostgresTx", "rowAndJobInWeft", clients),
    peer: subject("graphile-worker", "rowAndJobInGraphile", clients)
  }
]
