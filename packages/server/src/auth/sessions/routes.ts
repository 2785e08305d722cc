/**
 * The HTTP routes of a login with sessions. A visitor posts an address, gets a link by email, opens it, and presses a
 * button. Only that POST uses the link up, because mail scanners open links, too.
 */
import * as ByteSize from "effect/ByteSize"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as HttpIncomingMessage from "effect/http/HttpIncomingMessage"
import * as HttpRouter from "effect/http/HttpRouter"
import { HttpServer } from "effect/http/HttpServer"
import type { HttpServerRequest } from "effect/http/HttpServerRequest"
import type { HttpServerResponse } from "effect/http/HttpServerResponse"
import * as UrlParams from "effect/http/UrlParams"
import * as Layer from "effect/Layer"
import * as NetAddress from "effect/net/NetAddress"
import { invalidInput } from "@weft/domain/internal/errors"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { spellingsOf } from "./emails.ts"
import * as pages from "./pages.ts"
import { home, type SessionCookie } from "./SessionCookie.ts"
import { isToken, newToken, type StoredSessions } from "./StoredSessions.ts"

/** How visitors log in by email. `R`: the services that the two functions need. */
export interface Links<R> {
  /**
   * Where visitors reach the application, such as `https://shop.example`. Default: the address on which the HTTP server
   * listens. If that is `localhost`, a page on another host gets no link. A link never takes its host from a request,
   * which anybody can forge.
   */
  readonly origin?: string | undefined
  /**
   * Returns the user with this address, and the address as you have stored it. `email` is trimmed and in lowercase. An
   * address with letters outside ASCII is tried in several spellings.
   */
  readonly findUser: (
    email: string
  ) => Effect.Effect<{ readonly user: string; readonly email: string } | undefined, unknown, R>
  /** Runs in the transaction that stores the link, so add a job that sends the email. */
  readonly sendLink: (mail: { readonly to: string; readonly link: string }) => Effect.Effect<unknown, unknown, R>
}

type Handler = (request: HttpServerRequest) => Effect.Effect<HttpServerResponse, never, Store>

const originOf = Effect.fnUntraced(function* (given: string | undefined) {
  const { address } = yield* HttpServer
  if (given === undefined && NetAddress.isInetAddress(address)) {
    const isHere = NetAddress.isLoopback(address.address) || NetAddress.isUnspecified(address.address)
    return isHere ? `http://localhost:${address.port}` : NetAddress.formatUrlUnsafe(address)
  }
  const url = URL.parse(given ?? "")
  if (url !== null && /^https?:$/.test(url.protocol) && url.href === `${url.origin}/`) return url.origin
  return yield* invalidInput(
    `The \`origin\` of a login's links is ${JSON.stringify(given)}, so its routes were not started. Set it to a scheme and a host without a path, such as https://shop.example`
  )
})

/** Whether an origin names the visitor's own machine, or `undefined` if it names none. */
const isLocal = (origin = ""): boolean | undefined => {
  const host = URL.parse(origin)?.hostname
  return host === undefined ? undefined : /^((.+\.)?localhost|127\.[\d.]+|0\.0\.0\.0|\[::1?\])$/.test(host)
}

/** A body that is malformed or too large counts as an empty form. The sender has not logged in, so the limit is small. */
const formOf = (request: HttpServerRequest): Effect.Effect<(name: string) => string> =>
  request.urlParamsBody.pipe(
    Effect.provideService(HttpIncomingMessage.MaxBodySize, ByteSize.kibibytes(16)),
    Effect.orElseSucceed(() => UrlParams.empty),
    Effect.map((form) => (name) => UrlParams.getAll(form, name)[0] ?? "")
  )

