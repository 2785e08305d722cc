/** Makes sure that a schema has the tables and functions that this code calls. Finds and deletes its stores. */
import * as Effect from "effect/Effect"
import { denied } from "@weft/domain/internal/errors"
import { MayCreate, noStore } from "../shared/creation.ts"
import { LogsSettings } from "../shared/LogsSettings.ts"
import type { Server } from "./connections/Server.ts"
import { type CallFailed, migrationAdvice, toStoreError } from "./postgresError.ts"
import { installSql, quoted, revisionOf, schemaFormat, schemaRevision, tryRevisionSql } from "./sql/schemaSql.ts"

interface Installed {
  /** 0 if the schema has no tables of Weft. */
  readonly format: number
  readonly revision: number
  /** The tables with data that someone has made `UNLOGGED`. A crash or a failover empties them. */
  readonly unlogged: ReadonlyArray<string>
}

const installedSql = `select ${revisionOf("v.oid")} as revision, array(
  select relname::text from pg_class
  where relnamespace = n.oid and relname in ('cells', 'clients', 'log', 'stores') and relpersistence = 'u' order by 1
) as unlogged
from pg_class v join pg_namespace n on n.oid = v.relnamespace where nspname = $1 and relname = 'format' and relkind = 'v'`

/** Asks the catalog first, so that the server logs no error for a new schema. */
const inspect = Effect.fnUntraced(function* (server: Server, schema: string): Effect.fn.Return<Installed, CallFailed> {
  const [found] = (yield* server.query<Omit<Installed, "format">>(installedSql, [schema])).rows
  if (found === undefined) return { format: 0, revision: 0, unlogged: [] }
  const { rows } = yield* server.query<{ readonly version: number }>(`select version from ${quoted(schema)}.format`)
  return { ...found, format: rows[0]!.version }
})

/** Runs a write that opening can do without. Returns no rows if the role may only read, or the server can't write. */
export const queryIfWritable = <Row>(
  server: Server,
  sql: string,
  params?: ReadonlyArray<unknown>
): Effect.Effect<ReadonlyArray<Row>, CallFailed> =>
  Effect.matchEffect(server.query<Row>(sql, params, true), {
    onSuccess: ({ rows }) => Effect.succeed(rows),
    onFailure: (failure) =>
      ["denied", "readOnly", "full"].includes(failure.kind) ? Effect.succeed([]) : Effect.fail(failure)
  })

/**
 * Creates or upgrades the schema if that is needed and allowed, and returns what it then has. Fails with `Denied` if
 * that is another format.
 */
export const install = Effect.fnUntraced(function* (server: Server, schema: string, migrate: boolean, label: string) {
  const mayCreate = yield* MayCreate
  const installed = yield* Effect.gen(function* () {
    const found = yield* inspect(server, schema)
    if (found.format > schemaFormat || !migrate || (found.format === 0 && !mayCreate)) return found
    if (found.format < schemaFormat) yield* server.query(installSql(schema))
    else if (found.revision < schemaRevision) yield* queryIfWritable(server, tryRevisionSql(schema))
    else return found
    return yield* inspect(server, schema)
  }).pipe(Effect.mapError((failure) => toStoreError(label, failure)))
  const { format, revision } = installed
  if (format === schemaFormat) {
    const flaw = `${revision === 0 ? "ALTER DATABASE can end all locks, and " : ""}some commits are slower`
    if (revision < schemaRevision && (yield* LogsSettings))
      yield* Effect.logWarning(`The ${label} has the SQL of an earlier Weft. It works, but ${flaw}. ${migrationAdvice}`)
    return installed
  }
  if (format === 0 && !mayCreate) return yield* noStore(label)
  const has = format === 0 ? "has no Weft tables" : `has the format ${format}`
  const advice = format > schemaFormat ? "Use a newer Weft." : migrationAdvice
  const message = `The ${label} ${has}, and this Weft needs the format ${schemaFormat}. Nothing was opened. ${advice}`
  return yield* Effect.fail(denied(message))
})

export const hasStore = (server: Server, schema: string, namespace: string, label: string) =>
  Effect.mapBoth(server.query(`select from ${quoted(schema)}.stores where name = $1`, [namespace], true), {
    onSuccess: ({ rows }) => rows.length > 0,
    onFailure: (failure) => toStoreError(label, failure)
  })

/** Deletes a temporary store. A leftover store does no harm, so a failure is only logged. */
export const dropStore = (server: Server, schema: string, namespace: string, label: string): Effect.Effect<unknown> =>
  Effect.catch(server.query(`select ${quoted(schema)}.drop_store($1)`, [namespace], true), ({ message }) =>
    Effect.logWarning(`The temporary store in ${label} may not have been deleted: ${message}. Call drop_store for it.`)
  )
