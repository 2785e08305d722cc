/**
 * Keeps a pass over a collection out of the read cache. Its cells are used once. They would push out those of the application,
 * and live long enough to reach V8's old generation. With them, `migrate` of a large map needed 600 MB.
 */
import type { Key } from "../../core/keys/Key.ts"
import { engineIn } from "../engine/Engine.ts"
import { asAttempt } from "../kernel/Attempt.ts"
import type { TxView } from "../kernel/TxView.ts"
import { isAsync } from "../reads/AsyncSnapshot.ts"

/**
 * Selects among the keys that an attempt has read or written so far, and among its ranges by their start. They leave the
 * cache when the transaction ends.
 */
export const evictAtEnd = (tx: TxView, isUsedOnce: (key: Key) => boolean): void => {
  const { readCache } = engineIn(tx).backend
  const attempt = asAttempt(tx)
  if (readCache === undefined || !isAsync(attempt)) return
  const keys = attempt.journal.entries.map(({ key }) => key).filter(isUsedOnce)
  const ranges = attempt.snapshot.rangesAsked?.filter(({ start }) => isUsedOnce(start)) ?? []
  if (keys.length + ranges.length > 0) attempt.transaction.join({ afterEnd: () => readCache.evict?.({ keys, ranges }) })
}
