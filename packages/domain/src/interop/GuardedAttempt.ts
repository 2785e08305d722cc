/** What the guards of this folder know of a transaction. */
import * as Context from "effect/Context"
import { transactionKey } from "../backend/transactionKey.ts"
import type { AnyFiber } from "./fibers.ts"

/** The part of an `Attempt` that the guards use. */
export interface GuardedAttempt {
  readonly label: string | undefined
  readonly transaction: { readonly fiber: AnyFiber }
  readonly root: GuardedAttempt
  /** Ends the whole transaction with a defect, even if its body handles the failure. */
  refuse(defect: Error): void
}

const GuardedAttempt = Context.Service<GuardedAttempt>(transactionKey)

/** Returns the attempt in the context of a fiber or a request. It may have ended. */
export const attemptAround = ({ context }: Pick<AnyFiber, "context">): GuardedAttempt | undefined =>
  Context.getOrUndefined(context, GuardedAttempt)
