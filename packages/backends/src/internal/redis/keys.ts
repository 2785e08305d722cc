/**
 * Names the Redis keys of a store. A store has a namespace, so that several can share a server. Its keys are all in one
 * hash slot. They exist from the first commit on and are never deleted.
 */

/** Number of hashes for the cells. A single hash with millions of cells could not be moved to another node. */
export const cellHashes = 16

/**
 * The keys that the Lua scripts declare, in the order that they expect:
 *
 * - `meta`: the version of the store and its other state
 * - `changes`: a stream of recent commits, with the values before and after
 * - `touched`: a stream of the same commits, with only the keys that they changed
 * - `order`: a sorted set of all keys of the store, for ranges
 * - `clients`: the outcomes of the latest commits of each client
 * - `recency`: the clients in the order of their last use
 * - `cells0` and on: hashes with the values
 *
 * The namespace is encoded, because an empty name, or one that begins with `}`, would be no hash tag. Then the keys
 * would be in different slots. `prefix` comes before it.
 */
export const keysOf = (namespace: string, prefix = ""): ReadonlyArray<string> => {
  const tag = `${prefix}{weft:${encodeURIComponent(namespace)}}`
  const parts = ["meta", "changes", "touched", "order", "clients", "recency"]
  return [...parts, ...Array.from({ length: cellHashes }, (_, i) => `cells${i}`)].map((part) => `${tag}${part}`)
}
