/**
 * Finds the part of a value that would not read back as it was written. `Codec.ts` and `Key.ts` then refuse the value.
 * Most Schemas keep all their values. These don't:
 *
 * - `Unknown`, `Any` and `Json` are stored as JSON, which turns a `Date` into a string and `NaN` into `null`.
 * - A union reads a value as the first member that matches, which may be another one.
 * - A record drops the entries whose keys fail its checks.
 * - A recursive value may be nested deeper than `SchemaBinary` reads.
 * - A number with a fixed width has no `-0`.
 *
 * Two losses don't count, because the Schema asks for them: fields that a struct does not declare, and what a
 * transformation does to a value on purpose, such as rounding it.
 *
 * A value may also read back in another form, and fail a check in that form. A decimal loses its trailing zeros, so
 * 100.00 gets the scale -2. `mayFailOnRead` finds the Schemas for which that can happen.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Exit from "effect/Exit"
import * as Formatter from "effect/Formatter"
import { memoize } from "effect/Function"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Redacted from "effect/Redacted"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import * as SchemaIssue from "effect/SchemaIssue"
import { maxValueDepth } from "../../../core/commits/Limits.ts"
import * as Shape from "../../../core/values/Shape.ts"
import { Layouts } from "../../../core/values/ShapeLayout.ts"
import { rewriteAll } from "../astCopies.ts"
import { isPlain } from "../json/unknownJson.ts"
import { isEveryString, isStamp, typeIdOf } from "../keys/keyParts.ts"
import { isDefect, isJson } from "./astKinds.ts"
import { depthTestOf, isTooDeep } from "./valueLimits.ts"
import { unlessWriteOnly } from "./writeOnly.ts"

/** A part of a value that reads back as something else. */
export interface RoundTripDiff {
  readonly path: ReadonlyArray<PropertyKey>
  readonly written: unknown
  readonly read: unknown
}

/** Shows a primitive, but only the kind of an object, because an error must not quote a whole record. */
export const withoutContents = (value: unknown): string => {
  if (Object(value) !== value) return Formatter.format(value).slice(0, 60)
  if (Array.isArray(value)) return "an array"
  const name: unknown = Object.getPrototypeOf(value)?.constructor?.name
  return typeof name === "string" && name !== "Object" ? `an instance of ${name}` : "an object"
}

/** Shows a part of a value. A `Date` looks like its string, so both get the name of their type. */
const formatPart = (part: unknown): string => {
  if (part === absent) return "absent"
  if (part instanceof Date) return `the Date ${Formatter.format(part)}`
  if (Option.isOption(part)) return Option.isSome(part) ? `some(${formatPart(part.value)})` : "none()"
  if (Redacted.isRedacted(part)) return Formatter.format(part)
  return typeof part === "string" ? `the string ${withoutContents(part)}` : withoutContents(part)
}

/** Says what would be lost, and what to do. */
export const formatDiff = ({ path, read, written }: RoundTripDiff): string => {
  const at = path.length === 0 ? "" : ` at ${path.map((key) => `[${Formatter.format(key)}]`).join("")}`
  const example = written instanceof Date ? ", for example with `Schema.Date`" : ""
  const record = read === absent ? "a record keeps only the keys that pass its check, " : ""
  return (
    `${formatPart(written)}${at} would read back as ${formatPart(read)}. Describe this part exactly${example}: ` +
    `${record}\`Schema.Unknown\` keeps only JSON, and the members of a union need a tag or different stored types`
  )
}

/** Whether a value of one member of a union may be taken for a value of another. */
export const hasOverlap = memoize((union: SchemaAST.AST) => {
  const shape = Shape.of({ ast: union })
  return new Layouts(shape).hasOverlap(shape)
})

const equivalenceOf = memoize((ast: SchemaAST.AST) => Schema.toEquivalence(Schema.make<Schema.Top>(ast)))

