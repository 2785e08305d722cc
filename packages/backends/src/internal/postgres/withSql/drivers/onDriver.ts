/**
 * Implements `PostgresTx.transactOn`: runs each attempt in a SQL transaction of the user's client, such as Drizzle or
 * Prisma (`Driver.ts`).
 */
import { attemptOf, type ExternalCommit, inClientTransaction, transactExternally } from "@weft/domain/internal"
import { withoutPromise } from "@weft/domain/internal/client"
import { invalidInput } from "@weft/domain/internal/errors"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { isSqlError, type SqlError } from "effect/sql/SqlError"
import { JointAttempt } from "../JointAttempt.ts"
import { checkOutermost, storeOfAttempt } from "../outermost.ts"
import type { StoreInDatabase } from "../StoreInDatabase.ts"
import type { Driver, Query } from "./Driver.ts"
import { queryError } from "./driverError.ts"
import { DriverTransaction } from "./DriverTransaction.ts"
import { unseenRollback } from "./RollbackCheck.ts"

type AnyEffect = Effect.Effect<any, any, any>

/**
 * The driver and the `query` of the attempt that a fiber is in. A nested `transactOn` with that driver joins the
 * attempt.
 */
const CurrentDriver = Context.Service<{ readonly driver: Driver<any>; readonly query: Query<any> }>(
  "weft/PostgresTx/Open"
)

const external = {
  contextOfBranch: (context: Context.Context<never>) => context,
  contextAfterCommit: Context.omit(CurrentDriver),
  isAfterCommit: () => false
}

export const onDriver = <T>(driver: Driver<T>, body: (query: Query<T>) => AnyEffect, options: Tx.Options): AnyEffect =>
  Effect.withFiber((fiber): AnyEffect => {
    const open = Context.getOrUndefined(fiber.context, CurrentDriver)
    if (open?.driver === driver && attemptOf(fiber) !== undefined)
      return Tx.transactWith(
        Effect.suspend(() => withoutPromise("transaction", body(open.query))),
        options
      )
    const attempt = (commit: ExternalCommit) =>
      Effect.flatMap(storeOfAttempt(commit), (store) => runAttempt(driver, body, commit, store))
    return Effect.flatMap(checkOutermost(fiber, options), () =>
      transactExternally(attempt, options.store ?? Store, { ...options, external })
    )
  })

/** Runs one attempt: begins the SQL transaction, runs the body, commits both sides, and returns the connection. */
const runAttempt = <T>(
  driver: Driver<T>,
  body: (query: Query<T>) => AnyEffect,
  commit: ExternalCommit,
  store: StoreInDatabase
): AnyEffect =>
  Effect.uninterruptibleMask((restore) => {
    const transaction = new DriverTransaction(driver)
    const attempt = new JointAttempt(commit, store, transaction)
    const query: Query<T> = (run) => attempt.run(runQuery(attempt, () => transaction.use(inClientTransaction(run))))
    const prepared = Effect.gen(function* () {
      yield* store.inTime("BEGIN", transaction.begin())
      const value = yield* Effect.provideService(withoutPromise("transaction", body(query)), CurrentDriver, {
        driver,
        query
      })
      // The body may have stopped waiting for a query that is still running. Wait for it here, because the commit has a
      // time limit, and this wait must not count towards it.
      yield* attempt.idle.await
      yield* commit.prepare(value)
      return value
    })
    const close = (exit: Exit.Exit<unknown, unknown>) =>
      attempt.end(() => {
        const { isBusy } = transaction
        const closed = transaction.close(Exit.isSuccess(exit))
        // The outcome is decided. If a query is still running, the driver can end only after it. That may take any
        // time, so the caller does not wait.
        if (isBusy) return Effect.void
        const what = Exit.isSuccess(exit) ? "COMMIT" : "ROLLBACK"
        return Effect.ignore(
          store.inTime(
            what,
            Effect.promise(() => closed)
          )
        )
      })
    return restore(prepared).pipe(
      Effect.tap(() => Effect.mapError(attempt.commitBoth(), explainRollback)),
      Effect.onExit(close),
      Effect.catchCause((cause) => attempt.fail(cause))
    )
  })

/**
 * Waits for the promise of a query. If the caller is interrupted, the query keeps the connection until it ends, and a
 * deadlock or serialization failure of it is still recorded.
 */
const runQuery = <A>(attempt: JointAttempt, start: () => Promise<A>): Effect.Effect<A, SqlError> =>
  Effect.callback((resume) => {
    attempt.idle.closeUnsafe()
    const end = (exit: Exit.Exit<A, SqlError>) => {
      attempt.idle.openUnsafe()
      resume(exit)
    }
    const fail = (thrown: unknown) => {
      const error = queryError(thrown)
      attempt.notice(error)
      end(Exit.fail(error))
    }
    start().then((value) => end(Exit.succeed(value)), fail)
  })

/** The SQLSTATE of `COMMIT AND CHAIN` outside a transaction. */
const noTransaction = "25P01"

const explainRollback = <E>(error: E) =>
  isSqlError(error) && [noTransaction, unseenRollback].includes(Object(error.reason.cause).code)
    ? invalidInput(
        "A query of PostgresTx.transactOn ended the SQL transaction, or rolled back to a savepoint of an earlier query. " +
          "The store can't follow that, so nothing was written to it. Only rows that the body itself committed remain. " +
          "Use a nested Tx.transact for a savepoint, and let the body fail for a rollback."
      )
    : error