const askForLink = (stored: StoredSessions, cookie: SessionCookie, links: Links<Store>, origin: string): Handler => {
  const sendLink = Effect.fnUntraced(function* (spellings: ReadonlyArray<string>, token: string) {
    for (const spelling of spellings) {
      const found = yield* links.findUser(spelling)
      if (found === undefined) continue
      // The page is the same as for a new link. Otherwise it would show that the address has an account.
      if (!(yield* stored.addLink(token, found.user))) return
      return yield* links.sendLink({ to: found.email, link: `${origin}/login?token=${token}` })
    }
  })
  return Effect.fnUntraced(function* (request) {
    const email = (yield* formOf(request))("email").trim()
    const spellings = spellingsOf(email)
    const work = Effect.gen(function* () {
      if (spellings.length === 0) return pages.invalidEmail(email)
      if (links.origin === undefined && isLocal(origin) && isLocal(request.headers["origin"]) === false)
        return yield* invalidInput(
          `A visitor from another machine could not open a link to ${origin}, so none was sent. Set the \`origin\` of the login's routes, such as https://shop.example`
        )
      yield* Tx.transact(sendLink(spellings, newToken()))
      return pages.linkSent(email)
    })
    const onFailure = pages.unavailable("We can't send you a link now", { action: "/login", fields: { email } })
    return yield* cookie.respond(request, onFailure, work)
  })
}

export const cannotLogIn = "We can't log you in now"

const openLink =
  (stored: StoredSessions, cookie: SessionCookie): Handler =>
  (request) => {
    const token = new URL(request.url, "http://localhost").searchParams.get("token")
    const work =
      token === null
        ? Effect.succeed(pages.askForEmail)
        : Effect.map(stored.hasLink(token), (isValid) =>
            isValid ? pages.confirm({ token, nonce: newToken() }) : pages.invalidLink
          )
    return cookie.respond(request, pages.unavailable(cannotLogIn), work)
  }

const confirmLink = (stored: StoredSessions, cookie: SessionCookie): Handler =>
  Effect.fnUntraced(function* (request) {
    const field = yield* formOf(request)
    const fields = { token: field("token"), nonce: field("nonce") }
    const session = isToken(fields.nonce)
      ? stored.useLink(fields.token, fields.nonce, request.cookies[cookie.name])
      : Effect.undefined
    const work = Effect.map(session, (token) => (token ? cookie.goHome(request, token) : pages.invalidLink))
    return yield* cookie.respond(request, pages.unavailable(cannotLogIn, { action: "/login/confirm", fields }), work)
  })

/** After a failure the browser keeps its cookie. Without that, it could never end the session. */
const logOut =
  (stored: StoredSessions, cookie: SessionCookie): Handler =>
  (request) => {
    const token = request.cookies[cookie.name]
    const work =
      token === undefined ? Effect.succeed(home(request)) : Effect.as(stored.end(token), cookie.goHome(request))
    const onFailure = pages.unavailable("You may still be logged in", { action: "/logout", fields: {} })
    return cookie.respond(request, onFailure, work)
  }

export const routesOf = <R>(
  stored: StoredSessions,
  cookie: SessionCookie,
  links: Links<R> | undefined
): Layer.Layer<never, StoreError, HttpRouter.HttpRouter | HttpServer | Store | R> =>
  Layer.effectDiscard(
    Effect.gen(function* () {
      const router = yield* HttpRouter.HttpRouter
      // Sessions must be in the store that `authenticate` reads, even if a request carries another one.
      const services: Context.Context<Store> = yield* Effect.context<Store | R>()
      const add = (method: "GET" | "POST", path: `/${string}`, handler: Handler) =>
        router.add(method, path, (request) => Effect.provideContext(handler(request), services))
      yield* add("POST", "/logout", logOut(stored, cookie))
      if (links === undefined) return
      const origin = yield* originOf(links.origin)
      // The cast is right: `add` provides `R`.
      yield* add("POST", "/login", askForLink(stored, cookie, links as Links<Store>, origin))
      yield* add("GET", "/login", openLink(stored, cookie))
      yield* add("POST", "/login/confirm", confirmLink(stored, cookie))
    })
  )
