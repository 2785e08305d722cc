/**
 * Helps remote operations that take a function, such as `modify`. The function runs on the client, and its result is
 * written only if the value has not changed meanwhile. Otherwise everything is retried.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { limitExceeded } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../client/Remote.ts"

/** Maximum number of attempts of one operation. */
const maxSwapAttempts = 1_000

/** Retries `attempt` until it succeeds. */
export const retryUntilWritten = <A>(
  name: string,
  attempt: Effect.Effect<Option.Option<A>, StoreError, Remote>
): Effect.Effect<A, StoreError, Remote> =>
  Effect.gen(function* () {
    for (let i = 0; i < maxSwapAttempts; i++) {
      const won = yield* attempt
      if (Option.isSome(won)) return won.value
    }
    return yield* limitExceeded(
      `${name} changed under each of ${maxSwapAttempts} attempts to replace it. Nothing was written; do this in a transaction on the server`,
      { limit: "maxSwapAttempts", max: maxSwapAttempts, actual: maxSwapAttempts + 1 }
    )
  })

/** Converts the server's response to the result of a successful attempt. */
export const ifWritten = <A>(replaced: Effect.Effect<boolean, StoreError, Remote>, result: A) =>
  Effect.map(replaced, (won) => (won ? Option.some(result) : Option.none<A>()))
