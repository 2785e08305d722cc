/**
 * Authenticates the users of the dashboard by a token, and rejects cross-site requests. `Dashboard.ts` wraps its routes
 * in the guard that `makeLogin` returns. A person sends the token once, in a form, and gets a signed cookie for the
 * later requests.
 */
import { createHash, createHmac, randomBytes, timingSafeEqual } from "node:crypto"
import { IncomingMessage } from "node:http"
import { isIP } from "node:net"
import type { Duplex } from "node:stream"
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
import { hashOf, checkOfPlainToken } from "../protocol/connection/tokenProof.ts"
import { isForwardedFromOutside, isFromBareProxy, isThisMachine } from "../serve/net/otherMachines.ts"
import { LoginLimit, maxWrongTokens } from "./LoginLimit.ts"

type Response = HttpServerResponse.HttpServerResponse

/** The largest login form that the server reads. It is small, because the sender has not logged in yet. */
const maxFormBytes = ByteSize.kibibytes(4)

const digest = (text: string) => createHash("sha256").update(text).digest()

/** Compares the hashes of two strings, so that the time it takes does not reveal how much of a secret was right. */
const isEqualText = (a: string, b: string): boolean => timingSafeEqual(digest(a), digest(b))

/**
 * The script of the login form. It adds the URL's fragment to the form's address, and the redirect after the login
 * keeps it. So a link that a colleague has shared still leads to its view.
 */
const keepFragment = "document.forms[0].action+=location.hash"

/** The HTTP headers of all files of the dashboard. */
export const headers = {
  "content-security-policy": `default-src 'self'; script-src 'self' 'sha256-${digest(keepFragment).toString("base64")}'; img-src data:; style-src 'self' 'unsafe-inline'; frame-ancestors 'none'; form-action 'self'; base-uri 'none'`,
  "cache-control": "no-cache",
  // With "no-referrer", browsers post the login form with `Origin: null`, as sandboxed frames of other sites do.
  "referrer-policy": "same-origin",
  "x-content-type-options": "nosniff"
}

const loginPage = (status: number, problem = "") =>
  HttpServerResponse.text(
    `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>Weft</title>
<style>:root{color-scheme:light dark;font:16px Inter,system-ui,sans-serif}form{max-width:20em;margin:20vh auto;display:grid;gap:12px}h1{margin:0}input,button{font:inherit;padding:9px 12px;border:1px solid #8886;border-radius:7px}button{background:#17706b;color:#fff;border:0}p{color:light-dark(#b93226,#f28b7d)}</style>
<form method="post" action="login"><h1>Weft</h1><label for="token">Your token</label>
<input id="token" name="token" type="password" autocomplete="current-password" autofocus required>
<button>Open</button><p role="alert">${problem}</p></form><script>${keepFragment}</script></html>`,
    { status, contentType: "text/html; charset=utf-8", headers }
  )

const crossSiteMessage =
  "This request may come from another website, so it was refused. Open the dashboard at the server's IP address or localhost, or add its name to the option `names` (--http-name)"

const noTokenMessage =
  "This dashboard has no token, so only its own machine may use it. Nothing was read or changed. Set the option `token` (WEFT_TOKEN). If a proxy checks all visitors, set `allowAnyone` (--allow-anyone)"

/** A proxy on this machine connects from a loopback address, so only the request shows where a visitor is. */
const isFromAnotherMachine = ({ headers, peerAddress, remoteAddress, source }: HttpServerRequest): boolean =>
  [peerAddress, remoteAddress].some(Option.exists((address) => !isThisMachine(address))) ||
  !isThisMachine(headers["host"]!.toLowerCase()) ||
  isForwardedFromOutside(headers) ||
  (source instanceof IncomingMessage && isFromBareProxy(source))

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

const addressOf = ({ remoteAddress }: HttpServerRequest) => Option.getOrUndefined(remoteAddress)

const redirectToDashboard = HttpServerResponse.redirect("./", { status: 303 })

/** How long a login lasts at most: a week. */
const loginMillis = 7 * 24 * 3_600_000

/**
 * The time by which logins expire. It comes from the process's own clock, not the store's: an error of some minutes
 * does no harm, and a login must not depend on the store.
 */
const loginTime = Clock.currentTimeMillis

/** How many logouts a process remembers. Beyond that, it forgets the oldest one. */
const maxLogouts = 10_000

/**
 * Makes and checks cookies. A cookie has the form `EXPIRY_ID.SIGNATURE`, with a random id. The signature covers the
 * expiry time, the id, and `hash`, which is the hash of the token that the person has logged in with.
 */
