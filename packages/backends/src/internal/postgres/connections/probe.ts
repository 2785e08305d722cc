/**
 * Asks PostgreSQL over a second connection, the *probe*, whether it still works on a call that has had no response
 * (`Watchdog.ts`). Behind a pooler, a connection has no session of its own. So each statement begins with a comment,
 * the *tag* of its connection, which `pg_stat_activity` shows.
 */
import type * as PgConnection from "@effect/sql-pg/PgConnection"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import type { SqlError } from "effect/sql/SqlError"
import type { Probe } from "../../shared/Prober.ts"
import { asParam } from "../columns.ts"

export const newTag = (): string => `/* weft ${crypto.randomUUID().slice(-12)} */ `

/**
 * Switches back to the login role. A role that the session has switched to may be unable to see the login user's
 * sessions.
 */
const asLoginRoleSql = "select set_config('role', 'none', true)"

/**
 * Ends the sessions of connections that this process has closed. The server may never learn of the close. Such a
 * session would keep the lock of the store, if it has only a part of the call, or can't send its response. Three kinds
 * of sessions are left alone. Ending a commit that waits for its standby would make it visible too early. A call that
 * waits for a lock may become such a commit a moment later. And an idle session of a pooler serves other clients.
 */
const endAbandonedSql = `select pg_terminate_backend(pid)::text from pg_stat_activity
where usename = session_user and query ^@ any ($1::text[]) and wait_event_type = 'Client'
  and (xact_start is not null or pg_backend_pid()::text = $2)`

/**
 * Whether the server works on a call with this tag. A server that tracks no statements can't tell. The result is then
 * yes, so the connection stays until `responseTimeout`.
 */
const isWorkingSql = `select not current_setting('track_activities')::bool or exists (
  select from pg_stat_activity where query ^@ $1::text and state = 'active' and wait_event_type is distinct from 'Client'
) as is_working`

/** `abandoned` has the tags of connections that this process has given up. Each check first ends their sessions. */
export const openProbe = (
  connect: Effect.Effect<PgConnection.PgConnection, SqlError, Scope.Scope>,
  abandoned: ReadonlyArray<string>,
  run: <A, E>(effect: Effect.Effect<A, E>) => Promise<A>
): Probe => {
  const scope = Scope.makeUnsafe()
  const connected = run(Effect.flatMap(Effect.forkIn(Scope.provide(connect, scope), scope), Fiber.join))
  const ask = async (sql: string, params: ReadonlyArray<unknown>) => {
    const results = await run((await connected).batch([{ sql: asLoginRoleSql }, { sql, params }]))
    return results[1]!.rows
  }
  return {
    isWorkingFor: async (tag) => {
      const { processId } = await connected
      // The user may lack permission to end sessions.
      if (abandoned.length > 0) await ask(endAbandonedSql, [abandoned, String(processId)]).catch(() => {})
      const [row] = await ask(isWorkingSql, [tag])
      return row!["is_working"] === true
    },
    send: (padding) => ask("select length($1::bytea)", [asParam(padding)]),
    close: () => void run(Scope.close(scope, Exit.void))
  }
}
