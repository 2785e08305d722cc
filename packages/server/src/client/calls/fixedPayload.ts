/**
 * Protects the payload of a call from later changes by its caller.
 *
 * `effect/rpc` encodes a payload anew for each copy of a call. A call may wait or be sent again, and the caller may
 * have changed the object by then. `copyOf` can't copy an instance of a class, which only its Schema can read. So a
 * call encodes its payload once, when it begins.
 */
import * as Data from "effect/Data"
import * as Exit from "effect/Exit"
import { isTagged } from "effect/Predicate"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import type { Json } from "effect/Schema"
import { copyOf } from "./copyOf.ts"

const brand = Symbol.for("@weft/encodedPayload")

export const isEncoded = (payload: any): payload is { readonly json: Json } => payload?.[brand] === true

export const encodedPayload = (json: unknown): unknown => ({ [brand]: true, json })

/** Adds fields to a payload that may be encoded already. Their values must be JSON. */
export const withFields = (payload: any, fields: object): unknown =>
  isEncoded(payload) ? { ...payload, json: { ...(payload.json as object), ...fields } } : { ...payload, ...fields }

/** The defect of a call that was not sent, because a Schema with effects has failed to encode its payload. */
export class UnencodablePayload extends Data.TaggedError("UnencodablePayload")<{ readonly cause: unknown }> {}

export const isUnencodable = (defect: unknown): defect is UnencodablePayload => isTagged(defect, "UnencodablePayload")

/**
 * Returns a snapshot of the payload for the call `tag`, which later changes of the given object don't affect.
 * Idempotent.
 */
export const fixedPayload = ({ requests }: RpcGroup.RpcGroup<any>, tag: string, payload: unknown): unknown => {
  // Only a payload Schema made by `checkedPayload` has this encoder. Other payloads have no values of the application.
  const encode = requests.get(tag)?.payloadSchema.ast.annotations?.encodePayload
  if (encode === undefined || isEncoded(payload)) return payload
  try {
    const encoded = encode(payload)
    // The JSON shares the parts that needed no encoding. A Schema with effects runs later, in the caller's fiber.
    return Exit.isExit(encoded) && Exit.isSuccess(encoded) ? encodedPayload(copyOf(encoded.value)) : copyOf(payload)
  } catch {
    // The call encodes it again, and reports the error.
    return payload
  }
}
