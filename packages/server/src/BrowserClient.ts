/**
 * Connects remote handles (`Api.remote`) to servers, over WebSockets, in a browser or another runtime. It takes
 * declarations (`Api`), so that the browser bundle stays small.
 *
 * ```ts
 * const client = BrowserClient.layer(api, "wss://shop.example/weft", { token })
 * ```
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type * as Redacted from "effect/Redacted"
import type * as RpcClient from "effect/rpc/RpcClient"
import type { StoreError } from "@weft/domain/StoreError"
import { checkOptions } from "@weft/domain/internal/client"
import type { Remote, RemoteOptions } from "./client/Remote.ts"
import { browserOptionNames } from "./client/optionNames.ts"
import type { LoginOptions } from "./client/transport/ClientLogin.ts"
import { layerProtocol } from "./client/transport/failover.ts"
import { webSocketTransport } from "./client/transport/webSocketTransport.ts"
import type { Declarations } from "./collections/Kind.ts"
import { planOfDeclarations } from "./collections/plan.ts"
import { layerRemoteOf } from "./collections/stubs.ts"
import { invalidUrl, parseUrl, revealUrl, type ServerUrls } from "./protocol/connection/url.ts"

/** Authentication, retries and limits of a browser client. */
export interface Options extends RemoteOptions, LoginOptions {
  /**
   * One of the tokens in the server's `users`. The client proves that it knows the token, without sending it. Browsers
   * can do so only on pages served over HTTPS or from localhost.
   */
  readonly token?: Redacted.Redacted | undefined
}

/** Resolves a URL that is only a path against the page's host. */
const absolute = (url: string): string => {
  const { location } = globalThis as { readonly location?: { readonly origin: string } }
  return url.startsWith("/") && location !== undefined ? location.origin.replace(/^http/, "ws") + url : url
}

const layerConnection = (
  url: ServerUrls,
  options: Pick<Options, "credentials" | "token">
): Layer.Layer<RpcClient.Protocol, StoreError> =>
  Layer.unwrap(
    Effect.flatMap(
      Effect.suspend(() => parseUrl([url].flat().map(revealUrl).map(absolute))),
      ({ isSecure, isWebSocket, servers, token }) => {
        if (!isWebSocket) return invalidUrl("A browser can't use TCP", "Use ws:// or wss://")
        const transport = webSocketTransport({ ...options, isSecure, token: options.token ?? token })
        return Effect.succeed(layerProtocol(servers, { ...transport, browser: globalThis as object }))
      }
    )
  )

/**
 * Connects to one of the servers of a store, and to the next one if it fails. `url` starts with `ws://` or `wss://`, or
 * is a path on the page's host. Separate servers with commas, or pass a list of URLs. It does not wait for the
 * connection: a server's refusal is the error of the first call.
 *
 * - Errors: `InvalidInput` if a URL is invalid.
 * - Cost: one WebSocket for all handles. An operation runs on the server, and costs a round trip.
 */
export const layer = (api: Declarations, url: ServerUrls, options: Options = {}): Layer.Layer<Remote, StoreError> => {
  checkOptions("BrowserClient.layer", options, browserOptionNames)
  return Layer.provide(
    layerRemoteOf(() => planOfDeclarations(api), options),
    layerConnection(url, options)
  )
}
