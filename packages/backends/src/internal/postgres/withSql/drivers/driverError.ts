/** Finds the error of the server in the wrappers of a SQL client, and classifies it as `@effect/sql-pg` would. Pure. */
import { causesOf, isSqlOutage } from "@weft/domain/internal"
import * as Sql from "effect/sql/SqlError"

interface ServerError {
  readonly code: string
  readonly message: string
  readonly detail: string | undefined
  readonly constraint: string | undefined
}

/**
 * Finds the server's error among the causes. It looks for a severity, because Prisma's own codes and Node's `EPIPE`
 * look like a SQLSTATE, too.
 */
const serverErrorOf = (error: unknown): ServerError | undefined => {
  const found = causesOf(error).findLast((each) => (each["severity"] ?? each["originalCode"]) !== undefined)
  if (found === undefined) return undefined
  const { code, constraint, constraint_name, detail, message, originalCode, originalMessage, severity } = found
  const name: unknown = constraint_name ?? constraint?.index ?? constraint
  const fields = { code: String(originalCode ?? code), detail, constraint: typeof name === "string" ? name : undefined }
  return Object.assign(new Error(originalMessage ?? message), fields, { severity })
}

const reasonsByState = [
  [/^(08|57P)/, Sql.ConnectionError],
  [/^28/, Sql.AuthenticationError],
  [/^42501/, Sql.AuthorizationError],
  [/^42/, Sql.SqlSyntaxError],
  [/^23/, Sql.ConstraintError],
  [/^40P01/, Sql.DeadlockError],
  [/^40001/, Sql.SerializationError],
  [/^55P03/, Sql.LockTimeoutError],
  [/^57014/, Sql.StatementTimeoutError]
] as const

const classify = (
  error: unknown,
  cause: unknown,
  otherwise: typeof Sql.ConnectionError | typeof Sql.UnknownError
): Sql.SqlError => {
  const server = serverErrorOf(error)
  const message = String(server?.message ?? causesOf(error).at(-1)?.["message"] ?? error)
  const fields = { message, cause, operation: "execute" }
  if (server === undefined) return new Sql.SqlError({ reason: new otherwise(fields) })
  if (server.code === "23505")
    return new Sql.SqlError({
      reason: new Sql.UniqueViolation({ ...fields, constraint: server.constraint ?? "unknown" })
    })
  const Reason = reasonsByState.find(([state]) => state.test(server.code))?.[1] ?? Sql.UnknownError
  return new Sql.SqlError({ reason: new Reason(fields) })
}

/** The error for a query of the body. Its cause is what the query has thrown. */
export const queryError = (error: unknown): Sql.SqlError => {
  const unknown = classify(error, error, Sql.UnknownError)
  return isSqlOutage(unknown) ? classify(error, error, Sql.ConnectionError) : unknown
}

/**
 * The error for one of Weft's own statements. Its cause is the innermost one, because a wrapper may quote the statement
 * with the user's values. Without an error of the server, nobody knows whether the statement has run.
 */
export const ownError = (error: unknown): Sql.SqlError =>
  classify(error, serverErrorOf(error) ?? causesOf(error).at(-1) ?? error, Sql.ConnectionError)
