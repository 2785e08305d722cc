/** Converts typed text to the JSON of a value without parts. */
import { isString } from "effect/Predicate"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import { JsonCodec } from "@weft/domain/internal"
import { readInstant, readZoned } from "./dates.ts"
import { readDuration } from "./durations.ts"
import { dayInDigits, epochPattern, readEpoch } from "./epochs.ts"
import { Cell, type Convert, isObject, LongNumber, mayBeThousands, type Reading, readingOf } from "./input.ts"
import { hasLayer, idOf, jsonNodeOf, type Layer, layersOf, literalsOf, membersOf, representationOf } from "./layers.ts"
import { readDecimal, toBigDecimal, toInteger, toNumber } from "./numbers.ts"
import { Refusal } from "./Refusal.ts"

type AST = SchemaAST.AST
type Read = (text: string, reading: Reading) => unknown

export const mismatch = (expected: string): Refusal => new Refusal(`Expected ${expected}`, { isMismatch: true })

const then = <A>(read: A | Refusal, next: (value: A) => unknown): unknown =>
  read instanceof Refusal ? read : next(read)

/** Reads a cell with `read`, and other input with `orElse`. */
const scalar = (expected: string, read: Read, orElse: Convert): Convert => {
  const empty = new Refusal(`Expected ${expected}, but it is empty`)
  return (input, reading) => {
    if (!(input instanceof Cell)) return orElse(input, reading)
    const text = input.text.trim()
    return text === "" ? empty : read(text, readingOf(input, reading))
  }
}

/** For a type that JSON writes as a string. */
const spelled = (expected: string, read: Read, orElse: Convert = () => mismatch(expected)): Convert => {
  const convert = scalar(expected, read, orElse)
  return (input, reading) => convert(typeof input === "string" ? new Cell(input) : input, reading)
}

const digitsOf = (input: unknown): string | undefined =>
  input instanceof LongNumber ? input.text : typeof input === "number" ? String(input) : undefined

/** A number of JSON has a decimal point, but nobody writes a whole number as `1.000`. */
const decimalOf = (digits: string, isWhole: boolean, reading: Reading): string | Refusal =>
  isWhole && mayBeThousands.test(digits) && digits.endsWith("000") ? readDecimal(digits, true, reading) : digits

/** For a number that JSON writes as a string, to keep its digits. */
const exact = (expected: string, isWhole: boolean, finish: (decimal: string) => unknown): Convert =>
  spelled(
    expected,
    (text, reading) => then(readDecimal(text, isWhole, reading), finish),
    (input, reading) =>
      then(digitsOf(input) ?? mismatch(expected), (it) => then(decimalOf(it, isWhole, reading), finish))
  )

const specialNumbers = new Set<unknown>(["NaN", "Infinity", "-Infinity", "-0"])

const number = (isWhole: boolean): Convert =>
  scalar(
    "a number",
    (text, reading) => {
      if (text === "-0") return text
      const decimal = readDecimal(text, isWhole, reading)
      if (decimal instanceof Refusal) return specialNumbers.has(text) ? text : decimal
      // A spreadsheet shows a small negative number as -0.00.
      return toNumber(decimal, isWhole) || 0
    },
    (input, reading) => {
      if (input instanceof LongNumber)
        return then(decimalOf(input.text, isWhole, reading), (it) => toNumber(it, isWhole))
      return typeof input === "number" || specialNumbers.has(input) ? input : mismatch("a number")
    }
  )

const [anyNumber, wholeNumber] = [number(false), number(true)]

const numberAsText: Convert = (input, reading) => {
  const cell = typeof input === "string" ? new Cell(input) : input
  return then(anyNumber(cell, reading), String)
}

/** `Date` reads such a text exactly, if it is valid. Formatting it anew would double the time. */
const isoInUtc = /^\d{4}-\d\d-\d\d(?:T\d\d:\d\d:\d\d(?:\.\d{3})?Z)?$/

/** Most of these texts are valid in any month and year, and need no calendar. */
const surelyValid =
  /^\d{4}-(?:0[1-9]|1[0-2])-(?:0[1-9]|1\d|2[0-8])(?:T(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:\.\d{3})?Z)?$/

/** Returns the digits of a time that is written as a number. */
const epochOf = (input: unknown): string | undefined => {
  const text = input instanceof Cell ? input.text.trim() : typeof input === "string" ? input : digitsOf(input)
  return text !== undefined && epochPattern.test(text) ? text : undefined
}

const spelledInstant = spelled("a date", (text, reading) => {
  const mayKeep = reading.notation.given.zoneOfDays === undefined
  return mayKeep && surelyValid.test(text)
    ? text
    : then(readInstant(text, reading), (at) => (mayKeep && isoInUtc.test(text) ? text : new Date(at).toISOString()))
})

