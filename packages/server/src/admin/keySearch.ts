/**
 * Says which keys of a map or an index a search text means. It may be the beginning of a string, a day or a time as the
 * dashboard shows it, or the first parts of a tuple, separated by commas or spaces.
 */
import * as Exit from "effect/Exit"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { JsonCodec, toJsonIn } from "@weft/domain/internal"
import { runSchema, type SchemaContext } from "@weft/domain/internal/client"
import type { Bounds } from "@weft/domain/Key"
import * as TypedText from "../text/TypedText.ts"
import type { AnySchema } from "./maps.ts"

export interface Search {
  readonly text: string
  /** The zone of days, and of times that name none. Default: UTC. */
  readonly timeZone?: string | undefined
}

/** The keys within `bounds` that pass `where`. */
export interface Selection {
  readonly bounds: Bounds<any>
  readonly where?: ((key: unknown) => boolean) | undefined
}

/** What a text says about a key, or about one part of it. */
interface Condition {
  readonly bounds: { readonly equals: unknown } | { readonly from: unknown; readonly until: unknown }
  readonly holds: (part: unknown) => boolean
}

interface Reading extends Omit<Search, "text"> {
  readonly context: SchemaContext
}

/** A text with more separators is split only at its first ones. Each way to split it may cost a read. */
const maxSeparators = 6

const lastCharacter = "\u{10ffff}"

const isPlainString = (ast: SchemaAST.AST): boolean => SchemaAST.isString(ast) && ast.encoding === undefined

const isText = (ast: SchemaAST.AST): boolean =>
  SchemaAST.isUnion(ast) ? ast.types.every((each) => SchemaAST.isNull(each) || isText(each)) : isPlainString(ast)

const decode = (schema: AnySchema, input: unknown, { context }: Reading): Result.Result<unknown, string> => {
  const json = TypedText.reader(schema).toJson(input)
  if (Result.isFailure(json)) return Result.fail(json.failure.message)
  const key = Exit.getSuccess(runSchema(Schema.decodeUnknownEffect(JsonCodec.of(schema))(json.success), context))
  return Result.fromOption(key, () => "The text does not match their Schema")
}

/** `typed` is a text, or a part of a JSON array. An `isOpen` text may be only the beginning of a string. */
const conditionOf = (
  schema: AnySchema,
  typed: { readonly text: string; readonly isOpen: boolean } | { readonly json: unknown },
  reading: Reading
): Result.Result<Condition, string> => {
  const toJson = toJsonIn(reading.context, schema)
  const between = (first: string, end: string, holds: (json: any) => boolean) =>
    Result.map(Result.all([decode(schema, first, reading), decode(schema, end, reading)]), ([from, until]) => ({
      bounds: { from, until },
      holds: (part: unknown) => toJson(part) !== null && holds(toJson(part))
    }))
  const exactly = () =>
    Result.map(decode(schema, "json" in typed ? typed.json : TypedText.argument(typed.text), reading), (equals) => ({
      bounds: { equals },
      holds: (part: unknown) => JSON.stringify(toJson(part)) === JSON.stringify(toJson(equals))
    }))
  const text = "text" in typed ? typed.text : typed.json
  if (typeof text !== "string") return exactly()
  if (TypedText.isTime(schema)) {
    const read = TypedText.period(text, reading.timeZone)
    const mayBeKey = /^(?:-?\d+|null)$/.test(text)
    if (Result.isFailure(read)) return mayBeKey ? exactly() : Result.fail(read.failure.message)
    const period = read.success
    const [from, until] = [period.from, period.until].map((millis) => new Date(millis).toISOString())
    return Result.orElse(
      between(from!, until!, (json) => TypedText.isWithin(period, json)),
      exactly
    )
  }
  // Quotes ask for a whole string. The Schema may refuse the beginning of one.
  return "text" in typed && typed.isOpen && isText(schema.ast) && !/^(?:".*"|null)$/s.test(text)
    ? Result.orElse(
        between(text, text + lastCharacter, (json) => json.startsWith(text)),
        exactly
      )
    : exactly()
}