const guardOf = memoize((ast: SchemaAST.AST) => Schema.is(Schema.make<Schema.Top>(ast)))

/** Whether some values of a Schema would not read back. Then each value must be checked by `findRoundTripDiff`. */
export const mayLose: (ast: SchemaAST.AST) => boolean = memoize((ast) => {
  if (isDefect(ast)) return false
  if (isJson(ast) || ast.encoding?.some(({ to }) => mayLose(to)) === true) return true
  switch (ast._tag) {
    case "Suspend":
      return true
    case "Number":
      return Shape.fixedWidthOf(ast) !== undefined
    case "Objects":
      return (
        ast.propertySignatures.some(({ type }) => mayLose(type)) ||
        ast.indexSignatures.some(({ parameter, type }) => !isEveryString(parameter) || mayLose(type))
      )
    case "Arrays":
      return ast.elements.some(mayLose) || ast.rest.some(mayLose)
    case "Union":
      return ast.types.some(mayLose) || hasOverlap(ast)
    case "Declaration":
      return ast.typeParameters.some(mayLose)
    default:
      return false
  }
})

/** Whether a node passes a test, or any node in it or in its encoded side. Doesn't look into a `Suspend`. */
export const hasNode = (root: SchemaAST.AST, test: (node: SchemaAST.AST) => boolean): boolean => {
  let isFound = false
  rewriteAll(root, (node) => {
    isFound ||= test(node)
    return node
  })
  return isFound
}

/** Whether a reader may get another form than the writer had. A struct drops fields, and a record sorts its keys. */
const mayChangeForm = (node: SchemaAST.AST): boolean =>
  node.encoding !== undefined || node._tag === "Declaration" || node._tag === "Objects"

const isDecimal = (node: SchemaAST.AST): boolean => typeIdOf(node) === "effect/schema/BigDecimal"

const mayRefuseDecimal = ({ to, transformation }: SchemaAST.Link): boolean =>
  transformation._tag === "Transformation" && transformation.decode._tag === "TransformEffect" && hasNode(to, isDecimal)

/** Whether a node runs a test of the application on a value whose form may have changed. */
const checksChangedForm = (node: SchemaAST.AST): boolean => {
  const hasChecks = node.checks !== undefined || ("encodingChecks" in node && node.encodingChecks !== undefined)
  if (hasChecks) return hasNode(node, mayChangeForm)
  if (node._tag === "Declaration" && Shape.isClass(node)) return false
  // The guard of a declared type is a check, too.
  if (node._tag === "Declaration" && !typeIdOf(node).startsWith("effect/")) return !isStamp(node)
  return node._tag === "Suspend" || node.encoding?.some(mayRefuseDecimal) === true
}

/**
 * Whether a valid value may be stored in a form that does not decode. Then each write must check that its value
 * decodes.
 */
export const mayFailOnRead: (ast: SchemaAST.AST) => boolean = memoize((ast) => hasNode(ast, checksChangedForm))

/**
 * Like `Schema.encodeUnknownEffect(codec)`, but fails for a value that would not decode, or is too deep. `codec` stores
 * `schema`.
 */
export const readableEncoder = <E, RD, RE>(schema: Schema.Constraint, codec: Schema.Codec<unknown, E, RD, RE>) => {
  const [encodeAny, decode] = [Schema.encodeUnknownEffect(codec), Schema.decodeUnknownEffect(codec)]
  const exceedsDepth = depthTestOf(schema.ast)
  const encode = (value: unknown): ReturnType<typeof encodeAny> =>
    exceedsDepth?.(value) === true
      ? Effect.fail(new Schema.SchemaError(new SchemaIssue.InvalidValue({ message: `The value ${isTooDeep}` })))
      : encodeAny(value)
  if (!mayFailOnRead(schema.ast)) return encode
  // The writer may lack a service that only the decoder needs.
  const tryDecode = (encoded: E) => unlessWriteOnly(decode(encoded) as Effect.Effect<unknown, Schema.SchemaError>)
  return (value: unknown) => Effect.tap(encode(value), tryDecode)
}

