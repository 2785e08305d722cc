/**
 * Authenticates the users of the dashboard by a token, and rejects cross-site requests. `Dashboard.ts` wraps its routes
 * in the guard that `makeLogin` returns. A person sends the token once, in a form, and gets a signed cookie for the
 * later requests.
 */
import { IncomingMessage } from "node:http"
import { isIP } from "node:net"
import { TLSSocket } from "node:tls"
import * as ByteSize from "effect/ByteSize"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as HttpIncomingMessage from "effect/http/HttpIncomingMessage"
import type { HttpServerRequest } from "effect/http/HttpServerRequest"
import * as HttpServerResponse from "effect/http/HttpServerResponse"
import * as UrlParams from "effect/http/UrlParams"
import { monotonicMillis } from "@weft/domain/internal"
import type { Authenticator, Identity } from "../auth/Authenticator.ts"
import type { Caller } from "../auth/Caller.ts"
import { notOffered } from "../auth/rawStore.ts"
import { type Refused, refusals } from "../auth/refusals.ts"
import { checkOfPlainToken } from "../protocol/connection/tokenProof.ts"
import { type ProxyOptions, reportedAddress } from "../serve/net/visitorAddress.ts"
import { makeCookieSigner } from "./loginCookies.ts"
import { LoginLimit, maxWrongTokens } from "./LoginLimit.ts"
import { loginPageOf } from "./loginPage.ts"

type Response = HttpServerResponse.HttpServerResponse

/** The largest login form that the server reads. It is small, because the sender has not logged in yet. */
const maxFormBytes = ByteSize.kibibytes(4)

const crossSiteMessage =
  "This request may come from another website, so it was refused. Open the dashboard at the server's IP address or localhost, or add its name to the option `names` (--http-name)"

const socketOf = ({ source }: HttpServerRequest) => (source instanceof IncomingMessage ? source.socket : undefined)

/** Behind a proxy that ends TLS, only a browser's `Origin` shows it. */
const isHttps = (request: HttpServerRequest): boolean =>
  socketOf(request) instanceof TLSSocket ||
  [request.headers["origin"], request.originalUrl].some((url) => url?.startsWith("https:"))

/**
 * Whether the request comes from the dashboard's own page. Another site's script can send requests here (CSRF), and can
 * even point its own name to this address (DNS rebinding). But a browser always sends the site in `Origin`, and the
 * name in `Host`.
 */
const isFromThisDashboard = ({ headers }: HttpServerRequest, names: ReadonlyArray<string> = []): boolean => {
  const host = headers["host"] ?? ""
  if (!URL.canParse(`http://${host}`)) return false
  const { hostname } = new URL(`http://${host}`)
  const isAddress = isIP(hostname.replace(/^\[|\]$/g, "")) !== 0
  if (!isAddress && hostname !== "localhost" && !names.includes(hostname)) return false
  const origin = headers["origin"]
  return origin === undefined || origin === `http://${host}` || origin === `https://${host}`
}

/**
 * Names the cookie by the port. Browsers share cookies between the ports of a host, so with one name, a login here
 * would replace the login at another server.
 */
const cookieName = ({ headers }: HttpServerRequest): string =>
  `weft-dashboard-${new URL(`http://${headers["host"]}`).port}`

/**
 * The cookie sets no path, so the browser uses the folder of the login URL, whatever prefix a proxy adds. `sameSite` is
 * "lax", because with "strict" a person who follows a link from a chat would be asked for the token again.
 */
const cookieOptions = (request: HttpServerRequest) =>
  ({ httpOnly: true, sameSite: "lax", secure: isHttps(request) }) as const

/** Only the option `proxy` makes a header count. With a forged one, a visitor could guess tokens without a limit. */
const addressOf = ({ headers, remoteAddress }: HttpServerRequest, { proxy }: ProxyOptions) =>
  (proxy === undefined ? undefined : reportedAddress(headers, proxy)) ?? Option.getOrUndefined(remoteAddress)

export const endsWithSlash = ({ originalUrl }: HttpServerRequest): boolean => /^[^?]*\/(\?|$)/.test(originalUrl)

export const redirectToDashboard = HttpServerResponse.redirect("./", { status: 303 })

/**
 * The time by which logins expire. It comes from the process's own clock, not the store's: an error of some minutes
 * does no harm, and a login must not depend on the store.
 */
const loginTime = Clock.currentTimeMillis

const cookieIn = (request: HttpServerRequest): string => request.cookies[cookieName(request)] ?? ""

/**
 * Returns the handler of the login form, which responds to a valid token with a cookie. The cookie is valid for a week,
 * unless that token is revoked or the secret changes before.
 */
