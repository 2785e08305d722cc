/**
 * Prints the link that logs in to a dashboard which has made its own token. The link goes to the console, and not to the
 * Logger, which may send it to other machines. Its token is in the fragment, which a browser never sends. So no access
 * log or span has it.
 */
import * as Console from "effect/Console"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import { HttpServer } from "effect/http/HttpServer"
import * as NetAddress from "effect/net/NetAddress"

export const loginLinkText = (link: string): string =>
  `Log in to the dashboard with this link, which works until the process ends:\n  ${link}`

/** `weft serve` replaces it, to print the link together with its addresses. */
export const ShowLoginLink = Context.Reference<(link: string) => Effect.Effect<void>>("@weft/server/ShowLoginLink", {
  defaultValue: () => (link) => Console.error(loginLinkText(link))
})

/** Whether the routes are on a port of Weft's own that has a certificate. */
export const IsOnHttpsPort = Context.Reference<boolean>("@weft/server/IsOnHttpsPort", { defaultValue: () => false })

/** A web handler and a Unix socket have no address that a browser could open. Their link is only a path. */
const origin = Effect.gen(function* () {
  const at = Option.getOrUndefined(yield* Effect.serviceOption(HttpServer))?.address
  if (at === undefined || !("port" in at)) return ""
  const host = NetAddress.isUnspecified(at.address) ? `localhost:${at.port}` : NetAddress.formatInet(at)
  return `${(yield* IsOnHttpsPort) ? "https" : "http"}://${host}`
})

export const showLoginLink = Effect.fnUntraced(function* (folder: string, token: Redacted.Redacted) {
  yield* (yield* ShowLoginLink)(`${yield* origin}${folder}/login#token=${Redacted.value(token)}`)
})
