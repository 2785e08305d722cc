/** Makes sure that a schema has the tables and functions that this code calls. Finds and deletes its stores. */
import * as Effect from "effect/Effect"
import { denied } from "@weft/domain/internal/errors"
import { MayCreate, noStore } from "../shared/creation.ts"
import type { Server } from "./connections/Server.ts"
import { migrationAdvice, toStoreError } from "./postgresError.ts"
import { installSql, quoted, schemaFormat } from "./sql/schemaSql.ts"

/** Returns the format of a schema, or 0. It asks the catalog first, so that the server logs no error for a new one. */
const installedFormat = Effect.fnUntraced(function* (server: Server, schema: string) {
  const views = yield* server.query("select from pg_views where schemaname = $1 and viewname = 'format'", [schema])
  if (views.rows.length === 0) return 0
  const { rows } = yield* server.query<{ readonly version: number }>(`select version from ${quoted(schema)}.format`)
  return rows[0]!.version
})

/** Creates or upgrades the schema if that is needed and allowed. Fails with `Denied` if it then has another format. */
export const install = Effect.fnUntraced(function* (server: Server, schema: string, migrate: boolean, label: string) {
  const mayCreate = yield* MayCreate
  const format = yield* Effect.gen(function* () {
    const found = yield* installedFormat(server, schema)
    if (found >= schemaFormat || !migrate || (found === 0 && !mayCreate)) return found
    yield* server.query(installSql(schema))
    return yield* installedFormat(server, schema)
  }).pipe(Effect.mapError((failure) => toStoreError(label, failure)))
  if (format === schemaFormat) return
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
