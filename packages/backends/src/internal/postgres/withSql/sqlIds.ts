/**
 * Gives an id to a transaction of `PostgresTx` that has only SQL, and finds its outcome if the response to its `COMMIT`
 * is lost. Such a transaction writes nothing to the store, so the store can't tell whether it has committed. PostgreSQL
 * can, by the id of the transaction.
 *
 * A server gives out the ids of lost transactions again after a crash, a restore or a failover. So the client in the
 * `CommitId` names the incarnation of the server: the period since its last start or recovery. The sequence is the
 * transaction id.
 */
import type { CommitId, Outcome } from "@weft/domain/core/commits/Commit"
import { unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as Effect from "effect/Effect"
import type { Server } from "../connections/Server.ts"
import { toStoreError } from "../postgresError.ts"
import type { PostgresStore } from "../PostgresStore.ts"
import { databaseIdSql } from "./commitWithSql.ts"

const clientPrefix = "PostgreSQL since "

/**
 * Names the incarnation of the server. After the crash of one of its processes, the server recovers without a new start
 * time. But it then resets its statistics, so the name has that time, too.
 */
const incarnationSql = `concat('${clientPrefix}', extract(epoch from pg_postmaster_start_time()), '/',
  extract(epoch from pg_stat_get_bgwriter_stat_reset_time()))`

export const sqlIdSql = `select ${databaseIdSql} as database, ${incarnationSql} as client,
  pg_current_xact_id_if_assigned()::text as sequence`

/** The result of `sqlIdSql`. A transaction that has written nothing has no sequence. */
export interface SqlIdRow {
  readonly database: string
  readonly client: string
  readonly sequence: string | null
}

export const isSqlId = ({ client }: CommitId): boolean => client.startsWith(clientPrefix)

/**
 * Looks up the status of a transaction. It may be visible although no synchronous standby has it, so a dummy update
 * makes the response wait for a standby. `pg_xact_status` fails for an id that the server has not given out.
 */
const statusSql = (schema: string): string => `
with written as (update ${schema}.stores set log_start = log_start where name = $3)
select ${incarnationSql} = $1 as is_same_run,
  case when $2::text::xid8 >= pg_current_xact_id() then 'aborted' else pg_xact_status($2::text::xid8) end as status`

/**
 * Ends the session in which the transaction is still open. This works only for a role that may see that session's
 * state.
 */
const endSessionSql = `select pg_terminate_backend(pid)::text from pg_stat_activity
where backend_xid = xid($2::text::xid8) and state = 'idle in transaction' and ${incarnationSql} = $1`

interface Status {
  readonly is_same_run: boolean
  readonly status: "committed" | "aborted" | "in progress" | null
}

/** Returns the outcome of such a transaction. If its `COMMIT` has not arrived, ends its session, so that it never will. */
export const sqlOutcome = Effect.fnUntraced(function* (
  { label, server, store }: { readonly label: string; readonly server: Server; readonly store: PostgresStore },
  { client, sequence }: CommitId
): Effect.fn.Return<Outcome, StoreError> {
  // Checks first that the URL still leads to this store. Another server would report another transaction's outcome.
  yield* store.open()
  const params = [client, String(sequence)]
  const { rows } = yield* Effect.mapError(
    server.query<Status>(statusSql(store.schema), [...params, store.namespace]),
    (failure) => toStoreError(label, failure)
  )
  const { is_same_run: isSameRun, status } = rows[0]!
  if (status === "aborted") return { _tag: "Rejected" }
  if (status === "committed" && isSameRun) return { _tag: "Committed", version: Math.max(store.cache.version(), 0) }
  if (status !== "in progress") return { _tag: "Forgotten" }
  yield* Effect.ignore(server.query(endSessionSql, params))
  return yield* unavailable(
    `The transaction ${sequence} is still open on the server of ${label}, so it has no outcome yet. ` +
      "Ask again, or end the session that has this backend_xid in pg_stat_activity."
  )
})
