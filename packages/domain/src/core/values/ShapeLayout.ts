/**
 * Says how `SchemaBinary` lays out the values of a shape, as far as that matters for reading them under another shape.
 * It mirrors `compileLayout` of that module. `docs/internals/VALUES.md` describes the bytes.
 */
import { isInt, type Shape, type ShapeOf, symbolPrefix, widthPrefix } from "./Shape.ts"

/** Structs in an array share their lists of fields, unless they have more fields than this. */
export const maxRowFields = 30

/** The layouts of the nodes of some shapes. */
export class Layouts {
  private readonly refTargets = new Map<Shape, Shape>()

  constructor(...roots: ReadonlyArray<Shape>) {
    for (const root of roots) this.findTargets(root, [])
  }

  private findTargets(shape: Shape, above: ReadonlyArray<Shape>): void {
    if (shape.t === "ref") this.refTargets.set(shape, above[shape.depth] ?? shape)
    for (const child of childrenOf(shape)) this.findTargets(child, [...above, shape])
  }

  /** The node itself, or the one that it refers to. */
  resolve(shape: Shape): Shape {
    return this.refTargets.get(shape) ?? shape
  }

  /** A union, and all unions in it, with their members. Any other shape is its own single member. */
  flatten(given: Shape, seen = new Set<Shape>()): ReadonlyArray<Shape> {
    const shape = this.resolve(given)
    if (seen.has(shape) || (shape.t === "leaf" && shape.kind === "Never")) return []
    seen.add(shape)
    return shape.t === "union" ? [shape, ...shape.of.flatMap((member) => this.flatten(member, seen))] : [shape]
  }

  /** The members of a union, none of which is a union. */
  members(shape: Shape): ReadonlyArray<Shape> {
    return this.flatten(shape).filter(({ t }) => t !== "union")
  }

  /** The members that are written, after all transformations. */
  stored(shape: Shape, seen = new Set<Shape>()): ReadonlyArray<Shape> {
    return this.flatten(shape, seen).flatMap((member) => {
      const encoded = encodedOf(member)
      return member.t === "union" ? [] : encoded === undefined ? [member] : this.stored(encoded, seen)
    })
  }

  /** Whether each value begins with bytes that name its member. */
  hasSelector(shape: Shape): boolean {
    const stored = this.stored(shape)
    if (new Set(stored.map(kindOf)).size > 1) return true
    return stored.some((member) => this.tags(member).size > 0) && this.isStoredAsUnion(shape)
  }

  private isStoredAsUnion(given: Shape): boolean {
    const shape = this.resolve(given)
    const encoded = encodedOf(shape)
    return encoded === undefined ? shape.t === "union" : this.isStoredAsUnion(encoded)
  }

  /** The required fields or elements that have a single literal. Together they name a member of a union. */
  tags(shape: Shape): ReadonlyMap<string, string> {
    const parts = shape.t === "struct" ? shape.fields : shape.t === "array" ? shape.elements : []
    return new Map(
      Object.entries(parts).flatMap(([name, field]) => {
        const stored = this.lastEncoding(field.shape)
        return !field.optional && stored.t === "literal" ? [[name, stored.value] as const] : []
      })
    )
  }

  /**
   * Returns the shape that is written after all transformations. This uses recursion on purpose. A client can send a
   * shape that encodes to itself, and a loop would never end on that, whereas the recursion throws.
   */
  private lastEncoding(given: Shape): Shape {
    const shape = this.resolve(given)
    return shape.t === "coded" ? this.lastEncoding(shape.encoded) : shape
  }

  /** The kind of a whole value that has a codec of its own (`ValueCodec.ts`), or `undefined`. */
  primitiveKind(shape: Shape): PrimitiveKind | undefined {
    const kinds = new Set(this.encodedMembers(shape).map(kindOf))
    return kinds.size === 1 ? primitiveKinds.find((kind) => kinds.has(kind)) : undefined
  }

  /**
   * The members that the Schema encodes to. Unlike `stored`, this does not descend into the stored form of a declared
   * type, because only `SchemaBinary` makes that conversion, not the Schema.
   */
  private encodedMembers(shape: Shape, seen = new Set<Shape>()): ReadonlyArray<Shape> {
    return this.flatten(shape, seen).flatMap((member) =>
      member.t === "union" ? [] : member.t === "coded" ? this.encodedMembers(member.encoded, seen) : [member]
    )
  }

  /** How the elements of an array are written. `isInRow`: the array is a field of a struct in an array. */
  elementLayout(array: ShapeOf<"array">, isInRow: boolean): ElementLayout {
    const [rest, ...tail] = array.rest
    if (rest === undefined || tail.length > 0 || this.hasSelector(rest)) return "one by one"
    const [element] = this.stored(rest)
    if (element?.t === "struct" && (array.elements.length === 0 || array.isUniform === true)) {
      return Object.keys(element.fields).length > maxRowFields ? "wide rows" : "rows"
    }
    if (element?.t !== "leaf" || array.elements.length > 0) return "one by one"
    if (kindOf(element) === "Number") return numberLayout(element) === "number" ? "numbers" : "one by one"
    return isInRow && kindOf(element) === "String" ? "shared strings" : "one by one"
  }

