/**
 * Keeps an entry that was renewed in time from looking expired. An attempt reads the time when it first needs it, and its
 * snapshot may be older than that (docs/internals/CLOCKS.md).
 */
import { monotonicMillis } from "../../backend/StoreClock.ts"
import { storeMillis } from "../../backend/storeTime.ts"
import type { AttemptState } from "../engine/AttemptState.ts"
import type { Engine } from "../engine/Engine.ts"
import { SyncReader } from "../engine/SyncReader.ts"
import type { RunningTransaction } from "./RunningTransaction.ts"

/** Whether the snapshot may lack a commit that was made before a past time of the store. */
export const mayMissCommitsBefore = (
  attempt: AttemptState & { readonly engine: Engine; readonly transaction: RunningTransaction },
  millis: number
): boolean => {
  const { backend, clock, sync } = attempt.engine
  if (sync !== undefined) return sync.version !== attempt.version
  if (attempt.firstReadMillis === undefined) return false
  const ageMillis = Math.floor(monotonicMillis(clock) - attempt.firstReadMillis)
  return millis > storeMillis(backend.capabilities, attempt.transaction.clock()) - ageMillis
}

/** Has the reads of an attempt checked even if it writes nothing. A store in memory checks them at once. */
export const doubtSnapshot = (engine: Engine, attempt: AttemptState): void => {
  const { reader } = engine
  if (!SyncReader.is(reader)) attempt.snapshot.doubt()
  else if (reader.isChanged(attempt))
    attempt.stale = { keys: [], ranges: [], local: engine.isLocalSince(attempt.version) }
}
