/** Tells whether a job has entered its state after an operator has looked (`SeenAt`). */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { isAfter, type Moment } from "../../../stm/context/SeenAt.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { Store } from "../../../stm/store/Store.ts"
import { JobCells } from "../stored/JobCells.ts"
import type { StoredJob } from "../stored/JobKeys.ts"

/** A failing job stays one through its further attempts. Of a job that records no such time, any write counts. */
const enteredMillis = ({ finished, firstFailed, started, state }: StoredJob["metadata"]): number =>
  (state === "active" ? started : state === "delayed" ? firstFailed : finished) ?? Infinity

/** `key` is the job's entry. */
export const isUnseen = (tx: TxView, seenAt: Moment, key: Key, { metadata }: StoredJob): boolean =>
  isAfter(seenAt, enteredMillis(metadata), tx.versionOf(key))

/** With `state`, the job counts as being in that state, also while it is retried. */
export const isUnseenById = (
  queue: string,
  id: string,
  seenAt: Moment,
  state?: "delayed"
): Effect.Effect<boolean, StoreError, Store> =>
  Operation.make(Store, "inspect.job", (tx) => {
    const cells = new JobCells(queue)
    const job = cells.getJob(tx, id)
    if (job === undefined) return false
    const metadata = { ...job.metadata, ...(state && { state }) }
    return isUnseen(tx, seenAt, cells.listKey(id, job.metadata), { ...job, metadata })
  })
