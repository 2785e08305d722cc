/**
 * Finds out which user or administrator a client of a server is, by its token or its certificate. Ends the connections
 * of a token that is revoked.
 */
import type { Socket } from "node:net"
import { TLSSocket } from "node:tls"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Redacted from "effect/Redacted"
import * as StoreError from "@weft/domain/StoreError"
import type { TokenCheck } from "../protocol/connection/tokenProof.ts"
import { administrator, administratorNamed, type Caller, userNamed } from "./Caller.ts"
import * as Tokens from "./Tokens.ts"
import { isValidUser } from "../protocol/connection/userNames.ts"

/**
 * Who may connect. `token` has the administrator's tokens, and `users` those of each user. `admin` is the common name
 * in the administrator's certificate. `login` is set if end users log in through the application's own login.
 */
export interface Identities {
  readonly token?: Tokens.Accepted | undefined
  readonly users?: Readonly<Record<string, Tokens.Accepted>> | undefined
  readonly admin?: string | undefined
  readonly login?: object | undefined
}

/** The name of a user, or `undefined` for an administrator. */
export type Identity = string | undefined

/** Each token, with the client that it stands for. */
export const tokensOf = ({ token, users = {} }: Identities): ReadonlyArray<readonly [Identity, Redacted.Redacted]> =>
  [[undefined, token ?? []] as const, ...Object.entries(users)].flatMap(([identity, accepted]) =>
    [accepted].flat().map((each) => [identity, each] as const)
  )

/** Names a client in a message. */
export const nameOf = (identity: Identity): string =>
  identity === undefined ? "the administrator" : `user ${JSON.stringify(identity)}`

/** A token that the server accepts, and the connections that were opened with it. */
interface Grant {
  readonly caller: Caller
  readonly hash: Buffer
  readonly sockets: Set<Socket>
}

export class Authenticator {
  /**
   * Whether clients need a token, unless they use the application's login. It stays `true` even if all tokens are
   * revoked.
   */
  readonly needsToken: boolean
  readonly #admin: string | undefined
  readonly #hasLogin: boolean
  /** The accepted tokens, each under the text of its hash. */
  #grants: ReadonlyMap<string, Grant> = new Map()

  constructor(identities: Identities) {
    this.needsToken = (identities.token ?? identities.users ?? identities.login) !== undefined
    this.#admin = identities.admin
    this.#hasLogin = identities.login !== undefined
    this.replace(identities)
  }

  /**
   * Accepts only these tokens from now on. Closes the connections of all other tokens, and returns how many it has
   * closed.
   */
  replace(identities: Identities): number {
    const before = this.#grants
    this.#grants = new Map(
      tokensOf(identities).map(([identity, token]) => {
        const text = Redacted.value(Tokens.hash(token))
        const caller = identity === undefined ? administratorNamed(token.label) : userNamed(identity)
        const known = before.get(text)
        if (known !== undefined && Equal.equals(known.caller, caller)) return [text, known]
        return [text, { caller, hash: Buffer.from(text.slice(-64), "hex"), sockets: new Set() }]
      })
    )
    const revoked = [...before].flatMap(([text, grant]) => (this.#grants.get(text) === grant ? [] : [...grant.sockets]))
    for (const socket of revoked) socket.destroy()
    return revoked.length
  }

  /**
   * Finds out who the client is. `knowsToken` tests whether the client has the token with a given hash, and is
   * `undefined` if it has presented none. If the server needs no token, the client is identified by its certificate,
   * which TLS has checked. `socket` is closed when the client's token is revoked.
   */
  identify(socket: Socket | undefined, knowsToken: TokenCheck | undefined): Effect.Effect<Caller, StoreError.Reason> {
    return Effect.suspend(() => (this.needsToken ? this.#byToken(socket, knowsToken) : this.#byCertificate(socket)))
  }

  #byToken(socket: Socket | undefined, knowsToken: TokenCheck | undefined): Effect.Effect<Caller, StoreError.Reason> {
    if (knowsToken === undefined && this.#hasLogin)
      return denied("needs a token over TCP. For the login of an end user, connect over ws:// or wss://")
    if (knowsToken === undefined)
      return denied(
        "needs a token. Set it in the option `token`, the URL (weft://TOKEN@host), or WEFT_TOKEN for the CLI"
      )
    const grant = [...this.#grants.values()].find(({ hash }) => knowsToken(hash))
    if (grant === undefined) return denied("does not know this token: it is wrong, or has been revoked")
    if (socket?.destroyed === false && !grant.sockets.has(socket)) {
      grant.sockets.add(socket)
      socket.once("close", () => grant.sockets.delete(socket))
    }
    return Effect.succeed(grant.caller)
  }

  #byCertificate(socket: Socket | undefined): Effect.Effect<Caller, StoreError.Reason> {
    if (this.#admin === undefined) return Effect.succeed(administrator)
    const name = socket instanceof TLSSocket ? socket.getPeerCertificate().subject?.CN : undefined
    if (typeof name !== "string" || name === "") return denied("needs a certificate with a common name")
    if (name === this.#admin) return Effect.succeed(administratorNamed(name))
    if (!isValidUser(name))
      return denied(`refuses the common name ${JSON.stringify(name)}, because it could be the name of an end user`)
    return Effect.succeed(userNamed(name))
  }
}

const denied = (what: string): Effect.Effect<never, StoreError.Reason> =>
  Effect.fail(new StoreError.Denied({ message: `The server ${what}. Nothing was read or written` }))
