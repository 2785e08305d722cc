/**
 * Runs each attempt of `PostgresTx.transact` in a SQL transaction of its own. Effect's `makeWithTransaction` manages that,
 * so spans, `BeginTransaction` and `sql.afterCommit` work as in `sql.withTransaction`. Only the `COMMIT` differs: it
 * also commits the writes to the store.
 */
import {
  type Attempt,
  attemptOf,
  type ExternalCommit,
  refusingOnlyWithin,
  transactExternally
} from "@weft/domain/internal"
import { withoutPromise } from "@weft/domain/internal/client"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Scope from "effect/Scope"
import * as Semaphore from "effect/Semaphore"
import { makeWithTransaction, SqlClient } from "effect/sql/SqlClient"
import type { SqlError } from "effect/sql/SqlError"
import { withOwnAfterCommit } from "./afterCommit.ts"
import { nestingKeyOf } from "./effectKeys.ts"
import { type DriverConnection, JointConnection } from "./JointConnection.ts"
import { checkOutermost, refuse, storeOfAttempt } from "./outermost.ts"
import type { StoreInDatabase } from "./StoreInDatabase.ts"

type AnyEffect = Effect.Effect<any, any, any>

export const jointTransaction = (body: AnyEffect, options: Tx.Options): AnyEffect =>
  Effect.withFiber((fiber): AnyEffect => {
    const key = options.store ?? Store
    const client = Context.getUnsafe(fiber.context, SqlClient)
    const open = Context.getOrUndefined(fiber.context, client.transactionService)
    if (client.driver !== "pg") return refuse(`needs a SqlClient of @effect/sql-pg, not of "${client.driver}"`)
    if (attemptOf(fiber) !== undefined && JointConnection.is(open?.[0])) return Tx.transactWith(body, options)
    const withoutSqlTransaction = Context.omit(client.transactionService)
    const run = Effect.flatMap(Effect.andThen(checkOutermost(fiber, options), nestingKeyOf(client)), (nestingKey) => {
      const withOwnNesting = (context: Context.Context<never>) =>
        Context.add(context, nestingKey, Semaphore.makeUnsafe(1))
      const external = {
        // Effect lets nested SQL transactions run one at a time, by a semaphore in the context. `Savepoints.ts` orders
        // concurrent branches, too. With both mechanisms, two branches could deadlock. So each branch gets a
        // semaphore of its own.
        contextOfBranch: (context: Context.Context<never>, branch: Pick<Attempt, "onCommit">) =>
          withOwnAfterCommit(client, withOwnNesting(context), branch),
        contextAfterCommit: withoutSqlTransaction,
        isAfterCommit: (context: Context.Context<never>) =>
          !JointConnection.is(Context.getOrUndefined(context, client.transactionService)?.[0])
      }
      // Refuses a body that returns a promise right here. The engine's own check would come only after the commit.
      const guardedBody = Effect.updateContext(refusingOnlyWithin(withoutPromise("transaction", body)), withOwnNesting)
      const attempt = (commit: ExternalCommit) =>
        Effect.flatMap(storeOfAttempt(commit), (store) => runAttempt(guardedBody, commit, client, store))
      return transactExternally(attempt, key, { ...options, external })
    })
    return open === undefined
      ? run
      : Effect.updateContext(run, (context: Context.Context<any>) => withoutSqlTransaction(context))
  })

const spanAttributes = [["db.system.name", "postgresql"]] as const

const runAttempt = (body: AnyEffect, commit: ExternalCommit, client: SqlClient, store: StoreInDatabase): AnyEffect => {
  let joint: JointConnection | undefined
  const notNested = () => Effect.die("The client's own withTransaction makes the savepoints")
  const withTransaction = makeWithTransaction({
    transactionService: client.transactionService,
    spanAttributes,
    acquireConnection: (restore) =>
      Effect.flatMap(Effect.scope, (parent) => {
        const scope = Scope.forkUnsafe(parent)
        // If the engine gives up on this attempt, the connection is released, or else a pool that closes would wait for
        // it. The driver closes a connection that is released within a transaction.
        commit.onAbandon = Scope.close(scope, Exit.void)
        // The cast is right, because `jointTransaction` has checked that the client is of `@effect/sql-pg`.
        return Effect.map(
          restore(Scope.provide(client.reserve, scope)),
          (own) => (joint = new JointConnection(own as DriverConnection, client, commit, store))
        )
      }),
    begin: (_, statement) => store.inTime("BEGIN", joint!.inner.execute(statement ?? "BEGIN", [], undefined)),
    // Errors of the store pass through, although the type allows only `SqlError`.
    commit: () => joint!.attempt.commitBoth() as Effect.Effect<void, SqlError>,
    onCommitFailure: () => rollBack(joint!, store),
    rollback: () => rollBack(joint!, store),
    savepoint: notNested,
    rollbackSavepoint: notNested
  })
  return Effect.catchCause(withTransaction(Effect.tap(body, (value) => commit.prepare(value))), (cause) =>
    joint === undefined ? Effect.failCause(cause) : joint.attempt.fail(cause)
  )
}

/** Rolls the SQL transaction back. If that fails, the connection is lost, and the server rolls back by itself. */
const rollBack = (joint: JointConnection, { inTime }: StoreInDatabase): Effect.Effect<void> =>
  joint.attempt.end(() => Effect.ignore(inTime("ROLLBACK", joint.inner.executeUnprepared("ROLLBACK", [], undefined))))
