/** Converts the payloads and outcomes of the calls in a batch (`collections/batches/batches.ts`). */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { FastParser, JsonCodec } from "@weft/domain/internal"
import type { Call, Member } from "../../../collections/Kind.ts"
import { checkedPayload, refusalOf } from "../../../collections/writes/sentFields.ts"
import { batchRefused, failed, payloadSchemaOf } from "../../../collections/batches/batches.ts"
import { failuresOf } from "../../../protocol/protocolError.ts"
import { wire } from "../../../protocol/Wire.ts"
import type { Outcome } from "../outcomes.ts"
import type { AnyEffect } from "../PipelinedCall.ts"

export interface Codecs {
  /** Fails if the payload does not match. The call then goes alone, and gets its error that way. */
  readonly decode: (text: string) => AnyEffect
  readonly encode: (outcome: Outcome<unknown>) => AnyEffect<string>
}

export const codecsOf = (member: Member, operation: Call<any, any, any>): Codecs => {
  const { error, payload, success } = operation
  const fastPayload = FastParser.decodeOption(payloadSchemaOf(member, operation), { onExcessProperty: "error" })
  const slowPayload = Schema.decodeUnknownEffect(checkedPayload(payload, member.signature !== undefined))
  const result = JsonCodec.of(wire(success))
  const [fastResult, slowResult] = [FastParser.encodeOption(result), Schema.encodeUnknownEffect(result)]
  const encodeError = Schema.encodeUnknownEffect(JsonCodec.of(failuresOf(error)))
  return {
    decode: (text) => {
      const json = JSON.parse(text)
      const fast = fastPayload(json)
      if (Option.isSome(fast)) return Effect.succeed(fast.value)
      return Effect.filterOrFail(
        slowPayload(json),
        (slow) => refusalOf("", slow) === undefined,
        () => batchRefused
      )
    },
    encode: (outcome) => {
      if (Exit.isFailure(outcome))
        return Effect.mapEager(encodeError(Cause.squash(outcome.cause)), (json) => failed + JSON.stringify(json))
      if (success === Schema.Void) return Effect.succeed("null")
      const fast = fastResult(outcome.value)
      const json: AnyEffect = Option.isSome(fast) ? Effect.succeed(fast.value) : slowResult(outcome.value)
      return Effect.mapEager(json, JSON.stringify)
    }
  }
}
