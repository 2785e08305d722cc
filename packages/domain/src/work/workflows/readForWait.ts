/** Lets a caller that waits for a result find out whether its execution still exists. */
import * as Effect from "effect/Effect"
import { readStored } from "../../data/schema/registry/SchemaCells.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { Store } from "../../stm/store/Store.ts"
import * as Tx from "../../stm/Tx.ts"
import type { Executions } from "./stored/Executions.ts"

/**
 * Runs a `read` of the journal for a transaction that then waits. It runs outside that transaction, so that the steps
 * of all executions don't wake its process. The transaction reads the journal's Schemas instead, so that a drop or a
 * reset does wake it.
 */
export const readForWait = <A, E>({ journal }: Executions, read: Effect.Effect<A, E, Store>) =>
  Effect.andThen(
    Operation.make(Store, "workflow.schemas", (tx) => readStored(tx, journal.name)),
    Tx.outside(read)
  )
