/**
 * Finds the encrypted parts of keys and of indexed fields. Keys are stored decoded so that they sort by value
 * (`keyOrder.ts`), which would store such a part in clear.
 *
 * No Schema says that it encrypts. So each step of a transformation is *probed* with the first value that it gets in a
 * store. The step encrypts if it gives two results for that value, as a cipher with a random IV does. It also does if it
 * turns a string into as many bytes or more that don't contain it, and treats a long run of one digit likewise.
 */
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { isSameValue } from "../../../backend/content.ts"
import { invalidInput } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { fromBytes } from "../../../core/keys/Key.ts"
import { isClass } from "../../../core/values/Shape.ts"
import { copy } from "../astCopies.ts"
import { hasWaited, runSchema, type SchemaContext } from "../synchronous.ts"
import { hasOrder } from "./keyOrder.ts"
import { membersOf, schemaOf, typeIdOf } from "./keyParts.ts"

type AST = SchemaAST.AST
type Path = ReadonlyArray<string>

/** Returns what becomes of a value on its way to a step. That is nothing if the value takes another way. */
type Select = (value: any, context: SchemaContext) => ReadonlyArray<unknown>

/** Returns whether a step encrypts, or `undefined` if this value does not tell. */
type Probe = (value: unknown, context: SchemaContext) => boolean | undefined

const encoderOf = (ast: AST, options?: SchemaAST.ParseOptions): Select => {
  const encode = Schema.encodeUnknownEffect(schemaOf(ast), options)
  // Only a tuple space allows an asynchronous step. It can't be probed, and must not be started again and again.
  let isAsynchronous = false
  return (value, context) => {
    if (isAsynchronous) return []
    const exit = runSchema(encode(value), context)
    isAsynchronous = hasWaited(exit)
    return Exit.isSuccess(exit) ? [exit.value] : []
  }
}

const after = (select: Select, probes: ReadonlyArray<Probe>): ReadonlyArray<Probe> =>
  probes.map((probe) => (value, context) => {
    const verdicts = select(value, context).map((each) => probe(each, context))
    return verdicts.includes(true) || verdicts.find(Predicate.isNotUndefined)
  })

/** Follows a path as far as the value has parts. */
const partAt = (value: unknown, path: Path): unknown =>
  path.reduce(
    (above, name) =>
      Predicate.isObjectOrArray(above) && !ArrayBuffer.isView(above) ? Reflect.get(above, name) : above,
    value
  )

const hidesText = (input: unknown, output: unknown): boolean => {
  if (typeof input !== "string" || !(output instanceof Uint8Array)) return false
  const text = new TextEncoder().encode(input)
  return output.length >= text.length && !fromBytes(output).includes(fromBytes(text))
}

const digits = "7".repeat(256)

/**
 * A cipher takes any text, and hides it at its full length. Compression shortens this one, and the parser of an IP address
 * refuses it. UTF-16 and a change of case keep its digits.
 */
const hidesAnyText = (unchecked: Select, context: SchemaContext): boolean => {
  const [output] = unchecked(digits, context)
  if (!(output instanceof Uint8Array) || output.length < digits.length) return false
  return output.filter((byte) => byte === digits.charCodeAt(0)).length < digits.length
}

/**
 * A step that holds more than the wanted part may compress it, so only its randomness counts. `unchecked`
 * is the step without its checks, if it takes any string.
 */
const probeOfStep =
  (step: Select, unchecked: Select | undefined, path: Path): Probe =>
  (input, context) => {
    const [first, second] = [step(input, context), step(input, context)].map(([output]) => partAt(output, path))
    if (Predicate.isNullish(first) || Predicate.isNullish(second)) return undefined
    const isWhole = path.length === 0 || Predicate.isObjectOrArray(input)
    if (!isSameValue(first, second, "asStored")) return true
    if (isWhole && hidesText(partAt(input, path), first))
      return unchecked === undefined || hidesAnyText(unchecked, context)
    return input === "" ? undefined : false
  }

/** `isKey`: a type without a known order is stored as its Schema encodes it, so its own steps do no harm. */
const probesOfTransformation = (ast: AST, path: Path, isKey: boolean, above: ReadonlyArray<AST>) => {
  const links = ast.encoding!
  if (isKey && !hasOrder(ast)) {
    const last = links.at(-1)!
    const upToLast = copy(ast, { encoding: [...links.slice(0, -1), copy(last, { to: SchemaAST.toType(last.to) })] })
    return after(encoderOf(upToLast), probesOf(last.to, path, true, above))
  }
  const [link, ...later] = links
  const bare = copy(ast, { encoding: undefined })
  const next = later.length === 0 ? link.to : copy(link.to, { encoding: [...(link.to.encoding ?? []), ...later] })
  const alone = copy(SchemaAST.toEncoded(bare), { encoding: [copy(link, { to: SchemaAST.toType(link.to) })] })
  const step = encoderOf(alone)
  const unchecked = alone._tag === "String" ? encoderOf(alone, { disableChecks: true }) : undefined
  const fromStep = [probeOfStep(step, unchecked, path), ...after(step, probesOf(next, path, false, above))]
  return [...probesOf(bare, path, false, above), ...after(encoderOf(bare), fromStep)]
}

