/** Undoes the names that `weft query` gives to columns, such as `_key`, `id_2` and `size_number`. Pure. */
import type { Cell } from "../../text/TypedText.ts"
import { formulaStart } from "../query/formats.ts"
import { distinctNames, freeName } from "../query/names.ts"
import type { Meaning, Wanted } from "./Columns.ts"

/** One of the columns of a field with several types. Its cell, if not empty, counts as that of the column `into`. */
export interface Sibling {
  readonly at: number
  readonly into: number
  readonly type: string
}

const ofOneType = /^(.+)_(text|number|boolean|date|bytes|bigint|decimal|list|struct)$/s

/** What `weft query` prints for the values that are nothing, in the first of the columns. */
const nothing = /^(?:null|\{"_tag":"(?:None"|Some","value":null)\})$/

/** Returns the input for a cell, with the type of JSON that the name of its column says. */
export const inputOfSibling = ({ type }: Sibling, cell: Cell): unknown => {
  const { text } = cell
  if (nothing.test(text)) return cell
  if (type === "number" && JSON.stringify(Number(text)) === text) return Number(text)
  return type === "text" || ((type === "bigint" || type === "decimal") && text[0] !== "{") ? text : cell
}

/** Returns what each of these columns means, where its name does not say it. */
export const namesOfQuery = (names: ReadonlyArray<string>, { key, value }: Wanted) => {
  const known = value.fields.map(({ name }) => name)
  const inSql = distinctNames(known)
  const isKey = (name: string) => key.length === 0 && /^key\d*$/.test(name)
  const isSplit = (name: string) => !names.includes(name) && (known.includes(name) || isKey(name) || name === "value")
  const bases = names.map((name) => (known.includes(name) ? undefined : ofOneType.exec(name)?.[1]))
  // A field that takes text would have a column for that. So `order_date` and `order_number` are no parts of `order`.
  const fits = (base: string) =>
    !value.fields[known.indexOf(base)]?.takes().text ||
    ["text", "bytes"].some((type) => names.includes(`${base}_${type}`))
  const siblings = bases.flatMap((base, at): ReadonlyArray<Sibling> =>
    base !== undefined && isSplit(base) && fits(base) && bases.indexOf(base) !== bases.lastIndexOf(base)
      ? [{ at, into: bases.indexOf(base), type: ofOneType.exec(names[at]!)![2]! }]
      : []
  )
  const fields = names.map((name, at): Meaning | undefined => {
    const sibling = siblings.find((each) => each.at === at)
    const plain = name.replace(/^_+/, "")
    if (sibling !== undefined) return sibling.into === at ? { name: bases[at]! } : { name: "" }
    if (known.includes(name)) return undefined
    const field = known[inSql.indexOf(formulaStart.test(name) ? name.replace(/^'/, "") : name)]
    if (field !== undefined) return { name: field }
    if (isKey(plain) && name !== plain && name === freeName(plain, known)) return { name: plain, isKey: true }
    const isOfQuery = key.length === 0 && (known.length > 0 || names.some((each) => /^value(?:_|$)/.test(each)))
    return isOfQuery && /^_+(?:schema|partition)$/.test(name) ? { name: "" } : undefined
  })
  return { fields, siblings }
}
