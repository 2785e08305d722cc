/**
 * Connects remote handles (`Collections.remote`) to servers, by the WebSockets of a browser or of another runtime.
 *
 * ```ts
 * const client = BrowserClient.layer(shop, "wss://shop.example/weft", { token })
 * ```
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type * as Redacted from "effect/Redacted"
import type * as RpcClient from "effect/rpc/RpcClient"
import type { StoreError } from "@weft/domain/StoreError"
import { layerProtocol } from "./client/failover.ts"
import type { Remote, RemoteOptions } from "./client/Remote.ts"
import { webSocketTransport } from "./client/webSocketTransport.ts"
import { layerRemote } from "./Collections.ts"
import type { Check } from "./collections/kinds.ts"
import { invalidAddress, parseAddress } from "./protocol/address.ts"

export interface Options extends RemoteOptions {
  /** The token of the user. It is never sent. Browsers can prove it only on pages from HTTPS or from their machine. */
  readonly token?: Redacted.Redacted | undefined
}

/** The connection alone. */
export const layerConnection = (
  url: string | ReadonlyArray<string>,
  options: Pick<Options, "token"> = {}
): Layer.Layer<RpcClient.Protocol, StoreError> =>
  Layer.unwrap(
    Effect.flatMap(parseAddress(url), ({ isSecure, isWebSocket, servers, token }) => {
      if (!isWebSocket) return invalidAddress("A browser has no TCP", "Use ws:// or wss://")
      const open = (address: string) => new WebSocket(address)
      return Effect.succeed(
        layerProtocol(servers, webSocketTransport({ isSecure, open, token: options.token ?? token }))
      )
    })
  )

/**
 * Connects to one of the servers of a store, and to the next one if it fails. `url` begins with `ws://` or `wss://`.
 * Separate servers by commas, or give a list of addresses. Fails with `InvalidInput` if an address is wrong. It does not
 * wait for the connection: a server's refusal is the error of the first call.
 */
export const layer = <const C extends Readonly<Record<string, unknown>>>(
  collections: C & Check<C>,
  url: string | ReadonlyArray<string>,
  options: Options = {}
): Layer.Layer<Remote, StoreError> => Layer.provide(layerRemote<C>(collections, options), layerConnection(url, options))
