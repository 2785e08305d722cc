/** Chooses the columns of a table of values. The store has their fields by name, which puts `body` before `title`. */
import { shortIds, text } from "./format.ts"

/** A field with a value of more characters is prose, of which a table shows only the beginning. */
const maxBriefLength = 40

export const isProse = (json: unknown): boolean => shortIds(text(json)).length > maxBriefLength

type Row = Readonly<Record<"cells" | "fields", Readonly<Record<string, unknown>>>>

const naming = /^(title|subject|label|(user|display|full|first|last)?_?name)$/i

/** Returns the fields: what names a row comes first, and prose comes last. Leaves out an `id` that repeats the key. */
export const fieldOrder = (rows: ReadonlyArray<Row>): ReadonlyArray<string> => {
  const rankOf = (name: string) => {
    if (naming.test(name)) return 0
    return rows.some(({ fields }) => isProse(fields[name])) ? 2 : 1
  }
  const isKey = (name: string) =>
    name === "id" && rows.every(({ cells, fields }) => "key" in cells && text(cells["key"]) === text(fields[name]))
  const names = [...new Set(rows.flatMap(({ fields }) => Object.keys(fields)))]
  return names.filter((name) => !isKey(name)).toSorted((a, b) => rankOf(a) - rankOf(b))
}