const makeCookieSigner = (key: string | Buffer) => {
  const ended = new Set<string>()
  const cookieOfSocket = new Map<Duplex, string>()
  const signed = (hash: Buffer, login: string) =>
    `${login}.${createHmac("sha256", key).update(hash).update(login).digest("base64url")}`
  return {
    make: (hash: Buffer, nowMillis: number) =>
      signed(hash, `${Math.floor(nowMillis) + loginMillis}_${randomBytes(12).toString("hex")}`),
    isValid: (cookie: string, hash: Buffer, nowMillis: number): boolean =>
      isEqualText(cookie, signed(hash, cookie.split(".")[0]!)) &&
      nowMillis < Number.parseInt(cookie) &&
      !ended.has(cookie),
    /** Notes a WebSocket, which `end` closes. Otherwise the browser's other tabs would keep working. */
    watch: (socket: Duplex, cookie: string): void => {
      if (socket.destroyed) return
      cookieOfSocket.set(socket, cookie)
      socket.once("close", () => cookieOfSocket.delete(socket))
    },
    end: (cookie: string): void => {
      // A login may come with any cookie, or none.
      if (!/^\d{1,16}_\w{24}\.[\w-]{43}$/.test(cookie)) return
      for (const [socket, its] of cookieOfSocket) if (its === cookie) socket.destroy()
      if (ended.add(cookie).size > maxLogouts) ended.delete(ended.values().next().value!)
    }
  }
}

const cookieIn = (request: HttpServerRequest): string => request.cookies[cookieName(request)] ?? ""

/**
 * Returns the handler of the login form, which responds to a valid token with a cookie. The cookie is valid for a week,
 * unless that token is revoked or the secret changes before.
 */
const makeLoginHandler = (
  authenticator: Authenticator,
  cookies: ReturnType<typeof makeCookieSigner>,
  refused: Refused
) => {
  const limit = new LoginLimit()
  return Effect.fnUntraced(function* (request: HttpServerRequest) {
    const form = yield* request.urlParamsBody.pipe(
      Effect.provideService(HttpIncomingMessage.MaxBodySize, maxFormBytes),
      Effect.orElseSucceed(() => UrlParams.empty)
    )
    const who = addressOf(request)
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
    const cookie = cookies.make(hashOf(token), yield* loginTime)
    return HttpServerResponse.setCookieUnsafe(redirectToDashboard, cookieName(request), cookie, cookieOptions(request))
  })
}

export interface LoginOptions {
  /** Names under which browsers reach the server. Its IP addresses and `localhost` always work. */
  readonly names?: ReadonlyArray<string> | undefined
  /**
   * Signs the logins. Give all processes behind one address the same long random string, so that each accepts the logins
   * of the others. Default: a random secret, so logins end with the process. It needs `token` or `users`.
   */
  readonly secret?: Redacted.Redacted | undefined
  /** Lets every visitor do everything, if there are no tokens. Only for a server with its own login in front of it. */
  readonly allowAnyone?: boolean | undefined
}

/**
 * Returns the handlers of the login and the logout, and a guard for all other routes. The guard also refuses a person
 * who has logged in, if `admits` returns `false` for that person.
 */
export const makeLogin = (
  authenticator: Authenticator,
  { allowAnyone, names, secret }: LoginOptions,
  admits: (identity: Identity) => boolean = () => true
) => {
  const refused = refusals()
  const cookies = makeCookieSigner((secret && Redacted.value(secret)) || randomBytes(32))

  const fromThisDashboard =
    <E, R>(respond: (request: HttpServerRequest) => Effect.Effect<Response, E, R>) =>
    (request: HttpServerRequest): Effect.Effect<Response, E, R> =>
      isFromThisDashboard(request, names)
        ? respond(request)
        : Effect.as(
            refused({ what: "client", reason: "CrossSite", who: addressOf(request), message: crossSiteMessage }),
            HttpServerResponse.text(crossSiteMessage, { status: 403 })
          )

  const refuse = (request: HttpServerRequest, message: string) =>
    Effect.as(
      refused({ what: "client", reason: "Denied", who: addressOf(request), message }),
      authenticator.needsToken ? loginPage(403, message) : HttpServerResponse.text(message, { status: 403 })
    )

  /** Calls `respond` for a person who has logged in. Everyone else gets the login form, with this status. */
  const guard = <E, R>(
    status: number,
    respond: (request: HttpServerRequest, caller: Caller) => Effect.Effect<Response, E, R>
  ) =>
    fromThisDashboard((request) => {
      if (!authenticator.needsToken && allowAnyone !== true && isFromAnotherMachine(request))
        return refuse(request, noTokenMessage)
      // `identify` closes the socket that it gets when the token is revoked. Only a WebSocket needs that. Other
      // connections must stay open, because a proxy may use one of them for several people.
      const upgradedSocket = request.headers["upgrade"] === undefined ? undefined : socketOf(request)
      if (upgradedSocket !== undefined) cookies.watch(upgradedSocket, cookieIn(request))
      return Effect.matchEffect(
        Effect.flatMap(loginTime, (now) =>
          authenticator.identify(upgradedSocket, (hash) => cookies.isValid(cookieIn(request), hash, now))
        ),
        {
          onFailure: () => Effect.succeed(loginPage(status)),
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

  return { guard, login: fromThisDashboard(makeLoginHandler(authenticator, cookies, refused)), logout }
}