const makeLoginHandler = (
  authenticator: Authenticator,
  cookies: ReturnType<typeof makeCookieSigner>,
  refused: Refused,
  options: Settings
) => {
  const limit = new LoginLimit()
  const loginPage = loginPageOf(options.hasLink === true)
  return Effect.fnUntraced(function* (request: HttpServerRequest) {
    const form = yield* request.urlParamsBody.pipe(
      Effect.provideService(HttpIncomingMessage.MaxBodySize, maxFormBytes),
      Effect.orElseSucceed(() => UrlParams.empty)
    )
    const who = addressOf(request, options)
    const counted = limit.count(who, monotonicMillis(yield* Clock.Clock))
    if ("waitMillis" in counted) {
      const seconds = Math.ceil(counted.waitMillis / 1000)
      yield* refused({ what: "login", reason: "maxWrongTokens", who, message: `after ${maxWrongTokens} wrong tokens` })
      const page = loginPage(
        429,
        `Too many wrong tokens were sent, so this one was not checked. Try again in ${seconds} s.`
      )
      return HttpServerResponse.setHeader(page, "retry-after", String(seconds))
    }
    const [given = ""] = UrlParams.getAll(form, "token")
    const token = Redacted.make(given)
    if (given.trim() === "" || (yield* Effect.isFailure(authenticator.identify(undefined, checkOfPlainToken(token))))) {
      yield* refused({ what: "login", reason: "Denied", who, message: "a wrong token" })
      return loginPage(401, "Invalid token.")
    }
    // The limit has counted this attempt as a wrong token before it was checked. The token was right, so take that
    // back.
    counted.undo()
    // No logout could reach the browser's previous login, once its cookie is replaced.
    cookies.end(cookieIn(request))
    const cookie = cookies.make(token, yield* loginTime)
    return HttpServerResponse.setCookieUnsafe(redirectToDashboard, cookieName(request), cookie, cookieOptions(request))
  })
}

export interface LoginOptions extends ProxyOptions {
  /** Names under which browsers reach the server. Its IP addresses and `localhost` always work. */
  readonly names?: ReadonlyArray<string> | undefined
  /**
   * Signs the logins, so a new secret ends them all. Without one, a login is valid in each process that accepts its
   * token, also after a restart. It needs `token` or `users`.
   */
  readonly secret?: Redacted.Redacted | undefined
  /** Lets every visitor do everything, if there are no tokens. Only for a server with its own login in front of it. */
  readonly allowAnyone?: boolean | undefined
}

interface Settings extends LoginOptions {
  /** Whether the dashboard has made its token, and printed a link with it. */
  readonly hasLink?: boolean
}

/**
 * Returns the handlers of the login and the logout, and a guard for all other routes. The guard also refuses a person
 * who has logged in, if `admits` returns `false` for that person.
 */
export const makeLogin = (
  authenticator: Authenticator,
  options: Settings,
  admits: (identity: Identity) => boolean = () => true
) => {
  const refused = refusals()
  const cookies = makeCookieSigner(options.secret)
  const loginPage = loginPageOf(options.hasLink === true)

  const fromThisDashboard =
    <E, R>(respond: (request: HttpServerRequest) => Effect.Effect<Response, E, R>) =>
    (request: HttpServerRequest): Effect.Effect<Response, E, R> =>
      isFromThisDashboard(request, options.names)
        ? respond(request)
        : Effect.as(
            refused({
              what: "client",
              reason: "CrossSite",
              who: addressOf(request, options),
              message: crossSiteMessage
            }),
            HttpServerResponse.text(crossSiteMessage, { status: 403 })
          )

  const refuse = (request: HttpServerRequest, message: string) =>
    Effect.as(
      refused({ what: "client", reason: "Denied", who: addressOf(request, options), message }),
      authenticator.needsToken ? loginPage(403, message) : HttpServerResponse.text(message, { status: 403 })
    )

  /** Calls `respond` for a person who has logged in. Everyone else gets the login form, with this status. */
  const guard = <E, R>(
    status: number,
    respond: (request: HttpServerRequest, caller: Caller) => Effect.Effect<Response, E, R>
  ) =>
    fromThisDashboard((request) => {
      // `identify` closes the socket that it gets when the token is revoked. Only a WebSocket needs that. Other
      // connections must stay open, because a proxy may use one of them for several people.
      const upgradedSocket = request.headers["upgrade"] === undefined ? undefined : socketOf(request)
      if (upgradedSocket !== undefined) cookies.watch(upgradedSocket, cookieIn(request))
      return Effect.matchEffect(
        Effect.flatMap(loginTime, (now) =>
          authenticator.identify(upgradedSocket, (hash) => cookies.isValid(cookieIn(request), hash, now))
        ),
        {
          onFailure: () => Effect.succeed(loginPage(status, cookieIn(request) === "" ? "" : "Your login has ended.")),
          onSuccess: (caller) =>
            admits(caller.user)
              ? respond(request, caller)
              : refuse(request, notOffered("this dashboard").reason.message)
        }
      )
    })

  /** The browser drops its cookie, and this process refuses copies of it. */
  const logout = guard(401, (request) =>
    Effect.sync(() => {
      if (authenticator.needsToken) cookies.end(cookieIn(request))
      const expired = { ...cookieOptions(request), maxAge: 0 }
      return HttpServerResponse.setCookieUnsafe(redirectToDashboard, cookieName(request), "", expired)
    })
  )

  const form = fromThisDashboard((request) => {
    // The form posts to a relative address, which a slash at the end would change.
    if (endsWithSlash(request)) return Effect.succeed(HttpServerResponse.redirect("../login"))
    return Effect.succeed(authenticator.needsToken ? loginPage(200) : redirectToDashboard)
  })
  return { guard, form, login: fromThisDashboard(makeLoginHandler(authenticator, cookies, refused, options)), logout }
}
