/** The heartbeat messages of a connection, and the option `failoverTimeout`, which determines their timing. */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import type { Ping, Pong } from "effect/rpc/RpcMessage"
import { RpcSerialization } from "effect/rpc/RpcSerialization"
import type { StoreError } from "@weft/domain/StoreError"
import { convertOptions, failoverMillisOf } from "@weft/domain/internal/durations"

/** A ping by which a server tells a WebSocket client that its store has gone down, or is up again. */
export interface StoreNotice extends Ping {
  readonly hasLostStore: boolean
}

/**
 * Encodes a ping or its response. Other messages are never written in parts, so the result can be written to the socket
 * at any time.
 */
export const frameOf = (
  message: Ping | Pong | StoreNotice,
  serialization: Layer.Layer<RpcSerialization>
): Effect.Effect<Uint8Array | string> =>
  Effect.provide(
    RpcSerialization.useSync(({ makeUnsafe }) => makeUnsafe().encode(message)!),
    serialization
  )

/** Returns the option `failoverTimeout` in milliseconds, if it is set. Fails with `InvalidInput` if it is invalid. */
export const checkFailover = (given: Duration.Input | undefined): Effect.Effect<number | undefined, StoreError> =>
  convertOptions(() => failoverMillisOf(given))
