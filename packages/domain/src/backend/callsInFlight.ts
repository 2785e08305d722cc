/**
 * Decides whether waiting reads or commits are sent in a new call while other calls are still in flight.
 *
 * A request should not wait for the round trip of another. But a call costs both sides much more than a request in it,
 * so a busy process must not send each request by itself. Hence two rules:
 * - While few requests are in flight, further ones are sent immediately.
 * - Beyond that, waiting requests are sent once they are at least as many as the requests in flight. Otherwise they
 *   wait for the next response, and share a call with the requests that follow it. So small calls merge, until at most
 *   two are left.
 */
import type { Capabilities } from "./Backend.ts"

/**
 * Batches of commits that a process may have in flight concurrently. On a store that syncs, each batch may cost a sync
 * of its own, for which all later batches wait.
 */
export const maxBatchesInFlight = ({ durability }: Capabilities): number => (durability === "memory" ? 8 : 4)

/**
 * Whether `waiting` requests are sent now, while `inFlight` requests have no response yet. Fewer than `maxCalls`
 * requests in flight count as few.
 */
export const deservesCall = (waiting: number, inFlight: number, maxCalls: number): boolean =>
  inFlight < maxCalls || waiting >= inFlight
