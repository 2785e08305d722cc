/**
 * Says what an error of PostgreSQL or its driver means for a call, and for the person who reads it.
 *
 * The driver's `isRetryable` is no help: it is true for a lost response to a commit, and false for a server that restarts.
 */
import * as Data from "effect/Data"
import type { SqlError } from "effect/sql/SqlError"
import { corrupt, denied, hasCode, limitExceeded, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { isOnClient } from "../shared/givenClient.ts"
import { sqlStates } from "./sql/openSql.ts"

/**
 * - `unreachable`: the call had no connection, so nothing was sent
 * - `lost`: sent, without a response
 * - `busy`: refused for the moment
 * - `missing`, `restoring`, `incomplete`: respectively, tables are missing, their primary keys are missing, or some
 *   tables were emptied
 */
type Kind = keyof typeof unavailableMessages | keyof typeof deniedMessages | "tooLarge" | "corrupt"

/** One attempt of a call has failed. */
export class CallFailed extends Data.TaggedError("CallFailed")<{
  readonly kind: Kind
  /** What the server or the driver has said. */
  readonly message: string
  readonly cause?: unknown
  /** Whether this attempt or an earlier one may have been committed. */
  readonly mayHaveRun: boolean
}> {}

/** A script that empties the tables one by one leaves them incomplete for about this long, in milliseconds. */
const incompleteRetryMillis = 2000

/**
 * A switchover makes the old primary read-only for a moment, and a full disk for hours. Reads of a process may wait behind
 * its writes, so writes fail after this time, in milliseconds.
 */
const readOnlyRetryMillis = 5000

/**
 * Returns for how long a call is retried after this failure, in milliseconds. A failover, a restore or a reset takes
 * the database away for a while, and a running process waits for that to end. A process that is still opening its store
 * fails immediately instead, because its address may be wrong.
 */
export const transientMillis = ({ kind }: CallFailed, isOpening: boolean): number => {
  if (["unreachable", "lost", "busy"].includes(kind)) return Infinity
  if (["standby", "subscriber", "noDatabase", "missing", "restoring"].includes(kind)) return isOpening ? 0 : Infinity
  if (kind === "readOnly") return isOpening ? 0 : readOnlyRetryMillis
  return kind === "incomplete" ? incompleteRetryMillis : 0
}

const missingStates = /^(3F000|42883|42P01|42704)/

/** Whether a call has failed because the schema, or a part of it, is gone. */
export const isMissing = (error: StoreError): boolean => hasCode(error, "StoreMissing")

const kindsByState: ReadonlyArray<readonly [RegExp, Kind]> = [
  [/^(28|42501)/, "denied"],
  [/^3D000/, "noDatabase"],
  [/^25006/, "readOnly"],
  [/^53100/, "full"],
  [missingStates, "missing"],
  [/^54000/, "tooLarge"],
  [/^XX00[12]/, "corrupt"],
  [new RegExp(`^${sqlStates.subscriber}`), "subscriber"],
  [new RegExp(`^${sqlStates.incomplete}`), "incomplete"],
  [new RegExp(`^${sqlStates.restoring}`), "restoring"],
  // A deadlock, too many connections, a wait for a lock, a cancelled statement, or a prepared one that is gone.
  [/^(40|53300|55P03|57014|26000)/, "busy"],
  [new RegExp(`^${sqlStates.noReceipt}`), "busy"]
]

/**
 * The SQLSTATEs that don't prove that nothing was written. A call commits its batch in a first transaction, and writes
 * the receipt in a second one (`syncSql.ts`). The procedure reports errors after the first commit as `noReceipt`. But a
 * cancellation (57014) or a lack of memory (53200) can come at any moment.
 */
const statesAfterCommit = [sqlStates.noReceipt, "57014", "53200"]

/**
 * Two more SQLSTATEs can come after the batch is committed. The last commit of a call may send a notification, and then
 * time out waiting for a lock (55P03), or find the queue of notifications full (54000). The procedure has returned by
 * then, so such an error is recognized by its missing `where`.
 */
const statesOfLastCommit = ["55P03", "54000"]

/**
 * What a pooler or Node's TLS says if a user or a certificate is not accepted. These errors have no SQLSTATE of their
 * own.
 */
const authFailurePattern =
  /authentication failed|no such (user|database)|certificate|does not support (SSL|TLS)|refused (SSL|TLS)/i

/**
 * Error messages that mean that the connection uses TLS but must not, or the reverse. They come from a server without
 * TLS, `pg_hba.conf`, PgBouncer, Neon and Node.
 */
const tlsMismatchPattern = /does not support TLS|(SSL|no) encryption|SSL required|insecure|certificate/i

/** Whether a server may accept a connection with TLS that it has refused without, or the other way round. PostgreSQL has no code for that. */
export const wantsOtherTls = ({ reason }: SqlError): boolean => tlsMismatchPattern.test(Object(reason.cause).message)

/** The driver and PgBouncer report a setting that they reject as a failure to connect. */
const invalidSettingPattern =
  /^(Unrecognized sslmode|Invalid (port|connect_timeout|percent-encoding|connection URL)|No username|unsupported startup)/

/** The server refuses a session's setting: its value, its name, its syntax, or to change it. */
const invalidSettingStates = ["22023", "42704", "42601", "55P02"]

/** Classifies an error of the driver. `isSent`: whether the statement had a connection. */
export const callFailed = (error: SqlError, isSent: boolean): CallFailed => {
  const { _tag, cause } = error.reason
  const fields: { code?: unknown; severity?: unknown; severityUnlocalized?: unknown; where?: unknown } = Object(cause)
  const message = cause instanceof Error && cause.message !== "" ? cause.message : String(fields.code ?? error.message)
  const state = String(fields.code)
  const known = kindsByState.find(([pattern]) => pattern.test(state))?.[1]
  const isOfLastCommit = fields.where === undefined && statesOfLastCommit.includes(state)
  const mayFollowCommit = isSent && (isOfLastCommit || statesAfterCommit.includes(state))
  const failed = (kind: Kind) =>
    new CallFailed({ kind, message, cause, mayHaveRun: kind === "lost" || mayFollowCommit })
  if (!isSent) {
    // The driver and PgBouncer have no code for an invalid setting.
    if (invalidSettingStates.includes(state) || invalidSettingPattern.test(message)) return failed("invalidSetting")
    // PostgreSQL has no code that tells a forbidden setting from a forbidden database.
    if (state === "42501") return failed(message.includes("parameter") ? "invalidSetting" : "noConnect")
    if (state === "ERR_TLS_CERT_ALTNAME_INVALID") return failed("otherName")
    // The driver has no code for a refusal of TLS.
    if (message.includes("does not support TLS")) return failed("noTls")
    // Node has no code that all its refusals of a certificate share. The server's complaint about the client's
    // certificate has a severity, or is an alert of TLS.
    if (fields.severity === undefined && /^(?!.*alert).*certificate/is.test(message)) return failed("untrusted")
    const isRefused = _tag === "AuthenticationError" || authFailurePattern.test(message)
    return failed(isRefused ? "denied" : (known ?? "unreachable"))
  }
  // Only the severity ERROR, from the server itself, proves that nothing was written. A FATAL error can come after the
  // commit, and so can a connection error (class 08) that a pooler reports.
  const isRolledBack = (fields.severityUnlocalized ?? fields.severity) === "ERROR" && !state.startsWith("08")
  if (!isRolledBack) return failed("lost")
  // PostgreSQL has no code of its own for a value beyond 1 GB.
  return failed(known ?? (/invalid memory alloc|string buffer/.test(message) ? "tooLarge" : "other"))
}

/** The maximum size of an array or row in PostgreSQL, in bytes. */
export const maxRowBytes = 2 ** 30

export const migrationAdvice =
  "As a role that owns the schema or can create it, run the SQL that `weft postgres-sql --role ROLE --schema SCHEMA` prints."

/** `subject` names the store or its server. */
export const toStoreError = (subject: string, { cause, kind, message: said }: CallFailed): StoreError => {
  const onClient = isOnClient(subject)
  const text = (what: string, advice: string) =>
    `${what} ${subject}: ${said}. Nothing was written. ${onClient ? (clientAdvice[kind] ?? advice.replace("the URL", "the client's address")) : advice}`
  switch (kind) {
    case "denied":
    case "noConnect":
    case "invalidSetting":
    case "untrusted":
    case "otherName":
    case "noTls":
    case "noDatabase":
    case "standby":
    case "subscriber": {
      const [what, advice] = deniedMessages[kind]
      return denied(text(what, kind === "denied" && said.includes("permission denied") ? migrationAdvice : advice))
    }
    case "corrupt":
      return corrupt(text("PostgreSQL has corrupted data for", "Keep a copy of the database, and restore a backup."))
    case "tooLarge": {
      const message = text("A call is too large for", "Read or change less data at once.")
      const limit = { limit: "maxRowBytes", max: maxRowBytes, actual: maxRowBytes + 1 }
      return limitExceeded(message, limit)
    }
    default: {
      const [what, advice] = unavailableMessages[kind]
      const isGone = missingStates.test(Object(cause).code)
      return unavailable(text(what, advice), isGone ? { cause, code: "StoreMissing" } : { cause })
    }
  }
}

const unverified = "which encrypts, but lets a man in the middle read the password and the data."

const overrides = "The store's option tls, if you set it, replaces the client's ssl."

/** The driver reads the URL of a client itself, and knows fewer parameters than Weft. */
const clientAdvice: { readonly [K in Kind]?: string } = {
  invalidSetting:
    "Correct it in the client's settings, or in its PG variable. If it is sslmode, remove sslmode from its URL, and give it the option ssl.",
  untrusted: `Give the client ssl: { ca }, with the text of the CA that your provider publishes. Or ssl: { rejectUnauthorized: false }, ${unverified} ${overrides}`,
  otherName: `Use a host that it lists, or add servername to the client's ssl, with such a name. ${overrides}`,
  noTls: `Turn on TLS on the server. Or give the client ssl: false, which sends the data in clear. ${overrides}`
}

/** The kinds that become `Denied`, each with the beginning of its message and the advice. */
const deniedMessages = {
  denied: ["PostgreSQL denies access to", "Check the URL, password and certificates."],
  noConnect: ["PostgreSQL denies access to", "Grant the role CONNECT on the database."],
  invalidSetting: ["A setting is invalid for", "Correct it in the URL, or in its PG variable."],
  otherName: [
    "The certificate is for another host than that of",
    "Use a host that it lists. Or set sslmode=verify-ca in the URL, with your provider's CA in sslrootcert=FILE."
  ],
  untrusted: [
    "The certificate can't be verified for",
    `Add sslrootcert=FILE to the URL, with the CA that your provider publishes. The option tls.ca, if you set it, wins over that. Or replace the URL's TLS parameters by sslmode=no-verify, ${unverified}`
  ],
  noTls: [
    "There is no encrypted connection to",
    "Turn on TLS on the server. Or set sslmode=disable in the URL, which sends the data in clear."
  ],
  noDatabase: ["PostgreSQL has no database for", "Check the URL."],
  standby: ["PostgreSQL does not accept writes for", "Point the URL at the primary."],
  subscriber: [
    "Another database is still the source of",
    "Point the URL at the publisher. To switch to this database, run DROP SUBSCRIPTION first."
  ]
} as const

/** The same for the kinds that become `Unavailable`. */
const unavailableMessages = {
  unreachable: ["There is no connection to", "Check the URL, and that the server is running."],
  lost: ["No response came from", "Check the server and the network."],
  busy: [
    "PostgreSQL is too busy for",
    "Look for waiting sessions in pg_stat_activity. If connections have run out, allow more, or lower maxConnections."
  ],
  readOnly: [
    "PostgreSQL is read-only for",
    "Check default_transaction_read_only. Hosted databases turn it on when their disk is nearly full."
  ],
  full: ["The PostgreSQL disk is full for", "Free some space. The store then recovers automatically."],
  missing: ["Tables or functions are missing for", "If the schema was dropped, restore it, or restart this process."],
  restoring: ["A restore has not finished for", "Wait for it to finish. If it failed, run it again."],
  incomplete: [
    "The tables don't belong together in",
    "Restore the whole schema. To start with an empty store, empty all its tables, or call its function drop_store."
  ],
  other: ["PostgreSQL failed a call to", "Check the server log."]
} as const
