/**
 * The connection that the body of `PostgresTx.transact` uses. It passes statements on to the user's own connection, and
 * keeps the savepoints of both sides in step: a branch of the engine gets a savepoint (`Savepoints.ts`), and a nested
 * `sql.withTransaction` becomes a branch.
 */
import { attemptOf, beginSavepoint, endSavepoint, type ExternalCommit } from "@weft/domain/internal"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Scope from "effect/Scope"
import * as Semaphore from "effect/Semaphore"
import type { SqlClient } from "effect/sql/SqlClient"
import type { Connection } from "effect/sql/SqlConnection"
import { SqlError, UnknownError } from "effect/sql/SqlError"
import * as Stream from "effect/Stream"
import { typeId } from "@weft/domain/core/typeId"
import type { InTime } from "./inTime.ts"
import { Savepoints } from "./Savepoints.ts"
import { transactionControlOf } from "./transactionControl.ts"

/** A connection of `@effect/sql-pg`. `PgClient` reaches into its `connection`, for `queryTextValues`. */
export interface DriverConnection extends Required<Connection> {
  readonly connection: {
    readonly queryTextValues: (sql: string, params?: ReadonlyArray<unknown>) => Effect.Effect<unknown, SqlError>
  }
}

type Params = ReadonlyArray<unknown>
type Transform = Parameters<Connection["execute"]>[2]

/** What a nested `sql.withTransaction` sends, with its depth. */
const nestedControl = /^(SAVEPOINT|ROLLBACK TO SAVEPOINT|RELEASE SAVEPOINT) effect_sql_(\d+)$/

const refusal = (message: string) =>
  new SqlError({ reason: new UnknownError({ message, cause: undefined, operation: "execute" }) })

export class JointConnection implements DriverConnection {
  static readonly is = typeId(this, "JointConnection")
  /** The user's connection itself. */
  readonly inner: DriverConnection
  /** A deadlock or a serialization failure that a statement has had, whatever the body has made of it. */
  conflict: SqlError | undefined = undefined
  /** Why nobody knows which savepoints the server has. Then the transaction can only roll back. */
  lost: SqlError | undefined = undefined
  private readonly commit: ExternalCommit
  private readonly client: SqlClient
  private readonly inTime: InTime
  private readonly savepoints = new Savepoints()
  /** Held from the savepoints that a statement needs to its response. */
  private readonly lock = Semaphore.makeUnsafe(1)
  /** Closed while a stream has the connection. The time limit of a savepoint must not run meanwhile. */
  private readonly noStream = Latch.makeUnsafe(true)
  private hasEnded = false

  constructor(inner: DriverConnection, client: SqlClient, commit: ExternalCommit, inTime: InTime) {
    this.inner = inner
    this.client = client
    this.commit = commit
    this.inTime = inTime
  }

  execute(sql: string, params: Params, transform: Transform) {
    return this.run([sql], this.inner.execute(sql, params, transform), [])
  }

  executeUnprepared(sql: string, params: Params, transform: Transform) {
    return this.run([sql], this.inner.executeUnprepared(sql, params, transform), [])
  }

  executeRaw(sql: string, params: Params) {
    return this.run([sql], this.inner.executeRaw(sql, params))
  }

  executeValues(sql: string, params: Params) {
    return this.run([sql], this.inner.executeValues(sql, params))
  }

  executeValuesUnprepared(sql: string, params: Params) {
    return this.run([sql], this.inner.executeValuesUnprepared(sql, params))
  }

  executeBatch(statements: ReadonlyArray<readonly [sql: string, params: Params]>) {
    return this.run(
      statements.map(([sql]) => sql),
      this.inner.executeBatch(statements)
    )
  }

  executeStream(sql: string, params: Params, transform: Transform) {
    const rows = Stream.tapError(this.inner.executeStream(sql, params, transform), (error) => this.notice(error))
    // The lock is held until the stream has begun. From then on, the driver keeps the connection for it.
    const pull = Effect.andThen(
      Effect.acquireRelease(this.noStream.close, () => this.noStream.open),
      Stream.toPull(rows)
    )
    const begin = (scope: Scope.Scope) => this.run([sql], Scope.provide(pull, scope))
    return Stream.scoped(Stream.fromPull(Effect.flatMap(Effect.scope, begin)))
  }

