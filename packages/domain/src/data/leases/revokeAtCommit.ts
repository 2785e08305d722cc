/** Takes prefetched work away from the workers of this process (`Prefetch.ts`). */
import type { TxView } from "../../stm/kernel/TxView.ts"
import { hasPrefetcher, revokePrefetched } from "./Prefetch.ts"

/** Once `tx` has committed, nothing that this process has prefetched from the collection will start. */
export const revokeAtCommit = (tx: TxView, collection: string): void => {
  if (hasPrefetcher(tx.store, collection))
    tx.onCommit({ effect: revokePrefetched(tx.store, collection), allowsRequeue: true })
}
