/** The messages by which both ends of a connection show that they are alive, and the setting for their times. */
import * as Effect from "effect/Effect"
import { constPing, constPong } from "effect/rpc/RpcMessage"
import { RpcSerialization } from "effect/rpc/RpcSerialization"
import { failoverProblem } from "@weft/domain/core/sessions/Timeouts"
import * as StoreError from "@weft/domain/StoreError"
import { layerSerialization } from "./StoreRpcs.ts"

/** A ping and its response as bytes. Other messages are written whole, so these can be written at any time. */
export const pingFrames = RpcSerialization.useSync(({ makeUnsafe }) => ({
  ping: Buffer.from(makeUnsafe().encode(constPing)!),
  pong: Buffer.from(makeUnsafe().encode(constPong)!)
})).pipe(Effect.provide(layerSerialization))

/** Fails with `InvalidInput` if this is no failover time. */
export const checkFailover = (millis: number | undefined): Effect.Effect<void, StoreError.StoreError> => {
  const message = failoverProblem(millis)
  return message === undefined ? Effect.void : Effect.fail(StoreError.make(new StoreError.InvalidInput({ message })))
}
