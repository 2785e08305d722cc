/** Starts and ends sessions over HTTP, by a cookie. Each request ends in a redirect or on a page, never in an error. */
import * as Effect from "effect/Effect"
import type { HttpServerRequest } from "effect/http/HttpServerRequest"
import * as HttpServerResponse from "effect/http/HttpServerResponse"
import { logoutCookieOf } from "../../protocol/connection/logoutCookie.ts"
import type { Request } from "../identity.ts"
import * as pages from "./pages.ts"

type Response = HttpServerResponse.HttpServerResponse

/** How long a visitor waits for a store that hangs, in milliseconds. */
const patienceMillis = 10_000

type Cookies = Pick<Request, "cookies" | "headers">

/** Names the notes of logouts that a request has for this login. Without an `Origin`, any port may be the page's. */
const logoutNotesIn = ({ cookies, headers }: Cookies): ReadonlyArray<string> => {
  const page = URL.parse(headers["origin"] ?? "")?.href
  const own = logoutCookieOf("/logout", page)
  return Object.keys(cookies).filter((name) => (page === undefined ? name.replace(/-\d+$/, "") : name) === own)
}

/** A script gets no redirect. It would see the status of the start page, which may be missing or need a login. */
export const home = ({ headers }: HttpServerRequest): Response =>
  headers["accept"] === "application/json"
    ? HttpServerResponse.empty()
    : HttpServerResponse.redirect("/", { status: 303 })

/**
 * Whether a page of another origin has posted the form. It could log the visitor in as someone else, or out. Browsers
 * send `Sec-Fetch-Site` only over HTTPS and to localhost. A client without either header is no browser.
 */
const isCrossOrigin = ({ headers, method }: HttpServerRequest): boolean => {
  if (method === "GET" || method === "HEAD") return false
  const { host, origin, "sec-fetch-site": site } = headers
  if (site !== undefined) return site !== "same-origin"
  return origin !== undefined && URL.parse(origin)?.host !== host
}

export class SessionCookie {
  readonly name: string
  private readonly layout: pages.Layout | undefined

  constructor(loginName: string, layout: pages.Layout | undefined) {
    this.name = `login-${loginName}`
    this.layout = layout
  }

  /** The token that may open a connection. There is none if the user has logged out while the browser was offline. */
  tokenIn(request: Cookies): string | undefined {
    return logoutNotesIn(request).length === 0 ? request.cookies[this.name] : undefined
  }

  /**
   * Redirects to the start page, and sets the cookie. Without a token, it removes the cookie. The browser's previous
   * session has ended, so it also removes the note of a logout.
   */
  goHome(request: HttpServerRequest, token?: string): Response {
    // Behind a proxy that ends TLS, only the browser's `Origin` shows whether the page has HTTPS.
    const secure = request.headers["origin"]?.startsWith("http:") !== true
    const options = { httpOnly: true, sameSite: "lax", path: "/", secure } as const
    const expiry = token === undefined ? { maxAge: 0 } : {}
    const response = HttpServerResponse.setCookieUnsafe(home(request), this.name, token ?? "", {
      ...options,
      ...expiry
    })
    return logoutNotesIn(request).reduce(
      (last, note) => HttpServerResponse.setCookieUnsafe(last, note, "", { path: "/", maxAge: 0 }),
      response
    )
  }

  /** Runs `work` unless the request is forged. If it fails or hangs, logs why and shows `onFailure`. */
  respond<R>(
    request: HttpServerRequest,
    onFailure: pages.Page,
    work: Effect.Effect<Response | pages.Page, unknown, R>
  ): Effect.Effect<Response, never, R> {
    const outcome = isCrossOrigin(request) ? Effect.succeed(pages.crossSite) : Effect.timeout(work, patienceMillis)
    return outcome.pipe(
      Effect.catchCause((cause) => Effect.as(Effect.logError("A login or logout has failed", cause), onFailure)),
      Effect.map((result) =>
        HttpServerResponse.isHttpServerResponse(result) ? result : pages.render(result, this.layout)
      )
    )
  }
}
