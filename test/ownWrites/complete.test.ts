/** Each public operation has a row in `test/joins`, which is compared with the reports of `api/`. It needs one here, too. */
import { expect, it } from "vitest"
import { collectionRows } from "../joins/collections.ts"
import { coordinationRows } from "../joins/coordination.ts"
import { collections } from "./collections.ts"
import { operationsOf } from "./subject.ts"
import { work } from "./work.ts"

/** The interfaces and modules whose operations belong to no collection, job queue or tuple space. */
const otherOwners =
  "Barrier Catalog Coordination Election Latch Lock ModeLock Semaphore StoreStatics Tree Tx View".split(" ")

it("the law has a row for each operation of collections, jobs and tuple spaces that joins a transaction", () => {
  const operations = [...collectionRows, ...coordinationRows].filter(
    ({ kind, name }) => kind !== "isRefused" && !otherOwners.includes(name.split(".")[0]!)
  )
  const rows = [...collections, ...work].flatMap(operationsOf)
  expect(new Set(rows.map(({ name }) => name))).toEqual(new Set(operations.map(({ name }) => name)))
})
