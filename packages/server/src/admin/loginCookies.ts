/**
 * Makes and checks the cookies of the dashboard's logins (`login.ts`).
 *
 * A cookie has the form `EXPIRY_ID.PROOF`, with a random id. As in `tokenProof.ts`, the proof is the token's key under a
 * mask. The mask covers the expiry time and the id, and needs the token's hash. So a server checks a cookie with only
 * that hash, also after a restart, but a reader of the token file can't make one.
 */
import { createHmac, randomBytes } from "node:crypto"
import type { Duplex } from "node:stream"
import * as Redacted from "effect/Redacted"
import { hashOf, isProof, keyOf, xor } from "../protocol/connection/tokenProof.ts"

/** How long a login lasts at most: a week. */
const loginMillis = 7 * 24 * 3_600_000

/** How many logouts a process remembers. Beyond that, it forgets the oldest one. */
const maxLogouts = 10_000

/** It allows one spelling of each proof, because a logout knows a cookie by its text. */
const cookiePattern = /^(\d{1,16}_\w{24})\.([0-9a-f]{64})$/

export const makeCookieSigner = (secret: Redacted.Redacted | undefined) => {
  const ended = new Set<string>()
  const cookieOfSocket = new Map<Duplex, string>()
  // The HMAC has another key than that of a client's proof, so no challenge gets a client to make a cookie.
  const maskOf = (hash: Buffer, login: string) =>
    createHmac("sha256", `Login ${secret === undefined ? "" : Redacted.value(secret)}`)
      .update(hash)
      .update(login)
      .digest()
  return {
    make: (token: Redacted.Redacted, nowMillis: number): string => {
      const login = `${Math.floor(nowMillis) + loginMillis}_${randomBytes(12).toString("hex")}`
      return `${login}.${Buffer.from(xor(keyOf(token), maskOf(hashOf(token), login))).toString("hex")}`
    },
    isValid: (cookie: string, hash: Buffer, nowMillis: number): boolean => {
      const [, login = "", proof = ""] = cookiePattern.exec(cookie) ?? []
      return isProof(proof, maskOf(hash, login), hash) && nowMillis < Number.parseInt(login) && !ended.has(cookie)
    },
    /** Notes a WebSocket, which `end` closes. Otherwise the browser's other tabs would keep working. */
    watch: (socket: Duplex, cookie: string): void => {
      if (socket.destroyed) return
      cookieOfSocket.set(socket, cookie)
      socket.once("close", () => cookieOfSocket.delete(socket))
    },
    end: (cookie: string): void => {
      // A login may come with any cookie, or none.
      if (!cookiePattern.test(cookie)) return
      for (const [socket, its] of cookieOfSocket) if (its === cookie) socket.destroy()
      if (ended.add(cookie).size > maxLogouts) ended.delete(ended.values().next().value!)
    }
  }
}
