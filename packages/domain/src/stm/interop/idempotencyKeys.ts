/**
 * Gives new idempotency keys to the steps of a child workflow that were undone and now run again.
 *
 * Say a child has booked a room, and its compensation has cancelled the booking. If the step ran again with its old
 * key, the vendor would answer with the cancelled booking.
 *
 * `Activity.idempotencyKey` hashes the id of the execution and a name. The id must stay, because signals are sent to
 * it. So `handleJob.ts` gives such a child a `WebCrypto` that puts the step's generation number before the hashed text.
 */
import type { WebCrypto } from "effect/crypto/WebCrypto"

type Crypto = typeof WebCrypto.Service

/**
 * Returns a proxy of `self` with one member replaced. It binds methods, because those of the platform's objects refuse
 * a proxy as their `this`.
 */
const withMember = <A extends object, K extends keyof A>(self: A, name: K, member: A[K]): A =>
  new Proxy(self, {
    get: (target, key) => {
      const value: unknown = key === name ? member : Reflect.get(target, key)
      return typeof value === "function" ? value.bind(target) : value
    }
  })

/** Returns `crypto` with another hash function. */
export const withDigest = (crypto: Crypto, digest: Crypto["subtle"]["digest"]): Crypto =>
  withMember(crypto, "subtle", withMember(crypto.subtle, "digest", digest))

/** `generationOf` gets the name of a key, perhaps after its attempt and a dash. Generation 0 has the keys of Effect. */
export const withGenerations = (crypto: Crypto, executionId: string, generationOf: (name: string) => number): Crypto =>
  withDigest(crypto, (algorithm, data) => {
    const text = data instanceof Uint8Array ? new TextDecoder().decode(data) : ""
    const generation = text.startsWith(`${executionId}-`) ? generationOf(text.slice(executionId.length + 1)) : 0
    return crypto.subtle.digest(algorithm, generation > 0 ? new TextEncoder().encode(`${generation}:${text}`) : data)
  })
