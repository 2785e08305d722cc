/**
 * Keeps the body of a transaction apart from Effect's shared work, and from transactions of other systems.
 *
 * This is the `Guard` that the kernel calls at the start of each body, before each use of the attempt, and after each
 * read and write. It connects the kernel, which imports nothing of `interop/`, with the checks in that folder.
 */
import * as Context from "effect/Context"
import { invalidInput } from "../../backend/errors.ts"
import { isInEffectTx, writeInEffectTx } from "../interop/effectTx.ts"
import { isInPromiseOfBody, refuseEscapedWrite } from "../interop/promisesInBody.ts"
import { IsOutside, refuseSharedWork } from "../interop/sharedWork.ts"
import { keepRefusingSqlWrites } from "../interop/sqlWrites.ts"
import { writesData } from "../interop/strayWrites.ts"
import { supervise, withGuards } from "../interop/supervisor.ts"
import { afterYield, isPauseNear } from "../interop/withoutYield.ts"
import { engineIn } from "../engine/Engine.ts"
import type { Guard } from "../kernel/EngineParts.ts"
import { Transaction } from "../kernel/Transaction.ts"
import { InWorkflow, refuseInWorkflow } from "../context/inWorkflow.ts"
import { withObservedClock } from "../context/lifetime.ts"

export const guard: Guard = {
  enter: (attempt) => {
    const { context, fiber, options } = attempt.transaction
    if (options.isUnguarded) return fiber.setContext(Context.addUnsafe(context, Transaction.key, attempt))
    const engine = engineIn(attempt)
    // A context with a new supervisor makes Effect recompute the fiber's `cache`. So the engine caches the body's
    // context for the last caller. A `WeakMap` of all callers would cost more than it saves.
    if (engine.lastContexts?.ofCaller !== context) {
      // Effect 4.2 copies a context when it gets its ninth added entry, which would slow each transaction of some
      // callers by two fifths. Replacing an entry copies nothing, so the cached context has one for the attempt.
      const ofBody = Context.addUnsafe(withGuards(withObservedClock(context), fiber), Transaction.key, undefined)
      engine.lastContexts = { ofCaller: context, ofBody }
    }
    supervise(fiber)
    fiber.setContext(Context.addUnsafe(engine.lastContexts.ofBody, Transaction.key, attempt))
  },
  beforeSpan: keepRefusingSqlWrites,
  isPauseNear,
  afterYield,
  refuseUse: refuseSharedWork,
  refuseRead: (fiber, attempt) =>
    fiber.getRef(InWorkflow) && refuseInWorkflow(fiber, undefined, attempt.label ?? "Tx.transact"),
  // A rollback of an `Effect.tx`, or of a SQL transaction that the attempt is not part of, would not undo the write.
  refuseWrite: (fiber, attempt) => {
    const { engine, journal, transaction } = attempt
    const { context } = fiber
    const error = isInEffectTx(transaction.context)
      ? writeInEffectTx()
      : (engine.backend.external?.refuseWrite(context) ??
        (isInPromiseOfBody() && !fiber.getRef(IsOutside) ? refuseEscapedWrite(attempt) : undefined))
    if (error !== undefined) return writesData(journal) ? error : undefined
    const inWorkflow = fiber.getRef(InWorkflow)
    const why = inWorkflow && writesData(journal) ? inWorkflow() : undefined
    return why === undefined ? undefined : invalidInput(why)
  }
}
