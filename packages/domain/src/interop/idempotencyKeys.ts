/**
 * Gives other idempotency keys to the steps of a child that were undone and run again. With the old ones, a vendor would answer
 * a new booking with the cancelled one.
 *
 * `Activity.idempotencyKey` hashes the id of the execution and a name. The id must stay, because signals are sent to it. So
 * such a child gets a `WebCrypto` that adds a round to these texts.
 */
import type { WebCrypto } from "effect/crypto/WebCrypto"

type Crypto = typeof WebCrypto.Service

/** The methods of the platform's objects refuse a proxy as their `this`. */
const withMember = <A extends object, K extends keyof A>(self: A, name: K, member: A[K]): A =>
  new Proxy(self, {
    get: (target, key) => {
      const value: unknown = key === name ? member : Reflect.get(target, key)
      return typeof value === "function" ? value.bind(target) : value
    }
  })

/** `roundOf` gets the name of a key, perhaps after its attempt and a dash. Round 0 has the keys of Effect. */
export const withRounds = (crypto: Crypto, executionId: string, roundOf: (name: string) => number): Crypto => {
  const digest: Crypto["subtle"]["digest"] = (algorithm, data) => {
    const text = data instanceof Uint8Array ? new TextDecoder().decode(data) : ""
    const round = text.startsWith(`${executionId}-`) ? roundOf(text.slice(executionId.length + 1)) : 0
    return crypto.subtle.digest(algorithm, round > 0 ? new TextEncoder().encode(`${round}:${text}`) : data)
  }
  return withMember(crypto, "subtle", withMember(crypto.subtle, "digest", digest))
}
