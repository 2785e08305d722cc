/**
 * Keeps processes away from a store that is being restored, or whose restore was killed. Such a store has the cell
 * `restoreMarker`. A process reads it before it uses a collection or opens a session, and again in each new epoch.
 *
 * The store of a removed tenant keeps that cell permanently, with a special value that causes a non-retryable error.
 */
import { descriptionsOf } from "../../backend/copies.ts"
import { denied, hasCode, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { fromCounter, toCounter, type Value } from "../../core/values/Value.ts"
import type { Item, TxView } from "../kernel/TxView.ts"

const notComplete =
  "The store is being restored or moved here, so it has only a part of its data. Nothing was read or written. " +
  "Try again when that has finished. If it was stopped, run it again"

const removed =
  "The store belongs to a tenant that was removed. Nothing was read or written. It stays closed, so use another store"

/** A restore sets the marker to the version of its backup, which is never negative. */
const removedCounter = -1

export const removedValue: Value = /* @__PURE__ */ fromCounter(removedCounter)

export const saysRemoved = (marker: Value | undefined): boolean =>
  marker !== undefined && toCounter(marker) === removedCounter

/** Returns the error for a store that has this marker. */
export const refusalBy = (marker: Value): StoreError =>
  saysRemoved(marker) ? denied(removed, { code: "NoSuchTenant" }) : unavailable(notComplete, { code: "Restoring" })

export const isRestoreNotComplete = (error: StoreError): boolean => hasCode(error, "Restoring")

/**
 * For the engine of each partition or tenant, a function that throws if the store no longer belongs to that partition
 * or tenant.
 */
export const partitionChecks = /* @__PURE__ */ descriptionsOf<(tx: TxView) => void>("partition's check")

/** Throws `StoreError` if the store has the marker, or no longer belongs to its partition or tenant. */
export const refuseDuringRestore = (tx: TxView): void => {
  const marker = tx.get(restoreMarker)
  if (marker !== undefined) throw refusalBy(marker)
  partitionChecks.get(tx.store)?.(tx)
}

/** Like `refuseDuringRestore`, and reads a range in the same round trip. */
export const readUnlessRestoring = (tx: TxView, range: Range): ReadonlyArray<Item> => {
  tx.prefetch([restoreMarker], [range])
  const items = tx.range(range)
  refuseDuringRestore(tx)
  return items
}
