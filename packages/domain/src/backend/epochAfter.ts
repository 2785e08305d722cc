/** Finds the version at which `Backend.raiseEpoch` lets a store continue. */
import * as Effect from "effect/Effect"
import * as Version from "../core/commits/Version.ts"
import { LimitExceeded, make as storeError, type StoreError } from "./StoreError.ts"

/** Returns the first version of the epoch after that of `version`. Fails with `LimitExceeded` if there is none. */
export const epochAfter = (version: Version.Version): Effect.Effect<Version.Version, StoreError> => {
  const [actual, max] = [Version.epochOf(version) + 1, Version.maxEpoch]
  if (actual <= max) return Effect.sync(() => Version.nextEpoch(version))
  const message = `The store can't begin epoch ${actual}, because the last one is ${max} (maxEpoch). Nothing was changed. Use a file store, or move the collections by export and import`
  return Effect.fail(storeError(new LimitExceeded({ message, limit: "maxEpoch", max, actual })))
}
