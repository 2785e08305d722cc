/**
 * The service by which handlers reach the WebSocket of their connection: an HTTP request that was *upgraded*. It is
 * `undefined` on other connections. Browser bundles contain handlers, so this file loads nothing of Node.
 */
import type * as http from "node:http"
import * as Context from "effect/Context"

/** The present WebSocket. */
export const Upgraded = Context.Reference<
  | {
      /** The request that has opened it. */
      readonly request: http.IncomingMessage
      /** See `visitorAddress.ts`. */
      readonly address: string
      /** Limits each later line of JSON in bytes. */
      readonly limitLines: (maxBytes: number) => void
      /**
       * Sends a line as one message, bypassing `WebSocketStream`. Does nothing and returns `false` if other bytes wait.
       */
      readonly sendNow: (line: string) => boolean
    }
  | undefined
>("@weft/server/Upgraded", { defaultValue: () => undefined })
