/**
 * Keeps a pass over a collection out of the read cache. Its cells are used once. They would push out those of the application,
 * and live long enough to reach V8's old generation. With them, `migrate` of a large map needed 600 MB.
 */
import type { Key } from "../core/keys/Key.ts"
import { engineIn } from "../transaction/engine/Engine.ts"
import { asAttempt } from "../transaction/kernel/Attempt.ts"
import type { TxView } from "../transaction/kernel/TxView.ts"

/** Selects among the keys that an attempt has read or written so far. They leave the cache when the transaction ends. */
export const evictAtEnd = (tx: TxView, isUsedOnce: (key: Key) => boolean): void => {
  const { readCache } = engineIn(tx).backend
  if (readCache === undefined) return
  const { journal, transaction } = asAttempt(tx)
  const keys = journal.entries.map(({ key }) => key).filter(isUsedOnce)
  if (keys.length > 0) transaction.join({ afterEnd: () => readCache.evict?.(keys) })
}
