/**
 * Keeps the secrets of calls out of the store and its backups. The store has only the hash of a call's series or
 * idempotency key. An outcome with a `Redacted` is encrypted with that series or key, which each copy of the call brings
 * along. So the servers need no key of their own.
 */
import type * as Crypto from "node:crypto"

/**
 * Browser clients import the main entry of this package, and their bundlers would refuse an import of `node:crypto`.
 */
const crypto = (): typeof Crypto => process.getBuiltinModule("node:crypto")

/** Returns 132 bits of the SHA-256 of a secret, as a name that does not give the secret away. */
export const digest = (secret: string): string => crypto().hash("sha256", secret, "base64url").slice(0, 22)

/** Returns a text that is the same for equal JSON, whatever the order of its fields. Without the secret, it tells nothing. */
export const fingerprint = (secret: string, json: unknown): string => {
  const sorted = (_: string, part: unknown) =>
    typeof part !== "object" || part === null || Array.isArray(part)
      ? part
      : Object.fromEntries(Object.entries(part).sort(([a], [b]) => (a < b ? -1 : 1)))
  return crypto()
    .createHmac("sha256", keyOf(secret, "payload"))
    .update(JSON.stringify(json, sorted))
    .digest("base64url")
}

const keyOf = (secret: string, purpose: string): Uint8Array =>
  new Uint8Array(crypto().hkdfSync("sha256", secret, "weft", purpose, 32))

const [cipherName, nonceBytes, authTagLength] = ["aes-256-gcm", 12, 16] as const

export const encrypt = (secret: string, text: string): string => {
  const nonce = crypto().randomBytes(nonceBytes)
  const cipher = crypto().createCipheriv(cipherName, keyOf(secret, "outcome"), nonce, { authTagLength })
  return Buffer.concat([nonce, cipher.update(text, "utf8"), cipher.final(), cipher.getAuthTag()]).toString("base64url")
}

/** Throws if the text was changed, or encrypted with another secret. */
export const decrypt = (secret: string, text: string): string => {
  const bytes = Buffer.from(text, "base64url")
  const nonce = bytes.subarray(0, nonceBytes)
  const decipher = crypto().createDecipheriv(cipherName, keyOf(secret, "outcome"), nonce, { authTagLength })
  decipher.setAuthTag(bytes.subarray(-authTagLength))
  return Buffer.concat([decipher.update(bytes.subarray(nonceBytes, -authTagLength)), decipher.final()]).toString()
}
