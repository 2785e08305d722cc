/**
 * Sets the reminder that asks any process to remove the old finished jobs of a queue. `retention.ts` does the removal.
 * This is a separate file to avoid an import cycle, because the code of reminders imports `retention.ts`.
 */
import { encodePart } from "../../../../core/keys/KeyCodec.ts"
import { remind } from "../../../../data/expiry/reminders.ts"
import type { StoreKey } from "../../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { sweepIntervalMillis } from "./retention.ts"

/**
 * The sweeps of a queue stop when it has no finished job left. So each commit that may lead to a finished job calls
 * this. So does one that removes a job, whose id may have a last value (`LastValues.ts`).
 */
export const sweepLater = (tx: TxView, store: StoreKey<any>, name: string): void =>
  remind(tx, store, encodePart(name), tx.nowMillis() + sweepIntervalMillis)
