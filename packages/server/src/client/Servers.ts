/**
 * The service by which the calls and live queries of a client learn the state of their connection, and ask for another
 * server. Weft's own transports provide it (`transport/failover.ts`). With any other transport, the default below
 * applies, which always claims to be connected.
 */
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type { StoreError } from "@weft/domain/StoreError"
import type { ServerState } from "../protocol/connection/introduction.ts"

export interface Servers {
  /** Fails over to another server, if one can reach its store. `undefined` if there is only one server. */
  readonly leave: Effect.Effect<void> | undefined
  /** The failover time in milliseconds, if the client or its present server has set one. */
  readonly failoverMillis: () => number | undefined
  /** What the present or the last server has said in its handshake. */
  readonly state?: () => ServerState | undefined
  /** Whether `onConnect` and `onDisconnect` are called at all. */
  readonly reportsConnections: boolean
  /** Whether the present server has said that it has lost its store. */
  readonly hasLostStore: () => boolean
  /**
   * Why an open connection does not respond. `"late"`: its server has said that its store is slow to respond.
   * `"silent"`: nothing arrives, or the browser is offline.
   */
  readonly stall: () => "silent" | "late" | undefined
  /** Each of these is called when `hasLostStore` or `stall` has changed. */
  readonly onStatus: Set<() => void>
  /** `false` only if nothing can be sent now. */
  readonly isConnected: () => boolean
  /**
   * Why there is no connection, if the cause is not a network fault. An error: a server has refused the client.
   * `"moving"`: the client is changing to another connection, which is ready.
   */
  readonly disconnectReason: () => StoreError | "moving" | undefined
  /** Shortens the backoff before the next attempt to connect. Called when a call is waiting for a connection. */
  readonly hurry: () => void
  /** Each of these is called when there is a new connection. */
  readonly onConnect: Set<() => void>
  /** Each of these is called when a connection has ended, or an attempt to connect has failed. */
  readonly onDisconnect: Set<() => void>
  /** Each of these is called when the connection is silent, or its server says that its store is slow to respond. */
  readonly onSilence: Set<() => void>
  /**
   * Counts the open streams that can't resume on a new connection. The renewal of a login needs a new connection, and
   * so waits for these streams as long as it can.
   */
  readonly unresumable: { count: number }
}

export const Servers = Context.Reference<Servers>("@weft/server/Servers", {
  defaultValue: () => ({
    leave: undefined,
    failoverMillis: () => undefined,
    reportsConnections: false,
    hasLostStore: () => false,
    stall: () => undefined,
    onStatus: new Set(),
    isConnected: () => true,
    disconnectReason: () => undefined,
    hurry: () => {},
    onConnect: new Set(),
    onDisconnect: new Set(),
    onSilence: new Set(),
    unresumable: { count: 0 }
  })
})
