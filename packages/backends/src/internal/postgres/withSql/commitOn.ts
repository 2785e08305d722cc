/**
 * Implements `StoreInDatabase`, for `PostgresTx`. It sends the commit request of a transaction together with its
 * `COMMIT`, on the user's connection, in one round trip. If the store does not accept the request, the SQL function
 * raises an error, which rolls back the user's SQL. `replyFromError` turns that error back into a reply.
 */
import type { CommitRequest, Reply } from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import { epochOf } from "@weft/domain/core/commits/Version"
import { denied, invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as Effect from "effect/Effect"
import type { SqlError } from "effect/sql/SqlError"
import { decodeReplies } from "../commitCodec.ts"
import type { Server } from "../connections/Server.ts"
import { migrationAdvice, toStoreError } from "../postgresError.ts"
import type { PostgresStore } from "../PostgresStore.ts"
import { sqlStates } from "../sql/openSql.ts"
import { refuseWrite } from "./bareTransaction.ts"
import { databaseIdSql, type NotAccepted, withSqlStates } from "./commitWithSql.ts"
import { makeFence } from "./fenceSql.ts"
import type { InTime } from "./inTime.ts"
import { sqlIdSql } from "./sqlIds.ts"
import type { StoreInDatabase } from "./StoreInDatabase.ts"

interface Options {
  readonly store: PostgresStore
  readonly server: Server
  readonly limits: Limits.Limits
  /** How messages name the store. */
  readonly label: string
  readonly inTime: InTime
}

/** For each pool of connections, the last known id of its database and server (`databaseIdSql`). */
const databaseIds = new WeakMap<Server, string>()

export const makeStoreInDatabase = (options: Options): StoreInDatabase => {
  const { inTime, limits, server, store } = options
  const commitOn: StoreInDatabase["commitOn"] = Effect.fnUntraced(function* (send, request) {
    const refused = Limits.check(limits, request, 0)
    if (refused !== undefined) return refused
    const databaseId = databaseIds.get(server) ?? (yield* askDatabaseId(options))
    const { accept, params } = store.encodeWithSql(request)
    const call = store.statement("commit_with_sql", [...params, databaseId])
    return yield* Effect.matchEffect(inTime("COMMIT", send(call)), {
      onSuccess: (row) => Effect.sync(() => accept(row)[0]!),
      onFailure: (error) => replyFromError(options, error, request, databaseId)
    })
  })
  // A transaction with only SQL writes nothing to the store. If the response to its `COMMIT` is lost, the store asks
  // PostgreSQL for the outcome, by PostgreSQL's own id of that transaction (`sqlIds.ts`). This fetches that id.
  const sqlIdOn: StoreInDatabase["sqlIdOn"] = Effect.fnUntraced(function* (ask) {
    const { client, database, sequence } = yield* inTime("COMMIT", ask(sqlIdSql))
    // The store will ask on its own connections, so the user's connection must lead to the same database and server. On
    // another server, the same id would mean another transaction.
    if (database !== databaseIds.get(server) && database !== (yield* askDatabaseId(options)))
      return yield* otherDatabase(options.label)
    // `minEpoch` tells which location to ask for the outcome after a move. It is the epoch of this location, and not
    // that of the engine. A commit with only SQL succeeds even if the store has moved away, so the engine may already
    // be in the epoch of the new location.
    const minEpoch = epochOf(store.cache.version())
    return sequence === null ? undefined : { client, sequence: Number(sequence), minEpoch }
  })
  return {
    ...makeFence(options),
    refuseWrite,
    inTime,
    commitOn: (...args) => store.whileOpen(commitOn(...args)),
    sqlIdOn: (...args) => store.whileOpen(sqlIdOn(...args))
  }
}

const askDatabaseId = ({ label, server }: Options): Effect.Effect<string, StoreError> =>
  Effect.mapBoth(server.query<{ id: string }>(`select ${databaseIdSql} as id`), {
    onFailure: (failure) => toStoreError(label, failure),
    onSuccess: ({ rows }) => {
      databaseIds.set(server, rows[0]!.id)
      return rows[0]!.id
    }
  })

/** Returns the reply that an error stands for. Errors of the user's own checks, and lost connections, are rethrown. */
const replyFromError = Effect.fnUntraced(function* (
  options: Options,
  error: SqlError,
  request: CommitRequest,
  databaseId: string
): Effect.fn.Return<Reply, SqlError | StoreError> {
  const { label, limits, store } = options
  const { code, detail, message }: { code?: string; detail?: string; message?: string } = Object(error.reason.cause)
  // Makes up the reply `TooOld`, which makes the engine run the transaction again. The empty read gets the current
  // version for that reply. It also opens the store again if that is needed, as after a restore.
  const tooOld = Effect.map(
    store.read({ keys: [], ranges: [] }, { since: -1, channels: [] }),
    ({ version }): Reply => ({
      _tag: "TooOld",
      version,
      versionWatermark: 0
    })
  )
  if (code === withSqlStates.notAccepted) {
    const { keys, ...rest }: NotAccepted = JSON.parse(detail!)
    const taken = { taken_requests: null, taken_writes: null, taken_values: null }
    const row = { ...rest, ...taken, sums: null, taken_keys: keys.map((hex) => Buffer.from(hex, "hex")) }
    const reply = decodeReplies(row, [request], [undefined], limits)[0]!
    // `Committed` can only mean that an earlier request had the same id, because this SQL transaction was rolled back.
    // So the transaction must run again, with a new id.
    if (reply._tag === "TooOld" || reply._tag === "Committed") return yield* tooOld
    // The reply may depend on commits that are not durable yet. The next attempt would not see them, and they could
    // still be lost. So this waits until they are durable.
    return (yield* store.awaitDurable(row.store_version)) ? reply : yield* tooOld
  }
  if (code === sqlStates.wrongIsolation) return yield* wrongIsolation()
  // These states mean that the store must be opened first, or can't be opened right now. The read in `tooOld` waits
  // until it is open, or fails with the reason.
  if (Object.values<unknown>(sqlStates).includes(code)) return yield* tooOld
  // The id of the database changes when the server restarts. If it has changed, the remembered id was just outdated.
  if (code === withSqlStates.otherDatabase && (yield* askDatabaseId(options)) !== databaseId) return yield* tooOld
  // The error names a missing schema only in its message. PostgreSQL has no code or field for that.
  const namesStore = message?.includes(store.schema.slice(1, -1)) === true
  if (code === withSqlStates.otherDatabase || (namesStore && (code === "3F000" || code === "42883")))
    return yield* otherDatabase(label)
  if (namesStore && code === "42501") return yield* clientDenied(label, message!)
  return yield* error
})

const clientDenied = (label: string, said: string) =>
  denied(
    `The role of the SQL client of PostgresTx may not commit to ${label}: ${said}. Nothing was written. ` +
      `If the body has run SET ROLE, end it with SET LOCAL ROLE NONE. Otherwise: ${migrationAdvice}`
  )

const wrongIsolation = () =>
  invalidInput(
    "PostgresTx needs the isolation level READ COMMITTED, because an older snapshot hides the newest commits of " +
      "the store. Nothing was written. Start the body with SET TRANSACTION ISOLATION LEVEL READ COMMITTED, and " +
      "protect the rows that you read with SELECT FOR UPDATE."
  )

const otherDatabase = (label: string) =>
  invalidInput(
    `The SQL client of PostgresTx is connected to another database or server than the store in ${label}. ` +
      "Nothing was written. Open the store with the client's URL."
  )
