/**
 * A small pool of connections to one database, which all its stores share. A call is one statement in a transaction of its
 * own, so it works through a pooler. It is sent again until the server responds, which the ids of commits make safe.
 *
 * The store never uses the pool of the user's own SQL client. The user's transactions could hold all connections of
 * that pool while they wait for a read of the store, which would then never get one.
 */
import type * as PgConnection from "@effect/sql-pg/PgConnection"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import type * as Option from "effect/Option"
import * as Pool from "effect/Pool"
import * as Semaphore from "effect/Semaphore"
import type { SqlError } from "effect/sql/SqlError"
import { CallFailed, callFailed, transientMillis } from "../postgresError.ts"
import { serverNameSql } from "../sql/openSql.ts"
import { type Connection, type Endpoint, Silence } from "./Endpoint.ts"
import { QuietCalls } from "./QuietCalls.ts"

export interface Options {
  readonly endpoint: Endpoint
  readonly maxConnections: number
  readonly outageTimeoutMillis: number
  /** Replaces `outageTimeoutMillis` until the server has been reached once. */
  readonly openTimeoutMillis?: number
}

/** What a connection has found out about its server. */
export interface Session {
  readonly serverName: string
  /** Whether no pooler is in between. A pooler may lose prepared statements and notifications. */
  readonly isDirect: boolean
  readonly isReadCommitted: boolean
  /** Whether a commit is on a disk when the server acknowledges it. */
  readonly isDurable: boolean
}

export interface Response<Row> {
  readonly rows: ReadonlyArray<Row>
  /** Whether an earlier attempt may have been committed. */
  readonly isResent: boolean
}

/**
 * Sends a statement right behind a call, on the same connection, without waiting for the response to that call. The
 * statement is not retried, and it may even overtake the call. So use it only to speed up something that also happens
 * without it, as `Announcer.ts` does.
 */
export type Behind = (
  query: (sql: string, params: ReadonlyArray<unknown>) => Effect.Effect<PgConnection.Result, SqlError>
) => Effect.Effect<void>

export interface Server {
  /**
   * Runs a statement, and retries it for `outageTimeout`. Nothing checks that its rows have the type `Row`.
   *
   * With `isOpening`, the caller has had no response from this server yet. The call then fails immediately during a
   * restore or a failover, instead of waiting for its end. `behind` is ignored if the connection goes through a pooler.
   */
  readonly query: <Row>(
    sql: string,
    params?: ReadonlyArray<unknown>,
    isOpening?: boolean,
    behind?: Behind
  ) => Effect.Effect<Response<Row>, CallFailed>
  /**
   * Like `query`, for a statement that may wait for a long time, such as a wait for a turn. No other call queues behind
   * it. These statements may use only half of the pool, and this returns `None` if that half is in use.
   */
  readonly wait: <Row>(
    sql: string,
    params: ReadonlyArray<unknown>
  ) => Effect.Effect<Option.Option<Response<Row>>, CallFailed>
  /** The session of the newest connection. `undefined` before the first connection. */
  readonly session: () => Session | undefined
  /** Makes later calls use new connections. */
  readonly reconnect: () => void
}

/** How many calls of `wait` can run concurrently. */
export const maxWaitsOf = (options: { readonly maxConnections: number }): number =>
  Math.floor(options.maxConnections / 2)

/** Runs an effect on the real clock. Under a `TestClock`, backoffs and timeouts for a real server would never end. */
export const withRealClock = Effect.provideService(Clock.Clock, Clock.Clock.defaultValue())

/** Backoff between attempts, in milliseconds. */
const minRetryMillis = 20
const maxRetryMillis = 500

/** A transaction of `PostgresTx` keeps one connection of the pooler while it waits for a read, which needs another. */
const poolerHint = ". Open transactions may hold all connections of the pooler, so give the store its own pool"

/** A connection that no call has used for this long is closed, in milliseconds. */
const maxIdleMillis = 60_000

