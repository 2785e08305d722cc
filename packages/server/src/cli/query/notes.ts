/**
 * Builds the warnings that `weft query` prints about a copied table: entries in older Schemas, and values that the copy
 * lacks. Pure.
 */
import type { Use } from "./plan.ts"
import { isShown, maxDigits } from "./SqlType.ts"
import type { Oddity, TableCopy } from "./TableCopy.ts"

const figure = (count: number): string => count.toLocaleString("en-US")

const counted = (count: number, one: string, many = `${one}s`): string => `${figure(count)} ${count === 1 ? one : many}`

const withMigration =
  "Only your application has their migration, so their fields may be missing or mean something else. `Migrations.migrate` rewrites the entries that need it."

const withoutMigration =
  "Fields that were added since are NULL, even if they have a default. `Migrations.migrate` stores it."

const olderSchemas = ({ entries, table }: TableCopy): ReadonlyArray<string> => {
  const current = table.schemas.at(-1)!
  const older = table.schemas.filter((schema) => schema !== current && entries.has(schema.number))
  if (older.length === 0) return []
  const sum = (counts: ReadonlyArray<number>) => counts.reduce((a, b) => a + b, 0)
  const [count, total] = [sum(older.map(({ number }) => entries.get(number)!)), sum([...entries.values()])]
  const { name } = table.columns.find(({ from }) => from === "schema")!
  const advice = new Set(older.map(({ needsMigration }) => (needsMigration ? withMigration : withoutMigration)))
  return [
    `${table.name} has ${figure(count)} of ${counted(total, "entry", "entries")} in an older Schema. The table has them as they are stored. ${[...advice].join(" ")} ` +
      `\`${name} = ${current.number}\` selects the others.`
  ]
}

const wordings: Readonly<Record<Oddity, (count: number) => string>> = {
  long: () => `numbers that need more than ${maxDigits} digits. They are doubles here, which keep about 15.`,
  unfit: (count) => `${counted(count, "value")} in a form that only your application can read. Such a value is NULL.`,
  hidden: () =>
    "Redacted parts, which are left out or masked. A condition on them finds nothing, unless you add --reveal."
}

export const notesOn = (copy: TableCopy, { needed, table }: Use): ReadonlyArray<string> => [
  ...olderSchemas(copy),
  ...needed
    .filter((column) => !isShown(column) && needed === table.columns)
    .map(({ name }) => `${table.name}.${name} is Redacted, and is left out. To see it, add --reveal.`),
  ...[...copy.oddities].flatMap(([column, counts]) =>
    [...counts].map(([oddity, count]) => `${table.name}.${column.name} has ${wordings[oddity](count)}`)
  )
]
