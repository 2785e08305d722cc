/**
 * Decides what becomes of a leased tuple whose scope closes without `done`. Spaces in a process, spaces in a store and
 * the clients of a server all use this rule.
 */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"
import type { DeliveryEnd } from "@weft/domain/internal"
import { messageOf } from "@weft/domain/internal/client"

/** Returns how a lease ends whose scope closes with `exit`. */
export const endOfLease = (exit: Exit.Exit<unknown, unknown>): DeliveryEnd => {
  if (Exit.isSuccess(exit)) return { error: "the scope of its lease closed without done" }
  return Cause.hasInterruptsOnly(exit.cause) ? "interrupted" : { error: messageOf(exit.cause) }
}