/** The first condition that is a range ends the bounds. The later ones can only be tested. */
const ofTuple = (conditions: ReadonlyArray<Condition>): Selection => {
  const prefix: Array<unknown> = []
  for (const [at, { bounds }] of conditions.entries()) {
    if ("equals" in bounds) {
      prefix.push(bounds.equals)
      continue
    }
    const where = (key: any) => conditions.every(({ holds }, i) => i <= at || (i < key.length && holds(key[i])))
    return {
      bounds: { from: [...prefix, bounds.from], until: [...prefix, bounds.until] },
      where: at < conditions.length - 1 ? where : undefined
    }
  }
  return { bounds: { prefix } }
}

/** Returns the ways to split a text into at most `max` parts. Those that split at its commas come first. */
const splitsOf = (text: string, max: number): ReadonlyArray<ReadonlyArray<string>> => {
  const separators = [...text.matchAll(/,\s*|\s+,?\s*/g).take(maxSeparators)]
  const choices = separators.reduce<ReadonlyArray<typeof separators>>(
    (all, next) => [...all, ...all.filter(({ length }) => length < max - 1).map((some) => [...some, next])],
    [[]]
  )
  const commasIn = (some: typeof separators) => some.filter(([found]) => found.includes(",")).length
  return choices
    .toSorted((a, b) => commasIn(b) - commasIn(a) || b.length - a.length)
    .map((some) =>
      [0, ...some.map((at) => at.index + at[0].length)].map((start, i) => text.slice(start, some[i]?.index))
    )
}

const tupleSelections = (ast: SchemaAST.Arrays, text: string, reading: Reading) => {
  const max = ast.rest.length > 0 ? Infinity : ast.elements.length
  const given = TypedText.parseJson(text)
  // An empty array is not used as the prefix, because it would match every key.
  const ways =
    Array.isArray(given) && given.length > 0
      ? [given.map((json) => ({ json }))]
      : splitsOf(text, max).map((parts) => parts.map((part, i) => ({ text: part, isOpen: i === parts.length - 1 })))
  const partAt = (i: number) => Schema.make<AnySchema>(ast.elements[i] ?? ast.rest[0]!)
  return ways.map((parts): Result.Result<Selection, string> => {
    if (parts.length > max) return Result.fail(`They have only ${max} parts`)
    return Result.map(Result.all(parts.map((part, i) => conditionOf(partAt(i), part, reading))), ofTuple)
  })
}

/**
 * Returns what a search may mean, the likeliest first. Spaces around the text count only if a string begins with them.
 * `refusal` says why no key can match the likeliest reading of the text.
 */
export const selectionsOf = (
  schema: AnySchema,
  { text: typed, timeZone }: Search,
  context: SchemaContext
): { readonly selections: ReadonlyArray<Selection>; readonly refusal?: string | undefined } => {
  if (typed === "") return { selections: [{ bounds: {} }] }
  const [{ ast }, text, reading] = [schema, typed.trim() || typed, { context, timeZone }]
  if (isPlainString(ast))
    return { selections: Array.from(new Set([typed.trimEnd() || typed, text]), (prefix) => ({ bounds: { prefix } })) }
  const all: ReadonlyArray<Result.Result<Selection, string>> = SchemaAST.isArrays(ast)
    ? tupleSelections(ast, text, reading)
    : [Result.map(conditionOf(schema, { text, isOpen: true }, reading), ({ bounds }) => ({ bounds }))]
  const selections = all.filter(Result.isSuccess).map(({ success }) => success)
  // The spaces of a text may belong to its first part, but a comma is meant to separate.
  const isExplained = Result.isFailure(all[0]!) && (selections.length === 0 || /^[^,]*,/.test(text))
  return { selections, refusal: isExplained ? (all[0] as Result.Failure<never, string>).failure : undefined }
}
