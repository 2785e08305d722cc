/**
 * How a client proves that it knows a token to a server that has only the token's hash, as in SCRAM (RFC 5802).
 *
 * A key is derived from the token by an HMAC, and the stored hash is the SHA-256 of that key. The client sends the key,
 * masked by the HMAC of the server's challenge under the hash. The server removes the mask and hashes the key. So
 * neither the hash alone nor a recorded proof alone opens a connection. There is no salt and no stretching, because
 * tokens are long and random. The client's side is in `introduction.ts`.
 */
import { createHash, createHmac, timingSafeEqual } from "node:crypto"
import * as Redacted from "effect/Redacted"

/** Returns whether the client that is connecting knows the token with this hash. */
export type TokenCheck = (hash: Buffer) => boolean

const hmac = (key: string | Buffer, text: string): Buffer => createHmac("sha256", key).update(text).digest()
const sha256 = (bytes: Uint8Array): Buffer => createHash("sha256").update(bytes).digest()
export const xor = (a: Buffer, b: Buffer): Uint8Array => a.map((byte, i) => byte ^ b[i]!)
export const keyOf = (token: Redacted.Redacted): Buffer => hmac(Redacted.value(token), "Client Key")

export const hashOf = (token: Redacted.Redacted): Buffer => sha256(keyOf(token))

/** Whether `proof` is the key of the token with this hash, under `mask` and in hex digits. */
export const isProof = (proof: string, mask: Buffer, hash: Buffer): boolean => {
  const masked = Buffer.from(proof, "hex")
  return masked.length === hash.length && timingSafeEqual(sha256(xor(masked, mask)), hash)
}

/** Checks a response to a challenge. */
export const checkOfProof =
  (proof: string, challenge: string): TokenCheck =>
  (hash) =>
    isProof(proof, hmac(hash, challenge), hash)

/** Checks a token that a client has sent as it is, as browsers do. */
export const checkOfPlainToken = (token: Redacted.Redacted): TokenCheck => {
  const given = hashOf(token)
  return (hash) => timingSafeEqual(given, hash)
}
