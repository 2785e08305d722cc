/**
 * Records when a queue's rate limit lets its first waiting job start. A tenant whose store closes needs that time to
 * schedule its next opening. Only a process with the queue's worker knows the limit, so it stores that time for the
 * others. The time holds until another job is first, or `setLimits` is called.
 */
import { sharedByCopies } from "../../../backend/copies.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { encode } from "../../../core/keys/KeyCodec.ts"
import { murmur3 } from "../../../core/keys/murmur3.ts"
import { jsonOf, jsonValue } from "../../../core/values/JsonValue.ts"
import { localWork } from "../../../data/leases/LocalWork.ts"
import { engineIn } from "../../../stm/engine/Engine.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { controlsKey } from "../stored/limits/controls.ts"
import type { JobLimits } from "../stored/limits/JobLimits.ts"

/**
 * By the engine of a store, the limits of each queue that has had a worker here. The limits in a queue's options are not
 * stored, so only its workers know them.
 */
export const limitsOfWorkers = sharedByCopies("limitsOfWorkers", () => new WeakMap<object, Map<string, JobLimits>>())

/** Records the limits of a worker in a tenant's store. */
export const noteLimits = (engine: object, queue: string, limits: JobLimits): void => {
  if (localWork.has(engine)) limitsOfWorkers.set(engine, (limitsOfWorkers.get(engine) ?? new Map()).set(queue, limits))
}

/** If the job may start within this many milliseconds, storing the time is not worth a commit. */
const minStoredMillis = 5_000

interface StoredEnd {
  /** A hash of the first job's key and of the version of the queue's controls, which `setLimits` changes. */
  readonly state: number
  readonly atMillis: number
}

/** Returns the store's time from which the waiting job with the key `first` may start, or 0 if no limit is known. */
export const rateLimitEnd = (tx: TxView, queue: string, first: Key): number => {
  const [key, state] = [encode([queue, null, "limited"]), murmur3(first + tx.versionOf(controlsKey(queue)))]
  const cell = tx.get(key)
  // The cast is right, because only this function writes the cell.
  const stored = cell && (jsonOf(cell) as StoredEnd)
  const storedMillis = stored?.state === state ? stored.atMillis : 0
  const atMillis = limitsOfWorkers.get(engineIn(tx))?.get(queue)?.nextStartMillis(tx) ?? storedMillis
  if (atMillis !== storedMillis && atMillis > tx.nowMillis() + minStoredMillis)
    tx.set(key, jsonValue({ state, atMillis } satisfies StoredEnd))
  return atMillis
}
