/**
 * The connection that the body of `PostgresTx.transact` uses. It passes statements on to the user's own connection, and
 * makes a nested `sql.withTransaction` a branch of the engine.
 */
import { attemptOf, beginSavepoint, endSavepoint, type ExternalCommit } from "@weft/domain/internal"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import type { SqlClient } from "effect/sql/SqlClient"
import type { Connection } from "effect/sql/SqlConnection"
import type { SqlError } from "effect/sql/SqlError"
import * as Stream from "effect/Stream"
import { typeId } from "@weft/domain/core/typeId"
import { JointAttempt, refusal, type Sender } from "./JointAttempt.ts"
import type { StoreInDatabase } from "./StoreInDatabase.ts"
import { transactionControlOf } from "./transactionControl.ts"

/**
 * A connection of `@effect/sql-pg`. `PgClient` also calls `queryTextValues` on its inner `connection`, so that method
 * must be wrapped, too.
 */
export interface DriverConnection extends Required<Connection> {
  readonly connection: {
    readonly queryTextValues: (sql: string, params?: ReadonlyArray<unknown>) => Effect.Effect<unknown, SqlError>
  }
}

type Params = ReadonlyArray<unknown>
type Transform = Parameters<Connection["execute"]>[2]

/** What a nested `sql.withTransaction` sends, with its depth. */
const nestedControl = /^(SAVEPOINT|ROLLBACK TO SAVEPOINT|RELEASE SAVEPOINT) effect_sql_(\d+)$/

const withoutParams = (statements: ReadonlyArray<string>) => statements.map((sql) => [sql, []] as const)

export const senderOf = (connection: DriverConnection): Sender => ({
  beforeStatement: (savepoints) => savepoints,
  send: (statements) => connection.executeBatch(withoutParams(statements)),
  commitWith: (before, call) =>
    Effect.map(connection.executeBatch([...withoutParams(before), call, ["COMMIT", []]]), (rows) => rows.at(-2)![0]),
  askId: (before, sql) =>
    Effect.map(connection.executeBatch(withoutParams([...before, sql])), (rows) => rows.at(-1)![0]),
  commitAlone: () => connection.executeUnprepared("COMMIT", [], undefined)
})

export class JointConnection implements DriverConnection {
  static readonly is = typeId(this, "JointConnection")
  /** The user's connection itself. */
  readonly inner: DriverConnection
  readonly attempt: JointAttempt
  private readonly client: SqlClient

  constructor(inner: DriverConnection, client: SqlClient, commit: ExternalCommit, store: StoreInDatabase) {
    this.inner = inner
    this.client = client
    this.attempt = new JointAttempt(commit, store, senderOf(inner))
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
    const { attempt } = this
    const rows = Stream.tapError(this.inner.executeStream(sql, params, transform), (error) =>
      Effect.sync(() => attempt.notice(error))
    )
    // The statement holds the lock of the attempt only until the stream has begun. From then on, the closed latch
    // `idle` makes other statements wait until the stream has ended.
    const pull = Effect.andThen(
      Effect.acquireRelease(attempt.idle.close, () => attempt.idle.open),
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

  /**
   * Runs a statement of the body, but refuses one that would end the transaction. The savepoint statements of a nested
   * `sql.withTransaction` are not sent: `handleSavepoint` gets them, and their result is `noRows`. Only the methods
   * through which Effect sends such statements pass `noRows`.
   */
  private run<A>(
    texts: ReadonlyArray<string>,
    self: Effect.Effect<A, SqlError>,
    noRows?: A
  ): Effect.Effect<A, SqlError> {
    const nested = noRows === undefined ? null : nestedControl.exec(texts[0]!)
    if (nested !== null && noRows !== undefined)
      return Effect.as(this.handleSavepoint(nested[1]!, Number(nested[2])), noRows)
    const control = texts.map(transactionControlOf).find((keyword) => keyword !== undefined)
    if (control === undefined) return this.attempt.run(self)
    return Effect.fail(
      refusal(
        `${control} can't run inside PostgresTx.transact, because the store would not follow it. ` +
          "It was not sent. Use a nested sql.withTransaction for a savepoint, and let the body fail for a rollback."
      )
    )
  }

  /** Begins or ends a branch of the engine in place of a savepoint statement. `Savepoints.ts` sends the real ones. */
  private handleSavepoint(control: string, depth: number): Effect.Effect<unknown, SqlError> {
    return Effect.withFiber((fiber) => {
      const attempt = attemptOf(fiber)
      if (attempt?.root !== this.attempt.commit.attempt)
        return Effect.fail(refusal("sql.withTransaction can't run here, in a part of the store's own work."))
      if (control === "SAVEPOINT") {
        beginSavepoint(attempt, (other) => this.depthOf(other) >= depth)
        return Effect.void
      }
      // Effect sends a release after each rollback, too. The branch has ended by then, so that second call does
      // nothing.
      endSavepoint(this.attempt.commit, fiber, control === "RELEASE SAVEPOINT")
      return Effect.void
    })
  }

  /** How many `sql.withTransaction` a fiber is nested in, below the outermost one. */
  private depthOf({ context }: Fiber.Fiber<unknown, unknown>): number {
    return Context.getOrUndefined(context, this.client.transactionService)?.[1] ?? 0
  }
}
