/**
 * Salts the idempotency keys of a workflow's steps, so that they differ from Effect's. That is needed in a tenant or a
 * partition, and when the steps of a child workflow were compensated and now run again.
 *
 * Say a child has booked a room, and its compensation has cancelled the booking. If the step ran again with its old
 * key, the vendor would respond with the cancelled booking.
 *
 * `Activity.idempotencyKey` hashes the id of the execution and a name. The id must stay, because signals are sent to
 * it. So `functionContext.ts` gives such an execution a `WebCrypto` that puts a salt before the hashed text.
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

/**
 * Returns a `crypto` that salts the idempotency keys of one execution. `saltOf` gets the key's name, which may be
 * prefixed by the attempt number and a dash. An empty salt leaves Effect's key unchanged.
 */
export const withSalt = (crypto: Crypto, executionId: string, saltOf: (name: string) => string): Crypto =>
  withDigest(crypto, (algorithm, data) => {
    const text = data instanceof Uint8Array ? new TextDecoder().decode(data) : ""
    const salt = text.startsWith(`${executionId}-`) ? saltOf(text.slice(executionId.length + 1)) : ""
    return crypto.subtle.digest(algorithm, salt === "" ? data : new TextEncoder().encode(salt + text))
  })
