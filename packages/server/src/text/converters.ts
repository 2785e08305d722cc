/**
 * Compiles a node of a `JsonCodec` to a function that converts typed input to its JSON. That JSON has only spellings
 * which Effect's codecs read exactly. The codec still checks the result.
 */
import { constTrue, memoize } from "effect/Function"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { acceptorOf } from "./decoder.ts"
import {
  Cell,
  type Convert,
  isObject,
  Kept,
  LongNumber,
  parseJson,
  type Reading,
  readingOf,
  Readings,
  unwrapped
} from "./input.ts"
import { hasLayer, jsonNodeOf, layersOf, literalsOf, membersOf, someOf, typeTagKey, typeTagOf } from "./layers.ts"
import { Notation } from "./Notation.ts"
import { toNumber } from "./numbers.ts"
import { Refusal } from "./Refusal.ts"
import { duration, isText, mismatch, scalarOf } from "./scalars.ts"
import { readUntyped } from "./untypedCells.ts"

type AST = SchemaAST.AST

/** Compiles at the first use, so that a recursive Schema ends. */
export const converterOf = memoize((ast: AST): Convert => {
  let convert: Convert | undefined
  return (input, reading) => (convert ??= compile(ast))(input, reading)
})

const compile = (ast: AST): Convert => {
  const [scalar, accepts, isBytes] = [scalarOf(ast), acceptorOf(ast), hasLayer(ast, "Uint8Array")]
  const one: Convert = scalar === undefined ? compositeOf(ast) : (input, reading) => scalar(unwrapped(input), reading)
  const convert: Convert = (input, reading) => {
    if (input instanceof Kept) return input.json
    if (input instanceof Refusal) return input
    if (isBytes && input instanceof Cell && /^0x(?:[\da-f]{2})+$/i.test(input.text))
      return new Refusal("may be hexadecimal. Write base64, or if it is that, load JSON Lines", { text: input.text })
    return input instanceof Readings ? firstReading(input, (each) => one(each, reading), accepts) : one(input, reading)
  }
  if (!hasLayer(ast, "Redacted")) return convert
  return (input, reading) => {
    const json = convert(input, reading)
    return json instanceof Refusal ? json.withoutText() : json
  }
}

/** A bad spelling of the right type ends the search: a rounded number must not become a string. */
const firstReading = (
  { inputs, likeliest }: Readings,
  convert: (input: unknown) => unknown,
  accepts: (json: unknown) => boolean
): unknown => {
  const all: Array<unknown> = []
  for (const input of inputs) {
    const json = input instanceof Refusal ? input : convert(input)
    if (json instanceof Refusal ? !json.isMismatch : accepts(json)) return json
    all.push(json)
  }
  // The codec says which check has failed.
  return all.find((json) => !(json instanceof Refusal)) ?? all[likeliest]
}

const compositeOf = (ast: AST): Convert => {
  const [json, tag, some] = [jsonNodeOf(ast), typeTagOf(ast), someOf(ast)]
  if (tag !== undefined) return tagged(tag.name, converterOf(tag.value))
  if (some !== undefined) return option(some)
  if (json._tag === "Union") return hasLayer(ast, "Duration") ? duration(union(json)) : union(json)
  if (json._tag === "Arrays") return parsing(array(json))
  const hasFields = json._tag === "Objects" && json.propertySignatures.length + json.indexSignatures.length > 0
  return hasFields ? parsing(struct(json)) : untyped
}

const isEmpty = (input: unknown): boolean => input instanceof Cell && input.text.trim() === ""
/** Spaces alone are empty too, unless they may be a string. */
const isEmptyFor = (ast: AST, input: unknown): boolean =>
  isEmpty(input) && ((input as Cell).text === "" || !takesText(ast))
