/** Sets the reminder of a job queue. It is apart from `retention.ts`, which the reminders import. */
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { remind } from "../../../due/reminders.ts"
import type { StoreKey } from "../../../transaction/engine/StoreKey.ts"
import type { TxView } from "../../../transaction/kernel/TxView.ts"
import { sweepIntervalMillis } from "./retention.ts"

/** The sweeps of an idle queue end when it has no finished job left. So a commit that may lead to one calls this. */
export const sweepLater = (tx: TxView, store: StoreKey<any>, name: string): void =>
  remind(tx, store, encodePart(name), tx.nowMillis() + sweepIntervalMillis)
