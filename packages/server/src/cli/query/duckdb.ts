/** Opens the DuckDB databases of `weft query`. No other file of Weft loads DuckDB. */
import { tmpdir } from "node:os"
import type * as DuckDb from "@duckdb/node-api"
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import { refuse } from "../common.ts"
import { dialect } from "./dialect.ts"
import { privateFolder } from "./files.ts"

export interface Database {
  readonly driver: typeof DuckDb
  readonly connection: DuckDb.DuckDBConnection
}

export const messageOf = (error: unknown): string => (Predicate.isError(error) ? error.message : String(error))

const importDriver = async () => {
  // Bundlers accept a missing package only if its import is inside `try`.
  try {
    const driver = await import("@duckdb/node-api")
    return /^v[01]\./.test(driver.version()) ? `needs DuckDB 2 or later, and ${driver.version()} is older` : driver
  } catch (error) {
    // The package may be there, and lack its binary for this machine.
    const why = messageOf(error).split("\n")[0]!
    return why.includes("'@duckdb/node-api'")
      ? "needs a package that is not installed"
      : `could not load DuckDB (${why})`
  }
}

/** Runs a step of DuckDB, and fails with DuckDB's message. An interruption stops the step, and waits for its end. */
export const attempt = <A>({ connection }: Database, step: () => Promise<A>) =>
  Effect.callback<A, string>((resume) => {
    const ended = step().then(
      (result) => resume(Effect.succeed(result)),
      (error) => resume(Effect.fail(messageOf(error)))
    )
    // DuckDB ignores an interruption that comes before a statement has begun.
    return Effect.promise(() => {
      const timer = setInterval(() => connection.interrupt(), 10)
      return ended.finally(() => clearInterval(timer))
    })
  })

export const defaultMegabytes = 128

const options = {
  autoinstall_known_extensions: "false",
  autoload_known_extensions: "false",
  memory_limit: `${defaultMegabytes}MB`,
  threads: "1"
}

/** Disables file access. Must run before DuckDB sees a query, because it reads files already when it prepares one. */
export const seal = "SET enable_external_access = false"

/** Opens an empty database until the scope closes. Beyond its memory limit, it spills to a private folder. */
export const open = Effect.gen(function* () {
  const driver = yield* Effect.promise(importDriver)
  if (typeof driver === "string")
    return yield* refuse(`\`weft query\` ${driver}. Nothing was read. Run: npm install @duckdb/node-api@2.0.1-r.2`)
  // The package prints times with the offset that this machine has today, whatever the setting says.
  driver.DuckDBTimestampTZValue.timezoneOffsetInMinutes = 0
  const folder = yield* privateFolder(tmpdir())
  const connect = async () => {
    const instance = await driver.DuckDBInstance.create(":memory:", { ...options, temp_directory: folder })
    const connection = await instance.connect()
    await connection.run(`${dialect}; CREATE SCHEMA stored`)
    return { connection, instance }
  }
  const { connection } = yield* Effect.acquireRelease(
    Effect.catch(Effect.tryPromise({ try: connect, catch: messageOf }), (why) => refuse(`DuckDB can't start: ${why}`)),
    ({ connection, instance }) => Effect.sync(() => [connection, instance].forEach((each) => each.closeSync()))
  )
  return { connection, driver } satisfies Database
})
