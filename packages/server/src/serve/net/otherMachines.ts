/**
 * Finds the visitors from other machines that a proxy passes to a loopback port. A server without credentials refuses
 * them. A client can forge these headers, so they never grant anything.
 */
import type { IncomingMessage } from "node:http"
import { Denied } from "@weft/domain/StoreError"
import { isLoopback } from "@weft/raft/internal/net"
import type { Identities } from "../../auth/Authenticator.ts"
import type { ServerCertificates } from "./tls.ts"
import { type Headers, hopsIn, type ProxyOptions } from "./visitorAddress.ts"

/** Takes a name or an address, with or without brackets and a port. A server on `::` sees IPv4 behind `::ffff:`. */
const isThisMachine = (text: string): boolean => {
  const host = /^\[(.*)\]/.exec(text)?.[1] ?? text.replace(/^([^:]*):\d+$/, "$1")
  return isLoopback(host.replace(/^::ffff:/i, "")) || host.endsWith(".localhost")
}

/** Whether a proxy says that the request comes from another machine. A development proxy names only this one. */
const isForwardedFromOutside = (headers: Headers, proxy: ProxyOptions["proxy"]): boolean =>
  ["x-forwarded-for", "x-real-ip", "forwarded", ...(typeof proxy === "string" ? [proxy] : [])].some(
    (name) => !hopsIn(headers, name).every(isThisMachine)
  )

interface Access extends Identities, ProxyOptions {
  readonly allowAnyone?: boolean | undefined
  readonly tls?: ServerCertificates | undefined
}

/** Returns why a server refuses the WebSocket of a request, if it has no credentials and a proxy has forwarded that. */
export const refusalOfForwarded = (
  { allowAnyone, login, proxy, tls, token, users }: Access,
  request: IncomingMessage | undefined
): Denied | undefined => {
  const isOnlyLocal = (token ?? users ?? login ?? tls?.ca) === undefined && allowAnyone !== true
  if (!isOnlyLocal || request === undefined || !isForwardedFromOutside(request.headers, proxy)) return undefined
  return new Denied({
    message:
      "This server has no tokens, so it refuses a client that a proxy forwards from another machine. Nothing was read or written. Set a token or a `login`. If the API is public, set `allowAnyone` (--allow-anyone)"
  })
}
