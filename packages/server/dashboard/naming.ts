/** Names a value by the fields that tell it from the others of its list. The store has its fields by their names. */
import { isMask } from "@weft/domain/core/values/Secrets"
import { fieldOrder, isProse } from "./fieldOrder.ts"
import { isRecord, text } from "./format.ts"

type Fields = Readonly<Record<string, unknown>>

const identifying = /(^|[._])(id|key|to|email|number|name|title|subject)$|[a-z](Id|ID|Key|Email|Number|Name)$|^_tag$/

const isAlike = (all: ReadonlyArray<Fields>, name: string): boolean =>
  new Set(all.map((fields) => text(fields[name]))).size === 1

/** Returns the names of the fields. Those in which the values differ come first, and among them ids and names. */
export const identifyingFirst = (all: ReadonlyArray<Fields>): ReadonlyArray<string> => {
  const rankOf = (name: string) => {
    const isLong = all.some((fields) => isProse(fields[name]))
    return (isAlike(all, name) ? 3 : 0) + (isLong ? 2 : identifying.test(name) ? 0 : 1)
  }
  const ranks = new Map(fieldOrder(all.map((fields) => ({ cells: {}, fields }))).map((name) => [name, rankOf(name)]))
  return [...ranks.keys()].toSorted((a, b) => ranks.get(a)! - ranks.get(b)!)
}

const hasFields = (json: unknown): json is Fields => isRecord(json) && !isMask(json) && Object.keys(json).length > 0

/** Returns the fields of all levels, with names such as `order.id`. */
const flatten = (json: Fields, prefix = ""): ReadonlyArray<readonly [string, unknown]> =>
  Object.entries(json).flatMap(([name, field]) =>
    hasFields(field) ? flatten(field, `${prefix}${name}.`) : [[prefix + name, field] as const]
  )

const fieldsOf = (json: Fields): Fields => Object.fromEntries(flatten(json))

/** A line has so many characters of a field that tells no value from another. */
const maxAlikeLength = 60

/** Returns a function that puts one of these values into a line: `to: ada, subject: Hello`. */
export const summaryAmong = (all: ReadonlyArray<unknown>): ((json: unknown) => string) => {
  const records = all.filter(hasFields).map(fieldsOf)
  const [names, alike] = [
    identifyingFirst(records),
    new Set(Object.keys(records[0] ?? {}).filter((name) => isAlike(records, name)))
  ]
  const cut = (name: string, whole: string) =>
    alike.has(name) && whole.length > maxAlikeLength ? `${whole.slice(0, maxAlikeLength)}…` : whole
  return (json) => {
    if (!hasFields(json)) return text(json)
    const fields = fieldsOf(json)
    return names
      .flatMap((name) => (Object.hasOwn(fields, name) ? `${name}: ${cut(name, text(fields[name]))}` : []))
      .join(", ")
  }
}

export const summary = (json: unknown): string => summaryAmong([json])(json)
