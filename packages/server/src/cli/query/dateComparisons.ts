/**
 * Finds the comparisons of dates that SQLite would answer wrongly, because it compares dates as text. Pure.
 *
 * Without a parser of SQL, this knows a comparison only if the name of a column stands right before its operator.
 */
import * as Regex from "effect/RegExp"
import { ofTime } from "./cells.ts"
import { folded, quoted } from "./names.ts"
import type { Column } from "./Table.ts"

/** Returns why a query is refused, if it is. `columns` are those that it names. */
export const wrongDateIn = (query: string, columns: ReadonlyArray<Column>): string | undefined => {
  if (!columns.some(({ type }) => ["any", "date", "json"].includes(type))) return undefined
  const dates = namesOfType("date", query, columns)
  const refusals = dates.map((name) => numberBeside(name, query) ?? shortTimeBeside(name, query))
  return refusals.find((each) => each !== undefined) ?? foreignTimeIn(query, namesOfType("text", query, columns))
}

const patternOf = (name: string): string => `(?:(?<!\\w)${Regex.escape(name)}(?!\\w)|${Regex.escape(quoted(name))})`

const matchIn = (text: string, pattern: string) => new RegExp(pattern, "i").exec(text) ?? undefined

const comparison = String.raw`\s*(?:[<=>!]+|(?:not\s+)?(?:between|like|glob))\s*`

/** The names that surely mean a column of this type: no other column has them, and neither does an alias. */
const namesOfType = (type: Column["type"], query: string, columns: ReadonlyArray<Column>): ReadonlyArray<string> =>
  columns
    .map(({ name }) => name)
    .filter((name) => columns.every((other) => other.type === type || folded(other.name) !== folded(name)))
    .filter((name) => matchIn(query, String.raw`(?:\bas|\))\s+${patternOf(name)}`) === undefined)

const written = (name: string): string => (/^[a-z_]\w*$/i.test(name) ? name : quoted(name))

const number = String.raw`(?:-?\d|(?:unixepoch|julianday)\s*\(|strftime\s*\(\s*'%s')`

const numberBeside = (name: string, query: string): string | undefined =>
  matchIn(query, `${patternOf(name)}${comparison}${number}`) &&
  `${name} is a date, which is text in SQLite, so it would not compare rightly with a number. Write a date in quotes, as in '2024-03-01', or compare unixepoch(${written(name)}), which is in seconds.`

/** Operators that ask whether a date is equal. `<`, `>=` and `>` only need to know where a day or a minute begins. */
const orEqual = String.raw`\s*(?:==?|!=|<>|<=|(?:not\s+)?between\s*'[^']*'\s*and)\s*`

const shortTimeBeside = (name: string, query: string): string | undefined => {
  const [, day, minute] =
    matchIn(query, String.raw`${patternOf(name)}${orEqual}'(\d{4}-\d\d-\d\d)( \d\d:\d\d)?'(?!\s*\|\|)`) ?? []
  if (day === undefined) return undefined
  const advice =
    minute === undefined
      ? `For the whole day, compare date(${written(name)}). For midnight, write '${day} 00:00:00'.`
      : `Write '${day}${minute}:00'.`
  return `${name} always has a time with seconds, so it is never equal to '${day}${minute ?? ""}'. ${advice}`
}

/** A literal with a `T` or with seconds or a zone, unless it is given to a function that converts it. */
const timeLiteral =
  /(?<!\b(?:cast|date|datetime|julianday|time|timediff|unixepoch)\s*\(\s*|\bstrftime\s*\(\s*'[^']*'\s*,\s*)'(\d{4}-\d\d-\d\d(?:T[^']*| \d\d:\d\d(?:[:+-][\d.:+-]*\dZ?|Z)))'/gi

/** A time in another format would be right for other days, and wrong within its own. */
const foreignTimeIn = (query: string, texts: ReadonlyArray<string>): string | undefined => {
  for (const { 0: literal, 1: time, index } of query.matchAll(timeLiteral)) {
    if (texts.some((name) => matchIn(query.slice(0, index), `${patternOf(name)}${comparison}$`))) continue
    const own = inOwnFormat(time!)
    if (own === time) continue
    return `${literal} would not compare rightly with dates, which are text in SQLite's format, in UTC. Write '${own}'. If you mean a string, write CAST(${literal} AS TEXT).`
  }
  return undefined
}

/** The beginning of a time, or a pattern of `LIKE`, only loses its `T`. */
const inOwnFormat = (time: string): string => {
  const iso = time.toUpperCase().replace(" ", "T")
  const millis = Date.parse(/T.*[Z+-]/.test(iso) ? iso : `${iso}Z`)
  const own = Number.isNaN(millis) ? undefined : ofTime(millis)
  return typeof own === "string" ? own : time.replace(/T/i, " ")
}
