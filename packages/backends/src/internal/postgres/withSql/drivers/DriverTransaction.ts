/**
 * Holds a transaction of the user's SQL client (`Driver.ts`) open while an attempt of `PostgresTx.transactOn` runs. The
 * driver begins the transaction, and rolls it back if needed.
 *
 * But Weft commits it, in the same message as its commit request. So the server never holds the lock of the store while
 * it waits for this process. Weft uses `COMMIT AND CHAIN`, which begins a new transaction immediately, so that a pooler
 * does not give the connection to another client. The driver's own `COMMIT` then ends that empty transaction.
 */
import type { Attempt } from "@weft/domain/internal"
import * as Effect from "effect/Effect"
import type { SqlError } from "effect/sql/SqlError"
import type { CommitRow } from "../../PostgresStore.ts"
import type { Sender } from "../JointAttempt.ts"
import type { SqlIdRow } from "../sqlIds.ts"
import type { Call } from "../StoreInDatabase.ts"
import { callAsText, rowFromJson } from "./callAsText.ts"
import type { Driver } from "./Driver.ts"
import { ownError } from "./driverError.ts"
import { RollbackCheck } from "./RollbackCheck.ts"

type Statements = ReadonlyArray<string>

const ignore = () => {}

export class DriverTransaction<T> implements Sender {
  /** Whether a promise of `use` has not settled yet. */
  get isBusy(): boolean {
    return this.pending > 0
  }
  private readonly driver: Driver<T>
  private readonly rollbackCheck = new RollbackCheck()
  private readonly begun: Promise<{ readonly tx: T }>
  /** Settles the promise that the driver waits for. */
  private finish: (isCommitted: boolean) => void = ignore
  /** Fulfilled when the driver has given the connection back. */
  private readonly closed: Promise<void>
  /** Why the driver has ended the transaction. A client may do so by itself, and send later statements outside it. */
  private failure: { readonly cause: unknown } | undefined = undefined
  /** Fulfilled when all promises of `use` have settled. */
  private last: Promise<void> = Promise.resolve()
  private pending = 0
  /** Whether a promise of `use` has failed. The server may then refuse all further statements of the transaction. */
  private mayBeAborted = false

  constructor(driver: Driver<T>) {
    this.driver = driver
    const isCommitted = new Promise<boolean>((resolve) => (this.finish = resolve))
    let begin: (open: { readonly tx: T }) => void
    const body = async (tx: T) => {
      begin({ tx })
      if (!(await isCommitted)) throw new Error("Weft rolls this transaction back")
    }
    const begun = new Promise<{ readonly tx: T }>((resolve) => (begin = resolve))
    const ended = (async () => driver.transaction(body))().then(() => {
      throw new Error("The driver ended the transaction before its body")
    })
    this.begun = Promise.race([begun, ended])
    this.closed = ended.catch((cause: unknown) => void (this.failure = { cause }))
    // An empty first call. It keeps `close` waiting until the driver has begun the transaction, or has failed to.
    this.use(async () => {}).catch(ignore)
  }

  /** Waits for the connection and the response to `BEGIN`. */
  readonly begin = (): Effect.Effect<unknown, SqlError> => this.runInternal(async () => {})

  /** Calls `run` when all earlier promises have settled. */
  use<A>(run: (tx: T) => PromiseLike<A>): Promise<A> {
    this.pending++
    const result = this.last.then(async () => {
      try {
        const { tx } = await this.begun
        if (this.failure !== undefined) throw this.failure.cause
        return await run(tx)
      } catch (error) {
        this.mayBeAborted = true
        throw error
      } finally {
        this.pending--
      }
    })
    this.last = result.then(ignore, ignore)
    return result
  }

  /**
   * Lets the driver end the transaction. A promise can't be interrupted, and may send more statements. These would reach
   * the next user of the connection, so the driver keeps it until all promises have settled.
   */
  close(isCommitted: boolean): Promise<void> {
    void this.last.then(() => this.finish(isCommitted))
    return this.closed
  }

  beforeStatement(savepoints: Statements, attempt: Attempt): Statements {
    return this.rollbackCheck.beforeQuery(savepoints, attempt)
  }

  send(statements: Statements): Effect.Effect<unknown, SqlError> {
    const { driver } = this
    const sql = statements.join("; ")
    return sql === "" ? Effect.void : this.runInternal((tx) => driver.execute?.(tx, sql) ?? driver.query(tx, sql))
  }

  commitWith(before: Statements, call: Call): Effect.Effect<CommitRow, SqlError> {
    return Effect.gen({ self: this }, function* () {
      const { source, staging } = callAsText(call)
      const last = this.rollbackCheck.beforeCommit(before)
      // The next message has the values of the request in its text, and the server writes a message that fails to its
      // log. So the statements that may fail go first, in a message of their own. The bare `select` fails if the
      // transaction is aborted already.
      if (last.length > 0 || this.mayBeAborted) yield* this.send([...last, "select"])
      yield* this.send(staging)
      if (this.driver.execute === undefined)
        return rowFromJson(yield* this.replyOf(`select to_json(r)::text as reply from ${source}; COMMIT AND CHAIN`))
      // This client returns no rows for several statements. So the reply waits in a setting of the session, and a
      // further query fetches it.
      yield* this.send([
        `select set_config('weft.reply', to_json(r)::text, false) is null from ${source}`,
        "COMMIT AND CHAIN"
      ])
      const take = "select current_setting('weft.reply') as reply, set_config('weft.reply', '', false) as emptied"
      return rowFromJson(yield* this.replyOf(take))
    })
  }

  askId(before: Statements, sql: string): Effect.Effect<SqlIdRow, SqlError> {
    const asked = this.replyOf(`select to_json(r)::text as reply from (${sql}) r`)
    const sent = Effect.suspend(() => this.send(this.rollbackCheck.beforeCommit(before)))
    return Effect.map(Effect.andThen(sent, asked), (json): SqlIdRow => JSON.parse(json))
  }

  commitAlone(): Effect.Effect<unknown, SqlError> {
    return this.send(["COMMIT AND CHAIN"])
  }

  /**
   * Runs a query, and returns its column `reply`, a JSON text. Each client converts other types in its own way, but
   * none changes a text.
   */
  private replyOf(sql: string): Effect.Effect<string, SqlError> {
    return this.runInternal(async (tx): Promise<string> => Object((await this.driver.query(tx, sql))[0]).reply)
  }

  /** Runs one of Weft's own statements, as opposed to a query of the body. */
  private runInternal<A>(run: (tx: T) => PromiseLike<A>): Effect.Effect<A, SqlError> {
    return Effect.tryPromise({ try: () => this.use(run), catch: ownError })
  }
}