/** How often the pool looks for unused connections while it has several, in milliseconds. It closes all but one. */
const spareCheckMillis = 10_000

/** An interrupted call keeps its connection if its response comes within this time, in milliseconds. */
const drainMillis = 10

/**
 * Neon runs with `fsync` off, because a commit waits for the disks of its safekeepers instead. Its extension defines
 * `neon.timeline_id` for all roles (pgxn/neon/libpagestore.c), and each of its servers is started with a value.
 */
const isDurableSql = "(current_setting('fsync')::bool or current_setting('neon.timeline_id', true) <> '') is true"

const sessionSql = `select pg_backend_pid() as pid, current_setting('transaction_isolation') as isolation,
  pg_is_in_recovery() as is_standby, ${isDurableSql} as is_durable, ${serverNameSql} as server`

/**
 * Asks a new connection about its server. Fails on a standby, which may lack commits, and so must not even serve
 * reads. A primary that is set to read-only has all commits, and passes.
 */
const inspectSession = ({ driver, tag, watched }: Connection): Effect.Effect<Session, CallFailed> =>
  watched(driver.query(tag + sessionSql, [], false)).pipe(
    Effect.mapError((error) => callFailed(error, false)),
    Effect.flatMap(({ rows: [row = {}] }) =>
      row["is_standby"] === true
        ? Effect.fail(new CallFailed({ kind: "standby", message: "it is a standby", mayHaveRun: false }))
        : Effect.succeed({
            serverName: String(row["server"]),
            // A pooler gives its clients a process id of its own, which differs from that of the server's process.
            isDirect: row["pid"] === driver.processId,
            isReadCommitted: row["isolation"] === "read committed",
            isDurable: row["is_durable"] === true
          })
    )
  )

/**
 * Sends one statement at the isolation level READ COMMITTED, so that it sees what was committed while it waited for a
 * lock. If the database has another default, the statement gets a transaction of that level. A procedure can't commit
 * within `BEGIN`, so it sets the level itself. On PostgreSQL 18, it must also be the first statement of its pipeline.
 */
const send = ({ driver, tag, watched }: Connection, session: Session, sql: string, params: ReadonlyArray<unknown>) => {
  if (session.isReadCommitted || sql.startsWith("call "))
    return watched(driver.query(tag + sql, params, session.isDirect))
  const statements = [
    { sql: `${tag}begin isolation level read committed` },
    { sql: tag + sql, params },
    { sql: `${tag}commit` }
  ]
  return Effect.map(watched(driver.batch(statements)), (results) => results[1]!)
}

/**
 * Sends the statement of `behind` in a new fiber. That fiber starts only after the current one has sent its call. It
 * ends when the connection closes, at the latest.
 */
const forkBehind = ({ driver, tag }: Connection, behind: Behind) =>
  Effect.forkDetach(Effect.suspend(() => behind((sql, params) => driver.query(tag + sql, params))))

type Attempt = Effect.Effect<PgConnection.Result, CallFailed>

