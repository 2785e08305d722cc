/**
 * A small pool of connections to one database, which all its stores share. A call is one statement in a transaction of its
 * own, so it works through a pooler. It is sent again until the server answers, which the ids of commits make safe.
 *
 * The pool is never the user's: their transactions could hold all its connections while they wait for a read.
 */
import type * as PgConnection from "@effect/sql-pg/PgConnection"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import type { SqlError } from "effect/sql/SqlError"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { CallFailed, callFailed, maxRowBytes, transientMillis, wantsOtherTls } from "./postgresError.ts"

/** One way to connect, or two if TLS is optional. The second is for a server that refuses the first. */
export type Configs = ReadonlyArray<PgConnection.Config>

export interface Options {
  readonly configs: Configs
  readonly maxConnections: number
  readonly replyMillis: number
  readonly patienceMillis: number
}

/** What a connection has found out about its server. */
export interface Session {
  /** Whether no pooler is in between. A pooler may lose prepared statements and notifications. */
  readonly isDirect: boolean
  readonly isReadCommitted: boolean
  /** Whether the server writes its commits to the disk. */
  readonly isDurable: boolean
}

export interface Response<Row> {
  readonly rows: ReadonlyArray<Row>
  /** Whether an earlier attempt may have been committed. */
  readonly isResent: boolean
}

export interface Server {
  /**
   * Runs a statement, and retries it for `patienceMillis`. The caller vouches for the type of its rows.
   * `isOpening`: the caller has had no response yet, so it does not wait for a restore or a failover to end.
   */
  readonly query: <Row>(
    sql: string,
    params?: ReadonlyArray<unknown>,
    isOpening?: boolean
  ) => Effect.Effect<Response<Row>, CallFailed>
  /** Opens a connection outside the pool. */
  readonly connect: (configs: Configs) => Effect.Effect<PgConnection.PgConnection, SqlError, Scope.Scope>
  /** Of the newest connection. `undefined` before the first. */
  readonly session: () => Session | undefined
}

/** A server does not wait for the clock of a test. */
export const withRealClock = Effect.provideService(Clock.Clock, Clock.Clock.defaultValue())

/** Backoff between attempts, in milliseconds. */
const minRetryMillis = 20
const maxRetryMillis = 500

/** How long to try to reach the server for the first time, in milliseconds. A failover may be in progress. */
const maxOpenMillis = 10_000

/** A transaction of `PostgresTx` keeps one connection of the pooler while it waits for a read, which needs another. */
const poolerHint = ". Open transactions may hold all connections of the pooler, so give the store a pool of its own"

/** Bundlers accept a missing package only if its import is inside `try`. */
const importDriver = async () => {
  try {
    return { pool: await import("@effect/sql-pg/PgPool"), connection: await import("@effect/sql-pg/PgConnection") }
  } catch (cause) {
    const message = `The store "postgres" needs a package that is not installed. Nothing was opened. Run: npm install @effect/sql-pg`
    throw invalidInput(message, { cause })
  }
}

// The cast is right, because `importDriver` throws only `StoreError`.
const loadDriver = Effect.tryPromise({ try: importDriver, catch: (error) => error as StoreError })

const sessionSql = `select pg_backend_pid() as pid, current_setting('transaction_isolation') as isolation,
  current_setting('transaction_read_only') as read_only, current_setting('fsync') as fsync`

const inspect = (connection: PgConnection.PgConnection): Effect.Effect<Session, CallFailed> =>
  connection.query(sessionSql, [], false).pipe(
    Effect.mapError((error) => callFailed(error, false)),
    Effect.flatMap(({ rows: [row = {}] }) =>
      row["read_only"] === "on"
        ? Effect.fail(new CallFailed({ kind: "standby", message: "it is a standby, or read-only", mayHaveRun: false }))
        : Effect.succeed({
            // A pooler makes up the number that it gives its clients.
            isDirect: row["pid"] === connection.processId,
            isReadCommitted: row["isolation"] === "read committed",
            isDurable: row["fsync"] === "on"
          })
    )
  )

/** A commit must see what was committed while it waited for the lock. A database can have a default that hides that. */
const send = (connection: PgConnection.PgConnection, session: Session, sql: string, params: ReadonlyArray<unknown>) =>
  Effect.mapError(
    session.isReadCommitted
      ? connection.query(sql, params, session.isDirect)
      : Effect.map(
          connection.batch([{ sql: "begin isolation level read committed" }, { sql, params }, { sql: "commit" }]),
          (results) => results[1]!
        ),
    (error) => callFailed(error, true)
  )

