/** Refuses an operation that can't join the transaction of its caller. Clients load this, so it imports no engine. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { adviceIn, type Cure } from "./advice.ts"
import { attemptOf } from "./currentAttempt.ts"

/** An operation that can't join a transaction was called inside one. That transaction wrote nothing. */
class CannotJoinTransaction extends Error {
  readonly _tag = "CannotJoinTransaction"
  constructor(what: string, cure: string) {
    super(`${what} can't run inside a transaction. Nothing was written. ${cure}`)
    this.name = "CannotJoinTransaction"
  }
}

/**
 * Returns a defect if a fiber is inside a transaction. A race or a fork could hide that defect, so it also ends the whole
 * transaction.
 */
export const refuseInTransaction = (
  fiber: Fiber.Fiber<unknown, unknown>,
  what: string,
  cure: Cure = "Call it outside: before the transaction, or in Tx.onCommit."
): Exit.Exit<never> | undefined => {
  const attempt = attemptOf(fiber)
  if (attempt === undefined) return undefined
  const defect = new CannotJoinTransaction(what, adviceIn(attempt, cure))
  attempt.refuse(defect)
  return Exit.die(defect)
}

/** `refuseInTransaction` as the first step of an operation. */
export const onlyOutside = (what: string, cure?: Cure): Effect.Effect<void> =>
  Effect.withFiber((fiber) => refuseInTransaction(fiber, what, cure) ?? Effect.void)

/** The cure for a stream of what others commit. */
export const waitInstead: Cure = {
  inside: "Read the data, and wait with Tx.check.",
  outside: "Or run the stream outside."
}

/** The cure for a lock. */
export const lockOutside = "Take the lock outside, around the transaction. Then the commit checks it."

/** The cure for a take that must commit before its item is used. */
export const takeInstead: Cure = {
  inside: "Use `take` there: if the transaction fails, nothing is taken.",
  outside: "Or call it outside."
}
