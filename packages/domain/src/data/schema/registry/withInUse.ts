/** Records in a `History` that a process writes under a schema. */
import type { PreparedMigration } from "../migrations/Migration.ts"
import { isFenced, lifted } from "./revision.ts"
import type { History } from "./SchemaCells.ts"

/**
 * Returns the history with the migrations of that process, and with its schema not fenced off, retired or dropped.
 * Returns the same object if nothing changes.
 */
export const withInUse = (history: History, number: number, migrations: ReadonlyArray<PreparedMigration>): History => {
  const recorded = new Set(history.migrations.filter(({ to }) => to === number).map(({ from }) => JSON.stringify(from)))
  const added = migrations
    .filter(({ isBack }) => isBack !== true)
    .filter(({ shape }) => !recorded.has(JSON.stringify(shape)))
    .map(({ shape }) => ({ from: shape, to: number }))
  const unused = [...history.retired, ...history.dropped, ...history.retiring.map((each) => each.number)]
  const isInUse = !unused.includes(number) && !isFenced(history, number)
  if (added.length === 0 && isInUse) return history
  return {
    ...history,
    migrations: [...history.migrations, ...added],
    fenced: lifted(history, [number]),
    retired: history.retired.filter((each) => each !== number),
    retiring: history.retiring.filter((each) => each.number !== number),
    dropped: history.dropped.filter((each) => each !== number)
  }
}
