/** 16 callers in 4 processes add to 10 counters by key. The peer is one `DCounter`, whose additions read nothing. */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import type { Workload } from "../lib.ts"
import { rateOfApplication } from "../support/application.ts"
import type { Style } from "./countersChild.ts"

const program = join(import.meta.dirname, "countersChild.ts")

const check = (stored: number, acknowledged: ReadonlyArray<number>): void =>
  assert.equal(
    stored,
    acknowledged.reduce((a, b) => a + b)
  )

export const workloads: ReadonlyArray<Workload> = (["Redis", "Weft on PostgreSQL"] as const).flatMap((system) => {
  const measuring = (style: Style) =>
    rateOfApplication({ system }, { program, processes: 4, settings: { style }, check })
  const peer = { name: "one DCounter", run: measuring("single") }
  return (["lasting", "expiring"] as const).map((style) => ({
    name: `${system}, 4 processes, 10 ${style} counters`,
    unit: "perSecond",
    ours: { name: "Weft", run: measuring(style) },
    peer,
    goal: 0.9
  }))
})
