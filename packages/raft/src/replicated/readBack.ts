/**
 * Finds the part of a payload or a state that would not read back as it was written. Such a value is refused, because
 * the nodes that decode it would have different data than its writer. Most Schemas keep all their values. These don't:
 *
 * - A record drops the keys that its Schema rejects.
 * - `Unknown` and `Any` are stored as JSON, which turns a `Date` into a string and `NaN` into `null`.
 * - A union reads a value as the first member that matches, which may be another one.
 * - A transformation may round or normalize.
 *
 * A field that a struct does not declare is not checked here. A payload simply loses it, and for a state, `Outline.ts`
 * preserves it. `@weft/domain` has the same check for stored values.
 */
import * as Equal from "effect/Equal"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import * as SchemaAST from "effect/SchemaAST"
import { containers, guardOf, isPlain, representationOf, structOf } from "./Shape.ts"

type AST = SchemaAST.AST
type Fields = Readonly<Record<PropertyKey, unknown>>

/**
 * Whether some values of a Schema may not read back as they were written. Only such Schemas get `checkReadBack`,
 * because it makes encoding up to five times as slow.
 */
export const mayLose = (ast: AST): boolean => {
  // The first transformation of a class only makes the instance.
  if ((ast.encoding?.length ?? 0) > (structOf(ast) === undefined ? 0 : 1)) return true
  switch (ast._tag) {
    case "Objects":
      return (
        ast.propertySignatures.some(({ type }) => mayLose(type)) ||
        ast.indexSignatures.some(({ parameter, type }) => parameter !== SchemaAST.string || mayLose(type))
      )
    case "Arrays":
      return ast.elements.some(mayLose) || ast.rest.some(mayLose)
    case "Union":
      return ast.types.some(mayLose) || mayOverlap(ast.types)
    case "Declaration":
      return ast.typeParameters.some(mayLose)
    default:
      return ["Any", "ObjectKeyword", "Suspend", "Unknown"].includes(ast._tag)
  }
}

/** Whether two members of a union may accept the same object. */
const mayOverlap = (members: ReadonlyArray<AST>): boolean => {
  const tags = members.filter(({ _tag }) => ["Arrays", "Declaration", "Objects", "Union"].includes(_tag)).map(tagOf)
  return tags.length > 1 && (tags.includes(undefined) || new Set(tags).size < tags.length)
}

const tagOf = (member: AST): unknown => {
  const struct = structOf(member) ?? member
  const tag = struct._tag === "Objects" ? struct.propertySignatures.find(({ name }) => name === "_tag") : undefined
  return tag?.type._tag === "Literal" && !SchemaAST.isOptional(tag.type) ? tag.type.literal : undefined
}

/**
 * Throws if `copy`, which was decoded from the bytes of `value`, differs from it.
 *
 * A transformation may change a payload on purpose, because all nodes decode the same changed value. It must not change
 * a state: only the nodes that restore a snapshot would get the changed value, and would then differ from the others.
 */
export const checkReadBack = (what: "state" | "payload", root: AST, value: unknown, copy: unknown): void => {
  /** Returns the path to the first difference. */
  const lossIn = (ast: AST, written: unknown, read: unknown): string | undefined => {
    if (written === read || Object.is(written, read) || ast._tag === "Void") return undefined
    const inner = ast._tag === "Suspend" ? ast.thunk() : structOf(ast)
    if (inner !== undefined) return lossIn(inner, written, read)
    if (what === "payload" && ast.encoding !== undefined && read !== undefined) return undefined
    if (ast._tag === "Union") {
      // Any member that accepts the value may have written it.
      const members = ast.types.filter((type) => guardOf(type)(written))
      return members.map((type) => (guardOf(type)(read) ? lossIn(type, written, read) : "")).find(Predicate.isString)
    }
    if (!Predicate.isObjectKeyword(written) || !Predicate.isObjectKeyword(read)) return ""
    const parts = partsOf(ast, written, read)
    if (parts === undefined) return isKept(written, read) ? undefined : ""
    for (const [key, type, before, after] of parts) {
      const path = lossIn(type, before, after)
      if (path !== undefined) return (key === undefined ? "[]" : `.${String(key)}`) + path
    }
    return undefined
  }
  const path = lossIn(root, value, copy)
  if (path === undefined) return
  throw new Error(
    `${what}${path} would not read back as it was written. A record drops the keys that its Schema rejects, ` +
      "`Schema.Unknown` keeps only JSON, a union takes the first member that matches, and a transformation may round"
  )
}

type Part = readonly [key: PropertyKey | undefined, ast: AST, written: unknown, read: unknown]

/** Pairs the parts of two objects. Returns `undefined` if they can only be compared as a whole. */
const partsOf = (ast: AST, written: object, read: object): ReadonlyArray<Part> | undefined => {
  const types = ast._tag === "Declaration" ? ast.typeParameters : []
  const field = (key: PropertyKey, type: AST = SchemaAST.unknown): Part => [
    key,
    type,
    (written as Fields)[key],
    (read as Fields)[key]
  ]
  if (ast._tag === "Objects") {
    const declared = ast.propertySignatures.map(({ name, type }) => field(name, type))
    const keys = ast.indexSignatures.length === 0 ? [] : Object.keys(written)
    const typeAt = (key: string) =>
      (ast.indexSignatures.find(({ parameter }) => guardOf(parameter)(key)) ?? ast.indexSignatures[0]!).type
    const others = keys.filter((key) => !declared.some(([name]) => name === key))
    return [...declared, ...others.map((key) => field(key, typeAt(key)))]
  }
  if (isPlain(written) && isPlain(read)) return Object.keys({ ...written, ...read }).map((key) => field(key))
  if (Option.isOption(written) && Option.isOption(read)) return [field("_tag"), field("value", types[0])]
  if (Result.isResult(written) && Result.isResult(read)) return [field("success", types[0]), field("failure", types[1])]
  // Other types with parameters, such as `Cause`, are not looked into.
  if (types.length > 0 && !containers.test(representationOf(ast))) return []
  const isCollection = (each: object): each is Iterable<unknown> => types.length > 0 || Array.isArray(each)
  if (!isCollection(written) || !isCollection(read)) return undefined
  const [before, after] = [written, read].map((each) => (types.length === 2 ? [...each].flat() : [...each]))
  const typeAt = (i: number) =>
    ast._tag === "Arrays"
      ? (ast.elements[i] ?? ast.rest[Math.max(0, ast.rest.length - before!.length + i)])
      : types[i % types.length]
  const length: Part = ["length", SchemaAST.number, before!.length, after!.length]
  return [length, ...before!.map((part, i): Part => [undefined, typeAt(i) ?? SchemaAST.unknown, part, after![i]])]
}

/**
 * Compares two objects as a whole. An instance of a class may have caches that differ. So it is compared only if its
 * class defines equality, and otherwise counts as kept.
 */
const isKept = (written: object, read: object): boolean => {
  if (isPlain(read) || Array.isArray(read)) return false
  const hasEquality = written instanceof Date || (Equal.isEqual(written) && !(written instanceof Error))
  return !hasEquality || Equal.equals(written, read)
}
