/** Gives the body of a transaction its context. */
import * as Context from "effect/Context"
import type { AnyFiber } from "../../interop/fibers.ts"
import { supervise, withGuards } from "../../interop/supervisor.ts"
import { Transaction } from "../Transaction.ts"
import type { Attempt } from "./Attempt.ts"
import { withObservedClock } from "./lifetime.ts"

/** Puts a fiber into an attempt. `context` is that of the transaction's caller. */
export const enterAttempt = (fiber: AnyFiber, context: Context.Context<never>, attempt: Attempt): void => {
  const { engine } = attempt
  // A new supervisor makes Effect compute the fiber's `cache` again, so successive transactions of a caller share this
  // context. A `WeakMap` of all callers would cost more than it saves.
  if (engine.lastContexts?.ofCaller !== context)
    engine.lastContexts = { ofCaller: context, ofBody: withGuards(withObservedClock(context), fiber) }
  supervise(fiber)
  fiber.setContext(Context.add(engine.lastContexts.ofBody, Transaction, attempt))
}
