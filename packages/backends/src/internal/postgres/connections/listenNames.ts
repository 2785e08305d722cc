/**
 * Lets a connection listen to many names with one statement. The driver's own `listen` takes a round trip, a queue and
 * a fiber for each name, and delivers only the notifications of names that it knows. So this adds further names
 * directly to the driver's internal table of `LISTEN` names.
 */
import type * as PgConnection from "@effect/sql-pg/PgConnection"
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import { SqlError, UnknownError } from "effect/sql/SqlError"
import type { Connection } from "./Endpoint.ts"

/** Returns a pinned connection's queues by their `LISTEN` name, or `undefined` if the driver's internals differ. */
const tableOf = (driver: PgConnection.PgConnection): Map<string, unknown> | undefined => {
  const base = Predicate.hasProperty(driver, "base") ? driver.base : undefined
  return Predicate.hasProperty(base, "channels") && base.channels instanceof Map ? base.channels : undefined
}

const unknownDriver = "this version of @effect/sql-pg is unknown. Use version 4.2, or a newer Weft"

/**
 * Listens to the name `first` until the scope closes. `change` adds and removes further names, which must need no
 * quotes. The notifications of all names arrive in the one queue.
 */
export const listenToNames = Effect.fnUntraced(function* ({ driver, tag }: Connection, first: string) {
  const notifications = yield* driver.listen(first)
  const table = tableOf(driver)
  const queues = table?.get(first)
  if (table === undefined || queues === undefined)
    return yield* new SqlError({
      reason: new UnknownError({ cause: new Error(unknownDriver), message: unknownDriver })
    })
  const change = (added: ReadonlyArray<string>, removed: ReadonlyArray<string>) =>
    Effect.suspend(() => {
      for (const name of added) table.set(name, queues)
      for (const name of removed) table.delete(name)
      const statements = [...added.map((name) => `LISTEN ${name};`), ...removed.map((name) => `UNLISTEN ${name};`)]
      return driver.query(`${tag}do $$ begin ${statements.join(" ")} end $$`, [], false)
    })
  return { notifications, change }
})