const instant: Convert = (input, reading) => {
  const own = input instanceof Cell ? readingOf(input, reading) : reading
  const digits = epochOf(input)
  if (digits === undefined) return spelledInstant(input, reading)
  if (own.notation.given.timeUnit !== undefined)
    return then(readEpoch(digits, false, own), (at) => new Date(at).toISOString())
  const reason = "is not a date. Write it like 2025-01-31 or 2025-01-31T14:30Z"
  const option = dayInDigits.test(digits) ? undefined : "timeUnit"
  return new Refusal(reason, { text: digits, option, isMismatch: digitsOf(input) !== undefined })
}

const instantAsNumber = spelled("a date", readInstant, wholeNumber)

/** For a time that the Schema itself writes as milliseconds. */
const millis: Convert = (input, reading) => {
  const digits = epochOf(input)
  if (digits === undefined) return instantAsNumber(input, reading)
  return readEpoch(digits, true, input instanceof Cell ? readingOf(input, reading) : reading)
}

const infinite = new Map([
  ["Infinity", "Infinity"],
  ["-Infinity", "NegativeInfinity"]
])

const nanosPerMilli = 1_000_000n

const durationJson = (nanos: bigint): unknown =>
  nanos % nanosPerMilli === 0n && Number.isSafeInteger(Number(nanos / nanosPerMilli))
    ? { _tag: "Millis", value: Number(nanos / nanosPerMilli) }
    : { _tag: "Nanos", value: String(nanos) }

/** `asJson` reads the object that is the JSON of a `Duration`. */
export const duration = (asJson: Convert): Convert =>
  spelled(
    "a duration",
    (text, reading) => {
      if (text.startsWith("{")) return asJson(new Cell(text), reading)
      return infinite.has(text) ? { _tag: infinite.get(text) } : then(readDuration(text, reading), durationJson)
    },
    (input, reading) =>
      isObject(input) && "_tag" in input ? asJson(input, reading) : mismatch("a duration with its unit")
  )

const durationAsText = spelled("a duration", (text, reading) =>
  infinite.has(text)
    ? text
    : then(readDuration(text, reading), (nanos) =>
        nanos % nanosPerMilli === 0n ? `${nanos / nanosPerMilli} millis` : `${nanos} nanos`
      )
)

const durationAsMillis: Convert = (input, reading) => {
  const { notation } = input instanceof Cell ? readingOf(input, reading) : reading
  const nanos = { s: 1e9, ms: undefined, us: 1e3, ns: 1 }[notation.given.timeUnit ?? "ms"]
  const amount = anyNumber(input, reading)
  return typeof amount === "number" && nanos !== undefined ? Math.round(amount * nanos) / 1e6 : amount
}

/** A spreadsheet saves these in the language of its user. */
const booleans = new Map([
  ..."true t yes y on 1 wahr vrai verdadero verdadeiro vero waar".split(" ").map((word) => [word, true] as const),
  ..."false f no n off 0 falsch faux falso onwaar".split(" ").map((word) => [word, false] as const)
])

const boolean = scalar(
  "true or false",
  (text) => booleans.get(text.toLowerCase()) ?? new Refusal("is neither true nor false", { text }),
  (input) => (typeof input === "boolean" ? input : mismatch("true or false"))
)

const string: Convert = (input) => {
  if (input instanceof Cell) return input.text
  return typeof input === "string" ? input : mismatch("a string")
}

const nothing: Convert = (input) =>
  input === null || (input instanceof Cell && /^(?:null)?$/i.test(input.text.trim())) ? null : mismatch("null")

/** A message lists at most this many literals. */
const maxListed = 12

const oneOf = (literals: ReadonlyArray<unknown>): Convert => {
  const listed = literals.slice(0, maxListed).map((literal) => JSON.stringify(literal))
  const other = mismatch(`${listed.join(" or ")}${literals.length > maxListed ? " or …" : ""}`)
  const all = new Set(literals)
  const byFolded = Map.groupBy(all, (literal) => String(literal).toLowerCase())
  return (input, reading) => {
    if (!(input instanceof Cell)) {
      const json = input instanceof LongNumber ? toNumber(input.text, false) : input
      return all.has(json) ? json : other
    }
    const text = input.text.trim()
    const alike = byFolded.get(text.toLowerCase())
    const meanings = [input.text, text, alike?.length === 1 ? alike[0] : undefined]
    const found = meanings.find((meaning) => all.has(meaning))
    return found ?? [anyNumber(input, reading), boolean(input, reading)].find((meaning) => all.has(meaning)) ?? other
  }
}

/** What decodes the text or the number of a type. A Schema with other code gives that text a meaning of its own. */
const decoderOf = (link: SchemaAST.Link | undefined): unknown => link?.transformation.decode

/**
 * How an editor shows and reads a field. A `text` is its own value, and `JSON` is parsed. The others are cells of one
 * type, so none of them can be taken for a value of another.
 */
