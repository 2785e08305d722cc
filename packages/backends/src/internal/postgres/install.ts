/** Makes sure that a schema has the tables and functions that this code calls. */
import * as Effect from "effect/Effect"
import { denied } from "@weft/domain/internal/errors"
import { migrationAdvice, toStoreError } from "./postgresError.ts"
import { installSql, quoted, schemaFormat } from "./schemaSql.ts"
import type { Server } from "./Server.ts"

/** Returns the format of a schema, or 0. It asks the catalog first, so that the server logs no error for a new one. */
const installedFormat = Effect.fnUntraced(function* (server: Server, schema: string) {
  const views = yield* server.query("select from pg_views where schemaname = $1 and viewname = 'format'", [schema])
  if (views.rows.length === 0) return 0
  const { rows } = yield* server.query<{ readonly version: number }>(`select version from ${quoted(schema)}.format`)
  return rows[0]!.version
})

/** Creates or upgrades the schema if it has to and may. Fails with `Denied` if it then has another format. */
export const install = Effect.fnUntraced(function* (server: Server, schema: string, migrate: boolean, label: string) {
  const format = yield* Effect.gen(function* () {
    const found = yield* installedFormat(server, schema)
    if (found >= schemaFormat || !migrate) return found
    yield* server.query(installSql(schema))
    return yield* installedFormat(server, schema)
  }).pipe(Effect.mapError((failure) => toStoreError(label, failure)))
  if (format === schemaFormat) return
  const has = format === 0 ? "has no tables of Weft" : `has the format ${format}`
  const advice = format > schemaFormat ? "Use a newer Weft." : migrationAdvice
  const message = `The ${label} ${has}, and this Weft needs the format ${schemaFormat}. Nothing was opened. ${advice}`
  return yield* Effect.fail(denied(message))
})
