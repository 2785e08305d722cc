/**
 * Describes a Schema as data, so that the nodes of a cluster can compare their Schemas. This data is its *shape*.
 * `conflict` says whether a new release may replace a shape, and `unknownPart` whether an older release could read a
 * given value. A shape has everything that determines how `SchemaBinary` encodes a value. Callers first strip the
 * Schema's checks with `withoutChecks`. Of the checks that remain, the shape names Effect's built-in ones. The code of
 * a transformation or of a custom check is not in it.
 *
 * `@weft/domain` has richer shapes for stored values. This package does not depend on that one, and allows only three
 * changes to a Schema: adding an optional field, a literal, or a member of a union.
 */
import * as Formatter from "effect/Formatter"
import { memoize } from "effect/Function"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"

/**
 * `t` is the kind of a node. `coded` is a transformation, and `declared` a `Schema.declare` or a class. A `ref` makes a
 * shape recursive: it stands for one of its own ancestors, the one at `depth` below the root.
 */
export type Shape = (
  | { readonly t: "leaf"; readonly name: string }
  | { readonly t: "literal"; readonly name: string }
  | { readonly t: "struct"; readonly fields: ReadonlyArray<Field>; readonly of: ReadonlyArray<Shape> }
  | { readonly t: "array"; readonly fields: ReadonlyArray<Field>; readonly of: ReadonlyArray<Shape> }
  | { readonly t: "union"; readonly of: ReadonlyArray<Shape> }
  | { readonly t: "declared"; readonly name: string; readonly of: ReadonlyArray<Shape> }
  | { readonly t: "coded"; readonly name: string; readonly of: readonly [encoded: Shape] }
  | { readonly t: "ref"; readonly depth: number }
) & { readonly checks?: string }

/**
 * A field of a struct, or an element of a tuple. The index signatures of a struct, as pairs of key and value, and the
 * rest elements of an array are not fields. They are in the shape's `of`.
 */
interface Field {
  readonly name: string
  readonly shape: Shape
  /** `"encoded"`: the field is optional only in the encoded form, and decoding supplies a default. */
  readonly optional: boolean | "encoded"
  /** Set by `SchemaBinary.fieldId`. */
  readonly id?: number
}

type Compound = Extract<Shape, { readonly fields: unknown }>

/** `SchemaBinary` writes an array of structs in another way if they have more fields than this. */
const MAX_ROW_FIELDS = 30

/** The annotation of a check by which `SchemaBinary` gives a number a fixed width. */
export const FIXED_WIDTH = "~effect/encoding/SchemaBinary/fixedWidth"

/** The declared types whose elements can be inspected. */
export const containers = /^effect\/schema\/(Option|Chunk|HashMap|HashSet|ReadonlyMap|ReadonlySet)$/

/** Effect's name for a declared type or a check, with its parameters. */
export const representationOf = ({ annotations }: { readonly annotations?: object | undefined }): string => {
  const { id = "", payload } =
    (annotations as { representation?: { id: string; payload: unknown } })?.representation ?? {}
  return Predicate.isNullish(payload) ? id : `${id} ${JSON.stringify(payload)}`
}

/** The struct of a `Schema.Class`. */
export const structOf = (ast: SchemaAST.AST): SchemaAST.AST | undefined =>
  ast._tag === "Declaration" && ast.annotations?.["~constructor"] !== undefined ? ast.typeParameters[0] : undefined

export const guardOf = memoize((ast: SchemaAST.AST) => Schema.is(Schema.make<Schema.Top>(ast)))

const checksOf = (checks: ReadonlyArray<SchemaAST.Check<never>> = []): Array<string> =>
  checks.flatMap((check) => [
    representationOf(check),
    String(check.annotations?.[FIXED_WIDTH] ?? ""),
    ...(check._tag === "FilterGroup" ? checksOf(check.checks) : [])
  ])

const literalOf = (value: unknown): Shape => ({ t: "literal", name: `${typeof value} ${String(value)}` })

const sortedBy = <A>(items: ReadonlyArray<A>, key: (item: A) => string): ReadonlyArray<A> =>
  items.toSorted((a, b) => (key(a) < key(b) ? -1 : 1))

