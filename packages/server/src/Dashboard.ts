/**
 * Serves the dashboard for operators: problems, jobs, data, locks, clients and the load of a store.
 *
 * ```ts
 * const dashboard = Dashboard.routes({ path: "/weft", token, collections: [customers] }) // needs the store's `Backend`
 * ```
 *
 * The dashboard first asks for a token, and a user sees and changes only what `Permissions.permissions` allows. Without
 * `token` or `users`, it makes a token, and prints a link with it to standard error. Cross-site requests are refused.
 */
import * as ByteSize from "effect/ByteSize"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as RcMap from "effect/RcMap"
import * as Record from "effect/Record"
import * as Stream from "effect/Stream"
import * as HttpIncomingMessage from "effect/http/HttpIncomingMessage"
import * as HttpRouter from "effect/http/HttpRouter"
import * as HttpServerResponse from "effect/http/HttpServerResponse"
import * as RpcSerialization from "effect/rpc/RpcSerialization"
import * as RpcServer from "effect/rpc/RpcServer"
import { Backend } from "@weft/domain/Backend"
import { Description, forwarding } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { checkOptions, untraced } from "@weft/domain/internal/client"
import { handlersFor, makeShared } from "./admin/handlers.ts"
import { endsWithSlash, type LoginOptions, makeLogin, redirectToDashboard } from "./admin/login.ts"
import { showLoginLink } from "./admin/loginLink.ts"
import { headers } from "./admin/loginPage.ts"
import { OwnHandles } from "./admin/maps.ts"
import { dashboardFiles } from "./admin/dashboardFiles.ts"
import { tokensOf } from "./auth/Authenticator.ts"
import type { Caller } from "./auth/Caller.ts"
import { OfferedNames, reachesRawStore } from "./auth/rawStore.ts"
import { duplicateProblem, failIfProblem, type Problem, updatesProblem } from "./auth/safety.ts"
import { type Accepted, generate, isBlank } from "./auth/Tokens.ts"
import { openAudit, withAuditLog } from "./auth/withAuditLog.ts"
import { withOwnIds } from "./auth/withOwnIds.ts"
import { withPermissions } from "./auth/withPermissions.ts"
import { AdminRpcs } from "./protocol/operators/AdminRpcs.ts"
import { openCredentials } from "./serve/net/credentials.ts"
import { keepOpen } from "./serve/net/httpLimits.ts"

/** Where the dashboard is served, who may use it, and what they may change. */
export interface Options extends LoginOptions {
  /** The dashboard's path, such as `/weft`. Default: `/`. */
  readonly path?: `/${string}` | undefined
  /** The tokens of administrators, who may do everything. A blank token lets nobody in. */
  readonly token?: Accepted | undefined
  /** The tokens of each user. Users may do what `Permissions.permissions` allows, which is initially nothing. */
  readonly users?: Readonly<Record<string, Accepted>> | undefined
  /** Replaces `token` and `users` while the server runs. Removing a token ends its logins. */
  readonly updates?: Stream.Stream<Pick<Options, "token" | "users">> | undefined
  /** Makes the dashboard read-only, even for administrators. */
  readonly readOnly?: boolean | undefined
  /**
   * Handles of this store's collections, as your application created them. If the dashboard has your handle of a map,
   * an edit runs your checks, indexes and migrations. Without the handle, the dashboard refuses edits that need them.
   */
  readonly collections?: Iterable<object> | undefined
  /** Records what people change here in `Permissions.audit`, as a server with `audit` does for its clients. */
  readonly audit?: boolean | undefined
}

/** The maximum size of a call. The largest calls are edits of large values. */
const maxCallBytes = ByteSize.mebibytes(8)

/** Opens a `Store` that writes no reports, so that the dashboard shows the work of the application, and not its own. */
const storeOn = (backend: Backend["Service"]) =>
  Effect.map(Layer.build(Store.layer(Layer.succeed(Backend, backend), { reportInterval: 0 })), Context.get(Store))

/** Returns the RPC servers of each user. Each has a store with only that user's permissions. */
const serversOf = Effect.fnUntraced(function* (
  { audit, collections = [], readOnly = false }: Options,
  hasLogin: boolean
) {
  const backend = yield* forwarding(yield* Backend)
  const serverStore = yield* storeOn(backend)
  const shared = yield* makeShared.pipe(
    Effect.provideService(Store, serverStore),
    Effect.provideService(Backend, backend)
  )
  const schemaNumber = audit === true ? yield* Effect.provideService(openAudit, Store, serverStore) : undefined
  const describedHandles = [...collections].flatMap((handle) => {
    const description = Description.of(handle)
    return description === undefined ? [] : [{ handle, ...description }]
  })
  const handles = Context.make(OwnHandles, new Map(describedHandles.map(({ base, handle }) => [base.name, handle])))
  const lookup = Effect.fnUntraced(function* (caller: Caller) {
    const identity = caller.user
    const auditedBackend = schemaNumber === undefined ? backend : withAuditLog(backend, caller, schemaNumber)
    const store = yield* storeOn(
      identity === undefined
        ? auditedBackend
        : withPermissions(withOwnIds(auditedBackend, identity), serverStore, identity)
    )
    // The application's handles may ask for this store under another service name (`Store.named`), so it is provided
    // under those names, too.
    const stores = describedHandles.reduce(
      (all, { base }) => Context.add(all, base.store, store),
      Context.add(handles, Store, store)
    )
    const services = yield* Layer.build(
      Layer.merge(
        Layer.provide(handlersFor(shared, identity, { isReadOnly: readOnly, hasLogin }), Layer.succeedContext(stores)),
        RpcSerialization.layerJson
      )
    ).pipe(untraced)
    const settings = { disableTracing: true, disableFatalDefects: true }
    return yield* Effect.all({
      post: RpcServer.toHttpEffect(AdminRpcs, settings),
      socket: RpcServer.toHttpEffectWebsocket(AdminRpcs, settings)
    }).pipe(Effect.provideContext(services))
  })
  return yield* RcMap.make({ lookup, idleTimeToLive: "5 minutes" })
})

