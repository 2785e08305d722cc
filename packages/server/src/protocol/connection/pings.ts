/** The messages by which both ends of a connection show that they are alive, and the setting for their times. */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import type { Ping, Pong } from "effect/rpc/RpcMessage"
import { RpcSerialization } from "effect/rpc/RpcSerialization"
import type { StoreError } from "@weft/domain/StoreError"
import { convertOptions, failoverMillisOf } from "@weft/domain/internal/durations"

/** On a WebSocket, a server says when it has lost its store, and when it has it again. */
export interface StoreNotice extends Ping {
  readonly hasLostStore: boolean
}

/** Encodes a ping or its response. Other messages are written whole, so the result can be written at any time. */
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
