/**
 * Runs each attempt of `PostgresTx.transact` in a SQL transaction of its own. Effect's `makeWithTransaction` manages that,
 * so spans, `BeginTransaction` and `sql.afterCommit` work as in `sql.withTransaction`. Only its `COMMIT` differs.
 */
import { type Attempt, attemptOf, type ExternalCommit, transactExternally } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Semaphore from "effect/Semaphore"
import { makeWithTransaction, SqlClient } from "effect/sql/SqlClient"
import { isSqlError, type SqlError } from "effect/sql/SqlError"
import { withOwnAfterCommit } from "./afterCommit.ts"
import { type DriverConnection, JointConnection } from "./JointConnection.ts"
import { isOpen, type StoreInDatabase, storeInDatabase } from "./StoreInDatabase.ts"
import { invalidInput } from "@weft/domain/internal/errors"

type AnyEffect = Effect.Effect<any, any, any>

export const jointTransaction = (body: AnyEffect, options: Tx.Options): AnyEffect =>
  Effect.withFiber((fiber): AnyEffect => {
    const key = options.store ?? Store
    const { backend } = Context.getUnsafe(fiber.context, key).engine
    const store = storeInDatabase(backend)
    const client = Context.getUnsafe(fiber.context, SqlClient)
    const open = Context.getOrUndefined(fiber.context, client.transactionService)
    if (store === undefined) return refuse(`needs a store of PostgresBackend, not "${backend.capabilities.name}"`)
    if (client.driver !== "pg") return refuse(`needs a SqlClient of @effect/sql-pg, not of "${client.driver}"`)
    if (attemptOf(fiber) !== undefined) {
      if (JointConnection.is(open?.[0])) return Tx.transactWith(body, options)
      return refuse("can't run inside Tx.transact", "Use it for the outermost transaction.")
    }
    if (isOpen(open)) return refuse("can't run inside sql.withTransaction", "Use it for the outermost transaction.")
    const outside = Context.omit(client.transactionService)
    const run = Effect.flatMap(nestingKeyOf(client), (nesting) => {
      const withOwnNesting = (context: Context.Context<never>) => Context.add(context, nesting, Semaphore.makeUnsafe(1))
      const external = {
        // Concurrent branches take turns by `Savepoints`. With one semaphore for all, each could wait for the other.
        contextOfBranch: (context: Context.Context<never>, branch: Pick<Attempt, "onCommit">) =>
          withOwnAfterCommit(client, withOwnNesting(context), branch),
        contextAfterCommit: outside,
        isAfterCommit: (context: Context.Context<never>) =>
          !JointConnection.is(Context.getOrUndefined(context, client.transactionService)?.[0])
      }
      const inside = Effect.updateContext(body, withOwnNesting)
      return transactExternally((commit) => runAttempt(inside, commit, client, store), key, { ...options, external })
    })
    return open === undefined ? run : Effect.updateContext(run, (context: Context.Context<any>) => outside(context))
  })

const refuse = (what: string, advice = "Keep the store in the database of your tables, and connect to it directly.") =>
  Effect.fail(invalidInput(`PostgresTx.transact ${what}. The body did not run. ${advice}`))

type NestingKey = Context.Key<Semaphore.Semaphore, Semaphore.Semaphore>

const nestingKeys = new WeakMap<object, NestingKey>()

/**
 * Returns the key of the semaphore that a nested `sql.withTransaction` expects in its context. Each client has its own, and
 * does not export it. But one that seems to be nested, and misses it, names it before it uses its connection.
 */
const nestingKeyOf = (client: SqlClient): Effect.Effect<NestingKey> => {
  const known = nestingKeys.get(client.transactionService)
  if (known !== undefined) return Effect.succeed(known)
  // No connection stands behind it, which the typed constructors would ask for.
  const nested = Context.makeUnsafe(new Map([[client.transactionService.key, [undefined, 0]]]))
  return Effect.matchCauseEffect(Effect.setContext(client.withTransaction(Effect.void), nested), {
    onSuccess: () => Effect.die("PostgresTx does not know how this version of Effect nests SQL transactions"),
    onFailure: (cause) => {
      const error = Cause.squash(cause)
      if (!Context.isServiceNotFoundError(error)) return Effect.orDie(Effect.failCause(cause))
      const key = Context.Service<Semaphore.Semaphore>(error.key)
      nestingKeys.set(client.transactionService, key)
      return Effect.succeed(key)
    }
  })
}

const spanAttributes = [["db.system.name", "postgresql"]] as const

const runAttempt = (body: AnyEffect, commit: ExternalCommit, client: SqlClient, store: StoreInDatabase): AnyEffect => {
  let joint: JointConnection | undefined
  const notNested = () => Effect.die("The client's own withTransaction makes the savepoints")
  const withTransaction = makeWithTransaction({
    transactionService: client.transactionService,
    spanAttributes,
    acquireConnection: (restore) =>
      // The driver was checked.
      Effect.map(
        restore(client.reserve),
        (own) => (joint = new JointConnection(own as DriverConnection, client, commit, store.inTime))
      ),
    begin: (_, statement) => store.inTime("BEGIN", joint!.inner.execute(statement ?? "BEGIN", [], undefined)),
    // Errors of the store pass through, although the type allows only `SqlError`.
    commit: () => commitBoth(joint!, commit, store) as Effect.Effect<void, SqlError>,
    onCommitFailure: () => rollBack(joint!, store),
    rollback: () => rollBack(joint!, store),
    savepoint: notNested,
    rollbackSavepoint: notNested
  })
  return Effect.catchCause(withTransaction(Effect.tap(body, (value) => commit.prepare(value))), (cause) =>
    joint?.conflict === undefined || commit.attempt.isDecided === true || Cause.hasInterruptsOnly(cause)
      ? Effect.failCause(cause)
      : commit.conflict({ keys: [], ranges: [], local: false, cause: joint.conflict })
  )
}

const commitBoth = (joint: JointConnection, commit: ExternalCommit, store: StoreInDatabase) =>
  joint.end((before) => {
    const { inner, lost } = joint
    if (lost !== undefined) return Effect.fail(lost)
    const committed = commit.usesStore
      ? commit.commit((request) => store.commitOn(inner, before, request))
      : // The id needs a round trip of its own. Otherwise it would be lost together with the response to `COMMIT`.
        Effect.flatMap(store.sqlIdOn(inner, before), (id) =>
          commit.commitAlone(id, store.inTime("COMMIT", inner.executeUnprepared("COMMIT", [], undefined)))
        )
    return Effect.tapError(committed, (error) => (isSqlError(error) ? joint.notice(error) : Effect.void))
  })

/** If this fails, the connection is lost, and the server rolls back by itself. */
const rollBack = (joint: JointConnection, { inTime }: StoreInDatabase): Effect.Effect<void> =>
  joint.end(() => Effect.ignore(inTime("ROLLBACK", joint.inner.executeUnprepared("ROLLBACK", [], undefined))))
