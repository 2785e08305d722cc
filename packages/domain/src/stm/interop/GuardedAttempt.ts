/**
 * The view of a transaction that the *guards* of this folder have. A guard refuses a use of Effect that can't work in
 * the body of a transaction, such as a wait in a race (`races.ts`) or the lookup of a cache (`sharedWork.ts`).
 */
import * as Context from "effect/Context"
import type * as Exit from "effect/Exit"
import { transactionKey } from "../../backend/transactionKey.ts"
import type { AnyFiber } from "./fibers.ts"

/** The part of an `Attempt` that the guards use. */
export interface GuardedAttempt {
  readonly label: string | undefined
  readonly store: object
  readonly transaction: {
    readonly fiber: AnyFiber
    readonly options: { readonly external?: object | undefined }
    readonly guard: { readonly beforeSpan: (fiber: AnyFiber) => void }
  }
  readonly root: GuardedAttempt
  readonly active: boolean
  /** Whether the attempt, or one around it, can't commit any more. */
  readonly isAborted: boolean
  /** Records that a fiber asks to wait for a change. */
  addWaitingFiber(fiber: AnyFiber): void
  /**
   * Whether a fiber that ends with `exit` has asked to wait for a change, or propagates that request from another
   * fiber.
   */
  hasAskedToWait(fiber: AnyFiber, exit: Exit.Exit<unknown, unknown>): boolean
  /** Ends the whole transaction with a defect, even if its body handles the failure. */
  refuse(defect: Error): void
}

const GuardedAttempt = Context.Service<GuardedAttempt>(transactionKey)

/** Returns the attempt in the context of a fiber or a request. It may have ended. */
export const attemptAround = ({ context }: Pick<AnyFiber, "context">): GuardedAttempt | undefined =>
  Context.getOrUndefined(context, GuardedAttempt)
