/**
 * Each public operation that waits or streams needs a row in `table.ts`, so that `law.simulation.test.ts` tests it in
 * outages. That test itself checks that all such RPC operations are covered.
 */
import { expect, it } from "vitest"
import { waitingOperations } from "../../scripts/docs/docstrings.ts"
import { sources } from "../../scripts/files.ts"
import { table } from "./table.ts"

/** The operations without a row, and why. */
const others: Record<string, string> = {
  "AnyLock.withLockIfFree": "It waits only for the lease of a dead holder, and fails in an outage.",
  "Backup.fromFile": "It reads no store.",
  "Backup.stream": "It fails in an outage, so that its operator notices. So does an export.",
  "DJobs.retry": "Only the job waits.",
  "Migrations.migrate": "See cases.simulation.test.ts.",
  "PartitionsClass.merge": "See cases.simulation.test.ts.",
  "PartitionsClass.worker": "See cases.simulation.test.ts.",
  "PostgresTx.transact": "It waits by Tx.retry.",
  "Tenants.names": "It reads the directory once, and fails in an outage like any read.",
  "Tx.transactWith": "It waits by Tx.retry."
}

it("has a row for each public operation that waits or streams", () => {
  const rows = new Set(Object.keys(table).map((name) => name.split(",")[0]))
  const lacking = sources()
    .flatMap(waitingOperations)
    .filter((name) => !rows.has(name))
  expect(lacking.toSorted()).toEqual(Object.keys(others).toSorted())
})
