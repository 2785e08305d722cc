/**
 * Returns the length of a text and a hash of 64 bits. When a browser client opens a stream of live queries again, it
 * identifies its cached results by this hash, so that the server need not resend them. Web Crypto won't do, because it
 * is asynchronous, and missing without HTTPS. This hash is not cryptographic. So `salt` must be random, and unknown to
 * the writers of the text.
 */
export const textHash = (salt: string, text: string): string => {
  let [low, high] = [1, 2]
  for (const part of [salt, text]) {
    for (let i = 0; i < part.length; i++) {
      low = mix(low ^ part.charCodeAt(i)) + high
      high = mix(high ^ low)
    }
  }
  return `${text.length} ${low >>> 0} ${high >>> 0}`
}

/** The finalizer of MurmurHash3. */
const mix = (word: number): number => {
  const first = Math.imul(word ^ (word >>> 16), 0x85ebca6b)
  const second = Math.imul(first ^ (first >>> 13), 0xc2b2ae35)
  return second ^ (second >>> 16)
}
