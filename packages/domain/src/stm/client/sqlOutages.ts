/**
 * Says whether an error of the user's SQL client is an outage. Such an error is not the fault of the statement, which
 * may succeed later. Weft imports none of these clients, so it knows their errors by their fields. Pure.
 */

type Fields = Readonly<Record<string, any>>

/** The maximum number of causes that are followed. The limit is needed because a cause may refer to itself. */
const maxCauses = 16

/** Returns an error and its causes, outermost first. Prisma has the cause in `meta`. */
export const causesOf = (error: unknown): ReadonlyArray<Fields> => {
  const causes: Array<Fields> = []
  for (let next: any = error; typeof next === "object" && next !== null && causes.length < maxCauses;) {
    causes.push(next)
    next = next.meta?.driverAdapterError ?? next.cause ?? next.errors?.[0]
  }
  return causes
}

const matches = (patterns: ReadonlyArray<RegExp>, text: unknown): boolean =>
  typeof text === "string" && patterns.some((pattern) => pattern.test(text))

/** The SQLSTATE codes of PostgreSQL that count as outages. */
const outageStates = [
  /^08...$/, // the connection has failed, or PgBouncer has an error
  /^25006$/, // the server is read-only
  /^25P0[34]$/, // the transaction has timed out
  /^26000$/, // a pooler has lost a prepared statement
  /^(28...|3D000)$/, // the login is refused, or the database is missing
  /^(4000[13]|40P01|55P03)$/, // another transaction was in the way
  /^5[378]...$/ // the server lacks resources, cancels, shuts down, starts, or has an I/O error
]

/** The codes of Node's sockets and TLS, and those of Postgres.js. An HTTP client has the same or similar ones. */
const connectionCodes = [
  /^E(CONN[A-Z]+|PIPE|TIMEDOUT|(HOST|NET)(UNREACH|DOWN)|NOTFOUND|AI_AGAIN)$/,
  /CERT|^ERR_(SSL|TLS)_|^UNABLE_TO_VERIFY_/,
  /^(CONNECTION_(CLOSED|DESTROYED|ENDED)|(CONNECT|QUEUE)_TIMEOUT|CANCEL_UNANSWERED)$/
]

/**
 * The `kind`s into which Prisma's adapter turns the errors of a socket. Prisma's own error code is no help, because
 * each raw query fails with P2010.
 */
const prismaKinds = ["ConnectionClosed", "DatabaseNotReachable", "SocketTimeout", "TlsConnectionError"]

/** The errors that have no code of their own. */
const connectionMessages = [
  // pg
  /^Connection terminated( unexpectedly| due to connection timeout)?$/,
  /^Client (has encountered a connection error|was closed) and is not queryable$/,
  /^(timeout exceeded when trying to connect|Query read timeout|Cannot use a pool after calling end on the pool)$/,
  // Kysely
  /^driver has already been destroyed$/,
  // Prisma
  /Transaction API error: (Unable to start a transaction in the given time|A .+ cannot be executed on an expired)/
]

/** Whether an error has the fields that Drizzle, Postgres.js or Prisma add. */
const hasClientFields = (error: Fields): boolean =>
  ("query" in error && ("params" in error || "parameters" in error)) || "clientVersion" in error

/**
 * Whether the bare error of a socket comes from a connection to PostgreSQL. `pg` and Postgres.js may pass on such an
 * error as it is. Then only its stack or its address distinguishes it from the error of an HTTP client.
 */
const isFromSqlSocket = ({ address, port, stack }: Fields): boolean =>
  matches([/node_modules[\\/](pg|pg-pool|postgres)[\\/]/], stack) ||
  matches([/\.s\.PGSQL\.\d+$/], address) ||
  [5432, 6432].includes(port)

/**
 * Whether the cause at `index` comes from a SQL client. Effect's `SqlError` wraps a reason, which wraps that cause, so
 * a `SqlError` would be at `index - 2`.
 */
const isFromSqlClient = (causes: ReadonlyArray<Fields>, index: number): boolean =>
  causes[index - 2]?.["_tag"] === "SqlError" ||
  hasClientFields(causes[index - 1] ?? {}) ||
  hasClientFields(causes[index]!) ||
  isFromSqlSocket(causes[index]!)

/** Whether an error, or one of its causes, is an outage of a SQL database or of the connection to it. */
export const isSqlOutage = (error: unknown): boolean =>
  causesOf(error).some(
    ({ _tag, cause, code, message, name, originalCode, reason, severity, syscall }, index, causes) => {
      if (_tag === "SqlError") return reason?.isRetryable === true || reason?._tag === "AuthenticationError"
      if (name === "DriverAdapterError" && prismaKinds.includes(cause?.kind)) return true
      if (matches(connectionMessages, message) || matches(outageStates, originalCode)) return true
      // After a fatal error, the server ends the session.
      if (severity === "FATAL" && matches([/^\d[\dA-Z]{4}$/, /^XX000$/], code)) return true
      if (!isFromSqlClient(causes, index)) return severity === "ERROR" && matches(outageStates, code)
      return syscall === "connect" || matches([...outageStates, ...connectionCodes], code)
    }
  )

/**
 * Whether an outage is one that may never end by itself: the login is wrong, or a statement or its wait for a lock
 * exceeds a time limit.
 */
export const isSqlRefusal = (error: unknown): boolean =>
  causesOf(error).some(
    ({ code, message, originalCode, reason }) =>
      reason?._tag === "AuthenticationError" ||
      matches([/^(28...|3D000|57014|55P03|25P04)$/], originalCode ?? code) ||
      // PgBouncer, and a time limit of pg itself
      matches([/authentication failed|^no such (user|database)/, /^Query read timeout$/], message)
  )
