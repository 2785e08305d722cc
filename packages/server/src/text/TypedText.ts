/**
 * The one rule for text that a person has typed: it becomes the value that it plainly means, or is refused.
 * `docs/operations/typed-text.md` lists the spellings. Everything here is pure and synchronous.
 *
 * Make a `reader` once for a Schema, and give it *inputs*. An input is one of:
 *
 * - `new Cell(text, notation?)`: text without a type, from a table or a form. An empty cell is an absent field if that
 *   is optional, else `null` or `None` if the Schema has that, else an empty string, else refused. A string keeps its
 *   spaces, and everything else is trimmed. A value with parts is JSON in its cell.
 * - `parseJson(text)`: JSON with all its digits. If it is not JSON, reading it gives the refusal.
 * - `argument(text)`: text that may be either, from a command line.
 * - A plain object or an array of inputs. So a row is `{ name: new Cell(…), joined: new Cell(…) }`, and you may take a
 *   field out of parsed JSON and give it to another reader.
 *
 * A `Notation` belongs to one column, or to the fields of one file of JSON. It has the conventions that were given as options, and
 * learns the others in constant memory. Call `observe` for all rows first, and then `read`:
 *
 * ```ts
 * const people = TypedText.reader(Person)
 * const notations = names.map(() => new TypedText.Notation({ ...options, prefersPoint: delimiter === "," }))
 * const inputOf = (row) => Object.fromEntries(names.map((name, i) => [name, new TypedText.Cell(row[i], notations[i])]))
 * for (const row of rows) people.observe(inputOf(row))
 * for (const row of rows) people.read(inputOf(row)) // Result<Person, Refusal>
 * ```
 *
 * A `Refusal` has the `path` of the field, the `cause`, and the `option` that would settle an ambiguous text.
 */
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import { scientificOf } from "@weft/domain/core/values/rounding"
import { hasRedacted, JsonCodec } from "@weft/domain/internal"
import { converterOf, isOptional, takesNull, takesText } from "./converters.ts"
import { type Period, readPeriod } from "./dates.ts"
import { decoderOf } from "./decoder.ts"
import { mayBeThousands, tooDeep } from "./input.ts"
import { literalsOf, structsOf } from "./layers.ts"
import { merged } from "./merge.ts"
import { Notation } from "./Notation.ts"
import { readDecimal } from "./numbers.ts"
import { Refusal } from "./Refusal.ts"
import { type Form, formOf, isInstant } from "./scalars.ts"

export { isTimeZone } from "./dates.ts"
export { firstIssueOf } from "./decoder.ts"
export type { Conventions } from "./Notation.ts"
export { argument, Cell, parseJson, Readings } from "./input.ts"
export { EmptyCells } from "./merge.ts"
export { Notation, Refusal }

export interface Field {
  /** As in the JSON of the value. */
  readonly name: string
  /** Whether every value has it. */
  readonly isRequired: boolean
  /** What it may hold. */
  readonly takes: () => { readonly null: boolean; readonly text: boolean; readonly secrets: boolean }
  /** How an editor writes it. */
  readonly form: () => Form
  /** Its own fields, if it is a struct. */
  readonly fields: () => ReadonlyArray<Field>
  readonly hasRest: () => boolean
}

export interface Reader<A> {
  /** The fields of a struct or a class, or of all structs of a union. Empty for other Schemas. */
  readonly fields: ReadonlyArray<Field>
  /** Whether a value may have other names besides, as a record does. */
  hasRest(): boolean
  /** The fields that a value has or may have. It includes the keys of a record, and follows the value's own struct. */
  fieldsIn(json: unknown): ReadonlyArray<Field>
  /** Returns an input that changes only the parts of the stored JSON which `input` has. */
  merge(input: unknown, stored: unknown): unknown
  /** Lets the notations learn from an input. `notation` is for the parts that have none of their own. */
  observe(input: unknown, notation?: Notation): void
  /** Returns the value, which has passed the checks of the Schema. */
  read(input: unknown, notation?: Notation): Result.Result<A, Refusal>
  /** Returns the JSON for `JsonCodec.of(schema)`, which has yet to check it. For a Schema that waits or has services. */
  toJson(input: unknown, notation?: Notation): Result.Result<Schema.Json, Refusal>
}

const hasRest = (ast: SchemaAST.AST): boolean => structsOf(ast).some((each) => each.indexSignatures.length > 0)

