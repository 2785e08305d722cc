/**
 * Checks that the cost table (`table.ts`) has a row for each public operation of collections and tuple spaces. The list
 * of operations comes from `test/joins`, which checks it against the API reports in `api/`.
 */
import { expect, it } from "vitest"
import { collectionRows } from "../joins/collections.ts"
import { coordinationRows } from "../joins/coordination.ts"
import { table } from "./table.ts"

/** The interfaces and modules whose operations don't belong to a collection or a tuple space. */
const otherOwners = `
  AnyLock Archive Backup Barrier BulkActions Catalog Changes Coordination DJobs Election Held Hold JobGroup Latch Lock
  Migrations ModeLock Move PartitionsClass QueueControls Run Semaphore StoreStatics Tenants Tree Tx View Workers
  unstable`
  .trim()
  .split(/\s+/)

it("the law has a row for each public operation of collections and tuple spaces", () => {
  const operations = [...collectionRows, ...coordinationRows].map(({ name }) => name)
  const rows = table.map(({ name }) => name.split(" ")[0]!)
  expect(
    operations.filter((name) => !rows.includes(name) && !otherOwners.includes(name.split(".")[0]!)),
    "without a row"
  ).toEqual([])
  expect(
    rows.filter((name) => !operations.includes(name)),
    "not public"
  ).toEqual([])
})