const isJsonText = (input: unknown): input is Cell => input instanceof Cell && /^\s*[{[]/.test(input.text)
export const isTypeTag = (input: unknown): input is Readonly<Record<string, unknown>> =>
  isObject(input) && typeof input[typeTagKey] === "string" && "value" in input && Object.keys(input).length === 2

export const takesText = memoize((ast: AST): boolean => {
  const [json, some] = [jsonNodeOf(ast), someOf(ast)]
  if (some !== undefined) return takesText(some)
  return json._tag === "Union" ? membersOf(json).some(isText) : isText(ast)
})

/** Whether `null` is a value of its own, or `Option.none()`. The JSON of `undefined` may be `null`, too. */
export const takesNull = (ast: AST): boolean => {
  const json = jsonNodeOf(ast)
  if (someOf(ast) !== undefined) return true
  if (json._tag === "Union" && scalarOf(ast) === undefined) return membersOf(json).some(takesNull)
  return layersOf(ast)[0]!.ast._tag !== "Undefined" && !(converterOf(ast)(null, plainReading) instanceof Refusal)
}

const plainReading: Reading = { notation: new Notation(), isObserving: false }

/** A cell holds a value with parts as JSON. */
const parsing =
  (convert: Convert): Convert =>
  (input, reading) => {
    if (!isJsonText(input)) return convert(input, reading)
    const parsed = parseJson(input.text)
    return parsed instanceof Refusal ? parsed : convert(parsed, readingOf(input, reading))
  }

/** A field that is left out of the JSON. */
const absent = Symbol()

/** Goes on after a refusal, since the later parts may show the notation. */
const convertFields = (input: object, convertField: (name: string, field: unknown) => unknown): unknown => {
  const json: Record<string, unknown> = {}
  let refusal: Refusal | undefined
  for (const name of Object.keys(input)) {
    const value = convertField(name, (input as Record<string, unknown>)[name])
    if (value instanceof Refusal) refusal ??= value.under(name)
    // An assignment would set the prototype.
    else if (name === "__proto__" && value !== absent) Object.defineProperty(json, name, { value, enumerable: true })
    else if (value !== absent) json[name] = value
  }
  return refusal ?? json
}

const convertElements = (input: ReadonlyArray<unknown>, convert: (element: unknown, i: number) => unknown): unknown => {
  const json = input.map(convert)
  const refused = json.findIndex((element) => element instanceof Refusal)
  return refused === -1 ? json : (json[refused] as Refusal).under(refused)
}

/** For `Schema.Json` and `Schema.Unknown`. */
const untyped: Convert = (input, reading) => {
  if (input instanceof Readings) return firstReading(input, (each) => untyped(each, reading), constTrue)
  if (input instanceof LongNumber) return toNumber(input.text, false)
  if (input instanceof Kept) return input.json
  if (input instanceof Cell) return untyped(readUntyped(input, reading), reading)
  if (Array.isArray(input)) return convertElements(input, (element) => untyped(element, reading))
  if (!isObject(input)) return input
  const name = isTypeTag(input) ? input[typeTagKey] : undefined
  return (untypedTags.get(name) ?? untypedFields)(input, reading)
}

const untypedFields: Convert = (input, reading) =>
  isObject(input)
    ? convertFields(input, (_, field) =>
        field instanceof Cell && field.text === "" ? absent : untyped(field, reading)
      )
    : untyped(input, reading)

/** A member of a union that needs a type tag. A person may leave the tag out. */
const tagged =
  (name: unknown, convert: Convert): Convert =>
  (input, reading) => {
    if (isTypeTag(input) && input[typeTagKey] !== name) return mismatch(`the type tag ${JSON.stringify(name)}`)
    const value = convert(isTypeTag(input) ? input["value"] : input, reading)
    return value instanceof Refusal ? value : { [typeTagKey]: name, value }
  }

/** A `literal` has an object that only looks like a type tag. */
const untypedTags = new Map<unknown, Convert>([
  ["Date", tagged("Date", converterOf(Schema.toCodecJson(Schema.Date).ast))],
  ["bigint", tagged("bigint", converterOf(Schema.toCodecJson(Schema.BigInt).ast))],
  ["literal", tagged("literal", untypedFields)]
])

const isOptionJson = (input: unknown): input is Readonly<Record<string, unknown>> =>
  isObject(input) && (input["_tag"] === "None" || (input["_tag"] === "Some" && "value" in input))

const option = (some: AST): Convert => {
  const convert = converterOf(some)
  const written: Convert = (input, reading) =>
    convertFields(input as object, (name, field) => (name === "value" ? convert(field, reading) : field))
  return (input, reading) => {
    const parsed = isJsonText(input) ? parseJson(input.text) : input
    if (isOptionJson(parsed)) return written(parsed, input instanceof Cell ? readingOf(input, reading) : reading)
    if (input === null || isEmptyFor(some, input) || (input instanceof Cell && input.text === "null"))
      return { _tag: "None" }
    const value = convert(input, reading)
    return value instanceof Refusal ? value : { _tag: "Some", value }
  }
}

const unknownField = new Refusal("The Schema has no such field", { isMismatch: true })

const inField = (name: string, { isObserving, notation }: Reading): Reading => ({
  isObserving,
  notation: notation.ofField(name)
})

const struct = ({ indexSignatures, propertySignatures }: SchemaAST.Objects): Convert => {
  const fields = new Map(
    propertySignatures.map(({ name, type }) => [
      name,
      { type, convert: converterOf(type), isOptional: isOptional(type) }
    ])
  )
  const entries = indexSignatures.map(({ parameter, type }) => ({
    hasKey: Schema.is(Schema.make<Schema.Codec<unknown>>(SchemaAST.toEncoded(parameter))),
    type,
    convert: converterOf(type)
  }))
  const convert: Convert = (input, reading) =>
    convertFields(input as object, (name, value) => {
      const field = fields.get(name)
      if (field !== undefined) {
        if (field.isOptional && isEmptyFor(field.type, value)) return absent
        const json = field.convert(value, value instanceof Cell ? reading : inField(name, reading))
        // Databases and data frames write `null` for a field that a row lacks.
        return value === null && field.isOptional && json instanceof Refusal ? absent : json
      }
      const entry = entries.find(({ hasKey }) => hasKey(name)) ?? entries[0]
      if (entry !== undefined) return isEmptyFor(entry.type, value) ? absent : entry.convert(value, reading)
      // A table of several kinds of rows leaves the columns of the other kinds empty.
      return isEmpty(value) ? absent : unknownField
    })
  const escaped = tagged("literal", convert)
  return (input, reading) => {
    if (!isObject(input)) return mismatch("an object")
    const isEscaped = entries.length > 0 && isTypeTag(input) && isObject(input["value"])
    return (isEscaped ? escaped : convert)(input, reading)
  }
}

/** Whether the JSON may lack a field. That includes a field with a default for decoding. */
export const isOptional = (field: AST): boolean => SchemaAST.isOptional(SchemaAST.toEncoded(field))

const array = ({ elements, rest }: SchemaAST.Arrays): Convert => {
  const first = elements.map(converterOf)
  const [middle = untyped, ...last] = rest.map(converterOf)
  return (input, reading) =>
    Array.isArray(input)
      ? convertElements(input, (element, i) =>
          (first[i] ?? last[i - input.length + last.length] ?? middle)(element, reading)
        )
      : mismatch("an array")
}

interface Member {
  readonly convert: Convert
  readonly accepts: (json: unknown) => boolean
  /** Whether an object has the literal fields, such as `_tag`, by which a struct differs from the other members. */
  readonly fits: (input: unknown, reading: Reading) => boolean
  readonly isText: boolean
  readonly isUndefined: boolean
  /** Members are tried in this order. */
  readonly rank: number
  readonly isTagged: boolean
}

/**
 * JSON without a type tag or `Some` belongs to a member that needs neither. A cell with `1` is a number rather than
 * `true`. `null` is first, because it is the cheapest to rule out.
 */
const rankOf = (ast: AST): number => {
  if (typeTagOf(ast) !== undefined) return 3
  const { _tag } = jsonNodeOf(ast)
  return _tag === "Boolean" || someOf(ast) !== undefined ? 2 : _tag === "Null" ? 0 : 1
}

const memberOf = (ast: AST): Member => {
  const tag = typeTagOf(ast)
  const json = jsonNodeOf(tag?.value ?? ast)
  const literals = json._tag === "Objects" ? json.propertySignatures.filter(({ type }) => literalsOf(type)) : []
  const fits = (input: unknown, reading: Reading) =>
    !isObject(input) ||
    literals.every(({ name, type }) => {
      const given = input[name as string]
      const field = given instanceof Kept ? given.json : given
      return field === undefined || isEmpty(field) || !(converterOf(type)(field, reading) instanceof Refusal)
    })
  return {
    convert: converterOf(ast),
    accepts: acceptorOf(ast),
    fits,
    isText: isText(ast) || json._tag === "Unknown",
    rank: rankOf(ast),
    isUndefined: layersOf(ast)[0]!.ast._tag === "Undefined",
    isTagged: tag !== undefined
  }
}

/** The refusal of the member that was most likely meant. */
const likeliestOf = (refusals: ReadonlyArray<Refusal>): Refusal => {
  const specific =
    refusals.find(({ isMismatch, option }) => !isMismatch || option !== undefined) ??
    refusals.find(({ path }) => path.length > 0)
  const expected = new Set(refusals.map(({ reason }) => reason.replace(/^Expected /, "")))
  return specific ?? mismatch([...expected].join(" or "))
}

/** Converts by the first member that accepts the input. */
const firstOf = (members: ReadonlyArray<Member>, input: unknown, reading: Reading): unknown => {
  const fitting = members.filter(({ fits }) => fits(input, reading))
  const candidates = fitting.length === 0 ? members : fitting
  const refusals: Array<Refusal> = []
  let unaccepted: unknown = absent
  for (const member of candidates) {
    const json = member.convert(input, reading)
    if (json instanceof Refusal) {
      // An ambiguous text must not become a value of the next type that happens to accept it. But a number is
      // rather a number than a time.
      if (json.option !== undefined && json.option !== "timeUnit" && json.path.length === 0) return json
      refusals.push(json)
    } else if (member === candidates.at(-1) && unaccepted === absent) return json
    else if (member.accepts(json)) return json
    else if (unaccepted === absent) unaccepted = json
  }
  // The codec says which check has failed. But it must not get text that a member has refused, and it would misread.
  return unaccepted === absent || refusals.some(({ isMismatch }) => !isMismatch) ? likeliestOf(refusals) : unaccepted
}

/** A failure of `JSON.parse` takes ten times as long as reading a cell. */
const mayBeJson = /^\s*[{[]|^(?:true|false|null|-?\d[\d.e+-]*)$/

/**
 * In a union with a string, a cell is something else only if JSON spells that just so. So `7` is a number and `null` is
 * null, but `007`, `TRUE` and `Null` stay as they are.
 */
const besideText = (members: ReadonlyArray<Member>, cell: Cell, reading: Reading): unknown => {
  const others = members.filter((member) => !member.isText && !member.isUndefined)
  const input = cell.text === "" ? null : mayBeJson.test(cell.text) ? parseJson(cell.text) : cell.text
  const isSpelled =
    typeof input === "object"
      ? !(input instanceof LongNumber)
      : typeof input !== "string" && JSON.stringify(input) === cell.text
  if (isSpelled && !(input instanceof Refusal)) {
    const untagged = isObject(input) || Array.isArray(input) ? others : others.filter((each) => !each.isTagged)
    const json = untagged.length === 0 ? absent : firstOf(untagged, input, readingOf(cell, reading))
    if (json instanceof Refusal ? !json.isMismatch : untagged.some(({ accepts }) => accepts(json))) return json
  }
  return firstOf([...members.filter((member) => member.isText), ...others], cell, reading)
}

const union = (ast: SchemaAST.Union): Convert => {
  const members = membersOf(ast)
    .map(memberOf)
    .toSorted((one, other) => one.rank - other.rank)
  const hasText = members.some((member) => member.isText)
  // The JSON of a member is never another spelling of a different one: beside a `Duration`, "8s" is a string.
  const isExact = (input: unknown, reading: Reading) =>
    typeof input !== "object" &&
    members.some(({ accepts, convert }) => convert(input, reading) === input && accepts(input))
  // Beside a string, `5` is no `bigint`: as an argument, it would name another key than the same text in a cell.
  const forNumbers = hasText ? members.filter(({ isTagged }) => !isTagged) : members
  const convert = parsing((input, reading) => {
    const isNumber = typeof input === "number" || input instanceof LongNumber
    // A long number that JavaScript prints just so may be the JSON of a number, and must not become a `bigint`.
    const json = input instanceof LongNumber && String(Number(input.text)) === input.text ? Number(input.text) : input
    return isExact(json, reading) ? json : firstOf(isNumber ? forNumbers : members, input, reading)
  })
  return (input, reading) =>
    hasText && input instanceof Cell ? besideText(members, input, reading) : convert(input, reading)
}
