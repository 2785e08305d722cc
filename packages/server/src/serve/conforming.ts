/**
 * Checks the results and errors of an application's functions and queries against their Schemas, and makes a mismatch a
 * defect.
 *
 * `effect/rpc` would notice the mismatch only when it encodes the response. By then a function has committed. The
 * server would log nothing, and the client would conclude that the server is of another release.
 */
import * as Effect from "effect/Effect"
import { identity } from "effect/Function"
import * as Schema from "effect/Schema"
import { JsonCodec } from "@weft/domain/internal"
import type { Member, Operation } from "../collections/Kind.ts"
import { failuresOf } from "../protocol/protocolError.ts"
import { wire } from "../protocol/Wire.ts"
import { countFailure } from "./errors/countFailure.ts"

type Check = (run: Effect.Effect<any, any, any>) => Effect.Effect<any, any, any>

const checkOf = (what: string, schema: Schema.Constraint) => {
  const encode = Schema.encodeUnknownEffect(JsonCodec.of(wire(schema)))
  return (value: unknown) =>
    Effect.catchEager(encode(value), ({ message }) =>
      Effect.die(new TypeError(`its ${what} does not fit its Schema: ${message}`))
    )
}

/** Collections have decoded their values with the same Schemas, and need no check. */
export const conforming = ({ name, need, store }: Member, { error, mode, success }: Operation): Check => {
  if (need !== "function") return identity
  const [result, failure] = [checkOf("result", success), checkOf("error", failuresOf(error))]
  // A function is checked within its transaction, which counts the defect.
  const counted = (value: unknown) => Effect.tapCause(result(value), (cause) => countFailure(store!, name, cause))
  return (run) => Effect.tap(Effect.tapError(run, failure), mode === "write" ? result : counted)
}
