/**
 * Keeps the cells of bulk work, such as `migrate`, out of the read cache. Such work uses each cell of a collection
 * once. In the cache, these cells would push out those of the application, and live long enough to reach V8's old
 * generation. A `migrate` of a large map would then need 600 MB.
 */
import type { Key } from "../../core/keys/Key.ts"
import { engineIn } from "../engine/Engine.ts"
import { asAttempt } from "../kernel/Attempt.ts"
import type { TxView } from "../kernel/TxView.ts"
import { isAsync } from "../reads/AsyncSnapshot.ts"

/**
 * Drops keys and ranges from the read cache when the transaction ends. Of all that the attempt has read or written so
 * far, `isUsedOnce` selects the keys, and the ranges by their start.
 */
export const evictAtEnd = (tx: TxView, isUsedOnce: (key: Key) => boolean): void => {
  const { readCache } = engineIn(tx).backend
  const attempt = asAttempt(tx)
  if (readCache === undefined || !isAsync(attempt)) return
  const keys = attempt.journal.entries.map(({ key }) => key).filter(isUsedOnce)
  const ranges = attempt.snapshot.rangesAsked?.filter(({ start }) => isUsedOnce(start)) ?? []
  if (keys.length + ranges.length > 0) attempt.transaction.join({ afterEnd: () => readCache.evict?.({ keys, ranges }) })
}
