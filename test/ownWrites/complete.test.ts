/**
 * Checks that the read-your-writes test (`law.simulation.test.ts`) has a row for each public operation that joins a
 * transaction. The list of operations comes from `test/joins`, which checks it against the API reports in `api/`.
 */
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