/** Returns the shape of a Schema. The order of fields and members does not matter. */
export const shapeOf = (ast: SchemaAST.AST, ancestors: ReadonlyArray<SchemaAST.AST> = []): Shape => {
  if (ast._tag === "Suspend" && ast.encoding === undefined) return shapeOf(ast.thunk(), ancestors)
  if (ancestors.includes(ast)) return { t: "ref", depth: ancestors.indexOf(ast) }
  const checks = checksOf(ast.checks).filter(Boolean).toSorted().join(", ")
  return { ...nodeOf(ast, (part) => shapeOf(part, [...ancestors, ast])), ...(checks !== "" && { checks }) }
}

const nodeOf = (ast: SchemaAST.AST, below: (ast: SchemaAST.AST) => Shape): Shape => {
  const fieldOf = (name: PropertyKey, type: SchemaAST.AST): Field => {
    const encoded = SchemaAST.toEncoded(type)
    const id = encoded.context?.annotations?.["~effect/encoding/SchemaBinary/fieldId"]
    const optional = SchemaAST.isOptional(encoded) && (SchemaAST.isOptional(type) || "encoded")
    return { name: String(name), shape: below(type), optional, ...(typeof id === "number" && { id }) }
  }
  if (ast.encoding !== undefined)
    return { t: "coded", name: representationOf(ast) || ast._tag, of: [below(ast.encoding.at(-1)!.to)] }
  switch (ast._tag) {
    case "Literal":
      return literalOf(ast.literal)
    case "Objects": {
      const fields = ast.propertySignatures.map(({ name, type }) => fieldOf(name, type))
      const of = ast.indexSignatures.flatMap(({ parameter, type }) => [below(parameter), below(type)])
      return { t: "struct", fields: sortedBy(fields, ({ name }) => name), of }
    }
    case "Arrays":
      return { t: "array", fields: ast.elements.map((type, at) => fieldOf(at, type)), of: ast.rest.map(below) }
    case "Enum":
    case "Union":
      return { t: "union", of: sortedBy(membersOf(ast, below), JSON.stringify) }
    case "Declaration":
      return { t: "declared", name: representationOf(ast), of: [...ast.typeParameters, ...linkOf(ast)].map(below) }
    default:
      return { t: "leaf", name: ast._tag }
  }
}

type LinkMaker = (parameters: ReadonlyArray<Schema.Constraint>) => SchemaAST.Link | undefined

/** Returns the encoded form of a type that the application has declared. */
const linkOf = (ast: SchemaAST.Declaration): ReadonlyArray<SchemaAST.AST> => {
  if (representationOf(ast).startsWith("effect/")) return []
  const parameters = ast.typeParameters.map((type) => Schema.make<Schema.Constraint>(type))
  const linkBy = (name: string) => (ast.annotations?.[name] as LinkMaker | undefined)?.(parameters)
  const link = linkBy("toCodecJson") ?? linkBy("toCodec")
  return link === undefined ? [] : [link.to]
}

/**
 * Returns the members of a union. As in `SchemaBinary`, the members of a nested union count as members of the outer
 * one.
 */
const membersOf = (ast: SchemaAST.Union | SchemaAST.Enum, below: (ast: SchemaAST.AST) => Shape): Array<Shape> =>
  ast._tag === "Enum"
    ? ast.enums.map(([, value]) => literalOf(value))
    : ast.types.flatMap((type) =>
        (type._tag === "Union" || type._tag === "Enum") && type.encoding === undefined && type.checks === undefined
          ? membersOf(type, below)
          : [below(type)]
      )

export const isSame = (a: unknown, b: unknown): boolean => JSON.stringify(a) === JSON.stringify(b)

/**
 * Returns why the shape `next` can't replace `old`, or `undefined` if it can. It can if each value of `old` is also one
 * of `next`, with the same bytes. `at` is the path of the value, for the message.
 */
