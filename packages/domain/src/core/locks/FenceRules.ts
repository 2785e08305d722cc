/**
 * Decides whether the holder of a lock may still use a resource outside the store. Each lock has a fencing token, which
 * is greater than those of all earlier locks. The resource remembers the greatest tokens that it has seen.
 *
 * This needs two maxima. If two readers share a resource with tokens 10 and 12, both may use it in any order. A single
 * maximum would refuse 10 after 12.
 */

/** How a resource is used. */
export type Use = "read" | "write"

/** Greatest tokens that have used a resource, -1 for none. */
export interface Maxima {
  /** The greatest token that has written the resource, or -1. */
  readonly write: number
  /** The greatest token that has read the resource, or -1. */
  readonly read: number
}

export const none: Maxima = { write: -1, read: -1 }

/**
 * Returns the new maxima, or `undefined` if the token is stale. To write, no greater token may have written or read. To
 * read, no greater token may have written. The same token may be used again.
 */
export const admit = (seen: Maxima, use: Use, token: number): Maxima | undefined => {
  if (token < seen.write) return undefined
  if (use === "read") return token > seen.read ? { ...seen, read: token } : seen
  if (token < seen.read) return undefined
  return token > seen.write ? { ...seen, write: token } : seen
}
