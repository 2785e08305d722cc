/**
 * Runs a batch of calls that may run twice in one transaction: point reads, or requests or releases of locks. That costs
 * less than running them apart (`runApart.ts`).
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { attemptOf, countAsCalls, isBailout } from "@weft/domain/internal"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { absent, type BatchPayload, maxBatchLength } from "../../../collections/batches/batches.ts"
import type { Call, Member, ServerCall } from "../../../collections/Kind.ts"
import type { AnyEffect } from "../PipelinedCall.ts"
import { codecsOf } from "./codecs.ts"

/** Whether one call may have caused a failure. Otherwise the attempt has ended, or the store has failed. */
const isCausedByCall = (cause: Cause.Cause<unknown>): boolean => {
  const error = Cause.squash(cause)
  const isOfStore = StoreError.is(error) && (error.reason._tag === "Unavailable" || error.reason._tag === "Closed")
  return !isOfStore && !isBailout(cause) && !Cause.hasInterrupts(cause)
}

/** A read that fails, or whose result makes the response too long, gets no result. Its client then sends it alone. */
export const pointReadRunner = (member: Member, operation: Call<any, any, any>) => {
  const { decode, encode } = codecsOf(member, operation)
  const store = member.store!
  return ({ calls }: BatchPayload, server: ServerCall): AnyEffect => {
    const all = Effect.flatMap(store, ({ capabilities }) => {
      let length = 0
      const dropIfTooLong = (text: string) => ((length += text.length) > maxBatchLength ? absent : text)
      const read = (text: string) =>
        Effect.suspend(() => {
          if (text === absent || length > maxBatchLength) return Effect.succeed(absent)
          const result = Effect.flatMapEager(decode(text), (payload) => operation.run(payload, server))
          return Effect.flatMap(result, (value) => Effect.mapEager(encode(Exit.succeed(value)), dropIfTooLong))
        }).pipe(Effect.catchCauseIf(isCausedByCall, () => Effect.succeed(absent)))
      // Concurrent reads share a round trip.
      return Effect.forEach(calls, read, { concurrency: capabilities.reach === "network" ? "unbounded" : 1 })
    })
    // For a user, the permission check has begun a transaction already. Make the reports count it as several calls.
    return Effect.withFiber((fiber) => {
      const attempt = attemptOf(fiber)
      if (attempt === undefined) return Tx.transactWith(all, { store })
      return Effect.map(all, (texts) => {
        countAsCalls(attempt, () => texts.flatMap((text) => (text === absent ? [] : {})))
        return texts
      })
    })
  }
}

/** For an operation with `runAll`. If that fails, no call has a result, and each gets its error when it runs apart. */
export const sharedRunner = (member: Member, operation: Call<any, any, any>) => {
  const { decode, encode } = codecsOf(member, operation)
  return Effect.fnUntraced(function* ({ calls }: BatchPayload, server: ServerCall) {
    const indexes = calls.flatMap((text, index) => (text === absent ? [] : index))
    const all = Effect.flatMap(
      Effect.forEach(indexes, (index) => Effect.suspend(() => decode(calls[index]!))),
      (payloads) => operation.runAll!(payloads, server)
    )
    const texts = calls.map(() => absent)
    for (const [i, result] of (yield* Effect.catchCauseIf(all, isCausedByCall, () => Effect.succeed([]))).entries())
      if (result !== undefined) texts[indexes[i]!] = yield* encode(result)
    return texts
  })
}
