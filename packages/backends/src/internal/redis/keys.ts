/**
 * Names the Redis keys of a store. A store has a namespace, so that several can share a server. Its keys are all in one
 * hash slot. They exist from the first commit on and are never deleted.
 */

/**
 * Number of hashes for the cells of a store that is created in a cluster. A single hash with millions of cells could not
 * be moved to another node. Elsewhere a store has one, because each further hash makes every call longer.
 */
export const clusterHashes = 16

/**
 * The keys that the Lua scripts declare, in the order that they expect:
 *
 * - `meta`: a hash with the state of the store, and with the outcomes of the latest commits of each client
 * - `changes`: a stream of recent commits, with the values before and after
 * - `touched`: a stream of the same commits, with only the keys that they changed
 * - `order`: a sorted set of all keys of the store, for ranges
 * - `recency`: a sorted set of the clients, to find the least recently used
 * - `cells0` and on: hashes with the values
 *
 * The namespace is encoded, because an empty name, or one that begins with `}`, would be no hash tag. Then the keys
 * would be in different slots. `prefix` comes before it.
 */
export const keysOf = (namespace: string, prefix = ""): ReadonlyArray<string> => {
  const tag = `${prefix}{weft:${encodeURIComponent(namespace)}}`
  return [...names, ...Array.from({ length: clusterHashes }, (_, i) => `cells${i}`)].map((name) => `${tag}${name}`)
}

const names = ["meta", "changes", "touched", "order", "recency"]

/** Number of keys before the hashes of the cells. */
export const keysBeforeHashes = names.length

/** All databases of a server share their channels. So a store's channel is the name of `changes` plus this suffix. */
export const channelSuffix = (database: number): string => (database === 0 ? "" : `@${database}`)

export const slotCount = 16_384

/** Returns the slot of one of these keys in a cluster: the CRC-16 (XMODEM) of its hash tag. */
export const slotOf = (key: string): number => {
  let crc = 0
  for (const byte of Buffer.from(key.slice(key.indexOf("{") + 1, key.indexOf("}")))) {
    crc ^= byte << 8
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff
  }
  return crc % slotCount
}
