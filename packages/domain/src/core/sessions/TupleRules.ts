/**
 * Decides what happens to a tuple when the process that takes it confirms, gives up or dies. While a take waits for a
 * tuple, it has a ticket in a queue. A leased tuple is set aside until the end of the lease.
 *
 * This is not in the package of tuple spaces, because any process may have to clean up after another one, even if it does
 * not use that package. Numbers in brackets are steps of the algorithm in docs/internals/TUPLES.md.
 */

/** What a take leaves behind: its ticket while it waits, or a tuple to requeue. `undefined` if it has ended. */
export type TakeCleanup = "ticket" | "restore" | undefined

/**
 * How a take ends: `received` by its caller [14], `done` or `released` by a lease [17], `cancelled` [15], or `died`
 * with its session [16]. An interrupted lease and the planned end of a session are `cancelled`.
 */
export type TakeEnd = "received" | "done" | "cancelled" | "released" | "died"

/** What to do with the ticket or tuple. */
export type Settlement =
  | "nothing"
  | "deleteTicket"
  | "deleteTuple"
  /** Requeue the tuple at its old position, as if it had never been taken. */
  | "requeue"
  /** Requeue the tuple at its old position and count a return. After too many it becomes a dead letter. */
  | "return"

/** Returns what to do when a take ends. */
export const settleTake = (cleanup: TakeCleanup, end: TakeEnd): Settlement => {
  if (cleanup === undefined) return "nothing"
  if (cleanup === "ticket")
    return end === "cancelled" || end === "died" || end === "released" ? "deleteTicket" : "nothing"
  if (end === "received" || end === "done") return "deleteTuple"
  return end === "cancelled" ? "requeue" : "return"
}

/** Returns whether a tuple becomes a dead letter at this return. */
export const isDeadLetter = (returns: number, maxReturns: number): boolean => returns > maxReturns
