/**
 * MurmurHash3, x86, 32 bits, seed 0. Stored keys and the partition of a key depend on it, so it must never change.
 * Effect's `Hash` is no substitute: it serves tables in memory, and may differ in the next version of Effect.
 */

const rotate = (n: number, bits: number): number => (n << bits) | (n >>> (32 - bits))

const scramble = (block: number): number => Math.imul(rotate(Math.imul(block, 0xcc9e2d51), 15), 0x1b873593)

const utf8 = new TextEncoder()

/** Returns the hash of a string in UTF-8, as an unsigned number. */
export const murmur3 = (text: string): number => {
  const bytes = utf8.encode(text)
  let hash = 0
  for (let i = 0; i < bytes.length; i += 4) {
    hash ^= scramble(bytes[i]! | ((bytes[i + 1] ?? 0) << 8) | ((bytes[i + 2] ?? 0) << 16) | ((bytes[i + 3] ?? 0) << 24))
    if (i + 4 <= bytes.length) hash = (Math.imul(rotate(hash, 13), 5) + 0xe6546b64) | 0
  }
  hash ^= bytes.length
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}
