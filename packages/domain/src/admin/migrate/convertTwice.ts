/** Finds nondeterministic migrations and defaults by running them twice, for `Migrations.check`. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import { undecodable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { format, formatEntry } from "../../core/keys/KeyDecode.ts"
import { NeedsEffect } from "../../data/schema/codec/Codec.ts"
import type { Conversion } from "../../data/schema/CollectionValues.ts"
import { isStoredAlike } from "../../data/schema/migrations/keptFields.ts"
import { waitPast, wallMillis } from "../../data/schema/migrations/laterMillisecond.ts"
import type { SchemaContext } from "../../data/schema/synchronous.ts"

/** Collects the conversions of some values, and then runs each again in a later millisecond. */
export class SecondConversions {
  private readonly firstRuns: Array<Conversion> = []
  private lastMillis = 0

  readonly add = (conversion: Conversion): void => {
    this.firstRuns.push(conversion)
    this.lastMillis = wallMillis()
  }

  /** Returns an error for the first value whose two results differ. */
  errorsIn(context: SchemaContext): Effect.Effect<ReadonlyArray<StoreError>, never, unknown> {
    return Effect.gen({ self: this }, function* () {
      waitPast(this.lastMillis)
      for (const conversion of this.firstRuns) {
        const { again, codec, result } = conversion
        let second = Result.try(again)
        if (Result.isFailure(second) && NeedsEffect.is(second.failure))
          second = yield* Effect.result(second.failure.effect)
        if (Result.isFailure(second) || !isStoredAlike(result, codec, second.success, codec, context))
          return [nondeterministicError(conversion)]
      }
      return []
    })
  }
}

const nondeterministicError = ({ by, key }: Conversion): StoreError => {
  const [subject, advice] =
    by === "migration"
      ? ["The migration of", "Compute the result only from the old value"]
      : [
          "A default or a transformation in the Schema of",
          "Make each default a constant, also in the old Schema of a migration"
        ]
  const message =
    `${subject} ${formatEntry(key)} gives a different result each time, so two reads of that value would differ. It is unchanged. ` +
    `${advice}. For a random token or the current time, add an optional field instead, and fill it with an update of each entry`
  return undecodable(message, { key: format(key) })
}