export const conflict = (old: Shape, next: Shape, at: string): string | undefined => {
  if (isSame(old, next) || (old.t === "leaf" && old.name === "Never")) return undefined
  const otherType = `${at} has a different type`
  if (old.t === "union" || old.t === "literal")
    return old.checks === next.checks ? unionConflict(old, next, at) : `${at} has different checks`
  if (old.t !== next.t || old.t === "ref" || ("name" in old && "name" in next && old.name !== next.name))
    return otherType
  if (old.checks !== next.checks) return `${at} has different checks`
  if (!("of" in old && "of" in next) || old.of.length !== next.of.length) return otherType
  if (old.t === "declared" && !containers.test(old.name)) return otherType
  const fieldProblem = "fields" in old && "fields" in next ? fieldConflict(old, next, at) : undefined
  const inner = old.t === "coded" ? at : `${at}[]`
  // In a struct, `of` has the key and the value of each index signature. The key must stay the same. With several
  // signatures, the values must stay the same, too, because `unknownPart` can't tell which signature a key belongs to.
  const isFixed = (i: number) => old.t === "struct" && (i === 0 || old.of.length > 2)
  const partConflict = (part: Shape, i: number) =>
    isFixed(i) && !isSame(part, next.of[i]) ? otherType : conflict(part, next.of[i]!, inner)
  return fieldProblem ?? old.of.map(partConflict).find(Predicate.isString)
}

/** The end of the conflict message for a new field that old values lack. */
export const REQUIRED_FIELD = "is new, and is required or has a default"

const fieldConflict = (old: Compound, next: Compound, at: string): string | undefined => {
  for (const { id, name, optional, shape } of old.fields) {
    const field = next.fields.find((field) => field.name === name)
    if (field === undefined) return `${at}.${name} is missing`
    if (field.optional !== optional || field.id !== id) return `${at}.${name} has a different type`
    const found = conflict(shape, field.shape, `${at}.${name}`)
    if (found !== undefined) return found
  }
  for (const { name, optional } of next.fields) {
    if (old.fields.some((field) => field.name === name)) continue
    if (optional !== true) return `${at}.${name} ${REQUIRED_FIELD}`
    if (old.t === "array" || old.of.length > 0) return `${at}.${name} is new in a tuple or a record`
    if (old.fields.length <= MAX_ROW_FIELDS && next.fields.length > MAX_ROW_FIELDS)
      return `${at} grows beyond ${MAX_ROW_FIELDS} fields`
  }
  return undefined
}

const encodedShape = (shape: Shape): Shape => (shape.t === "coded" ? encodedShape(shape.of[0]) : shape)
const members = (shape: Shape): ReadonlyArray<Shape> => (shape.t === "union" ? shape.of : [shape])

/** The literal fields by which `SchemaBinary` tells a struct from the other members of its union. */
const tagsOf = (member: Shape): ReadonlyArray<Field> => {
  const shape = encodedShape(member)
  return "fields" in shape
    ? shape.fields.filter((field) => !field.optional && encodedShape(field.shape).t === "literal")
    : []
}

/**
 * Returns how `SchemaBinary` lays out a union. A new release must not change that. Literals that are all of one type
 * are written as that type. A single member without tags is written by itself. Any other union also writes a
 * discriminator for the member.
 */
const layoutOf = (shape: Shape): string => {
  const all = members(shape).map(encodedShape)
  const types = new Set(all.map((member) => (member.t === "literal" ? member.name.split(" ")[0] : undefined)))
  const [type] = types
  if (types.size === 1 && type !== undefined) return type
  return shape.t === "union" && (all.length > 1 || all.flatMap(tagsOf).length > 0) ? "union" : "single"
}

const nameOf = (member: Shape): string => {
  const shape = encodedShape(member)
  const tags = tagsOf(member).map(({ name, shape }) => `whose ${name} is ${nameOf(shape)}`)
  if (tags.length > 0) return `the member ${tags.join(" and ")}`
  return `the ${("name" in shape && shape.name) || shape.t}`
}

const unionConflict = (old: Shape, next: Shape, at: string): string | undefined => {
  if (layoutOf(old) !== layoutOf(next) || (old.t === "union" && next.t !== "union")) return `${at} has a different type`
  const added = new Set(members(next))
  for (const member of members(old)) {
    const similar = members(next).filter((other) => other.t === member.t && isSame(tagsOf(other), tagsOf(member)))
    const match = similar.find((other) =>
      member.t === "literal" ? isSame(member, other) : !conflict(member, other, at)
    )
    if (match !== undefined) added.delete(match)
    else if (member.t === "literal" || similar[0] === undefined) return `${at} lacks ${nameOf(member)}`
    else return conflict(member, similar[0], at)
  }
  // A union that has a declared type may not get another one. `unknownPart` could not tell a value of the new type from
  // one of the old type.
  const isOpaque = (member: Shape) => encodedShape(member).t === "declared"
  return [...added].some(isOpaque) && members(old).some(isOpaque) ? `${at} has a different type` : undefined
}

