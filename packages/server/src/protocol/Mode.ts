/**
 * How client and server treat a call of a collection.
 *
 * - `read`: may be retried.
 * - `write`: must take effect once.
 * - `take`: like `write`, and what it took is requeued if its caller was interrupted.
 * - `await`: like `take`, but may wait for a long time.
 * - `wait`: may be retried, and answers when there is a result. It runs in a transaction that changes nothing.
 * - `feed`: a stream.
 */
export type Mode = "read" | "write" | "take" | "await" | "wait" | "feed"
