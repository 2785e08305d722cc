/**
 * Serves a web page that shows a store: its load, its members, its collections, and who holds and waits for locks.
 * People can retry and remove jobs there.
 *
 * `routes` adds the page to an HTTP server. With a token, the page first asks for it. Otherwise, whoever reaches the
 * port can use the page. Requests that other web sites make in somebody's browser are refused.
 */
import { createHash, createHmac, randomBytes, timingSafeEqual } from "node:crypto"
import { IncomingMessage } from "node:http"
import { isIP } from "node:net"
import * as ByteSize from "effect/ByteSize"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Stream from "effect/Stream"
import * as HttpIncomingMessage from "effect/http/HttpIncomingMessage"
import * as HttpRouter from "effect/http/HttpRouter"
import * as HttpServerRequest from "effect/http/HttpServerRequest"
import * as HttpServerResponse from "effect/http/HttpServerResponse"
import * as UrlParams from "effect/http/UrlParams"
import * as RpcSerialization from "effect/rpc/RpcSerialization"
import * as RpcServer from "effect/rpc/RpcServer"
import { Backend } from "@weft/domain/Backend"
import * as Store from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { layerHandlers } from "./admin/handlers.ts"
import { loadOf } from "./admin/load.ts"
import { pageFiles } from "./admin/pageFiles.ts"
import { keepOpen } from "./serve/httpLimits.ts"
import { AdminRpcs } from "./protocol/AdminRpcs.ts"
import { hashOf, presented } from "./protocol/tokenProof.ts"
import type { Authenticator } from "./auth/Authenticator.ts"
import type * as Tokens from "./auth/Tokens.ts"
import { audited } from "./auth/withAuditLog.ts"
import { openCredentials } from "./serve/credentials.ts"
import { type Refused, refusals } from "./serve/refusals.ts"

export interface Options {
  /** What people must know to use the page. An empty token lets nobody in. */
  readonly token?: Tokens.Accepted | undefined
  /** Replaces `token` while the server runs. Logins with a token that is gone end. */
  readonly updates?: Stream.Stream<Pick<Options, "token">> | undefined
  /** Names under which browsers reach the server. Its IP addresses and `localhost` always work. */
  readonly names?: ReadonlyArray<string> | undefined
  /** Records what people change here in `Rights.audit`, as a server with `audit` does for its clients. */
  readonly audit?: boolean | undefined
}

/** Browsers share cookies between the ports of a host. Without the port, a login would end that at another server. */
const cookieName = ({ headers }: HttpServerRequest.HttpServerRequest): string =>
  `weft-page-${new URL(`http://${headers["host"]}`).port}`

/** Longest form that is read from somebody who has not sent the token yet. */
const maxFormBytes = ByteSize.kibibytes(4)

const headers = {
  "content-security-policy":
    "default-src 'self'; img-src data:; style-src 'self' 'unsafe-inline'; frame-ancestors 'none'; form-action 'self'",
  "cache-control": "no-cache",
  // With "no-referrer", browsers post the login form with `Origin: null`, as sandboxed frames of other sites do.
  "referrer-policy": "same-origin",
  "x-content-type-options": "nosniff"
}

const crossSiteMessage =
  "This request may come from another web site, so it was refused. Open the page by the server's IP address or localhost"

/** Adds the page at `/`. With `audit`, fails if the store does not answer. */
export const routes = (options: Options = {}): Layer.Layer<never, StoreError, Backend | HttpRouter.HttpRouter> => {
  const updates = options.updates?.pipe(
    Stream.filter(({ token }) => token !== undefined),
    Stream.map(({ token }) => ({ token }))
  )
  const opened = openCredentials({ token: options.token, updates })
  return Layer.unwrap(Effect.map(opened, ({ authenticator }) => routesFor(options, authenticator)))
}

