/**
 * Treats a value as unreadable if the application's decoder throws, as if it had failed. A decoder may throw if it
 * lacks the key of an encrypted field. Effect makes that a defect, which does not say that a value was the cause.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { memoize } from "effect/Function"
import * as RpcGroup from "effect/rpc/RpcGroup"
import * as RpcSchema from "effect/rpc/RpcSchema"
import * as Schema from "effect/Schema"
import * as SchemaIssue from "effect/SchemaIssue"

/** Like `Effect.catchDefect`, but returns a successful `Exit` as it is, so that the caller need not run it. */
export const catchDecoderDefect = <A, E, R, E2>(
  decoding: Effect.Effect<A, E, R>,
  onDefect: (defect: unknown) => Effect.Effect<never, E2>
): Effect.Effect<A, E | E2, R> =>
  Exit.isExit(decoding) && Exit.isSuccess(decoding) ? decoding : Effect.catchDefect(decoding, onDefect)

/**
 * A middleware that makes a Schema fail to decode where it would die. Apply it to a whole value. A union around it would
 * continue to its next member, which may take the undecrypted text for the value.
 */
export const defectAsIssue = <A, R>(decoding: Effect.Effect<A, SchemaIssue.Issue, R>) =>
  catchDecoderDefect(decoding, (defect) => Effect.fail(new SchemaIssue.InvalidValue({ message: String(defect) })))

// Without `Any`, the middleware would validate the decoded value again.
const failOnDefect = (schema: Schema.Top) =>
  schema.pipe(Schema.decodeTo(Schema.Any), Schema.middlewareDecoding(defectAsIssue))

/** Returns the calls of a group for a client, which must tell an unreadable result from other defects. */
export const withResultsThatFail = /* @__PURE__ */ memoize(
  ({ requests }: RpcGroup.RpcGroup<any>): RpcGroup.RpcGroup<any> =>
    RpcGroup.make(
      ...Array.from(requests.values(), (rpc) => {
        const result = rpc.successSchema
        return rpc.setSuccess(
          RpcSchema.isStreamSchema(result)
            ? RpcSchema.Stream(failOnDefect(result.success), result.error)
            : failOnDefect(result)
        )
      })
    )
)
