/** Finds out which user or administrator a client of a store server is, by its token or its certificate. */
import type { Socket } from "node:net"
import { TLSSocket } from "node:tls"
import * as Effect from "effect/Effect"
import type * as Redacted from "effect/Redacted"
import * as StoreError from "@weft/domain/StoreError"
import type { TokenCheck } from "../protocol/handshake.ts"

export interface Identities {
  readonly token?: Redacted.Redacted | undefined
  readonly users?: Readonly<Record<string, Redacted.Redacted>> | undefined
  readonly admin?: string | undefined
}

/** The name of a user, or `undefined` for an administrator. */
export type Identity = string | undefined

/**
 * Tells who the client is. If the server has `token` or `users`, the client must know a token, even if the list of
 * users is empty. If not, its certificate counts, which TLS has checked.
 */
export const identify = (
  { admin, token, users }: Identities,
  socket: Socket,
  knowsToken: TokenCheck | undefined
): Effect.Effect<Identity, StoreError.Reason> => {
  if (token !== undefined || users !== undefined) {
    if (knowsToken === undefined)
      return Effect.fail(
        denied("needs a token. Put it into the URL (weft://TOKEN@host), or into WEFT_TOKEN for the command line")
      )
    if (token !== undefined && knowsToken(token)) return Effect.succeed(undefined)
    const user = Object.entries(users ?? {}).find(([, known]) => knowsToken(known))?.[0]
    return user === undefined ? Effect.fail(denied("expects another token")) : Effect.succeed(user)
  }
  if (admin === undefined) return Effect.succeed(undefined)
  const name = socket instanceof TLSSocket ? commonName(socket) : undefined
  if (name === undefined) return Effect.fail(denied("needs a certificate with a common name"))
  return Effect.succeed(name === admin ? undefined : name)
}

const commonName = (socket: TLSSocket): string | undefined => {
  const name = socket.getPeerCertificate().subject?.CN
  return typeof name === "string" && name !== "" ? name : undefined
}

const denied = (what: string): StoreError.Reason =>
  new StoreError.Denied({ message: `The server ${what}. Nothing was read or written` })