  get connection(): DriverConnection["connection"] {
    const { connection } = this.inner
    const queryTextValues = (sql: string, params?: Params) => this.run([sql], connection.queryTextValues(sql, params))
    return Object.create(connection, { queryTextValues: { value: queryTextValues } })
  }

  /** Ends the transaction by `last`, which gets the statements that must precede a `COMMIT`. No statement follows it. */
  end<E>(last: (before: ReadonlyArray<string>) => Effect.Effect<void, E>): Effect.Effect<void, E> {
    return Effect.suspend(() => {
      this.hasEnded = true
      return this.lock.withPermit(Effect.suspend(() => last(this.savepoints.closeAll())))
    })
  }

  notice(error: SqlError): Effect.Effect<void> {
    const { _tag } = error.reason
    if (_tag === "DeadlockError" || _tag === "SerializationError") this.conflict = error
    return Effect.void
  }

  /** `noRows` is given for the methods by which `sql.withTransaction` sends its savepoints. */
  private run<A>(
    texts: ReadonlyArray<string>,
    self: Effect.Effect<A, SqlError>,
    noRows?: A
  ): Effect.Effect<A, SqlError> {
    const nested = noRows === undefined ? null : nestedControl.exec(texts[0]!)
    if (nested !== null && noRows !== undefined) return Effect.as(this.nest(nested[1]!, Number(nested[2])), noRows)
    const control = texts.map(transactionControlOf).find((keyword) => keyword !== undefined)
    if (control === undefined) return Effect.tapError(this.inTurn(self), (error) => this.notice(error))
    return Effect.fail(
      refusal(
        `${control} can't run inside PostgresTx.transact, because the store would not follow it. ` +
          "It was not sent. Use a nested sql.withTransaction for a savepoint, and let the body fail for a rollback."
      )
    )
  }

  private inTurn<A>(self: Effect.Effect<A, SqlError>): Effect.Effect<A, SqlError> {
    const { lock, noStream, savepoints } = this
    const turn = Effect.withFiber((fiber): Effect.Effect<Effect.Effect<A, SqlError>, SqlError> => {
      if (this.hasEnded) return Effect.fail(refusal("The transaction has already ended. The statement was not sent."))
      if (this.lost !== undefined) return Effect.fail(this.lost)
      const attempt = attemptOf(fiber)
      // Without one, the engine runs a function of the user for itself: a Schema, when it builds an index.
      const isOurs = attempt?.root === this.commit.attempt
      if (isOurs) attempt.check()
      const obstacle = !noStream.isOpen() ? noStream : isOurs ? savepoints.obstacleOf(attempt) : undefined
      if (obstacle !== undefined) return Effect.succeed(Effect.andThen(obstacle.await, () => this.inTurn(self)))
      const before = this.send(() => (isOurs ? savepoints.enter(attempt) : savepoints.closeEnded()))
      return Effect.map(Effect.andThen(before, self), Effect.succeed)
    })
    return Effect.flatten(lock.withPermit(turn))
  }

  /** The stack of savepoints has changed when `statements` returns, so they are sent in any case. */
  private send(statements: () => ReadonlyArray<string>): Effect.Effect<unknown, SqlError> {
    const sent = Effect.suspend(() => {
      const batch = statements().map((sql) => [sql, []] as const)
      return batch.length === 0 ? Effect.void : this.inTime("a savepoint", this.inner.executeBatch(batch))
    })
    // An error of the server aborts the transaction by itself.
    const remember = (error: SqlError) =>
      Effect.sync(() => {
        if (error.reason._tag === "ConnectionError") this.lost = error
      })
    return Effect.uninterruptible(Effect.tapError(sent, remember))
  }

  private nest(control: string, depth: number): Effect.Effect<unknown, SqlError> {
    return Effect.withFiber((fiber) => {
      const attempt = attemptOf(fiber)
      if (attempt?.root !== this.commit.attempt)
        return Effect.fail(refusal("sql.withTransaction can't run here, in a part of the store's own work."))
      if (control === "SAVEPOINT") {
        beginSavepoint(attempt, (other) => this.depthOf(other) >= depth)
        return Effect.void
      }
      // A rollback is followed by a release, which then finds nothing open.
      endSavepoint(this.commit, fiber, control === "RELEASE SAVEPOINT")
      return Effect.void
    })
  }

  private depthOf({ context }: Fiber.Fiber<unknown, unknown>): number {
    return Context.getOrUndefined(context, this.client.transactionService)?.[1] ?? 0
  }
}
