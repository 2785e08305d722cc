/**
 * A store in PostgreSQL, beside what an application would use on the same server. The server syncs every commit.
 *
 * - A get and a set by 1 fiber, 64 fibers and 4 processes.
 * - Jobs that 64 callers add one by one.
 * - A backlog of 90,000 jobs with 4 workers, and of 45,000 with 2. `applications/jobs.ts` has the warm-up.
 * - A backlog of 30,000 jobs through 2 servers, each with a remote worker of 16 handlers. Only the database is 1 ms
 *   away, for Weft and its peer alike, so `roundTrips` counts those to the database. A job may need at most 0.6.
 * - A row and a job in one transaction, by `PostgresTx` and by the SQL function. For the latter, also the time from
 *   `COMMIT` to the start in another process.
 *
 * The peers are serializable transactions by hand with `pg`, and graphile-worker with its defaults and with its
 * batches. pg-boss has batches of 16, and for the 2 workers also of 128.
 *
 * Checks that no increment is lost, that each job runs exactly once, and that rows and jobs match.
 */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import { postgresWorkloads as jobWorkloads } from "../applications/jobs.ts"
import type { Subject, Workload } from "../lib.ts"
import { rateOfApplication } from "../support/application.ts"
import type { Settings } from "./postgresChild.ts"
import { workloads as sqlFunctionWorkloads } from "./sqlFunction.ts"

const program = join(import.meta.dirname, "postgresChild.ts")

interface Load {
  readonly processes: number
  /** In all processes together. */
  readonly callers: number
}

const check = (stored: ReadonlyArray<number>, acknowledged: ReadonlyArray<number>): void => {
  const expected = acknowledged.reduce((a, b) => a + b)
  for (const each of stored) assert.equal(each, expected, "Stored and acknowledged differ")
}

const subject = (name: string, work: Settings["work"], load: Load): Subject => ({
  name,
  run: rateOfApplication({ system: "Weft on PostgreSQL" }, { ...load, program, settings: { work }, warmUps: 2, check })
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
  },
  ...sqlFunctionWorkloads
]
