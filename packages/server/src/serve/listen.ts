/** Listens for clients, finds out who each one is, and lets in those that may use the server. */
import { createSecureContext } from "node:tls"
import * as NodeSocketServer from "@effect/platform-node/NodeSocketServer"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Redacted from "effect/Redacted"
import type * as Scope from "effect/Scope"
import type * as SocketServer from "effect/socket/SocketServer"
import * as StoreError from "@weft/domain/StoreError"
import { isLoopback } from "@weft/raft/internal"
import type { ServerState } from "../protocol/handshake.ts"
import { admitClients } from "./admission.ts"
import { signsOfLife } from "./signsOfLife.ts"
import { type Identity, identify } from "../auth/identify.ts"

export interface ListenOptions {
  /** Address to listen on. Default `127.0.0.1`, which only processes of this machine can reach. */
  readonly host?: string | undefined
  /** Clients with this token may do everything. */
  readonly token?: Redacted.Redacted | undefined
  /** The token of each user. Users may do what `Rights.rights` says, at first nothing. An empty list needs `token`. */
  readonly users?: Readonly<Record<string, Redacted.Redacted>> | undefined
  /** PEM strings. With `ca`, clients need a certificate that this authority has signed. */
  readonly tls?:
    | { readonly cert: string; readonly key: Redacted.Redacted; readonly ca?: string | undefined }
    | undefined
  /**
   * Common name in the certificate of the administrator. All other certificates are those of users, by their common
   * names. Without it, all certificates may do everything. Not used if there are tokens.
   */
  readonly admin?: string | undefined
  /** Listens beyond this machine although anyone may connect. */
  readonly allowAnyone?: boolean | undefined
  /** Connections that may be open at once. Further clients are refused, and try again. Default 1,024. */
  readonly maxConnections?: number | undefined
  /** Time that a client has to say who it is, in milliseconds. Default 10,000. */
  readonly handshakeMillis?: number | undefined
}

/** Fails with `Denied` if anyone could use a server with these options, or one user as another. */
export const checkSafety = (options: Pick<ListenOptions, "allowAnyone" | "host" | "tls" | "token" | "users">) => {
  const { allowAnyone, host = "127.0.0.1", tls, token, users } = options
  const tokens = [token, ...Object.values(users ?? {})].flatMap((each) =>
    each === undefined ? [] : [Redacted.value(each)]
  )
  if (users !== undefined && tokens.length === 0)
    return refuse(
      "The list of users is empty and there is no administrator's token, so no client could connect",
      "Add a user, or set a token (WEFT_TOKEN for `weft serve`)"
    )
  if (new Set(tokens).size < tokens.length)
    return refuse("Two users have the same token, so one would get the rights of the other", "Give each one its own")
  const isSafe = isLoopback(host) || allowAnyone === true || tokens.length > 0 || tls?.ca !== undefined
  if (isSafe && !tokens.includes("")) return Effect.void
  return refuse(
    tokens.includes("") ? "A token is empty" : `Anyone who reaches ${host} could read and change the data`,
    "Set a token (WEFT_TOKEN for `weft serve`), ask for client certificates, or listen on 127.0.0.1"
  )
}

const refuse = (danger: string, advice: string): Effect.Effect<never, StoreError.StoreError> =>
  Effect.fail(StoreError.make(new StoreError.Denied({ message: `${danger}. The server was not started. ${advice}` })))

/**
 * Listens on a port. `contextOf` returns the services for the calls of each client. Fails with `Unavailable` if the port
 * is taken, and with `InvalidInput` if there is no such port. `state` tells clients how the server is.
 */
export const listen = Effect.fnUntraced(function* (
  options: ListenOptions & { readonly port: number },
  contextOf: (identity: Identity) => Context.Context<never>,
  state: () => ServerState = () => ({})
): Effect.fn.Return<SocketServer.SocketServer["Service"], StoreError.StoreError, Scope.Scope> {
  const { handshakeMillis = 10_000, host = "127.0.0.1", maxConnections = 1024, port, tls } = options
  yield* checkPort(port)
  // Without `noDelay`, a message can wait 40 ms for the acknowledgement of the one before. Without `keepAlive`, the
  // connection of a client that has lost its power or its network would stay open for ever.
  const at = { host, port, noDelay: true, keepAlive: true, keepAliveInitialDelay: 30_000 }
  const listening =
    tls === undefined
      ? NodeSocketServer.make(at)
      : NodeSocketServer.makeTls({ ...at, handshakeTimeout: handshakeMillis, ...(yield* certificatesOf(tls)) })
  const server = yield* Effect.mapError(listening, ({ cause }) =>
    StoreError.make(
      new StoreError.Unavailable({
        message: portProblem("server", host, port, cause),
        cause
      })
    )
  )
  return admitClients(server, {
    state,
    withSignsOfLife: yield* signsOfLife(state),
    handshakeMillis,
    maxConnections,
    contextFor: (socket, knowsToken) => Effect.map(identify(options, socket, knowsToken), contextOf)
  })
})

/** Fails with `InvalidInput` if there is no such port. */
export const checkPort = (port: number): Effect.Effect<void, StoreError.StoreError> => {
  if (Number.isInteger(port) && port >= 0 && port <= 65_535) return Effect.void
  const message = `A port is a whole number from 0 to 65535, not ${port}. The server was not started`
  return Effect.fail(StoreError.make(new StoreError.InvalidInput({ message })))
}

/** Says why a port can't be used. `what` wants to listen on it. */
export const portProblem = (what: string, host: string, port: number, cause: unknown): string => {
  const isTaken = (cause as NodeJS.ErrnoException | undefined)?.code === "EADDRINUSE"
  const why = isTaken ? "another process uses it. Choose another port" : String(cause)
  return `The ${what} cannot listen on ${host}, port ${port}: ${why}. Nothing was served`
}

/** Fails with `InvalidInput` if Node can't read the strings. */
const certificatesOf = ({ ca, cert, key }: NonNullable<ListenOptions["tls"]>) =>
  Effect.try({
    try: () => {
      const given = { cert, key: Redacted.value(key), ...(ca === undefined ? {} : { ca }) }
      createSecureContext(given)
      // Node takes an empty text for no authority, and then trusts all public ones.
      if (ca !== undefined && !ca.includes("CERTIFICATE-----")) throw new Error("`ca` (--tls-ca) has no certificate")
      return { ...given, requestCert: ca !== undefined, rejectUnauthorized: ca !== undefined }
    },
    catch: (cause) =>
      StoreError.make(
        new StoreError.InvalidInput({
          message: `The certificates can't be used: ${String(cause)}. The server was not started`
        })
      )
  })
