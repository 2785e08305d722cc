/** Finds and removes rows of the inbox (`core/InboxCells.ts`) in a transaction, without the Schema of their queue. */
import * as Result from "effect/Result"
import * as InboxCells from "../../core/InboxCells.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Value } from "../../core/values/Value.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import type { JobQueue } from "../operations/JobQueue.ts"

export interface Row {
  readonly id: string
  readonly addedMillis: number
  readonly value: unknown
  readonly options: unknown
  /** Why the queue has refused it. */
  readonly error: string | undefined
}

/** A user who may write a queue can store anything in its inbox. */
export const rowOf = (stored: Value): Row => {
  const json = Object(Result.getOrUndefined(Result.try(() => JSON.parse(InboxCells.textOf(stored)))))
  const { addedMillis, error, id, options, value } = json
  return {
    id: typeof id === "string" && id.isWellFormed() ? id : "",
    addedMillis: Number.isSafeInteger(addedMillis) ? addedMillis : 0,
    value,
    options,
    error: typeof error === "string" ? error : undefined
  }
}

/** Deletes a row and its id cell. */
export const deleteRow = (tx: TxView, queue: string, key: Key, id: string): void => {
  tx.delete(key)
  tx.delete(InboxCells.idKey(queue, id, InboxCells.positionOf(queue, key)))
}

/** Returns the positions of the rows with an id, the newest first. The caller reads the job next, so this fetches both. */
export const positionsOf = ({ cells, ids }: JobQueue<any>, tx: TxView, id: string, limit?: number) => {
  ids.encode(cells.jobs, id)
  const range = { ...InboxCells.idRange(cells.name, id), limit, reverse: true }
  cells.prefetchId(tx, id, [range])
  return tx.range(range).map(({ key }) => key.slice(range.start.length))
}

/** Deletes the rows at these positions, whether they wait or were refused. Returns whether there were any. */
export const deleteRowsAt = (tx: TxView, queue: string, id: string, positions: ReadonlyArray<Key>): boolean => {
  for (const position of positions)
    for (const state of InboxCells.states) deleteRow(tx, queue, InboxCells.rowKey(queue, state, position), id)
  return positions.length > 0
}
