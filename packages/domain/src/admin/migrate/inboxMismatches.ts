/** Finds the rows of a job queue's inbox that an application could not read, for `Migrations.check`. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as InboxCells from "../../core/InboxCells.ts"
import type { Inbox, Row } from "../../work/jobs/inbox/Inbox.ts"
import { rowOf } from "../../work/jobs/operations/inboxRows.ts"
import { schemasInUse } from "../../work/jobs/inbox/schemas.ts"
import type { KnownSchemas } from "../../data/schema/registry/SchemaRegistry.ts"
import * as Operation from "../../stm/operations/Operation.ts"

/**
 * Returns the first error and the first warning. A row that `toSql` made under an older Schema was valid then. So if it
 * is unreadable now, the application lacks a migration, which is an error. Any other row may have been invalid from the
 * start. That must not keep the application from starting, so it is a warning.
 */
export const inboxMismatches = Effect.fnUntraced(function* (inbox: Inbox, { readings }: KnownSchemas) {
  const { name, store } = inbox
  const found = new Map<"error" | "warning", string>()
  const check = ({ cell, job, key }: Row, schemas: ReturnType<typeof schemasInUse>): void => {
    const { id, options } = rowOf(cell.value)
    const stored = schemas.get(Object(options).schema)
    const reading = typeof stored === "number" ? readings.get(stored)?.reading : undefined
    const refusal = reading?.how === "refuse" ? reading : undefined
    const problem = Result.isFailure(job) ? job.failure : refusal?.error(key).reason.message
    const severity = stored === "fenced" || refusal?.isNewer === false ? "error" : "warning"
    if (problem === undefined || found.has(severity)) return
    found.set(
      severity,
      `The inbox of ${JSON.stringify(name)} has the job ${JSON.stringify(id)}, which this process can't read. Run Migrations.migrate with a migration from its Schema, or remove the job. ${problem}`
    )
  }
  yield* inbox.forEachPage(InboxCells.rangeOf(name), (rows) =>
    Effect.map(
      Operation.make(store, `${name}.check`, (tx) => schemasInUse(tx, name)),
      (schemas) => rows.forEach((row) => check(row, schemas))
    )
  )
  return Array.from(found, ([severity, message]) => ({ severity, message }))
})