const secretProblem = ({ secret, token, users }: Options): Problem | undefined =>
  secret === undefined || (token ?? users) !== undefined
    ? undefined
    : {
        danger: "`secret` only signs the logins of `token` and `users`, and the dashboard has neither",
        advice: "Set `token` or `users`, or leave `secret` out"
      }

const notBlank = (accepted: Accepted): Accepted => [accepted].flat().filter((each) => !isBlank(each))

/** An unset variable locks the dashboard. It must not stop the application's other routes. */
const usableTokensOf = Effect.fnUntraced(function* ({ token, updates, users }: Options) {
  const usable = { token: token && notBlank(token), users: users && Record.map(users, notBlank) }
  if ((token ?? users) !== undefined && updates === undefined && tokensOf(usable).length === 0)
    yield* Effect.logWarning(
      "The dashboard's `token` and `users` are empty, so it lets nobody in. Create a token with `weft token create`"
    )
  return usable
})

/**
 * Adds the dashboard to an HTTP server. The browser needs only plain requests, so `HttpRouter.toWebHandler` can serve
 * it, too. Programs may also call `AdminRpcs` over a WebSocket at `rpc`.
 *
 * - Errors: `Denied` if two users have the same token, or if `updates` or `secret` is set without tokens.
 *   With `audit`, `Unavailable` if the store does not respond.
 * - Cost: an open dashboard reads what it shows from the store.
 */
export const routes = (options: Options = {}): Layer.Layer<never, StoreError, Backend | HttpRouter.HttpRouter> => {
  checkOptions("Dashboard.routes", options, {
    path: true,
    token: true,
    users: true,
    updates: true,
    readOnly: true,
    collections: true,
    audit: true,
    names: true,
    secret: true,
    proxy: true,
    allowAnyone: true
  })
  return HttpRouter.use(
    Effect.fnUntraced(function* (router) {
      // Not even a loopback port may be open: a proxy on this machine can make any visitor look local.
      const hasLink = (options.token ?? options.users) === undefined && options.allowAnyone !== true
      const madeToken = hasLink ? yield* generate : undefined
      const { token = madeToken, users } = yield* usableTokensOf(options)
      yield* failIfProblem(updatesProblem(options) ?? secretProblem(options) ?? duplicateProblem({ token, users }))
      const updates = options.updates?.pipe(
        Stream.map((update) => ({ token: update.token, users: users && update.users })),
        Stream.filter((update) => update.token !== undefined || update.users !== undefined)
      )
      const { authenticator } = yield* openCredentials({ token, users, updates })
      const rawStore = (yield* OfferedNames) === undefined
      const { form, guard, login, logout } = makeLogin(authenticator, { ...options, hasLink }, (who) =>
        reachesRawStore({ token, rawStore }, who)
      )
      const servers = yield* serversOf(options, authenticator.needsToken)
      const folder = (options.path ?? "").replace(/\/+$/, "")
      const prefixedRouter = folder === "" ? router : router.prefixed(folder)
      const call = (how: "post" | "socket") =>
        guard(401, (request, caller) =>
          Effect.andThen(keepOpen(request), RcMap.get(servers, caller)).pipe(
            Effect.flatMap((server) => server[how]),
            Effect.provideService(HttpIncomingMessage.MaxBodySize, maxCallBytes)
          )
        )
      yield* prefixedRouter.add("GET", "/login", form)
      yield* prefixedRouter.add("POST", "/login", login)
      yield* prefixedRouter.add("GET", "/logout", redirectToDashboard)
      yield* prefixedRouter.add("POST", "/logout", logout)
      yield* prefixedRouter.add("POST", "/rpc", call("post"))
      yield* prefixedRouter.add("GET", "/rpc", call("socket"))
      for (const { contentType, path, text } of yield* dashboardFiles) {
        const file = HttpServerResponse.text(text, { contentType, headers })
        const respond = guard(path === "/" ? 200 : 401, () => Effect.succeed(file))
        yield* prefixedRouter.add("GET", path, (request) =>
          path === "/" && !endsWithSlash(request) ? Effect.succeed(toFolder(folder)) : respond(request)
        )
      }
      if (madeToken !== undefined) yield* showLoginLink(folder, madeToken)
    })
  )
}

/** The dashboard's links are relative, so that they also work behind a proxy. They need a URL that ends with a slash. */
const toFolder = (folder: string) => HttpServerResponse.redirect(`./${folder.split("/").at(-1)}/`)
