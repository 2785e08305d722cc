/** Gives a direct call of a function or a query the payload that a server would have decoded. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { constructorOf, type Payload } from "../../protocol/calls/payloads.ts"

export const withPayload = <A, E, R>(
  name: string,
  payload: Payload,
  call: (input: any) => Effect.Effect<A, E, R>
): ((given: unknown) => Effect.Effect<A, E | StoreError, R>) => {
  const schema = constructorOf(payload)
  if (schema === undefined) return (given = {}) => call(given)
  return (given) =>
    Effect.matchEffect(schema.makeEffect(given), {
      onSuccess: call,
      onFailure: (issue) =>
        invalidInput(
          `The payload of ${JSON.stringify(name)} is invalid, so it did not run: ${new Schema.SchemaError(issue).message}`
        )
    })
}
