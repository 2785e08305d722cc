/** The messages by which both ends of a connection show that they are alive, and the setting for their times. */
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import type { Ping, Pong } from "effect/rpc/RpcMessage"
import { RpcSerialization } from "effect/rpc/RpcSerialization"
import { failoverProblem } from "@weft/domain/core/sessions/Timeouts"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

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

/** Fails with `InvalidInput` if this is no failover time. */
export const checkFailover = (millis: number | undefined): Effect.Effect<void, StoreError> => {
  const message = failoverProblem(millis)
  return message === undefined ? Effect.void : Effect.fail(invalidInput(message))
}
