/**
 * How client and server treat a call of a collection.
 *
 * - `read`: may be retried.
 * - `write`: must take effect once.
 * - `take`: like `write`, but the taken items are requeued if the caller was interrupted.
 * - `wait`: may be retried, and responds when there is a result. It runs in a transaction that changes nothing.
 * - `feed`: a stream.
 */
export type Mode = "read" | "write" | "take" | "wait" | "feed"

/** Whether calls have an id, so that they take effect once. */
export const writes = (mode: Mode): boolean => mode === "write" || mode === "take"

/** Whether calls may take any time. */
export const waits = (mode: Mode): boolean => mode === "wait" || mode === "feed"