/** Connects in the first of `ways`, or in the second if the server wants that. The one that has worked is then the first. */
const inEitherWay = <Way, A, E extends SqlError | CallFailed, R>(
  ways: Array<Way>,
  use: (way: Way) => Effect.Effect<A, E, R>
): Effect.Effect<A, E, R> =>
  Effect.suspend(() => {
    const [first, second] = ways
    if (second === undefined) return use(first!)
    return Effect.catch(use(first!), (error) =>
      error._tag === "SqlError" && wantsOtherTls(error)
        ? Effect.tap(use(second), () => Effect.sync(() => ways.splice(0, 2, second, first!)))
        : Effect.fail(error)
    )
  })

type Attempt = (sql: string, params: ReadonlyArray<unknown>) => Effect.Effect<PgConnection.Result, CallFailed>

/** Makes the pool. It connects at the first call. */
export const make = Effect.fnUntraced(function* (options: Options) {
  const { maxConnections, replyMillis } = options
  const driver = yield* loadDriver
  const own = { multiplex: false, types: undefined, maxMessageSize: maxRowBytes }
  const configOf = (config: PgConnection.Config) => ({ keepAlive: "10 seconds" as const, ...config, ...own })
  const pools = yield* Effect.forEach(options.configs, (config) =>
    Effect.orDie(withRealClock(driver.pool.make({ ...configOf(config), maxConnections })))
  )
  const sessions = new WeakMap<PgConnection.PgConnection, Session & { readonly sinceMillis: number }>()
  let newest: Session | undefined
  /** When a call last had no response in time. The connections from before may all lead to a server that is gone. */
  let silentMillis = -Infinity
  const timedOut = Effect.suspend(() => {
    silentMillis = performance.now()
    const message = `none within ${replyMillis} ms (replyMillis)${newest?.isDirect === false ? poolerHint : ""}`
    return Effect.fail(new CallFailed({ kind: "lost", message, mayHaveRun: true }))
  })
  const sendOn = (connection: PgConnection.PgConnection, sql: string, params: ReadonlyArray<unknown>) => {
    const known = sessions.get(connection)
    if (known === undefined)
      return Effect.flatMap(inspect(connection), (session) => {
        sessions.set(connection, { ...(newest = session), sinceMillis: performance.now() })
        return send(connection, session, sql, params)
      })
    if (known.sinceMillis >= silentMillis) return send(connection, known, sql, params)
    return Effect.fail(new CallFailed({ kind: "unreachable", message: "it has stopped to answer", mayHaveRun: false }))
  }
  const attempt: Attempt = (sql, params) =>
    inEitherWay(pools, (pool) =>
      pool.use((connection) =>
        sendOn(connection, sql, params).pipe(
          Effect.timeoutOrElse({ duration: replyMillis, orElse: () => timedOut }),
          // It may be within a failed transaction, or lead to a server that is no longer the primary.
          Effect.tapError(() => pool.invalidate(connection))
        )
      )
    ).pipe(Effect.mapError((error) => (error._tag === "SqlError" ? callFailed(error, false) : error)))
  const server: Server = {
    query: <Row>(sql: string, params: ReadonlyArray<unknown> = [], isOpening = newest === undefined) =>
      Effect.suspend(() => {
        const maxMillis = Math.min(options.patienceMillis, newest === undefined ? maxOpenMillis : Infinity)
        const patienceMillis = (failure: CallFailed) => Math.min(maxMillis, transientMillis(failure, isOpening))
        return withRealClock(retried<Row>(attempt(sql, params), patienceMillis))
      }),
    connect: (configs) => inEitherWay(configs.map(configOf), driver.connection.make),
    session: () => newest
  }
  return server
})

const retried = <Row>(
  attempt: ReturnType<Attempt>,
  patienceMillis: (failure: CallFailed) => number
): Effect.Effect<Response<Row>, CallFailed> => {
  // Counts from the first failure, so that a process that was paused tries once more.
  let sinceMillis: number | undefined
  const next = (backoffMillis: number, isResent: boolean): Effect.Effect<Response<Row>, CallFailed> =>
    Effect.matchEffect(attempt, {
      // The statement determines its columns.
      onSuccess: ({ rows }) => Effect.succeed({ rows: rows as ReadonlyArray<Row>, isResent }),
      onFailure: (failure) => {
        const { cause, kind, message } = failure
        const mayHaveRun = isResent || failure.mayHaveRun
        sinceMillis ??= performance.now()
        if (performance.now() - sinceMillis >= patienceMillis(failure))
          return Effect.fail(new CallFailed({ kind, message, cause, mayHaveRun }))
        return Effect.delay(next(Math.min(backoffMillis * 2, maxRetryMillis), mayHaveRun), backoffMillis)
      }
    })
  return next(minRetryMillis, false)
}
