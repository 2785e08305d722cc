/** Finds the migrations and defaults that give another result each time, for `Migrations.check`. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import { undecodable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { format, formatEntry } from "../../core/keys/KeyDecode.ts"
import { NeedsEffect } from "../../data/schema/Codec.ts"
import type { Conversion } from "../../data/schema/CollectionValues.ts"
import { isStoredAlike } from "../../data/schema/keptFields.ts"

/** Ends the wait for the next millisecond if a test has stopped the clock. */
const maxClockReads = 200_000

/** A migration is a plain function, so it reads the process's own clock, and never Effect's. */
const wallMillis = (): number => Date.now()

/** Collects the conversions of some values, and then runs each again in a later millisecond. */
export class SecondConversions {
  private readonly firsts: Array<{ readonly conversion: Conversion; readonly millis: number }> = []

  readonly add = (conversion: Conversion): void => void this.firsts.push({ conversion, millis: wallMillis() })

  /** Returns an error for the first value whose two results differ. */
  get errors(): Effect.Effect<ReadonlyArray<StoreError>, never, unknown> {
    return Effect.gen({ self: this }, function* () {
      let reads = 0
      for (const { conversion, millis } of this.firsts) {
        while (wallMillis() === millis && reads < maxClockReads) reads++
        const { again, codec, result } = conversion
        let second = Result.try(again)
        if (Result.isFailure(second) && NeedsEffect.is(second.failure))
          second = yield* Effect.result(second.failure.effect)
        if (Result.isFailure(second) || !isStoredAlike(result, codec, second.success, codec))
          return [differs(conversion)]
      }
      return []
    })
  }
}

const differs = ({ by, key }: Conversion): StoreError => {
  const [subject, advice] =
    by === "migration"
      ? ["The migration of", "Compute the result only from the old value"]
      : [
          "A default or a transformation in the Schema of",
          "Make each default a constant, also in the old Schema of a migration"
        ]
  const message =
    `${subject} ${formatEntry(key)} gives another result each time, so two reads of that value would differ. It is unchanged. ` +
    `${advice}. For a random token or the current time, add an optional field instead, and fill it with an update of each entry`
  return undecodable(message, { key: format(key) })
}
