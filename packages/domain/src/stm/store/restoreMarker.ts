/**
 * Keeps processes away from a store that is being restored, or whose restore was killed. Such a store has the cell
 * `restoreMarker`. A process reads it before it uses a collection or opens a session, and again in each new epoch.
 *
 * The store of a removed tenant keeps that cell permanently, with a special value that causes a non-retryable error.
 * An import that closes the store has its own value, too, because that store still has data that a restore must not erase.
 */
import { descriptionsOf } from "../../backend/copies.ts"
import { denied, hasCode, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { fromCounter, toCounter, type Value } from "../../core/values/Value.ts"
import type { Item, TxView } from "../kernel/TxView.ts"

const notComplete =
  "The store is being restored or moved here, so it has only a part of its data. Nothing was read or written. " +
  "Try again when that has finished. If it was stopped, run it again"

const notImported =
  "An import has closed the store. Nothing was read or written. " +
  "Try again when it has finished. If it was killed, run it again with --replace"

const removed =
  "The store belongs to a tenant that was removed. Nothing was read or written. It stays closed, so use another store"

/** A restore sets the marker to the version of its backup, which is never negative. */
const removedCounter = -1
const importingCounter = -2

export const removedValue: Value = /* @__PURE__ */ fromCounter(removedCounter)
export const importingValue: Value = /* @__PURE__ */ fromCounter(importingCounter)

export const saysRemoved = (marker: Value | undefined): boolean =>
  marker !== undefined && toCounter(marker) === removedCounter

export const saysImporting = (marker: Value | undefined): boolean =>
  marker !== undefined && toCounter(marker) === importingCounter

/** For the engine of an import that closes its store, the version of the one marker that this engine ignores. */
export const ownMarkers = /* @__PURE__ */ descriptionsOf<Version | undefined>("import's marker")

export const replacedByAnother = (): StoreError =>
  unavailable("Another restore or import of the store has begun. Wait for it to finish")

/** Returns the error for a store that has this marker. */
export const refusalBy = (marker: Value): StoreError =>
  saysRemoved(marker)
    ? denied(removed, { code: "NoSuchTenant" })
    : unavailable(saysImporting(marker) ? notImported : notComplete, { code: "Restoring" })

export const isRestoreNotComplete = (error: StoreError): boolean => hasCode(error, "Restoring")

/**
 * For the engine of each partition or tenant, a function that throws if the store no longer belongs to that partition
 * or tenant.
 */
export const partitionChecks = /* @__PURE__ */ descriptionsOf<(tx: TxView) => void>("partition's check")

/** Throws `StoreError` if the store has the marker, or no longer belongs to its partition or tenant. */
export const refuseDuringRestore = (tx: TxView): void => {
  const [marker, own] = [tx.get(restoreMarker), ownMarkers.get(tx.store)]
  if (own === undefined && marker !== undefined) throw refusalBy(marker)
  if (own !== undefined && tx.versionOf(restoreMarker) !== own) throw replacedByAnother()
  partitionChecks.get(tx.store)?.(tx)
}

/** Like `refuseDuringRestore`, and reads a range in the same round trip. */
export const readUnlessRestoring = (tx: TxView, range: Range): ReadonlyArray<Item> => {
  tx.prefetch([restoreMarker], [range])
  const items = tx.range(range)
  refuseDuringRestore(tx)
  return items
}