type Parts = ReadonlyArray<readonly [name: string, type: AST]>

/** Leaves out the values whose tags show that they belong to another member of a union. */
const unlessOtherMember =
  (parts: Parts): Select =>
  (value) =>
    parts.some(([name, type]) => type._tag === "Literal" && (value?.[name] ?? type.literal) !== type.literal)
      ? []
      : [value]

/** Returns a probe for each step that gets the part at `path`, or a part of that. */
const probesOf = (root: AST, path: Path, isKey: boolean, outer: ReadonlyArray<AST>): ReadonlyArray<Probe> =>
  membersOf(root).flatMap((ast): ReadonlyArray<Probe> => {
    if (outer.includes(ast)) return []
    // A path ends the walk through a recursive Schema. Below its end, `above` does.
    const above = path.length > 0 && ast._tag === "Objects" ? [] : [...outer, ast]
    const below = (select: Select, part: AST, rest: Path) => after(select, probesOf(part, rest, isKey, above))
    const field = (name: string, part: AST) =>
      path.length > 0 && path[0] !== name
        ? []
        : below((value) => (Predicate.isNullish(value?.[name]) ? [] : [value[name]]), part, path.slice(1))
    const withParts = (parts: Parts, more: ReadonlyArray<Probe> = []) =>
      after(unlessOtherMember(parts), [...parts.flatMap(([name, type]) => field(name, type)), ...more])
    if (ast._tag === "Declaration" && isClass(ast)) {
      // The first step of a class only turns an instance into its struct.
      const [, ...later] = ast.encoding ?? []
      const struct = later.length === 0 ? ast.typeParameters[0]! : copy(ast.typeParameters[0]!, { encoding: later })
      return below((value) => (Predicate.isObject(value) ? [{ ...value }] : []), struct, path)
    }
    if (ast.encoding !== undefined) return probesOfTransformation(ast, path, isKey, above)
    if (ast._tag === "Objects") return withParts(ast.propertySignatures.map(({ name, type }) => [String(name), type]))
    if (ast._tag === "Arrays") {
      const rest: Select = (value) => (Array.isArray(value) ? value.slice(ast.elements.length) : [])
      return withParts(
        ast.elements.map((type, i) => [String(i), type]),
        ast.rest.flatMap((type) => below(rest, type, path.slice(1)))
      )
    }
    if (ast._tag !== "Declaration" || typeIdOf(ast) !== "effect/schema/Option") return []
    return below((value) => (Option.isOption(value) ? Option.toArray(value) : []), ast.typeParameters[0]!, path)
  })

/** Whether a value has an encrypted part. Once each step has been probed, it costs one lookup. */
export type IsEncrypted = (value: unknown, context: SchemaContext) => boolean

const testOf = (probes: ReadonlyArray<Probe>): IsEncrypted | undefined => {
  if (probes.length === 0) return undefined
  // A setting of the store may decide whether a step encrypts.
  const pendingIn = new WeakMap<SchemaContext, Set<Probe>>()
  return (value, context) => {
    if (!pendingIn.has(context)) pendingIn.set(context, new Set(probes))
    const pending = pendingIn.get(context)!
    if (pending.size === 0) return false
    for (const probe of pending) {
      const verdict = probe(value, context)
      if (verdict === true) return true
      if (verdict === false) pending.delete(probe)
    }
    return false
  }
}

/** Returns the test for keys, or `undefined` if their Schema transforms nothing. */
export const encryptedInKey = ({ ast }: Pick<Schema.Constraint, "ast">): IsEncrypted | undefined =>
  testOf(probesOf(ast, [], true, []))

/** Returns the test for some fields of values, or `undefined` if no transformation gets them. Dots lead into structs. */
export const encryptedInFields = (
  { ast }: Pick<Schema.Constraint, "ast">,
  names: ReadonlyArray<string>
): IsEncrypted | undefined =>
  testOf(names.flatMap((name) => probesOf(ast, name === "" ? [] : name.split("."), false, [])))

/** Returns the test for all parts of values, or `undefined` if their Schema transforms nothing. */
export const encryptedInValue = ({ ast }: Pick<Schema.Constraint, "ast">): IsEncrypted | undefined =>
  testOf(probesOf(ast, [], false, []))

/** The error of a write that would store an encrypted part in a key of `label`. */
export const wouldStoreInClear = (label: string): StoreError =>
  invalidInput(
    `The ${label} uses a part that its Schema encrypts. Keys and sums are stored decoded, so that part would be stored in clear. Nothing was written. ` +
      'For a key, use its keyed hash (HMAC), as "Encrypted fields" in the guide shows. What is stored already can still be read and removed'
  )
