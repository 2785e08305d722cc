/** Lets the operations of collections count work that the kernel can't see, so that long loops yield in time. */
import { asAttempt } from "../kernel/Attempt.ts"
import type { TxView } from "../kernel/TxView.ts"

/** Counts entries that an operation has handled without `tx.range`, which counts its own (`WorkBudget.ts`). */
export const countWork = (tx: TxView, entries: number): void => asAttempt(tx).engine.workBudget.spend(entries)
