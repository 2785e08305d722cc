/** Refuses an operation that can't join the transaction of its caller. Clients load this, so it imports no engine. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { adviceIn, type Remedy } from "./advice.ts"
import { attemptOf } from "./currentAttempt.ts"

/** An operation that can't join a transaction was called inside one. That transaction wrote nothing. */
class CannotJoinTransaction extends Error {
  readonly _tag = "CannotJoinTransaction"
  constructor(what: string, remedy: string) {
    super(`${what} can't run inside a transaction. Nothing was written. ${remedy}`)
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
  remedy: Remedy = "Call it outside: before the transaction, or in Tx.onCommit."
): Exit.Exit<never> | undefined => {
  const attempt = attemptOf(fiber)
  if (attempt === undefined) return undefined
  const defect = new CannotJoinTransaction(what, adviceIn(attempt, remedy))
  attempt.refuse(defect)
  return Exit.die(defect)
}

/** `refuseInTransaction` as the first step of an operation. */
export const onlyOutside = (what: string, remedy?: Remedy): Effect.Effect<void> =>
  Effect.withFiber((fiber) => refuseInTransaction(fiber, what, remedy) ?? Effect.void)

/** The remedy for a stream of what others commit. */
export const waitInstead: Remedy = {
  inside: "Read the data, and wait with Tx.check.",
  outside: "Or run the stream outside."
}

/** The remedy for a lock. */
export const lockOutside = "Take the lock outside, around the transaction. Then the commit checks it."

/** The remedy for a take that must commit before its item is used. */
export const takeInstead: Remedy = {
  inside: "Use `take` there: if the transaction fails, nothing is taken.",
  outside: "Or call it outside."
}

/** The first step of a worker. */
export const refuseWorkerInTransaction = /* @__PURE__ */ onlyOutside(
  "A worker",
  "Start it outside, and start the transaction in its handler."
)
