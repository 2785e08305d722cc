/**
 * Pauses the delivery of jobs from other partitions to one partition, while a backup finishes its copies of all
 * partitions (`backUp.ts`).
 *
 * Each backup writes its own pause cell, which contains an expiry time. The transaction that adds arriving jobs waits
 * for these cells, and deletes those that have expired. So a killed backup delays jobs only until its pause expires. A
 * backup that finds its cell unchanged at the end knows that no job has arrived, whatever the clocks say.
 */
import * as Effect from "effect/Effect"
import type { Backend } from "../backend/Backend.ts"
import { unavailable } from "../backend/errors.ts"
import type { StoreError } from "../backend/StoreError.ts"
import { storeNow } from "../backend/time/storeTime.ts"
import type { Version } from "../core/commits/Version.ts"
import { prefixEnd } from "../core/keys/Key.ts"
import { encodePart } from "../core/keys/KeyCodec.ts"
import { fence, fenceOf } from "../core/MoveCells.ts"
import { arrivalPauses } from "../core/SystemKeys.ts"
import { fromCounter, toCounter } from "../core/values/Value.ts"
import { DirectWriter } from "../backend/DirectWriter.ts"
import { retry, type TxView } from "../stm/kernel/TxView.ts"

export const pauses = { start: arrivalPauses, end: prefixEnd(arrivalPauses) }

/** Makes a transaction wait until no backup pauses arrivals. */
export const waitWhilePaused = (tx: TxView): void => {
  for (const { key, value } of tx.range(pauses)) {
    const expiryMillis = toCounter(value) ?? 0
    if (tx.nowMillis() < expiryMillis) {
      tx.wakeAt(expiryMillis)
      throw retry
    }
    tx.delete(key)
  }
}

/** How long a backup that has failed tries to remove its pause. The pause expires anyway. */
const cleanupMillis = 2_000

const pauseExpired = (maxMillis: number): StoreError =>
  unavailable(
    `The copies did not finish while arrivals were paused (maxPause is ${maxMillis} ms), or a partition began a new epoch. No backup was made, and the stores are unchanged. Try again, or raise maxPause`
  )

/**
 * Returns the steps of a pause, to be run in order. `confirm` returns the version of a commit. `confirm` and `end` fail
 * unless the pause has held since `begin`. When the scope closes, the pause ends in any case.
 */
export const make = Effect.fnUntraced(function* (backend: Backend["Service"], backup: string, maxMillis: number) {
  const key = arrivalPauses + encodePart(backup)
  const writer = yield* DirectWriter.make(backend)
  // A store that `copyFrom` has closed for writes still accepts a commit that has the fence in its read set. So such a
  // store can be backed up.
  const [cell] = (yield* backend.read({ keys: [fence], ranges: [] })).cells
  const fenceRead = fenceOf(cell)?.state === "closed" ? [{ key: fence, version: cell!.version }] : []
  let written: { readonly version: Version; readonly expiryMillis: number } | undefined
  const commit = Effect.fnUntraced(function* (expiryMillis: number | undefined) {
    const version = yield* writer.commit({
      base: written?.version ?? (yield* backend.read({ keys: [], ranges: [] })).version,
      reads: [{ key, version: written?.version ?? 0 }, ...fenceRead],
      writes: [
        expiryMillis === undefined ? { _tag: "Delete", key } : { _tag: "Set", key, value: fromCounter(expiryMillis) }
      ]
    })
    if (version === undefined) return yield* pauseExpired(maxMillis)
    written = expiryMillis === undefined ? undefined : { version, expiryMillis }
    return version
  })
  const end = Effect.gen(function* () {
    if ((yield* storeNow(backend)) >= written!.expiryMillis) return yield* pauseExpired(maxMillis)
    yield* commit(undefined)
  })
  yield* Effect.addFinalizer(() =>
    written === undefined ? Effect.void : Effect.ignore(Effect.timeout(commit(undefined), cleanupMillis))
  )
  return {
    begin: Effect.flatMap(storeNow(backend), (now) => commit(Math.ceil(now + maxMillis))),
    confirm: Effect.suspend(() => commit(written!.expiryMillis)),
    end
  }
})
