/**
 * Decides what becomes of a leased tuple whose scope closes without `done`. Spaces in a process, spaces in a store and
 * the clients of a server all use this rule.
 */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"

/**
 * Returns how a lease ends whose scope closes with `exit`. An interruption, as in an orderly stop, says nothing about the
 * tuple. So it counts as no return, just as it costs a job no attempt.
 */
export const endOfLease = (exit: Exit.Exit<unknown, unknown>): "cancelled" | "released" =>
  Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause) ? "cancelled" : "released"