const fieldOf = (name: string, isRequired: boolean, types: ReadonlyArray<SchemaAST.AST>): Field => ({
  name,
  isRequired,
  takes: () => ({ null: types.some(takesNull), text: types.some(takesText), secrets: types.some(hasRedacted) }),
  form: () => {
    const [form = "JSON", ...others] = new Set(types.map(formOf))
    return others.length === 0 ? form : "JSON"
  },
  fields: () => fieldsOf(types),
  hasRest: () => types.some(hasRest)
})

const fieldsOf = (asts: ReadonlyArray<SchemaAST.AST>): ReadonlyArray<Field> => {
  const structs = asts.flatMap(structsOf)
  const all = structs.flatMap(({ propertySignatures }) => propertySignatures)
  return [...Map.groupBy(all, ({ name }) => String(name))].map(([name, same]) => {
    const types = same.map(({ type }) => type)
    return fieldOf(name, same.length === structs.length && !types.some(isOptional), types)
  })
}

const fieldsIn = (ast: SchemaAST.AST, json: unknown): ReadonlyArray<Field> => {
  if (!Predicate.isObject(json)) return fieldsOf([ast])
  const allows = ({ name, type }: SchemaAST.PropertySignature) =>
    !Object.hasOwn(json, name) || (literalsOf(type)?.includes(json[name]) ?? true)
  const structs = structsOf(ast).filter(({ propertySignatures }) => propertySignatures.every(allows))
  const entries = structs.flatMap(({ indexSignatures }) => indexSignatures.map(({ type }) => type))
  const [all, own] = [fieldsOf([ast]), fieldsOf(structs)]
  const keys = Object.keys(json).filter((key) => !all.some(({ name }) => name === key))
  return [
    ...all.map((field) => own.find(({ name }) => name === field.name) ?? field),
    ...keys.map((key) => fieldOf(key, false, entries))
  ]
}

/** If it `learns`, reading an input also observes it. Then ask `Notation.hasMisread` at the end. */
export const reader = <A>(schema: Schema.Codec<A, unknown>, learns = false): Reader<A> => {
  const codec = JsonCodec.of(schema)
  const [converter, decode] = [converterOf(codec.ast), decoderOf(codec)]
  const plain = new Notation({ prefersPoint: true })
  const convert = (input: unknown, notation: Notation, isObserving: boolean): unknown => {
    try {
      return input instanceof Refusal ? input : converter(input, { notation, isObserving })
    } catch (error) {
      if (error instanceof RangeError) return tooDeep
      throw error
    }
  }
  const toJson = (input: unknown, notation = plain): Result.Result<Schema.Json, Refusal> => {
    const json = convert(input, notation, learns)
    return json instanceof Refusal ? Result.fail(json) : Result.succeed(json as Schema.Json)
  }
  const read = (input: unknown, notation = plain) => Result.flatMap(toJson(input, notation), decode)
  return {
    fields: fieldsOf([codec.ast]),
    hasRest: () => hasRest(codec.ast),
    fieldsIn: (json) => fieldsIn(codec.ast, json),
    merge: (input, stored) => merged(codec.ast, input, stored),
    observe: (input, notation = new Notation()) => void convert(input, notation, true),
    read,
    toJson
  }
}

/** Whether the values of a Schema are times, apart from `null`. */
export const isTime = (schema: Schema.Codec<unknown, unknown>): boolean => isInstant(JsonCodec.of(schema).ast)

/** Returns the times that a search means: all of a year, a month, a day, a minute or a second. */
export const period = (text: string, timeZone = "UTC"): Result.Result<Period, Refusal> => {
  const read = readPeriod(text.trim(), { notation: new Notation({ timeZone }), isObserving: false })
  return read instanceof Refusal ? Result.fail(read) : Result.succeed(read)
}

/** Returns a test for the number that a search means, if any. It takes a number, or the JSON of a decimal. */
export const numberTest = (text: string): ((stored: number | string) => boolean) | undefined => {
  // An amount may be written with all its places, as in `1.500`.
  const notation = new Notation(mayBeThousands.test(text) ? { decimal: "point" } : { prefersPoint: true })
  const decimal = readDecimal(text, false, { notation, isObserving: false })
  if (decimal instanceof Refusal) return undefined
  const [number, { digits }] = [Number(decimal), scientificOf(decimal)]
  return (stored) => Number(stored) === number && scientificOf(String(stored)).digits === digits
}

/** `time` is in ISO 8601, or in milliseconds. */
export const isWithin = ({ from, until }: Period, time: string | number): boolean => {
  const millis = new Date(time).getTime()
  return from <= millis && millis < until
}
