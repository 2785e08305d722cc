/**
 * Reads dates and times as people write them. `new Date` accepts nearly anything, and guesses. `Temporal` is missing
 * from some builds of Node 26, such as Homebrew's.
 */
import * as DateTime from "effect/DateTime"
import * as Option from "effect/Option"
import type { Reading } from "./input.ts"
import type { DateSeparator } from "./Notation.ts"
import { Refusal } from "./Refusal.ts"

type Day = readonly [year: number, month: number, day: number]

/** What a text says. */
interface Written {
  /** The date and time on the wall clock, as if in UTC. */
  readonly wallMillis: number
  readonly hasTime: boolean
  /** The unit of its last digit: a day, a minute, a second or less. */
  readonly unitMillis: number
  readonly offset: string | undefined
  readonly zone: string | undefined
}

const dayMillis = 86_400_000
/** `DateTime` looks at the days around a time, and a `Date` holds only two days more than this. */
const maxZonedMillis = 8.64e15 - 2 * dayMillis

const yearFirst = /^(\d{4}|[+-]\d{6})([-/.]) ?(\d\d?)\2 ?(\d\d?)(?!\d)\.?/
const yearLast = /^(\d\d?)([-/.]) ?(\d\d?)\2 ?(\d{4}|\d\d)(?!\d)\.?/
const weekday = /^(?:mon|tues?|wed(?:nes)?|thu(?:rs)?|fri|sat(?:ur)?|sun)(?:day)?,? /i
const dayThenName =
  /^(?<day>\d\d?)(?:st|nd|rd|th|\.)?[ /-]?(?<month>[a-z]{3,9})\.?,?[ /-]?(?<year>\d{4}|\d\d)(?![\d:])/i
