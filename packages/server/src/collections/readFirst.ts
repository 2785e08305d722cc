/**
 * Keeps a client from removing or replacing a value that it can't read, as during a deploy that widens a Schema. The
 * client decodes a result only after the commit, when the value would be gone.
 *
 * So a write that returns stored values names the client's Schema. If that may reject what the server's accepts, the
 * server does not commit. It fails with `Unconfirmed`, which has the result. The client decodes that result, and sends
 * it back in a new call. This call commits only if its result is the same (`serve/calls/ifConfirmed.ts`).
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { JsonCodec } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../client/Remote.ts"
import { fieldsOf } from "../protocol/calls/payloads.ts"
import { signatureOf } from "../protocol/calls/signatures.ts"
import { isUnconfirmed, type ReaderFields, readerFields, Unconfirmed } from "../protocol/calls/Unconfirmed.ts"
import { unreadableValue } from "../protocol/protocolError.ts"
import { wire } from "../protocol/Wire.ts"
import type { Call } from "./Kind.ts"
import { retryUntilWritten } from "./retryUntilWritten.ts"

/**
 * Marks a write that returns stored values. If it returns all that it finds, its result may grow faster than the client
 * confirms it. `limitTo` then returns the payload that takes no more than the client has seen.
 */
export const readFirst = <P, A>(
  call: Call<P, A, never>,
  limitTo: (payload: P, seen: A) => P = (payload) => payload
): Call<P, A, never> => {
  const { success } = call
  const signature = signatureOf("function", { payload: {}, success })
  let differs = false
  return {
    ...call,
    payload: { ...fieldsOf(call.payload), ...readerFields },
    error: Unconfirmed,
    // The casts hide the fields and the error above, which `sendBy` keeps from the client's handle.
    run: (payload, server) =>
      server.ifConfirmed(payload as ReaderFields, signature, success, call.run(payload, server)) as Effect.Effect<A>,
    sendBy: (stub, payload, send) => {
      const attempt = (more?: object) =>
        send({ ...payload, ...more, reader: differs ? signature().text : signature().digest })
      const confirm = (first: Unconfirmed) => {
        differs = true
        let last = first
        let result: A
        const read = Effect.mapError(
          Effect.suspend(() => Schema.decodeEffect(JsonCodec.of(wire<A>(success)))(last.result)),
          (why) => unreadableValue(stub.name, why)
        )
        const write = (seen: A): Effect.Effect<boolean, StoreError, Remote> =>
          Effect.matchEffect(attempt({ ...limitTo(payload, seen), confirmed: last.result }), {
            onSuccess: (given) => {
              result = given
              return Effect.succeed(true)
            },
            onFailure: (error) => {
              if (!isUnconfirmed(error)) return Effect.fail(error)
              last = error
              return Effect.succeed(false)
            }
          })
        return Effect.map(retryUntilWritten(stub, read, write, (payload as { key?: unknown }).key), () => result)
      }
      return Effect.catch(Effect.suspend(attempt), (error) =>
        isUnconfirmed(error) ? confirm(error) : Effect.fail(error)
      )
    }
  }
}

/** A `limitTo` for a take of up to `max` values. */
export const upTo = <P extends { readonly max?: number | undefined }>(
  payload: P,
  seen: ReadonlyArray<unknown> | Option.Option<ReadonlyArray<unknown>>
): P => {
  const { length } = Option.isOption(seen) ? Option.getOrElse(seen, () => []) : seen
  return length === 0 ? payload : { ...payload, max: length }
}