const makePool = Effect.fnUntraced(function* ({ endpoint, maxConnections }: Options) {
  const runFork = Effect.runForkWith(yield* Effect.context<never>())
  const open = new Set<Connection>()
  /** The connections on which a call has begun since the last run of `closeSpares`. */
  const used = new Set<Connection>()
  /** The pool closes the connection once no call uses it. */
  const retire = (connection: Connection): void => {
    used.delete(connection)
    if (open.delete(connection)) runFork(Pool.invalidate(pool, connection))
  }
  const hasSeveralOpen = Latch.makeUnsafe()
  const closeSpares = Effect.sync(() => {
    for (const connection of open) if (open.size > 1 && !used.has(connection)) retire(connection)
    used.clear()
    if (open.size <= 1) hasSeveralOpen.closeUnsafe()
  })
  const acquire = Effect.mapBoth(withRealClock(endpoint.connect({ onClose: retire })), {
    onFailure: (error) => callFailed(error, false),
    onSuccess: (connection) => {
      if (open.add(connection).size > 1) hasSeveralOpen.openUnsafe()
      return connection
    }
  })
  const pool: Pool.Pool<Connection, CallFailed> = yield* Pool.makeWithTTL({
    acquire,
    min: 0,
    max: maxConnections,
    timeToLive: maxIdleMillis
  })
  const retireAll = (except?: Connection): void => {
    for (const connection of open) if (connection !== except) retire(connection)
  }
  // The server still works on an interrupted call, perhaps forever, and the next call would wait behind it. So the
  // connection is closed unless it becomes idle soon. The driver's `pin` waits until it is idle.
  const drain = (connection: Connection) =>
    Effect.timeoutOrElse(Effect.interruptible(Effect.asVoid(Effect.scoped(connection.driver.pin))), {
      duration: drainMillis,
      orElse: () => Pool.invalidate(pool, connection)
    }).pipe(withRealClock)
  // When one connection is silent, all are retired. A NAT or a failover silences all of them together, and a call would
  // otherwise time out on one after the other.
  endpoint.onSilence.add(retireAll)
  yield* Effect.forkScoped(Effect.forever(hasSeveralOpen.whenOpen(Effect.delay(closeSpares, spareCheckMillis))))
  return {
    retireAll,
    invalidate: (connection: Connection) => Pool.invalidate(pool, connection),
    use: <A>(call: (connection: Connection) => Effect.Effect<A, CallFailed>) =>
      Pool.use(pool, (connection) => {
        used.add(connection)
        return Effect.onInterrupt(call(connection), () => drain(connection))
      })
  }
})

/** Refusals of a read-only server belong to one period if they are at most this far apart, in milliseconds. */
const readOnlyGapMillis = 30_000

/**
 * Measures for how long the server has been refusing writes. All commits count their time for retries from the start of
 * this period, and not from their own first failure.
 *
 * The reason is that a read waits for the pending commits that write its keys. If each new commit were retried for the
 * full time, some commit would always be pending on a read-only server, and the read would never run.
 */
class ReadOnlyPeriod {
  private firstMillis = 0
  private lastMillis = -Infinity

  /** Notes a refusal, and returns how long the period has lasted, in milliseconds. */
  extend(): number {
    const nowMillis = performance.now()
    if (nowMillis - this.lastMillis > readOnlyGapMillis) this.firstMillis = nowMillis
    this.lastMillis = nowMillis
    return nowMillis - this.firstMillis
  }
}

