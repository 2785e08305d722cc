/**
 * Durable workflows on PostgreSQL, beside DBOS. One process starts executions, runs them, and waits for their results.
 * A step does no work, and is durable before the next one begins. A sync is a wait of 0.5 ms, or of 5 ms as on a hosted
 * server.
 *
 * Weft has its default options. DBOS runs each workflow in the process that starts it, and returns the result from
 * memory. That is its fastest way, because its queues and its waits for other processes poll. On the slow disk, its pool
 * gets a further connection for each caller, because each of its commits holds one during the sync. On the fast disk,
 * more connections would only cost CPU time. Neither system exports traces.
 *
 * The process checks each result, and that each step has run once. In the end, the database must have every result.
 */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import type { Subject, Workload } from "../lib.ts"
import { rateOfApplication } from "../support/application.ts"
import { childCount, type Settings, type Shape, signalCount, stepsOf } from "./workflowsModel.ts"

const program = join(import.meta.dirname, "workflowsChild.ts")

/** So many steps come before the usual warm-up. A lone caller would otherwise measure code that V8 has not optimized. */
const WARM_UP_STEPS = 6000

const DBOS_DEFAULT_CONNECTIONS = 10

const check = (stored: number, [acknowledged]: ReadonlyArray<number>): void =>
  assert.equal(stored, acknowledged, "Stored and acknowledged results differ")

interface Row {
  readonly work: string
  readonly shape: Shape
  readonly callers: number
  readonly syncMillis?: number
  readonly goal: number
}

const workloadOf = ({ callers, goal, shape, syncMillis, work }: Row): Workload => {
  // Long executions end in waves, and the measured time must span many of them.
  const longer = shape === "fewSteps" ? 1 : 3
  const connections = DBOS_DEFAULT_CONNECTIONS + (syncMillis === undefined ? 0 : callers)
  const subject = (name: string, system: Settings["system"]): Subject => ({
    name,
    run: (seconds, scale) => {
      const settings = { shape, connections, warmUpExecutions: (scale * WARM_UP_STEPS) / stepsOf[shape] }
      const load = { processes: 1, callers, program, settings, check }
      return rateOfApplication({ system, syncMillis: syncMillis ?? 0.5 }, load)(seconds * longer, scale)
    }
  })
  const disk = syncMillis === undefined ? "" : `, a sync of ${syncMillis} ms`
  return {
    name: `${work}, ${callers === 1 ? "1 caller" : `${callers} callers`}${disk}`,
    unit: "perSecond",
    ours: subject("Weft", "Weft on PostgreSQL"),
    peer: subject("DBOS", "DBOS"),
    goal
  }
}

const fewSteps = { work: `${stepsOf.fewSteps} steps`, shape: "fewSteps" } as const

const rows: ReadonlyArray<Row> = [
  { ...fewSteps, callers: 1, goal: 1 },
  { ...fewSteps, callers: 1, syncMillis: 5, goal: 1.2 },
  { ...fewSteps, callers: 64, goal: 2 },
  { ...fewSteps, callers: 64, syncMillis: 5, goal: 2 },
  { work: `${stepsOf.manySteps} steps`, shape: "manySteps", callers: 16, goal: 2.5 },
  { work: `${signalCount} signals with a step each`, shape: "signals", callers: 16, goal: 1.5 },
  { work: `${childCount} children of ${stepsOf.fewSteps} steps`, shape: "children", callers: 4, goal: 1.5 }
]

export const workloads: ReadonlyArray<Workload> = rows.map(workloadOf)
