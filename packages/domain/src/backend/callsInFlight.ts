/**
 * Decides whether waiting reads or commits get a call of their own beside the calls in flight.
 *
 * A request should not wait for the round trip of another. But a call costs both sides much more than a request in it,
 * so a busy process must not send each request by itself. Hence two rules:
 * - While few requests are in flight, further ones are sent immediately.
 * - Beyond that, they go when they are at least as many as those in flight. Otherwise they share the next call with
 *   the requests that the next response leads to. So small calls merge, until at most two are left.
 */
import type { Capabilities } from "./Backend.ts"

/**
 * Batches of commits that a process may have in flight concurrently. On a store that syncs, each batch may cost a sync
 * of its own, for which all later batches wait.
 */
export const maxBatchesInFlight = ({ durability }: Capabilities): number => (durability === "memory" ? 8 : 4)

/**
 * Whether `waiting` requests are sent now, beside `inFlight` requests. Fewer than `maxCalls` requests in flight count
 * as few.
 */
export const deservesCall = (waiting: number, inFlight: number, maxCalls: number): boolean =>
  inFlight < maxCalls || waiting >= inFlight