/** Makes the pool. It connects at the first call. */
export const make = Effect.fnUntraced(function* (options: Options) {
  const { openTimeoutMillis = options.outageTimeoutMillis } = options
  const pool = yield* withRealClock(makePool(options))
  const sessions = new WeakMap<Connection, Session>()
  let newest: Session | undefined
  const readOnly = new ReadOnlyPeriod()
  /** Makes one attempt on a connection. Before its first call, the connection is inspected. */
  const sendOn = (connection: Connection, sql: string, params: ReadonlyArray<unknown>, behind?: Behind): Attempt => {
    const known = sessions.get(connection)
    if (known !== undefined) {
      const call = send(connection, known, sql, params)
      const sent = behind !== undefined && known.isDirect ? Effect.andThen(forkBehind(connection, behind), call) : call
      const handled = Effect.catch(sent, (error) => onFailure(connection, callFailed(error, true)))
      // If the database's default is not READ COMMITTED, `send` wraps the call in `begin` and `commit`. Should an
      // interrupted call fail in between, the next call would find a failed transaction. So the connection is closed
      // after an interruption.
      return known.isReadCommitted ? handled : Effect.onInterrupt(handled, () => pool.invalidate(connection))
    }
    return Effect.matchEffect(inspectSession(connection), {
      onFailure: (failure) => onFailure(connection, failure),
      onSuccess: (session) => {
        sessions.set(connection, session)
        // The address leads to another server now, and the old one may still be running. Commits there would be lost,
        // and a connection that listens there would get no notifications. So all other connections are closed.
        if (newest !== undefined && newest.serverName !== session.serverName) {
          pool.retireAll(connection)
          options.endpoint.closeAll(connection)
        }
        newest = session
        return sendOn(connection, sql, params, behind)
      }
    })
  }
  const onFailure = (connection: Connection, failure: CallFailed): Effect.Effect<never, CallFailed> => {
    const { cause, kind, mayHaveRun, message } = failure
    // After a temporary refusal, the connection can be used again, unless the call was wrapped in `begin`.
    if (kind === "busy" && sessions.get(connection)?.isReadCommitted === true) return Effect.fail(failure)
    const hint = Silence.is(cause) && newest?.isDirect === false ? poolerHint : ""
    const explained = new CallFailed({ kind, message: message + hint, cause, mayHaveRun })
    // The connection is not used again. It may be within a failed transaction, or lead to a former primary.
    return Effect.andThen(pool.invalidate(connection), Effect.fail(explained))
  }
  const retrying = <Row>(attempt: () => Attempt, isOpening: boolean) =>
    Effect.suspend(() => {
      const maxMillis = newest === undefined ? openTimeoutMillis : options.outageTimeoutMillis
      const outageTimeoutMillis = (failure: CallFailed) => {
        const millis = Math.min(maxMillis, transientMillis(failure, isOpening))
        return failure.kind === "readOnly" && readOnly.extend() >= millis ? 0 : millis
      }
      return retryWithBackoff<Row>(attempt, outageTimeoutMillis, options.endpoint)
    })
  const quietCalls = new QuietCalls()
  const waits = Semaphore.makeUnsafe(maxWaitsOf(options))
  const server: Server = {
    query: (sql, params = [], isOpening = newest === undefined, behind) =>
      retrying(
        () => quietCalls.afterOthers(pool.use((connection) => sendOn(connection, sql, params, behind))),
        isOpening
      ),
    wait: (sql, params) =>
      waits.withPermitsIfAvailable(1)(retrying(() => pool.use((connection) => sendOn(connection, sql, params)), false)),
    session: () => newest,
    reconnect: pool.retireAll
  }
  return server
})

/**
 * Repeats an attempt with a backoff, until it has failed for longer than `outageTimeoutMillis` allows for its last
 * failure.
 */
const retryWithBackoff = <Row>(
  attempt: () => Attempt,
  outageTimeoutMillis: (failure: CallFailed) => number,
  { logs }: Endpoint
): Effect.Effect<Response<Row>, CallFailed> => {
  // The time counts from the first failure, and not from the start of the call. So a process that was paused during its
  // first attempt still tries again.
  let sinceMillis: number | undefined
  const next = (backoffMillis: number, isResent: boolean): Effect.Effect<Response<Row>, CallFailed> =>
    Effect.matchEffect(attempt(), {
      // The statement determines its columns.
      onSuccess: ({ rows }) => Effect.succeed({ rows: rows as ReadonlyArray<Row>, isResent }),
      onFailure: (failure) => {
        const { cause, kind, message } = failure
        const mayHaveRun = isResent || failure.mayHaveRun
        sinceMillis ??= performance.now()
        if (performance.now() - sinceMillis >= outageTimeoutMillis(failure))
          return Effect.fail(new CallFailed({ kind, message, cause, mayHaveRun }))
        // Each store has a log of outages, which tests the server when it is notified of a failure. A process may have
        // a thousand stores on this server, so only the first log is notified.
        const [log] = logs
        log?.attemptFailed(`The last attempt on PostgreSQL failed: ${message}`)
        const backoff = withRealClock(Effect.sleep(backoffMillis))
        return Effect.flatMap(backoff, () => next(Math.min(backoffMillis * 2, maxRetryMillis), mayHaveRun))
      }
    })
  return next(minRetryMillis, false)
}