/**
 * Compares a value with what was read back from its bytes. Returns the first difference, or `undefined`.
 *
 * Parts whose Schema can't lose anything are normally skipped. Inside a union with overlapping members, another member
 * may have decoded them. So there `isStrict` is set, and all parts are compared.
 */
export const findRoundTripDiff = (
  ast: SchemaAST.AST,
  written: unknown,
  read: unknown,
  isStrict = false
): RoundTripDiff | undefined => {
  if (Object.is(written, read) || isDefect(ast) || !(isStrict || mayLose(ast))) return undefined
  if (isJson(ast)) return jsonDiff(written, read)
  if (ast._tag === "Suspend") return findRoundTripDiff(ast.thunk(), written, read, isStrict)
  if (ast._tag === "Union") return unionDiff(ast, written, read, isStrict || hasOverlap(ast))
  const diff = { path: [], written, read }
  if (!Predicate.isObjectOrArray(written) || !Predicate.isObjectOrArray(read)) return diff
  if (ast._tag === "Objects") return structDiff(ast, written as Fields, read as Fields, isStrict)
  if (ast._tag === "Declaration") return guardOf(ast)(read) ? declaredDiff(ast, written, read, isStrict) : diff
  if (ast._tag !== "Arrays" || !Array.isArray(written) || !Array.isArray(read)) return diff
  if (written.length !== read.length) return diff
  return firstDiff(written.keys(), (i) =>
    findRoundTripDiff(elementOf(ast, i, written.length), written[i], read[i], isStrict)
  )
}

type Fields = Readonly<Record<PropertyKey, unknown>>

const firstDiff = <K extends PropertyKey>(
  keys: Iterable<K>,
  find: (key: K) => RoundTripDiff | undefined
): RoundTripDiff | undefined => {
  for (const key of keys) {
    const diff = find(key)
    if (diff !== undefined) return { ...diff, path: [key, ...diff.path] }
  }
  return undefined
}

const elementOf = ({ elements, rest }: SchemaAST.Arrays, index: number, length: number): SchemaAST.AST =>
  elements[index] ?? rest[Math.max(0, rest.length - (length - index))]!

/** Stands for a field that is not there. */
const absent: unique symbol = Symbol("absent")

const fieldOf = (fields: Fields, name: PropertyKey): unknown => (Object.hasOwn(fields, name) ? fields[name] : absent)

const typesOf = memoize(
  (ast: SchemaAST.Objects) => new Map(ast.propertySignatures.map(({ name, type }) => [name, type]))
)

const lossyNamesOf = memoize((ast: SchemaAST.Objects) =>
  ast.propertySignatures.flatMap(({ name, type }) => (mayLose(type) ? [name] : []))
)

const structDiff = (
  ast: SchemaAST.Objects,
  written: Fields,
  read: Fields,
  isStrict: boolean
): RoundTripDiff | undefined => {
  const types = typesOf(ast)
  const declared = isStrict ? types.keys() : lossyNamesOf(ast)
  const names = ast.indexSignatures.length === 0 ? declared : new Set([...types.keys(), ...Object.keys(written)])
  return firstDiff(names, (name) => {
    // An instance of a class may have a getter for a declared field. So such a field is read even if it is not an own
    // property.
    const before = types.has(name) && written[name] !== undefined ? written[name] : fieldOf(written, name)
    const after = types.has(name) && read[name] !== undefined ? read[name] : fieldOf(read, name)
    const type = types.get(name) ?? ast.indexSignatures.find((each) => guardOf(each.type)(before))?.type
    if (type !== undefined && (after !== absent || types.has(name)))
      return findRoundTripDiff(type, before, after, isStrict)
    return { path: [], written: before, read: after }
  })
}

/**
 * It is not known which member of the union has encoded the value. So every member that accepts the value must find it
 * unchanged.
 */
