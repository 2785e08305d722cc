/** Finds and removes rows of the inbox (`core/InboxCells.ts`) in a transaction, without the Schema of their queue. */
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import * as Struct from "effect/Struct"
import * as InboxCells from "../../../core/InboxCells.ts"
import type { Key } from "../../../core/keys/Key.ts"
import type { Value } from "../../../core/values/Value.ts"
import type { StoreClient } from "../../../stm/client/StoreClient.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { JobQueue } from "./JobQueue.ts"

/** Whether SQL can add rows to the store of a transaction. */
export const hasInbox = ({ store }: TxView): boolean => (store as StoreClient).backend.capabilities.hasInbox === true

export interface Row {
  readonly id: string
  readonly addedMillis: number
  readonly value: unknown
  readonly options: unknown
  /** Why the queue has rejected it. */
  readonly error: string | undefined
}

/** Reads a row without trusting it, because a user who may write a queue can store anything in its inbox. */
export const rowOf = (stored: Value): Row => {
  const json = Object(Result.getOrUndefined(Result.try(() => JSON.parse(InboxCells.textOf(stored)))))
  const { addedMillis, error, id, options, value } = json
  return {
    id: typeof id === "string" && id.isWellFormed() ? id : "",
    addedMillis:
      typeof addedMillis === "number" && Number.isSafeInteger(Math.floor(addedMillis)) ? Math.floor(addedMillis) : 0,
    value,
    // `encoded` is no option of the job, but a binary copy of `value` (`RowCodec.ts`).
    options: Predicate.hasProperty(options, "encoded") ? Struct.omit(options, ["encoded"]) : options,
    error: typeof error === "string" ? error : undefined
  }
}

/** Deletes a row, and its entry in the index by job id. */
export const deleteRow = (tx: TxView, queue: string, key: Key, id: string): void => {
  tx.delete(key)
  tx.delete(InboxCells.idKey(queue, id, InboxCells.positionOf(queue, key)))
}

/** Returns the positions of the rows with this id, newest first. Also prefetches the job, which is read next. */
export const positionsOf = ({ cells, ids }: JobQueue<any>, tx: TxView, id: string, limit?: number) => {
  // Only validates the id: encoding throws if it is invalid.
  ids.encodeOwn(cells.jobs, id)
  const range = { ...InboxCells.idRange(cells.name, id), limit, reverse: true }
  cells.prefetchId(tx, id, [range])
  return tx.range(range).map(({ key }) => key.slice(range.start.length))
}

/** Deletes the rows at these positions, whether they wait or were rejected. Returns whether there were any. */
export const deleteRowsAt = (tx: TxView, queue: string, id: string, positions: ReadonlyArray<Key>): boolean => {
  for (const position of positions)
    for (const state of InboxCells.states) deleteRow(tx, queue, InboxCells.rowKey(queue, state, position), id)
  return positions.length > 0
}
