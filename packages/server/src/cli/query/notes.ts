/** Words what the reader of a result must know about a copied table: older Schemas, and values that SQLite lacks. Pure. */
import type { Oddity } from "./cells.ts"
import type { TableCopy } from "./TableCopy.ts"

const figure = (count: number): string => count.toLocaleString("en-US")

const counted = (count: number, one: string, many = `${one}s`): string => `${figure(count)} ${count === 1 ? one : many}`

const olderSchemas = ({ entries, table }: TableCopy): ReadonlyArray<string> => {
  const current = table.schemas.at(-1)!
  const older = table.schemas.filter((schema) => schema !== current && entries.has(schema.number))
  if (older.length === 0) return []
  const sum = (counts: ReadonlyArray<number>) => counts.reduce((a, b) => a + b, 0)
  const [count, total] = [sum(older.map(({ number }) => entries.get(number)!)), sum([...entries.values()])]
  const { name } = table.columns.find(({ from }) => from === "schema")!
  const meaning = older.some(({ needsMigration }) => needsMigration)
    ? "Only your application has their migration, so their fields may be missing or mean something else"
    : "Fields that were added since are NULL"
  return [
    `${table.name} has ${figure(count)} of ${counted(total, "entry", "entries")} in an older Schema. The table has them as they are stored. ${meaning}. ` +
      `\`${name} = ${current.number}\` selects the others, and \`Migrations.migrate\` rewrites them.`
  ]
}

const wordings: Readonly<Record<Oddity, (count: number) => string>> = {
  long: (count) =>
    `${counted(count, "number")} with more digits than SQLite can hold. Such a number is text with all its digits, which sorts after all numbers, and which arithmetic rounds. To compare, use CAST(… AS REAL).`,
  nan: (count) => `${counted(count, "NaN")}. SQLite has no NaN, so it is NULL there.`,
  far: (count) =>
    `${counted(count, "date")} outside the years 0 to 9999. Such a date sorts before or after all others, and SQLite's date functions give NULL for it.`,
  nul: (count) =>
    `${counted(count, "string")} with a zero character. SQLite's functions, and the output of Node 22, may end such a string there. CAST(… AS BLOB) has all of it.`,
  hidden: () => "Redacted parts, which are masked. A condition on them finds nothing, unless you add --reveal."
}

/** `named`: the columns that the query names. Only for these do masks need a note. */
export const notesOn = (copy: TableCopy, named: ReadonlyArray<string>): ReadonlyArray<string> => [
  ...olderSchemas(copy),
  ...[...copy.oddities].flatMap(([{ name }, counts]) =>
    [...counts]
      .filter(([oddity]) => oddity !== "hidden" || named.includes(name))
      .map(([oddity, count]) => `${copy.table.name}.${name} has ${wordings[oddity](count)}`)
  )
]
