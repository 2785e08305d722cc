/**
 * One attempt of a `PostgresTx` transaction on the user's connection, independent of the SQL client. It lets the body's
 * statements run one at a time, gives each branch its savepoint (`Savepoints.ts`), and commits both sides.
 *
 * The two sides are the user's SQL and the store. `jointTransaction.ts` creates one for `@effect/sql-pg`, and
 * `drivers/onDriver.ts` for other clients.
 */
import { type Attempt, attemptOf, type ExternalCommit } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Semaphore from "effect/Semaphore"
import { isSqlError, SqlError, UnknownError } from "effect/sql/SqlError"
import type { CommitRow } from "../PostgresStore.ts"
import { Savepoints } from "./Savepoints.ts"
import type { SqlIdRow } from "./sqlIds.ts"
import type { Call, StoreInDatabase } from "./StoreInDatabase.ts"

type Statements = ReadonlyArray<string>

/** Sends Weft's own statements on the user's connection. */
export interface Sender {
  /** Returns the statements that must precede a statement of the body, given the pending savepoint statements. */
  readonly beforeStatement: (savepoints: Statements, attempt: Attempt) => Statements
  readonly send: (statements: Statements) => Effect.Effect<unknown, SqlError>
  /** Sends `before`, and then the call and `COMMIT` in one message. */
  readonly commitWith: (before: Statements, call: Call) => Effect.Effect<CommitRow, SqlError>
  /** Sends `before` and the query for the id of the transaction. */
  readonly askId: (before: Statements, sql: string) => Effect.Effect<SqlIdRow, SqlError>
  readonly commitAlone: () => Effect.Effect<unknown, SqlError>
}

export const refusal = (message: string): SqlError =>
  new SqlError({ reason: new UnknownError({ message, cause: undefined, operation: "execute" }) })

export class JointAttempt {
  readonly commit: ExternalCommit
  readonly store: StoreInDatabase
  /**
   * Closed while a stream of rows, or the promise of a driver's query, still uses the connection. Other statements wait
   * for it to open before they are sent, so that this wait does not count towards their time limit.
   */
  readonly idle = Latch.makeUnsafe(true)
  /** A deadlock or a serialization failure of any statement, even if the body has caught that error. */
  private conflict: SqlError | undefined = undefined
  /**
   * Set if the connection failed during a statement for savepoints. Nobody knows then which savepoints the server has,
   * so the transaction can only roll back.
   */
  private connectionError: SqlError | undefined = undefined
  private readonly sender: Sender
  private readonly savepoints = new Savepoints()
  /** Held for each statement: from sending the savepoints that it needs, until its response. */
  private readonly lock = Semaphore.makeUnsafe(1)
  private hasEnded = false

  constructor(commit: ExternalCommit, store: StoreInDatabase, sender: Sender) {
    this.commit = commit
    this.store = store
    this.sender = sender
  }

  /** Runs a statement of the body, in the savepoint of the caller's branch. */
  run<A>(statement: Effect.Effect<A, SqlError>): Effect.Effect<A, SqlError> {
    return Effect.tapError(this.runExclusively(statement), (error) => Effect.sync(() => this.notice(error)))
  }

  /** Remembers an error of a statement if it is a conflict in SQL. */
  notice(error: SqlError): void {
    const { _tag } = error.reason
    if (_tag === "DeadlockError" || _tag === "SerializationError") this.conflict = error
  }

  /**
   * Ends the transaction by calling `last` with the statements that must precede a `COMMIT`. No statement may follow.
   */
  end<E>(last: (before: Statements) => Effect.Effect<void, E>): Effect.Effect<void, E> {
    return Effect.suspend(() => {
      this.hasEnded = true
      return this.lock.withPermit(Effect.suspend(() => last(this.savepoints.closeAll())))
    })
  }

  /** Commits the SQL transaction and the prepared request. Run it uninterruptibly. */
  commitBoth(): Effect.Effect<void, SqlError | StoreError> {
    const { commit, sender, store } = this
    return this.end((before) => {
      if (this.connectionError !== undefined) return Effect.fail(this.connectionError)
      const committed = commit.usesStore
        ? commit.commit((request) => store.commitOn((call) => sender.commitWith(before, call), request))
        : // The transaction has only SQL, so the store has no record of it. If the response to `COMMIT` gets lost,
          // PostgreSQL can tell the outcome by its own id of the transaction (`sqlIds.ts`). That id is fetched first,
          // in a round trip of its own, or else it would be lost together with that response.
          Effect.flatMap(
            store.sqlIdOn((sql) => sender.askId(before, sql)),
            (id) => commit.commitAlone(id, store.inTime("COMMIT", sender.commitAlone()))
          )
      return Effect.tapError(committed, (error) => Effect.sync(() => isSqlError(error) && this.notice(error)))
    })
  }

  /** Ends an attempt that has failed. After a conflict in SQL, the body runs again. */
  fail<E>(cause: Cause.Cause<E>): Effect.Effect<never, E> {
    const { commit, conflict } = this
    return conflict === undefined || commit.attempt.isDecided === true || Cause.hasInterruptsOnly(cause)
      ? Effect.failCause(cause)
      : commit.conflict(conflict)
  }

  /**
   * Runs a statement when it is alone on the connection, after the savepoints that its branch needs. If a stream or
   * another branch has the connection, it waits without the lock, and tries again.
   */
  private runExclusively<A>(self: Effect.Effect<A, SqlError>): Effect.Effect<A, SqlError> {
    const { idle, lock, savepoints, sender } = this
    const locked = Effect.withFiber((fiber): Effect.Effect<Effect.Effect<A, SqlError>, SqlError> => {
      if (this.hasEnded) return Effect.fail(refusal("The transaction has already ended. The statement was not sent."))
      if (this.connectionError !== undefined) return Effect.fail(this.connectionError)
      const attempt = attemptOf(fiber)
      // The engine sometimes runs a function of the user outside this attempt, for example a Schema while it builds an
      // index. A statement from such a fiber belongs to no branch.
      const isOurs = attempt?.root === this.commit.attempt
      if (isOurs) attempt.check()
      const obstacle = !idle.isOpen() ? idle : isOurs ? savepoints.blockerOf(attempt) : undefined
      if (obstacle !== undefined) return Effect.succeed(Effect.andThen(obstacle.await, () => this.runExclusively(self)))
      const before = this.send(() =>
        isOurs
          ? sender.beforeStatement(savepoints.enter(attempt), attempt)
          : sender.beforeStatement(savepoints.closeEnded(), this.commit.attempt)
      )
      return Effect.map(Effect.andThen(before, self), Effect.succeed)
    })
    return Effect.flatten(lock.withPermit(locked))
  }

  /**
   * Sends the statements for savepoints. Computing them has already changed the stack of savepoints, so no interruption
   * may keep them from the server.
   */
  private send(statements: () => Statements): Effect.Effect<unknown, SqlError> {
    const sent = Effect.suspend(() => {
      const batch = statements()
      return batch.length === 0 ? Effect.void : this.store.inTime("a savepoint", this.sender.send(batch))
    })
    // Only a failure of the connection must be remembered. After an error of the server, PostgreSQL itself refuses the
    // rest of the transaction.
    const remember = (error: SqlError) =>
      Effect.sync(() => {
        if (error.reason._tag === "ConnectionError") this.connectionError = error
      })
    return Effect.uninterruptible(Effect.tapError(sent, remember))
  }
}