const unionDiff = (
  ast: SchemaAST.Union,
  written: unknown,
  read: unknown,
  isStrict: boolean
): RoundTripDiff | undefined => {
  for (const member of ast.types) {
    if (!(isStrict || mayLose(member)) || !guardOf(member)(written)) continue
    const diff = findRoundTripDiff(member, written, read, isStrict)
    if (diff !== undefined) return diff
  }
  return undefined
}

const declaredDiff = (
  ast: SchemaAST.Declaration,
  written: object,
  read: object,
  isStrict: boolean
): RoundTripDiff | undefined => {
  const { typeParameters } = ast
  if (Shape.isClass(ast)) return findRoundTripDiff(typeParameters[0]!, written, read, isStrict)
  if (Redacted.isRedacted(written) && Redacted.isRedacted(read)) {
    // The diff names the whole `Redacted`, not the part inside it, so that the error message can't show the secret.
    return (
      findRoundTripDiff(typeParameters[0]!, Redacted.value(written), Redacted.value(read), isStrict) && {
        path: [],
        written,
        read
      }
    )
  }
  const [before, after] = [written, read].map((value) => itemsOf(value, typeParameters.length))
  const diff = { path: [], written, read }
  // This declared type is not a known container, so its parts can't be compared one by one. A type without parameters
  // is compared by its equivalence. Errors and other types are assumed to be kept.
  if (before === undefined || after === undefined) {
    return typeParameters.length > 0 || written instanceof Error || equivalenceOf(ast)(written, read) ? undefined : diff
  }
  if (before.length !== after.length || before.some(([parameter], i) => parameter !== after[i]![0])) return diff
  return firstDiff(before.keys(), (i) =>
    findRoundTripDiff(typeParameters[before[i]![0]]!, before[i]![1], after[i]![1], isStrict)
  )
}

/** The values in one of Effect's containers, each with the index of its type parameter. */
const itemsOf = (value: unknown, parameters: number): ReadonlyArray<readonly [number, unknown]> | undefined => {
  if (parameters === 0) return undefined
  if (Option.isOption(value)) return Option.isSome(value) ? [[0, value.value]] : []
  if (Result.isResult(value)) return [[Result.isSuccess(value) ? 0 : 1, Result.merge(value)]]
  if (Exit.isExit(value)) return Exit.isSuccess(value) ? [[0, value.value]] : itemsOf(value.cause, parameters)
  // The type of the errors is the last parameter but one, in both `Cause` and `Exit`.
  if (Cause.isCause(value)) return value.reasons.filter(Cause.isFailReason).map(({ error }) => [parameters - 2, error])
  if (!Predicate.isIterable(value)) return undefined
  const items = Array.from(value)
  if (parameters === 1) return items.map((item) => [0, item])
  return items.every(Array.isArray) ? items.flatMap((entry) => [...entry.slice(0, parameters).entries()]) : undefined
}

const jsonDiff = (written: unknown, read: unknown, depth = 0): RoundTripDiff | undefined => {
  // Only a value that was stored before `maxValueDepth` is that deep. Its import must not overflow the stack.
  if (Object.is(written, read) || depth > 2 * maxValueDepth) return undefined
  if (Array.isArray(written) && Array.isArray(read) && written.length === read.length) {
    return firstDiff(written.keys(), (i) => jsonDiff(written[i], read[i], depth + 1))
  }
  if (isPlain(written) && isPlain(read)) {
    const names = new Set([...Object.keys(written), ...Object.keys(read)])
    return firstDiff(names, (name) => jsonDiff(fieldOf(written, name), fieldOf(read, name), depth + 1))
  }
  // An object of a class, such as a `Date`, is not JSON. But another member of a union may have stored it, and then it
  // reads back equal.
  const isKept = Predicate.isObject(read) && !isPlain(read) && !isPlain(written) && Equal.equals(written, read)
  return isKept ? undefined : { path: [], written, read }
}
