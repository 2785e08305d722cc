/** Keeps the body of a transaction apart from Effect's shared work, and from transactions of other systems. */
import { writesData } from "../external/strayWrites.ts"
import type { Guard } from "../kernel/EngineParts.ts"
import { isInEffectTx, writeInEffectTx } from "../sharing/effectTx.ts"
import { enterAttempt, refuseSharedWork } from "../sharing/sharedWork.ts"

export const guard: Guard = {
  enter: enterAttempt,
  refuseUse: refuseSharedWork,
  // A rollback of an `Effect.tx`, or of a SQL transaction that the attempt is not part of, would not undo the write.
  refuseWrite: ({ context }, { engine, journal, transaction }) => {
    const error = isInEffectTx(transaction.context) ? writeInEffectTx() : engine.backend.external?.refuseWrite(context)
    return error !== undefined && writesData(journal) ? error : undefined
  }
}
