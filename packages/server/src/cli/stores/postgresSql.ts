/** The command `weft postgres-sql`, for teams that migrate their database by hand. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { refuse } from "../common.ts"
import { optional } from "../flags.ts"

export const postgresSql = Command.make(
  "postgres-sql",
  {
    schema: optional(Flag.String("schema"), "The schema for the tables. Default: weft"),
    role: optional(Flag.String("role"), "Also grants this role the privileges that a store needs")
  },
  Effect.fnUntraced(function* ({ role, schema }) {
    const { migrationSql } = yield* Effect.promise(() => import("@weft/backends/internal/migrationSql"))
    const sql = Effect.try({
      try: () => migrationSql({ schema: Option.getOrUndefined(schema), role: Option.getOrUndefined(role) }),
      catch: (error) => (error instanceof RangeError ? error.message : String(error))
    })
    yield* Console.log(yield* Effect.catch(sql, (problem) => refuse(`${problem}.`)))
  })
).pipe(Command.withDescription("Prints the SQL that creates or upgrades the tables of a PostgreSQL store"))