const nameThenDay = /^(?<month>[a-z]{3,9})\.? (?<day>\d\d?)(?:st|nd|rd|th)?,? (?<year>\d{4}|\d\d)(?![\d:])/i
const timeOfDay =
  /^(?:(?:T|,? +)(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?(?:\s?([ap])m)? ?(Z|UTC|GMT|(?:UTC|GMT)?[+-]\d\d(?::?\d\d)?)?)?(?:\[([\w/+:-]+)\])?$/i
/** JavaScript prints the name of the zone after the offset. */
const zoneName = /(?<=GMT[+-]\d{4}) \([^()]*\)$/
/** The command `date` prints the year last. */
const yearAfterTime = /^(\w{3} \w{3}) +(\d\d?) (.+ (?:UTC|GMT)) (\d{4})$/
const months = "january february march april may june july august september october november december".split(" ")

const notADate = (text: string): Refusal =>
  new Refusal("is not a date. Write it like 2025-01-31 or 2025-01-31T14:30Z", { text })

/** Only the user knows whether 30 is the year of a birth or of a due date. */
const yearOf = (text: string, digits: string, { notation }: Reading): number | Refusal => {
  const { firstYear } = notation.given
  if (digits.length > 2) return Number(digits)
  if (firstYear !== undefined) return firstYear + ((Number(digits) + 100 - (firstYear % 100)) % 100)
  return new Refusal("has a year of two digits. Write it like 2025-01-31", { text, option: "firstYear" })
}

const inOrder = (text: string, parts: RegExpExecArray, reading: Reading): Day | Refusal => {
  const { isObserving, notation } = reading
  const [first, second, isShort] = [Number(parts[1]), Number(parts[3]), parts[4]!.length === 2]
  const given = isShort || notation.given.dateOrder !== "ymd" ? notation.given.dateOrder : undefined
  const year = yearOf(text, parts[given === "ymd" ? 1 : 4]!, reading)
  if (year instanceof Refusal) return year
  if (given === "ymd") return [year, second, Number(parts[4])]
  if (isShort && given === undefined)
    return new Refusal("is ambiguous: the year may be first or last", { text, option: "dateOrder" })
  const separator = parts[2] as DateSeparator
  const shown = first > 12 === second > 12 ? undefined : first > 12 ? "dmy" : "mdy"
  if (isObserving && shown !== undefined) {
    notation.show("dateOrder", shown)
    notation.show(separator, true)
  }
  if (given === undefined && shown !== undefined && notation.isOdd("dateOrder", shown))
    return new Refusal("has day and month in another order than an earlier cell. Write it like 2025-01-31", { text })
  const order = given ?? shown ?? (first === second ? "dmy" : notation.ask(separator) && notation.ask("dateOrder"))
  if (typeof order !== "string" && first <= 12)
    return new Refusal("is ambiguous: the day or the month may be first. Write it like 2025-01-31", {
      text,
      option: "dateOrder"
    })
  return order === "mdy" ? [year, first, second] : [year, second, first]
}

/** Returns the day with which a text begins, and the rest of the text. */
const dayOf = (text: string, reading: Reading): readonly [Day | Refusal, string] => {
  const iso = yearFirst.exec(text)
  if (iso !== null) return [[Number(iso[1]), Number(iso[3]), Number(iso[4])], text.slice(iso[0].length)]
  const local = yearLast.exec(text)
  if (local !== null) return [inOrder(text, local, reading), text.slice(local[0].length)]
  const words = text.replace(yearAfterTime, "$1 $2 $4 $3").replace(weekday, "")
  const named = dayThenName.exec(words) ?? nameThenDay.exec(words)
  if (named === null) return [notADate(text), ""]
  const { day: first, month, year: last } = named.groups!
  const isYearFirst = reading.notation.given.dateOrder === "ymd" && /^\d\d\W?[a-z]+\W?\d\d$/i.test(named[0])
  const [day, year] = isYearFirst ? [last, first] : [first, last]
  const index = months.findIndex((name) => name.startsWith(month!.toLowerCase()))
  const full = index === -1 ? notADate(text) : yearOf(text, year!, reading)
  return [full instanceof Refusal ? full : [full, index + 1, Number(day)], words.slice(named[0].length)]
}

const midnightOf = ([year, month, day]: Day): number | undefined => {
  // `Date.UTC` would add 1900 to a year below 100.
  const date = new Date(0)
  const millis = date.setUTCFullYear(year, month - 1, day)
  return date.getUTCMonth() === month - 1 && date.getUTCDate() === day ? millis : undefined
}

const millisOfDay = (time: RegExpExecArray): number | undefined => {
  const [, hours = "0", minutes = "0", seconds = "0", fraction = "", half] = time
  const [hour, minute, second] = [Number(hours), Number(minutes), Number(seconds)]
  if (minute > 59 || second > 59 || (half === undefined ? hour > 23 : hour < 1 || hour > 12)) return undefined
  const ofDay = half === undefined ? hour : (hour % 12) + (half.toLowerCase() === "p" ? 12 : 0)
  return ((ofDay * 60 + minute) * 60 + second) * 1000 + Number(fraction.slice(0, 3).padEnd(3, "0"))
}

/** Returns `Z`, or an offset like `+01:00`. */
const offsetOf = (text: string): string => {
  const [, hours, minutes = "00"] = /([+-]\d\d):?(\d\d)?/.exec(text) ?? []
  return hours === undefined ? "Z" : `${hours}:${minutes}`
}

/** SQL writes the years before 1 as `0044-03-15 (BC)`, and those after 9999 without a sign. */
const withSignedYear = (text: string): string =>
  text.replace(/^(\d{5,6}|\d{4}(?=-\d\d-\d\d \(BC))(-\d\d-\d\d)( \(BC\))?/, (_, year, rest, isBefore) =>
    isBefore ? `-${String(year - 1).padStart(6, "0")}${rest}` : `+${year.padStart(6, "0")}${rest}`
  )

const parse = (text: string, reading: Reading): Written | Refusal => {
  const [day, rest] = dayOf(withSignedYear(text.replaceAll(/\s+/g, " ")), reading)
  if (day instanceof Refusal) return day
  const time = timeOfDay.exec(rest.replace(zoneName, ""))
  if (time === null) return notADate(text)
  const [midnight, millis] = [midnightOf(day), millisOfDay(time)]
  if (midnight === undefined) return new Refusal("is not a day of the calendar", { text })
  const offset = time[6] === undefined ? undefined : offsetOf(time[6])
  if (millis === undefined || (offset !== undefined && !/^Z|[01]\d:[0-5]\d$/.test(offset)))
    return new Refusal("is not a time of day", { text })
  const wallMillis = midnight + millis
  if (Number.isNaN(new Date(wallMillis).getTime())) return notADate(text)
  const [, hours, , seconds, fraction = ""] = time
  const unitMillis =
    hours === undefined ? dayMillis : seconds === undefined ? 60_000 : 10 ** Math.max(0, 3 - fraction.length)
  return { wallMillis, hasTime: hours !== undefined, unitMillis, offset, zone: time[7] }
}

const withoutZone = (text: string, example: string): Refusal =>
  new Refusal(`has no time zone. Write it like ${example}`, { text, option: "timeZone" })

/** `Intl` also accepts abbreviations that are no IANA names, and guesses: its BST is Bangladesh's time, not Britain's. */
const abbreviation = /^(?!CET|EET|EST|GMT|HST|MET|MST|PRC|ROC|ROK|UCT|UTC|WET)[a-z]{3}$/i

const zoneOf = (name: string): DateTime.TimeZone | undefined =>
  abbreviation.test(name) ? undefined : Option.getOrUndefined(DateTime.zoneMakeNamed(name))

export const isTimeZone = (name: string): boolean => zoneOf(name) !== undefined

/** Returns milliseconds since 1970. If the clocks skip a day's midnight, the day begins after the gap. */
const inZone = (text: string, written: Written, name: string): number | Refusal => {
  const { hasTime, offset, wallMillis } = written
  const timeZone = zoneOf(name)
  if (timeZone === undefined) return new Refusal("is in an unknown time zone", { text })
  if (Math.abs(wallMillis) > maxZonedMillis) {
    const shift = Math.sign(wallMillis) * 2 * dayMillis
    const nearer = inZone(text, { ...written, wallMillis: wallMillis - shift }, name)
    if (nearer instanceof Refusal) return nearer
    return Number.isNaN(new Date(nearer + shift).getTime()) ? notADate(text) : nearer + shift
  }
  if (offset === "Z") return wallMillis
  const at = (disambiguation: DateTime.Disambiguation): DateTime.Zoned =>
    DateTime.makeZonedUnsafe(wallMillis, { timeZone, adjustForTimeZone: true, disambiguation })
  if (!hasTime) return at("compatible").epochMilliseconds
  const [earlier, later] = [at("earlier"), at("later")]
  if (offset === undefined)
    return earlier.epochMilliseconds === later.epochMilliseconds
      ? earlier.epochMilliseconds
      : new Refusal("is skipped or repeated when the clocks change. Add its offset, such as +01:00", { text })
  // An old offset may have seconds, and is written rounded to minutes.
  const hasOffset = (time: DateTime.Zoned): boolean =>
    DateTime.toDate(time).getTime() === wallMillis &&
    offsetMillis(DateTime.zonedOffsetIso(time)) === offsetMillis(offset)
  return (
    [earlier, later].find(hasOffset)?.epochMilliseconds ??
    new Refusal("has an offset that its time zone does not have at that time", { text })
  )
}

const offsetMillis = (offset: string): number =>
  offset === "Z"
    ? 0
    : (offset[0] === "-" ? -60_000 : 60_000) * (Number(offset.slice(1, 3)) * 60 + Number(offset.slice(4)))

/** Returns milliseconds since 1970. By default, a day without a time begins at midnight in UTC, as in JavaScript. */
export const readInstant = (text: string, reading: Reading): number | Refusal => {
  const written = parse(text, reading)
  if (written instanceof Refusal) return written
  const { hasTime, offset, wallMillis } = written
  const { timeZone, zoneOfDays } = reading.notation.given
  const zone = written.zone ?? (offset !== undefined ? undefined : hasTime ? timeZone : zoneOfDays)
  if (zone === undefined && (offset !== undefined || !hasTime)) return wallMillis - offsetMillis(offset ?? "Z")
  if (zone === undefined) return withoutZone(text, "2025-01-31T14:30Z or 2025-01-31T14:30+01:00")
  return inZone(text, written, zone)
}

/** The times that a text names, in milliseconds since 1970. `until` is not among them. */
export interface Period {
  readonly from: number
  readonly until: number
}

const yearOrMonth = /^(\d{4})(?:-(0[1-9]|1[0-2]))?$/

/** Reads a year, a month, a day, a minute or a second, for a search. It is in the zone of the notation by default. */
export const readPeriod = (text: string, reading: Reading): Period | Refusal => {
  const [, year, month] = yearOrMonth.exec(text) ?? []
  const written = parse(year === undefined ? text : `${year}-${month ?? "01"}-01`, reading)
  if (written instanceof Refusal) return written
  // Near the end of all dates, a period would have no end.
  if (Math.abs(written.wallMillis) > 8.6e15) return notADate(text)
  if (written.hasTime) {
    const from = readInstant(text, reading)
    return from instanceof Refusal ? from : { from, until: from + written.unitMillis }
  }
  const zone = written.zone ?? reading.notation.given.timeZone ?? "UTC"
  const length = year === undefined ? { days: 1 } : { months: month === undefined ? 12 : 1 }
  const next = DateTime.add(DateTime.makeUnsafe(written.wallMillis), length).epochMilliseconds
  const [from, until] = [inZone(text, written, zone), inZone(text, { ...written, wallMillis: next }, zone)]
  return from instanceof Refusal ? from : until instanceof Refusal ? until : { from, until }
}

/** Returns the JSON of a `DateTime.Zoned`. */
export const readZoned = (text: string, reading: Reading): string | Refusal => {
  const written = parse(text, reading)
  if (written instanceof Refusal) return written
  const zone = written.zone ?? written.offset?.replace("Z", "+00:00") ?? reading.notation.given.timeZone
  if (zone === undefined) return withoutZone(text, "2025-01-31T14:30[Europe/Berlin]")
  const millis = inZone(text, written, zone)
  return millis instanceof Refusal ? millis : `${new Date(millis).toISOString()}[${zone}]`
}
