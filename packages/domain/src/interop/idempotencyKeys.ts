/**
 * Gives a child that was undone and starts anew other idempotency keys. With the old ones, a vendor would answer its new
 * booking with the cancelled one.
 *
 * `Activity.idempotencyKey` hashes the id of the execution and a name. The id must stay, because signals are sent to it. So
 * such a child gets a `WebCrypto` that adds its round to these texts.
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

export const withRound = (crypto: Crypto, executionId: string, round: number): Crypto => {
  const digest: Crypto["subtle"]["digest"] = (algorithm, data) => {
    const text = data instanceof Uint8Array ? new TextDecoder().decode(data) : ""
    const isKey = text.startsWith(`${executionId}-`)
    return crypto.subtle.digest(algorithm, isKey ? new TextEncoder().encode(`${round}:${text}`) : data)
  }
  return withMember(crypto, "subtle", withMember(crypto.subtle, "digest", digest))
}