  /** Whether the Schema of the stored member `first` may accept a value of the stored member `other`. */
  mayAccept(first: Shape, other: Shape): boolean {
    if (kindOf(first) === "json" || kindOf(other) === "json") return true
    if (first.t === "struct") return this.structMayAccept(first, other)
    if (first.t === "literal" && other.t === "literal") return first.value === other.value
    return kindOf(first) === kindOf(other) && !this.haveConflictingTags(first, other)
  }

  private structMayAccept(first: ShapeOf<"struct">, other: Shape): boolean {
    const required = Object.keys(first.fields).filter((name) => !first.fields[name]!.optional)
    if (other.t === "struct") {
      const hasField = (name: string) => other.index.length > 0 || Object.hasOwn(other.fields, name)
      return required.every(hasField) && !this.haveConflictingTags(first, other)
    }
    if (other.t !== "declared") return false
    const tag = this.tags(first).get("_tag")
    return required.every((name) => builtInFields.test(name)) && (tag === undefined || builtInTags.test(tag))
  }

  private haveConflictingTags(a: Shape, b: Shape): boolean {
    const tags = this.tags(b)
    return [...this.tags(a)].some(([name, value]) => (tags.get(name) ?? value) !== value)
  }

  /** Whether a value of one member may be taken for a value of another. */
  hasOverlap(union: Shape): boolean {
    const stored = this.stored(union)
    // Also compare the members as the application gives them. For example, a `Map` is stored as an array, but a record
    // in the same union accepts the `Map` itself before it is encoded.
    const given = this.members(union).flatMap((member) => (member.t === "coded" ? this.members(member.type) : [member]))
    const declared = given.filter(({ t }) => t === "declared")
    if (given.some((first) => first.t === "struct" && declared.some((other) => this.mayAccept(first, other))))
      return true
    return stored.some((first) => stored.some((other) => first !== other && this.mayAccept(first, other)))
  }
}

/**
 * - `one by one`: each element is written by itself.
 * - `numbers`: all numbers of the array share one encoding.
 * - `shared strings`: a repeated string refers to its first occurrence.
 * - `rows`: structs that share their lists of fields.
 * - `wide rows`: structs with more than `maxRowFields` fields.
 */
export type ElementLayout = "one by one" | "numbers" | "shared strings" | "rows" | "wide rows"

/**
 * The Schema of a struct can accept an `Option` or a `Date` like any other object, if it asks only for fields that such
 * a value has. These are the names of the fields and the tags of the built-in types.
 */
const builtInFields = /^(_tag|value|success|failure|cause|reasons|error|defect|length|scale|zone|epochMilliseconds)$/
const builtInTags = /^"(Some|None|Success|Failure|Utc|Zoned|Fail|Die|Interrupt)"$/

const primitiveKinds = ["String", "Number", "Boolean", "BigInt"] as const

export type PrimitiveKind = (typeof primitiveKinds)[number]

const encodedOf = (shape: Shape): Shape | undefined => ("encoded" in shape ? shape.encoded : undefined)

export const childrenOf = (shape: Shape): ReadonlyArray<Shape> => {
  switch (shape.t) {
    case "struct":
      return [...Object.values(shape.fields).map((field) => field.shape), ...shape.index.flat()]
    case "array":
      return [...shape.elements.map((element) => element.shape), ...shape.rest]
    case "union":
      return shape.of
    case "declared":
      return shape.encoded === undefined ? shape.of : [...shape.of, shape.encoded]
    case "coded":
      return [shape.type, shape.encoded]
    default:
      return []
  }
}

const kindAliases: Readonly<Record<string, string>> = {
  Any: "json",
  Unknown: "json",
  ObjectKeyword: "json",
  "effect/schema/Json": "json",
  "effect/schema/MutableJson": "json",
  Void: "Undefined"
}

/** The kind of a member's values. Members of one kind are written alike: a string literal has the kind "String". */
export const kindOf = (shape: Shape): string => {
  if (shape.t === "literal") return literalKind(shape.value)
  if (shape.t !== "leaf" && shape.t !== "declared") return shape.t
  const name = shape.t === "leaf" ? shape.kind : shape.id
  if (name.startsWith("template ")) return "String"
  return Object.hasOwn(kindAliases, name) ? kindAliases[name]! : name
}

const literalKind = (text: string): string => {
  if (text.startsWith('"')) return "String"
  if (text.startsWith(symbolPrefix)) return "Symbol"
  if (text === "true" || text === "false") return "Boolean"
  return text.endsWith("n") ? "BigInt" : "Number"
}

/** How a number or bigint is written: "number", "integer", or a fixed width. */
export const numberLayout = (shape: Shape): string => {
  const checks = (shape.t === "leaf" ? shape.checks : undefined) ?? []
  return checks.find((check) => check.startsWith(widthPrefix)) ?? (checks.includes(isInt) ? "integer" : "number")
}
