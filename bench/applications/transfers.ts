/**
 * 16 callers in 4 processes transfer money between 10 hot accounts, or among so many that they hardly ever conflict.
 * The processes either run the transactions, or call a function of one server. Every commit is synced.
 *
 * The large bank has 100,000 accounts. The server's store is a file or PostgreSQL. Weft warms up for 6,000
 * transactions, however long they take. Checks that each balance is the sum of its acknowledged transfers.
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

const FEW = 10
export const MANY = 100_000

export const loadOf = (style: Style, accounts: number) => ({
  program,
  settings: { accounts, style },
  warmUpOperations: style === "SQL" ? 0 : 6000,
  check
})

const measuring = (system: System, style: Style, accounts: number) =>
  rateOfApplication(
    { system, delayMillis: 1, module: style === "functions" ? module : undefined },
    { ...loadOf(style, accounts), processes: 4 }
  )

const byHand = (accounts: number) => ({
  name: "one SQL statement",
  run: measuring("PostgreSQL", "SQL", accounts)
})

const peers = { [FEW]: byHand(FEW), [MANY]: byHand(MANY) }

const workload = (system: System, style: Style, accounts: keyof typeof peers = FEW): Workload => ({
  name: `${system}, 1 ms each way, 4 processes, ${accounts === MANY ? "many accounts" : style}`,
  unit: "perSecond",
  ours: { name: "Weft", run: measuring(system, style, accounts) },
  peer: peers[accounts]
})

export const workloads: ReadonlyArray<Workload> = [
  workload("served", "transactions"),
  workload("served", "functions"),
  workload("Weft on PostgreSQL", "transactions"),
  workload("Weft on PostgreSQL", "transactions", MANY),
  workload("served from PostgreSQL", "functions")
]