const routesFor = (options: Options, authenticator: Authenticator) => {
  const refused = refusals()
  const secret = randomBytes(32)
  const cookieOf = (hash: Buffer) => createHmac("sha256", secret).update(hash).digest("base64url")
  const requireToken = HttpRouter.middleware((answer) =>
    Effect.gen(function* () {
      const request = yield* HttpServerRequest.HttpServerRequest
      if (!isFromThisPage(request, options.names)) {
        yield* refused({ what: "client", reason: "CrossSite", who: addressOf(request), message: crossSiteMessage })
        return HttpServerResponse.text(crossSiteMessage, { status: 403 })
      }
      const cookie = request.cookies[cookieName(request)] ?? ""
      const socket = request.source instanceof IncomingMessage ? request.source.socket : undefined
      const identified = authenticator.identify(socket, (hash) => isEqualText(cookie, cookieOf(hash)))
      if (request.url === "/login") return yield* answer
      if (!(yield* Effect.isSuccess(identified))) return loginPage(request.url === "/" ? 200 : 401)
      if (request.headers["upgrade"] !== undefined) yield* keepOpen(request)
      return yield* answer
    })
  )
  const rpcs = RpcServer.layer(AdminRpcs, { disableTracing: true }).pipe(
    Layer.provide(Layer.unwrap(Effect.map(loadOf, layerHandlers))),
    Layer.provide(RpcServer.layerProtocolWebsocket({ path: "/rpc" })),
    Layer.provide(RpcSerialization.layerJson)
  )
  return Layer.mergeAll(fileRoutes, rpcs, loginRoute(authenticator, cookieOf, refused)).pipe(
    Layer.provide(requireToken.layer),
    Layer.provide(
      Store.Store.layer(options.audit === true ? Layer.effect(Backend, audited) : Layer.effect(Backend, Backend))
    )
  )
}

const fileRoutes = HttpRouter.use((router) =>
  Effect.gen(function* () {
    const answers = yield* pageFiles
    for (const { contentType, path, text } of answers) {
      yield* router.add("GET", path, Effect.succeed(HttpServerResponse.text(text, { contentType, headers })))
    }
  })
)

const addressOf = ({ remoteAddress }: HttpServerRequest.HttpServerRequest) => Option.getOrUndefined(remoteAddress)

/** Gives a cookie to whoever sends a token. It is valid until that token is revoked, or the server stops. */
const loginRoute = (authenticator: Authenticator, cookieOf: (hash: Buffer) => string, refused: Refused) =>
  HttpRouter.use((router) =>
    router.add(
      "POST",
      "/login",
      Effect.gen(function* () {
        const request = yield* HttpServerRequest.HttpServerRequest
        const form = yield* request.urlParamsBody.pipe(
          Effect.provideService(HttpIncomingMessage.MaxBodySize, maxFormBytes),
          Effect.orElseSucceed(() => UrlParams.empty)
        )
        const [given = ""] = UrlParams.getAll(form, "token")
        const token = Redacted.make(given)
        if (given === "" || (yield* Effect.isFailure(authenticator.identify(undefined, presented(token))))) {
          yield* refused({ what: "login", reason: "Denied", who: addressOf(request), message: "a wrong token" })
          return loginPage(401, "This is not the token.")
        }
        return yield* Effect.orDie(
          HttpServerResponse.setCookie(
            HttpServerResponse.redirect("/", { status: 303 }),
            cookieName(request),
            cookieOf(hashOf(token)),
            {
              httpOnly: true,
              sameSite: "strict"
            }
          )
        )
      })
    )
  )

const loginPage = (status: number, problem = "") =>
  HttpServerResponse.text(
    `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>Weft</title>
<style>:root{color-scheme:light dark;font:16px system-ui}form{max-width:20em;margin:20vh auto;display:grid;gap:12px}input,button{font:inherit;padding:8px}</style>
<form method="post" action="/login"><h1>Weft</h1><label for="token">Token of the server</label>
<input id="token" name="token" type="password" autocomplete="current-password" autofocus required>
<button>Open</button><p role="alert">${problem}</p></form></html>`,
    { status, contentType: "text/html; charset=utf-8", headers }
  )

/**
 * Whether the request comes from this page. Another site's script can send requests here, and can even let its own name
 * point to this address. But a browser always tells the site in `Origin`, and the name in `Host`.
 */
const isFromThisPage = (
  { headers }: HttpServerRequest.HttpServerRequest,
  names: ReadonlyArray<string> = []
): boolean => {
  const host = headers["host"] ?? ""
  if (!URL.canParse(`http://${host}`)) return false
  const { hostname } = new URL(`http://${host}`)
  const isAddress = isIP(hostname.replace(/^\[|\]$/g, "")) !== 0
  if (!isAddress && hostname !== "localhost" && !names.includes(hostname)) return false
  const origin = headers["origin"]
  return origin === undefined || origin === `http://${host}` || origin === `https://${host}`
}

/** Takes the same time for all strings of a length. */
const isEqualText = (a: string, b: string): boolean => timingSafeEqual(digest(a), digest(b))
const digest = (text: string) => createHash("sha256").update(text).digest()
