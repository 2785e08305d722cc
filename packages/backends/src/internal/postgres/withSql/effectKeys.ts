/**
 * Finds two context keys of `effect/sql` that Effect does not export: the key of the current SQL transaction, and the
 * key of the semaphore for nested transactions. A later version may rename them. Without the first, a write inside
 * `sql.withTransaction` would no longer be refused, and would stay after a rollback. So each PostgreSQL store tries
 * both when it opens (`checkEffectKeys`).
 */
import { unknownEffect } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Semaphore from "effect/Semaphore"
import { makeWithTransaction, type SqlClient, TransactionConnection } from "effect/sql/SqlClient"
import type { Connection } from "effect/sql/SqlConnection"
import { isInBareTransaction } from "./bareTransaction.ts"

type Client = Pick<SqlClient, "transactionService" | "withTransaction">
type NestingKey = Context.Key<Semaphore.Semaphore, Semaphore.Semaphore>

const nestingKeys = new WeakMap<object, NestingKey>()

/**
 * Returns the key of the semaphore that a nested `sql.withTransaction` expects in its context. Each client has its own
 * key, and does not export it. So this runs a transaction in a context that looks nested, but lacks the semaphore. That
 * fails before it uses a connection, and the error names the key.
 */
export const nestingKeyOf = (client: Client): Effect.Effect<NestingKey, StoreError> => {
  const known = nestingKeys.get(client.transactionService)
  if (known !== undefined) return Effect.succeed(known)
  // `makeUnsafe`, because the typed constructors would require a real connection.
  const nested = Context.makeUnsafe(new Map([[client.transactionService.key, [undefined, 0]]]))
  return Effect.flatMap(Effect.exit(Effect.setContext(client.withTransaction(Effect.void), nested)), (exit) => {
    const error = Exit.isFailure(exit) ? Cause.squash(exit.cause) : undefined
    if (!Context.isServiceNotFoundError(error)) return Effect.fail(unknownEffect("follow a nested sql.withTransaction"))
    const key = Context.Service<Semaphore.Semaphore>(error.key)
    nestingKeys.set(client.transactionService, key)
    return Effect.succeed(key)
  })
}

const nothing = () => Effect.void

/** Returns a `withTransaction` that does all that Effect does in a transaction, but sends nothing. */
export const withoutStatements = (
  transactionService: Client["transactionService"],
  connection: Connection
): Client["withTransaction"] =>
  makeWithTransaction({
    transactionService,
    spanAttributes: [],
    acquireConnection: () => Effect.succeed(connection),
    begin: nothing,
    commit: nothing,
    rollback: nothing,
    savepoint: nothing,
    rollbackSavepoint: nothing
  })

export const checkEffectKeys: Effect.Effect<void, StoreError> = Effect.gen(function* () {
  const transactionService = TransactionConnection(-1)
  // Nothing is sent, so nothing uses the connection.
  const withTransaction = withoutStatements(transactionService, {} as Connection)
  const isSeen = yield* Effect.orDie(withTransaction(Effect.map(Effect.context<never>(), isInBareTransaction)))
  if (!isSeen) return yield* unknownEffect("tell whether it is used inside sql.withTransaction")
  yield* Effect.asVoid(nestingKeyOf({ transactionService, withTransaction }))
}).pipe(Effect.withTracerEnabled(false))
