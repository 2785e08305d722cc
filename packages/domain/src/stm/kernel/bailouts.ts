/**
 * A *bailout* is how a transaction ends its running body, to run it again immediately or after a change.
 *
 * The bailouts travel as defects, so `Effect.catch`, `catchTag` and `Effect.retry` inside a body never see them.
 * `catchCause` may see a bailout but can't swallow it, because the attempt remembers that it is aborted or waiting.
 * Bailouts are never interruptions, so `onInterrupt` handlers run for real interruptions only.
 *
 * A `Deferred` or a fiber can pass a bailout on to another attempt, where it must have no effect. So an attempt restarts
 * only if it is aborted itself, and waits only for the bailout that it has made itself (`Attempt.retryExit`).
 */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { typeId } from "../../core/typeId.ts"
import { sharedByCopies } from "../../backend/copies.ts"

/** A defect that is not a bug of the program. The attempt ends, and the transaction runs again. */
export class Bailout {
  static readonly is = typeId(this, "Bailout")
  readonly _tag = "Bailout"
  readonly kind: "restart" | "retry"
  constructor(kind: "restart" | "retry") {
    this.kind = kind
  }
  toString(): string {
    return `Bailout(${this.kind}): an attempt was abandoned and its body will run again. If a promise has rejected with this, pass it on. If you got this from a shared result, wrap its work in Tx.outside`
  }
}

/** Thrown by a read if data is not in memory yet. The operation runs again after the attempt's `suspension`. */
export const suspend: unique symbol = Symbol.for("@weft/domain/suspend")

/** Thrown by each use of an attempt that is aborted, for whatever reason. */
export const restart: Bailout = sharedByCopies("restart", () => new Bailout("restart"))

/** `restart` as the result of an effect. */
export const restartExit: Exit.Exit<never> = Exit.die(restart)

/** Whether a cause contains this particular bailout. */
export const hasBailout = (cause: Cause.Cause<unknown>, bailout: Bailout | undefined): boolean =>
  bailout !== undefined && cause.reasons.some((reason) => originOf(reason) === bailout)

/** Whether a cause contains a bailout. */
export const isBailout = (cause: Cause.Cause<unknown>): boolean =>
  cause.reasons.some((reason) => Bailout.is(originOf(reason)))

/**
 * Returns the innermost `cause` of an error or a defect. A bailout that has passed through a promise may come back as an
 * error, or as the `cause` of a library's own error.
 */
const originOf = (reason: Cause.Reason<unknown>): unknown => {
  if (Cause.isInterruptReason(reason)) return undefined
  const seen = new Set<unknown>()
  let each = Cause.isDieReason(reason) ? reason.defect : reason.error
  while (each instanceof Error && !seen.has(each)) {
    seen.add(each)
    each = each.cause
  }
  return each
}

/** Whether an effect has ended with a bailout or by interruption. */
export const isWithoutResult = (exit: Exit.Exit<unknown, unknown>): boolean =>
  Exit.isFailure(exit) && (isBailout(exit.cause) || Cause.hasInterrupts(exit.cause))

/** Whether a fiber has ended with a bailout or by interruption. `false` while it still runs. */
export const hasEndedByBailout = (fiber: Fiber.Fiber<unknown, unknown>): boolean => {
  const exit = fiber.pollUnsafe()
  return exit !== undefined && isWithoutResult(exit)
}