export const isPlain = (value: unknown): value is Readonly<Record<string, unknown>> =>
  Predicate.isObject(value) && [Object.prototype, null].includes(Object.getPrototypeOf(value))

const leafTests: Readonly<Record<string, (value: unknown) => boolean>> = {
  String: Predicate.isString,
  TemplateLiteral: Predicate.isString,
  Number: Predicate.isNumber,
  Boolean: Predicate.isBoolean,
  BigInt: Predicate.isBigInt,
  Symbol: Predicate.isSymbol,
  UniqueSymbol: Predicate.isSymbol,
  Null: Predicate.isNull,
  Undefined: Predicate.isUndefined,
  Void: Predicate.isUndefined,
  Never: () => false
}

const hasTagsOf = (member: Shape, value: unknown): boolean =>
  tagsOf(member).length > 0 &&
  tagsOf(member).every(({ name, shape }) => isPlain(value) && unknownPart(value[name], shape) === undefined)

/**
 * Returns the path to a part of a value that `shape` lacks, such as `.role = "admin"`, or `undefined` if it has all.
 * The value was encoded by a Schema that has no `conflict` with `shape`.
 */
export const unknownPart = (value: unknown, shape: Shape, ancestors: ReadonlyArray<Shape> = []): string | undefined => {
  const below = (part: unknown, inner: Shape | undefined, step = "") => {
    const path = inner === undefined ? "" : unknownPart(part, inner, [...ancestors, shape])
    return path === undefined ? undefined : step + path
  }
  switch (shape.t) {
    case "ref":
      return unknownPart(value, ancestors[shape.depth]!, ancestors.slice(0, shape.depth))
    case "leaf":
      return leafTests[shape.name]?.(value) === false ? "" : undefined
    case "literal":
      if (Predicate.isObjectKeyword(value)) return ""
      return isSame(literalOf(value), { t: shape.t, name: shape.name }) ? undefined : ` = ${Formatter.format(value)}`
    case "coded":
    case "union": {
      const paths = shape.of.map((member) => below(value, member))
      if (!paths.every(Predicate.isString)) return undefined
      // No member matches. Report the path from the member that is most like the value: the one with its tags, or else
      // the one with the longest path.
      const tagged = paths[shape.of.findIndex((member) => hasTagsOf(member, value))]
      return tagged ?? paths.reduce((a, b) => (b.length > a.length ? b : a), "")
    }
    case "struct": {
      if (!isPlain(value)) return ""
      const required = [...tagsOf(shape), ...shape.fields.filter(({ optional }) => !optional)].map(({ name }) => name)
      const shapeAt = (key: string) => shape.fields.find(({ name }) => name === key)?.shape ?? shape.of[1]
      for (const key of new Set([...required, ...Object.keys(value)])) {
        if (!(key in value)) return ""
        const path = shape.of.length > 2 ? undefined : below(value[key], shapeAt(key), `.${key}`)
        if (path !== undefined) return path
      }
      return undefined
    }
    case "array": {
      if (!Array.isArray(value)) return ""
      // The first shape in `of` is that of the repeated elements. Any further shapes are those of the array's last
      // elements.
      const shapeAt = (i: number) => shape.fields[i]?.shape ?? shape.of[Math.max(0, shape.of.length - value.length + i)]
      return value.map((part, i) => below(part, shapeAt(i), "[]")).find(Predicate.isString)
    }
    case "declared": {
      if (shape.name.endsWith("Json")) return undefined
      if (!Predicate.isObject(value) || isPlain(value)) return shape.name === "" ? undefined : ""
      if (!containers.test(shape.name)) return undefined
      const [first, second] = shape.of
      const elements = Option.isOption(value)
        ? Option.toArray(value)
        : Predicate.isIterable(value)
          ? Array.from(value)
          : []
      const inEntry = (part: unknown) =>
        Array.isArray(part) ? (below(part[0], first, "[]") ?? below(part[1], second, "[]")) : ""
      return elements
        .map((part) => (second === undefined ? below(part, first, "[]") : inEntry(part)))
        .find(Predicate.isString)
    }
  }
}
