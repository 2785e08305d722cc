/**
 * Holds back the calls of a client until its server has accepted its protocol. Weft's own transports ask for that in
 * their handshake. On any other, an older server would run the first calls, and ignore the fields that it doesn't know.
 */
import type * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { storeError } from "@weft/domain/internal/errors"
import { Denied } from "@weft/domain/StoreError"
import { protocolTag } from "../../protocol/connection/protocols.ts"
import { defectOf, isUnknownCall } from "../../protocol/protocolError.ts"

export class ProtocolCheck {
  private readonly ask: Effect.Effect<unknown, unknown>
  private readonly fork: (effect: Effect.Effect<unknown>) => unknown
  /** The request in flight, which all waiting calls share. */
  private pending: Deferred.Deferred<void, unknown> | undefined
  /** Must be reset when the transport fails, because the next request may reach another server. */
  hasPassed = false

  /** `ask` sends one request, without retries. */
  constructor(ask: Effect.Effect<unknown, unknown>, fork: (effect: Effect.Effect<unknown>) => unknown) {
    this.ask = ask
    this.fork = fork
  }

  /** Fails with the server's refusal, or with the transport's error. The next call then asks again. */
  readonly passed: Effect.Effect<void, unknown> = Effect.suspend(() =>
    this.hasPassed ? Effect.void : Deferred.await(this.pending ?? this.start())
  )

  private start(): Deferred.Deferred<void, unknown> {
    const pending = (this.pending = Deferred.makeUnsafe<void, unknown>())
    const end = (exit: Exit.Exit<void, unknown>) => {
      this.pending = undefined
      this.hasPassed = Exit.isSuccess(exit)
      return Deferred.done(pending, exit)
    }
    this.fork(Effect.ignoreCause(Effect.onExit(Effect.catchCause(Effect.asVoid(this.ask), verdictOf), end)))
    return pending
  }
}

const verdictOf = (cause: Cause.Cause<unknown>): Effect.Effect<void, unknown> => {
  const died = defectOf(cause)
  if (died === undefined) return Effect.failCause(cause)
  // Any other defect is from a middleware of the application, which may refuse this call and admit others.
  if (!isUnknownCall(died.defect)) return Effect.void
  const message = `The server lacks the RPC "${protocolTag}.check", so it may misread this client. Nothing was read or written. Upgrade Weft on the server, or add that RPC if it serves only a part of Collections.rpcs`
  return Effect.fail(storeError(new Denied({ message })))
}
