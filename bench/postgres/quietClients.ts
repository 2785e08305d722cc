/**
 * Many quiet clients on a PostgreSQL server whose sync takes 5 ms, as on a hosted one. Each client has its own connections
 * and one request at a time, like a process of its own. No two change the same key.
 *
 * Both systems run either without a worker, or with one in the process of the clients. A worker has 128 handlers, or in
 * pg-boss batches of 128. Checks that each acknowledged job is stored, or has run.
 */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import type { Subject, Workload } from "../lib.ts"
import { rateOfApplication } from "../support/application.ts"
import type { Settings } from "./quietClientsChild.ts"

const program = join(import.meta.dirname, "quietClientsChild.ts")

const SYNC_MILLIS = 5

const check = (stored: number, [acknowledged]: ReadonlyArray<number>): void =>
  assert.equal(stored, acknowledged, "Stored and acknowledged differ")

const withClients = (clients: number): ReadonlyArray<Workload> => {
  const subject = (
    name: string,
    work: Settings["work"],
    { hasWorker = false, system = "Weft on PostgreSQL" }: Partial<Pick<Settings, "hasWorker" | "system">> = {}
  ): Subject => ({
    name,
    run: rateOfApplication(
      { system, syncMillis: SYNC_MILLIS },
      { processes: 1, callers: clients, program, settings: { work, clients, hasWorker }, check }
    )
  })
  const workload = (name: string, ours: Subject, peer: Subject): Workload => ({
    name: `${name}, ${clients === 1 ? "1 client" : `${clients} clients`}`,
    unit: "perSecond",
    ours,
    peer
  })
  const rowAndJob = (hasWorker: boolean): ReadonlyArray<Workload> => {
    const [suffix, peer] = [hasWorker ? ", with a worker" : "", subject("pg-boss", "rowAndJobInPgBoss", { hasWorker })]
    return [
      workload(`a row and a job by add_job${suffix}`, subject("Weft", "rowAndJobBySql", { hasWorker }), peer),
      workload(`a row and a job by PostgresTx${suffix}`, subject("Weft", "rowAndJobByPostgresTx", { hasWorker }), peer)
    ]
  }
  const byHand = subject("pg by hand", "updateByHand")
  return [
    workload("an update", subject("Weft", "updateInWeft"), byHand),
    workload(
      "an update through a server",
      subject("Weft", "updateInWeft", { system: "served from PostgreSQL" }),
      byHand
    ),
    workload("add a job", subject("Weft", "jobInWeft"), subject("pg-boss", "jobInPgBoss")),
    ...[false, true].flatMap(rowAndJob)
  ]
}

export const workloads: ReadonlyArray<Workload> = [1, 16, 64].flatMap(withClients)
