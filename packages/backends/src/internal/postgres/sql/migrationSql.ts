/** What the command `weft postgres-sql` prints. */
import * as Schema from "effect/Schema"
import { defaults } from "../defaults.ts"
import { SchemaName } from "../settings.ts"
import { installSql } from "./schemaSql.ts"

/**
 * Returns one SQL statement that creates or upgrades the schema, for teams that migrate by hand. It is safe to run again.
 * With `role`, it also grants that role all that a store needs. Throws `RangeError` for an invalid name.
 */
export const migrationSql = (
  options: { readonly schema?: string | undefined; readonly role?: string | undefined } = {}
): string => {
  const { role, schema = defaults.schema } = options
  if (!Schema.is(SchemaName)(schema))
    throw new RangeError(`The name of a schema has at most 63 letters, digits, _ and -, but is "${schema}"`)
  if (role !== undefined && !/^[^$\0]+$/.test(role))
    throw new RangeError(`The name of a role must not be empty or contain $, but is "${role}"`)
  return installSql(schema, role)
}
