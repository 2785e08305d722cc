/**
 * Hot data: 16 callers in 4 processes transfer money between 10 accounts. The processes either run the transactions
 * and conflict with each other, or call a function of one server. Every commit is synced.
 */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import type { Workload } from "../lib.ts"
import { rateOfApplication } from "../support/application.ts"
import type { System } from "../support/systems.ts"
import type { Style } from "./banks.ts"

const program = join(import.meta.dirname, "transfersChild.ts")
const module = join(import.meta.dirname, "transfersWeft.ts")

/** Each process notes what its acknowledged transfers have added to each account. */
const check = (balances: ReadonlyArray<number>, added: ReadonlyArray<ReadonlyArray<number>>): void =>
  assert.deepEqual(
    balances,
    added.reduce((sums, each) => sums.map((sum, account) => sum + each[account]!))
  )

const measuring = (system: System, style: Style) =>
  rateOfApplication(
    { system, delayMillis: 1, module: style === "functions" ? module : undefined },
    { program, processes: 4, settings: { style }, warmUps: style === "SQL" ? 1 : 2, check }
  )

const peer = { name: "READ COMMITTED with FOR UPDATE", run: measuring("PostgreSQL", "SQL") }

const workload = (system: System, style: Style): Workload => ({
  name: `${system}, 1 ms each way, 4 processes, ${style}`,
  unit: "perSecond",
  ours: { name: "Weft", run: measuring(system, style) },
  peer
})

export const workloads: ReadonlyArray<Workload> = [
  workload("served", "transactions"),
  workload("served", "functions"),
  workload("Weft on PostgreSQL", "transactions"),
  workload("served from PostgreSQL", "functions")
]
