/**
 * Connects remote handles (`Collections.remote`) to servers, in Node. `BrowserClient` does the same in a browser.
 *
 * ```ts
 * const client = Client.layer(shop, "weft://a:7411,b:7411", { token })
 * ```
 */
import * as Layer from "effect/Layer"
import type { StoreError } from "@weft/domain/StoreError"
import { checkOptions } from "@weft/domain/internal/client"
import type { Remote, RemoteOptions } from "./client/Remote.ts"
import { browserOptionNames, connectionOptionNames } from "./client/optionNames.ts"
import type { LoginOptions } from "./client/transport/ClientLogin.ts"
import { layerRemote } from "./Collections.ts"
import type { Check } from "./collections/kinds.ts"
import * as RemoteStore from "./RemoteStore.ts"
import type { ServerUrls } from "./protocol/connection/url.ts"

/** Authentication, TLS, retries and limits of a client. */
export interface Options
  extends RemoteOptions, LoginOptions, Pick<RemoteStore.Options, "failoverTimeout" | "tls" | "token"> {}

/**
 * Connects to one of the servers of a store, and to the next one if it fails. `url` starts with `weft://` or `ws://`,
 * or with `wefts://` or `wss://` for TLS. Separate servers with commas, or pass a list of URLs. All must share a scheme.
 * A WebSocket URL may have a path, for a proxy, and its default port is HTTP's. It does not wait for the connection: a
 * server's refusal is the error of the first call.
 *
 * The connection serves the handles of `collections`. Clients of other APIs can be provided alongside it. A handle
 * without a client for its exact API uses the one whose API is a subset or superset. The collections must be the same
 * objects, or their declarations from `Api.of` or `Api.implement`. A job's `run`, a lease, a held lock and a
 * subscription stay on their original connection.
 *
 * - Errors: `InvalidInput` if a URL is invalid.
 * - Cost: one connection for all handles. An operation runs on the server, and costs a round trip.
 *
 * @example
 * ```ts run
 * import { Effect, Layer } from "effect"
 * import { SocketServer } from "effect/socket"
 * import { DCounter, Store } from "@weft/domain"
 * import { Client, Collections } from "@weft/server"
 * import * as StoreServer from "@weft/server/StoreServer"
 *
 * const shop = { visits: DCounter.make("visits") }
 * const { visits } = Collections.remote(shop)
 * const server = StoreServer.layerWith(shop, { port: 0 }).pipe(Layer.provide(Store.layerMemory))
 *
 * const program = Effect.gen(function* () {
 *   const { port } = (yield* SocketServer.SocketServer).address as { port: number }
 *   const client = Client.layer(shop, `weft://127.0.0.1:${port}`)
 *   console.log(yield* Effect.provide(visits.addAndGet(1), client)) // => 1
 * })
 *
 * await program.pipe(Effect.provide(server), Effect.runPromise)
 * ```
 */
export const layer = <const C extends Readonly<Record<string, unknown>>>(
  collections: C & Check<C>,
  url: ServerUrls,
  options: Options = {}
): Layer.Layer<Remote, StoreError> => {
  checkOptions("Client.layer", options, { ...browserOptionNames, ...connectionOptionNames })
  const { credentials, failoverTimeout, tls, token, ...ofCalls } = options
  const connection = RemoteStore.layerConnection({ url, credentials, failoverTimeout, tls, token })
  return Layer.provide(layerRemote<C>(collections, ofCalls), connection)
}
