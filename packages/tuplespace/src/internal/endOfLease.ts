/** The rule for leases that end without `done`, which local spaces, spaces in a store and clients share. */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"

/**
 * Returns how a lease ends whose scope closes with `exit`. An interruption, as in an orderly stop, says nothing about the
 * tuple. So it counts as no return, just as it costs a job no attempt.
 */
export const endOfLease = (exit: Exit.Exit<unknown, unknown>): "cancelled" | "released" =>
  Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause) ? "cancelled" : "released"
