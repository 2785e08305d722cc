/** Turns a store's `Refused` reply into the `StoreError` that the caller of the transaction gets. */
import type { Refused } from "../core/commits/Commit.ts"
import { denied, invalidInput, limitExceeded, overloaded } from "./errors.ts"
import type { StoreError } from "./StoreError.ts"

/** Returns the error for a request that the store will never accept. */
export const refusedError = (reply: Refused): StoreError => {
  const { exceeded = { limit: "request", max: 0, actual: 0 }, message, reason } = reply
  const key = reply.key === undefined ? {} : { key: reply.key }
  if (reason === "InvalidInput") return invalidInput(message, key)
  if (reason === "Denied") return denied(message, key)
  if (reason === "Overloaded") return overloaded(message, { limit: exceeded.limit, max: exceeded.max })
  return limitExceeded(message, { ...exceeded, ...key })
}
