/** Finds the version at which `Backend.raiseEpoch` lets a store continue. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Version from "../core/commits/Version.ts"
import { limitExceeded } from "./errors.ts"
import type { StoreError } from "./StoreError.ts"

/**
 * Returns the first version of the epoch after that of `version`. Its number depends on the time, so compare epochs to see
 * whether a store has reached it. Fails with `LimitExceeded` if there is no further epoch.
 */
export const epochAfter = (version: Version.Version): Effect.Effect<Version.Version, StoreError> => {
  const [actual, max] = [Version.epochOf(version) + 1, Version.maxEpoch]
  if (actual <= max) return Effect.map(Clock.currentTimeMillis, (now) => Version.nextEpoch(version, now))
  const message = `The store can't start epoch ${actual}, because the last one is ${max} (maxEpoch). Nothing was changed. Use a file store, or move the collections by export and import`
  return Effect.fail(limitExceeded(message, { limit: "maxEpoch", max, actual }))
}
