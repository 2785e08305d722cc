/**
 * Checks that `PostgresTx.transact` or `transactOn` can begin where it is called: outside other transactions, and with
 * a store in PostgreSQL.
 */
import { attemptOf, type ExternalCommit } from "@weft/domain/internal"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { Store } from "@weft/domain/Store"
import type * as Tx from "@weft/domain/Tx"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { isInBareTransaction } from "./bareTransaction.ts"
import { type StoreInDatabase, storeInDatabase } from "./StoreInDatabase.ts"

export const refuse = (
  what: string,
  advice = "Keep the store in the database of your tables, and connect to it directly."
): Effect.Effect<never, StoreError> => Effect.fail(invalidInput(`PostgresTx ${what}. The body did not run. ${advice}`))

/** Returns the store, if it is in PostgreSQL. It may move between two attempts of a transaction. */
export const storeOfAttempt = ({ attempt }: ExternalCommit): Effect.Effect<StoreInDatabase, StoreError> => {
  const { backend } = attempt.engine
  const store = storeInDatabase(backend)
  if (store !== undefined) return Effect.succeed(store)
  const what = `The store of PostgresTx has moved to "${backend.capabilities.name}", and your tables have stayed behind.`
  return Effect.fail(
    invalidInput(`${what} Nothing was written. Use Tx.transact, or move the store back to their database.`)
  )
}

/** Fails unless the store is in PostgreSQL, and the fiber is in no other transaction. */
export const checkOutermost = (
  fiber: Fiber.Fiber<unknown, unknown>,
  options: Tx.Options
): Effect.Effect<void, StoreError> => {
  const { backend } = Context.getUnsafe(fiber.context, options.store ?? Store).engine
  const store = storeInDatabase(backend)
  const advice = "Use it outermost, or as a server function's `transact`. Nest it only with the same client."
  if (store === undefined) return refuse(`needs a store of PostgresBackend, not "${backend.capabilities.name}"`)
  if (attemptOf(fiber) !== undefined) return refuse("can't run inside Tx.transact, or on a second connection", advice)
  if (isInBareTransaction(fiber.context)) return refuse("can't run inside sql.withTransaction", advice)
  return Effect.void
}