export type Form = "text" | "JSON" | "number" | "date" | "duration" | "boolean" | "choice"

const transformed = [
  [instant, "date", Schema.Date, Schema.DateFromString, Schema.DateTimeUtc, Schema.DateTimeUtcFromString],
  [millis, "date", Schema.DateFromMillis, Schema.DateTimeUtcFromMillis],
  [spelled("a date", readZoned), "date", Schema.DateTimeZoned, Schema.DateTimeZonedFromString],
  [exact("a whole number", true, toInteger), "number", Schema.BigInt, Schema.BigIntFromString],
  [exact("a number", false, toBigDecimal), "number", Schema.BigDecimal, Schema.BigDecimalFromString],
  [numberAsText, "number", Schema.NumberFromString],
  [durationAsMillis, "number", Schema.DurationFromMillis],
  [durationAsText, "duration", Schema.DurationFromString]
] as const

const convertersByDecoder = new Map(
  transformed.flatMap(([convert, _, ...schemas]) =>
    schemas.map((schema) => [decoderOf(JsonCodec.of(schema).ast.encoding![0]), convert] as const)
  )
)

const formsByConverter = new Map<Convert | undefined, Form>([
  ...transformed.map(([convert, form]) => [convert, form] as const),
  [string, "text"],
  [anyNumber, "number"],
  [wholeNumber, "number"],
  [boolean, "boolean"]
])

const checksOf = (checks: ReadonlyArray<SchemaAST.Check<any>> = []): ReadonlyArray<SchemaAST.Check<any>> =>
  checks.flatMap((check) => (check._tag === "FilterGroup" ? [check, ...checksOf(check.checks)] : [check]))

/** The catalog describes a time in milliseconds as a whole number in the range of `Date`. */
const isTimeRange = ({ annotations }: SchemaAST.Check<any>): boolean =>
  JSON.stringify(representationOf(annotations)?.payload) === JSON.stringify({ minimum: -8.64e15, maximum: 8.64e15 })

/** The layer of a number. The JSON of most is a union with the strings for NaN and the infinities. */
const numberLayerOf = (layers: ReadonlyArray<Layer>): number =>
  layers.findLastIndex(({ ast }, i) => ast._tag === "Number" && layers.slice(i + 1).every(isUnion))

const isUnion = ({ ast }: Layer): boolean => ast._tag === "Union"

/** Whether any text is its own value. */
export const isText = (ast: AST): boolean => scalarOf(ast) === string

/** Whether its values are times, apart from `null`. */
export const isInstant = (ast: AST): boolean => {
  const [convert, json] = [scalarOf(ast), jsonNodeOf(ast)]
  if (convert !== undefined || json._tag !== "Union") return convert === instant || convert === millis
  return membersOf(json).every((member) => scalarOf(member) === nothing || isInstant(member))
}

const isNothing = (ast: AST): boolean => scalarOf(ast) === nothing || layersOf(ast)[0]!.ast._tag === "Undefined"

const formOfLiterals = (literals: ReadonlyArray<unknown>): Form => {
  const [type, ...others] = new Set(literals.map((each) => typeof each))
  return others.length > 0 ? "JSON" : type === "number" || type === "boolean" ? type : "choice"
}

/** Apart from `null` and `undefined`, only JSON tells the members of a union apart, unless all are strings. */
export const formOf = (ast: AST): Form => {
  const [known, literals, json] = [formsByConverter.get(scalarOf(ast)), literalsOf(ast), jsonNodeOf(ast)]
  if (known !== undefined) return known
  if (literals !== undefined) return formOfLiterals(literals)
  if (json._tag !== "Union") return "JSON"
  if (hasLayer(ast, "Duration")) return "duration"
  const members = membersOf(json).filter((member) => !isNothing(member))
  if (members.length === 1) return formOf(members[0]!)
  return members.every((each) => literalsOf(each)?.every(isString) ?? isText(each)) ? "text" : "JSON"
}

/** Returns `undefined` for a node with parts. */
export const scalarOf = (ast: AST): Convert | undefined => {
  const layers = layersOf(ast)
  const numberAt = numberLayerOf(layers)
  const known = convertersByDecoder.get(decoderOf(layers[(numberAt === -1 ? layers.length - 1 : numberAt) - 1]?.link))
  if (known !== undefined) return known
  if (numberAt !== -1) {
    const checks = checksOf(layers[numberAt]!.ast.checks)
    if (checks.some(isTimeRange)) return millis
    return checks.some((check) => idOf(check) === "isInt") ? wholeNumber : anyNumber
  }
  const literals = literalsOf(ast)
  if (literals !== undefined) return oneOf(literals)
  const { _tag } = jsonNodeOf(ast)
  if (_tag === "String" || _tag === "TemplateLiteral") return string
  return _tag === "Boolean" ? boolean : _tag === "Null" ? nothing : undefined
}
