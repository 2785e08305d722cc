/**
 * Runs a `Tx.transact` that was called inside another transaction. `runTransaction.ts` passes it here, and it becomes a
 * branch of the attempt (`kernel/branch.ts`). This file applies its options: each one takes effect or is refused, and
 * none is silently ignored.
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { NestedLimits } from "../contention/NestedLimits.ts"
import { engineIn } from "../engine/Engine.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import { branch } from "../kernel/branch.ts"
import type { TransactOptions } from "../kernel/TransactOptions.ts"
import { attemptOf } from "../context/currentAttempt.ts"
import { onlyOutside } from "../context/onlyOutside.ts"

type AnyEffect = Effect.Effect<any, any, any>

const refuseWrites = /* @__PURE__ */ Effect.withFiber((fiber) => {
  attemptOf(fiber)!.isReadOnly = true
  return Effect.void
})

export const nestedTransaction = (
  self: AnyEffect,
  parent: Attempt,
  fiber: Fiber.Fiber<any, any>,
  options: TransactOptions
): AnyEffect => {
  const { transaction } = parent
  if (options.isExclusive === true && transaction.options.isExclusive !== true)
    return onlyOutside("Store.runLocked", "Put it outside, around the outermost transaction.")
  if (options.escalate !== undefined) engineIn(parent).contenderOf(transaction).noteEscalate(options.escalate)
  const body = options.readOnly === true ? Effect.andThen(refuseWrites, self) : self
  if (options.retry === undefined && options.timeout === undefined) return branch(body, parent, fiber)
  const limits = transaction.find(NestedLimits.is) ?? transaction.join(new NestedLimits(transaction))
  return limits.run(body, options, (limited) => branch(limited, parent, fiber))
}
