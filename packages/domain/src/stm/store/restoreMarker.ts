/**
 * Keeps processes away from a store that is being restored, or whose restore was killed. Such a store has the cell
 * `restoreMarker`. A process reads it before it uses a collection or opens a session, and again in each new epoch.
 */
import { descriptionsOf } from "../../backend/copies.ts"
import { hasCode, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import type { Item, TxView } from "../kernel/TxView.ts"

const notComplete =
  "The store is being restored or moved here, so it has only a part of its data. Nothing was read or written. " +
  "Try again when that has ended. If it was stopped, run it again"

export const restoreNotComplete = (): StoreError => unavailable(notComplete, { code: "Restoring" })

export const isRestoreNotComplete = (error: StoreError): boolean => hasCode(error, "Restoring")

/** For the engine of each partition, a function that throws if the store is no longer that partition. */
export const partitionChecks = /* @__PURE__ */ descriptionsOf<(tx: TxView) => void>("partition's check")

/** Throws `StoreError` (`Unavailable`) unless the store is complete, and `InvalidInput` in a deleted partition. */
export const refuseDuringRestore = (tx: TxView): void => {
  if (tx.get(restoreMarker) !== undefined) throw restoreNotComplete()
  partitionChecks.get(tx.store)?.(tx)
}

/** Like `refuseDuringRestore`, and reads a range in the same round trip. */
export const readUnlessRestoring = (tx: TxView, range: Range): ReadonlyArray<Item> => {
  tx.prefetch([restoreMarker], [range])
  const items = tx.range(range)
  refuseDuringRestore(tx)
  return items
}
