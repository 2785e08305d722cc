/**
 * How client and server treat a call of a collection.
 *
 * - `read`: may be repeated.
 * - `write`: must take effect once.
 * - `take`: like `write`, and what it took is put back if its caller was interrupted.
 * - `await`: like `take`, but may wait for a long time.
 * - `wait`: may be repeated, and answers when there is a result. It runs in a transaction that changes nothing.
 * - `feed`: a stream.
 */
export type Mode = "read" | "write" | "take" | "await" | "wait" | "feed"
