/** Finds the migrations that give another result each time, for `Migrations.check`. */
import * as Result from "effect/Result"
import { undecodable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { format, formatEntry } from "../../core/keys/KeyDecode.ts"
import type { Codec } from "../../data/schema/Codec.ts"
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
  errors(codec: Codec<any>): ReadonlyArray<StoreError> {
    let reads = 0
    const found = this.firsts.find(({ conversion: { again, result }, millis }) => {
      while (wallMillis() === millis && reads < maxClockReads) reads++
      const second = Result.try(again)
      return Result.isFailure(second) || !isStoredAlike(result, codec, second.success, codec)
    })
    if (found === undefined) return []
    const { key } = found.conversion
    const message =
      `The migration of ${formatEntry(key)} gives another result each time, so two reads of that value would differ. It is unchanged. ` +
      "Compute the result only from the old value. For a random token or the current time, add an optional field instead, and fill it with an update of each entry"
    return [undecodable(message, { key: format(key) })]
  }
}
