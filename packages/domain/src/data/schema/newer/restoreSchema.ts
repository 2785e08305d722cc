/**
 * Makes a Schema from the description that the store keeps of it, so that an application without the original can read
 * the values.
 *
 * A transformation is code, which is not stored. So the result reads the encoded form: a number where the original
 * Schema gives a `DateTime`.
 */
import type * as Schema from "effect/Schema"
import * as SchemaRepresentation from "effect/SchemaRepresentation"
import * as Shape from "../../../core/values/Shape.ts"
import { revivers } from "./revivers.ts"

export interface RestoredSchema {
  readonly schema: Schema.Codec<unknown, unknown>
  /**
   * Whether the rebuilt Schema accepts exactly what the original accepts. If not, a check or a transformation is
   * missing, and writing with this Schema could store a value that the application cannot read.
   */
  readonly isExact: boolean
}

/**
 * Which of the stored checks the rebuilt Schema runs. Any user who may write a collection chooses its checks, and a
 * malicious pattern can take hours for a short string. `bounded` leaves out all checks whose time is not bounded by the
 * size of a value. That is enough for reading.
 */
export type Checks = "all" | "bounded"

/** Throws `TypeError` if the Schema has a type of the user's own (`Schema.declare`) without an encoded form. */
export const restoreSchema = (shape: Shape.Shape, checks: Checks = "all"): RestoredSchema => {
  const builder = new Builder(checks)
  const built = builder.build(shape, [])
  const { references } = builder
  const representation = shape.cells === undefined ? built : withCells(built, shape.cells, references)
  const plain = SchemaRepresentation.fromRepresentation({ representation, references }, { revivers })
  const schema = shape.version === undefined ? plain : plain.annotate({ storedVersion: shape.version })
  return { schema: schema as Schema.Codec<unknown, unknown>, isExact: builder.isExact }
}

type Representation = SchemaRepresentation.Representation
type Keyword = Exclude<Representation, SchemaRepresentation.Reference | SchemaRepresentation.Suspend>

const knownIds = new Set(revivers.map(({ id }) => id))

/**
 * The checks that `bounded` leaves out. A pattern may backtrack, and the other two may compare each element with all
 * others.
 */
const unboundedIds = new Set(["isPattern", "isUnique", "isUniqueKey"].map((name) => `effect/schema/${name}`))

/** A part of the Schema that encloses the part being built. A recursive Schema refers back to such a part. */
interface Ancestor {
  readonly name: string
  isReferenced: boolean
}

class Builder {
  readonly references: Record<string, Representation> = {}
  isExact = true
  private readonly checkMode: Checks
  private nodes = 0

  constructor(checkMode: Checks) {
    this.checkMode = checkMode
  }

  build(shape: Shape.Shape, path: ReadonlyArray<Ancestor>): Representation {
    if (shape.t === "ref") {
      const target = path[shape.depth]
      if (target === undefined) throw new TypeError("a recursive Schema refers to a part that is not stored")
      target.isReferenced = true
      return { _tag: "Suspend", checks: [], thunk: { _tag: "Reference", $ref: target.name } }
    }
    const self = { name: `part${this.nodes++}`, isReferenced: false }
    const representation = this.node(shape, [...path, self])
    if (!self.isReferenced) return representation
    this.references[self.name] = representation
    return { _tag: "Reference", $ref: self.name }
  }

  private node(shape: Exclude<Shape.Shape, { t: "ref" }>, path: ReadonlyArray<Ancestor>): Representation {
    switch (shape.t) {
      case "coded": {
        // For a time, a check of its range stands in for the transformation, so the result stays exact.
        if (isTime(shape)) return this.build({ ...shape.encoded, checks: [...shape.encoded.checks!, timeRange] }, path)
        // Only the encoded side of a transformation can be rebuilt. For a class without checks, that accepts the same
        // values. Any other transformation may refuse some, so the result is not exact.
        const isClass = shape.type.t === "declared" && shape.type.id === "class" && shape.type.checks === undefined
        if (!isClass) this.isExact = false
        return this.build(shape.encoded, path)
      }
      case "literal":
        if (shape.value.startsWith(Shape.symbolPrefix)) {
          return { _tag: "UniqueSymbol", symbol: Symbol.for(shape.value.slice(Shape.symbolPrefix.length)), checks: [] }
        }
        return { _tag: "Literal", literal: literalOf(shape.value), checks: [] }
      case "leaf":
        return this.leaf(shape.kind, this.checks(shape.checks))
      case "struct": {
        return {
          _tag: "Objects",
          propertySignatures: Object.entries(shape.fields).map(([name, field]) => ({
            name,
            isMutable: false,
            ...this.field(field, path)
          })),
          indexSignatures: shape.index.map(([parameter, type]) => ({
            parameter: this.build(parameter, path),
            type: this.build(type, path)
          })),
          checks: this.checks(shape.checks)
        }
      }
      case "array":
        return { _tag: "Arrays", ...this.elements(shape, path), checks: this.checks(shape.checks) }
      case "union":
        return {
          _tag: "Union",
          types: withoutRepeats(shape.of, new Set()).map((type) => this.build(type, path)),
          checks: this.checks(shape.checks)
        }
      case "declared": {
        const representation = representationOf(shape.id)
        if (!knownIds.has(representation.id)) {
          if (shape.encoded === undefined) throw new TypeError(`the type ${shape.id} is not one of Effect's own`)
          this.isExact = false
          return this.build(shape.encoded, path)
        }
        return {
          _tag: "Declaration",
          representation,
          typeParameters: shape.of.map((type) => this.build(type, path)),
          checks: this.checks(shape.checks)
        }
      }
    }
  }

  private elements({ elements, isUniform, rest }: Shape.ShapeOf<"array">, path: ReadonlyArray<Ancestor>) {
    const built = rest.map((element) => this.build(element, path))
    if (isUniform !== true) return { elements: elements.map((element) => this.field(element, path)), rest: built }
    // `SchemaBinary` uses another layout if all elements are the same Schema object. So all elements refer to one
    // definition, as they did in the original.
    const $ref = `part${this.nodes++}`
    this.references[$ref] = built[0]!
    const type: Representation = { _tag: "Reference", $ref }
    return { elements: elements.map(() => ({ isOptional: false, type })), rest: [type] }
  }

  private leaf(kind: string, checks: ReadonlyArray<SchemaRepresentation.Check>): Representation {
    // Of a template literal, only its text is stored, such as `user-${number}`. It is rebuilt as a plain string, which
    // accepts more.
    if (!kind.startsWith("template ")) return { _tag: kind, checks } as Keyword
    this.isExact = false
    return { _tag: "String", checks }
  }

  private field({ id, optional, shape }: Shape.Field, path: ReadonlyArray<Ancestor>) {
    return {
      isOptional: optional,
      type: this.build(shape, path),
      ...(id === undefined ? {} : { annotations: { [Shape.fieldIdKey]: id } })
    }
  }

  private checks(texts: ReadonlyArray<string> = []): ReadonlyArray<SchemaRepresentation.Check> {
    const width = texts.find((text) => text.startsWith(Shape.widthPrefix))
    const checks = texts.filter((text) => text !== width).map(representationOf)
    const known = checks.filter(({ id }) => knownIds.has(id) && (this.checkMode === "all" || !unboundedIds.has(id)))
    if (known.length < checks.length) this.isExact = false
    // The fixed width of a number is stored among its checks. It decides the number's bytes, so it is restored as an
    // annotation.
    const annotations =
      width === undefined ? undefined : { [Shape.fixedWidthKey]: width.slice(Shape.widthPrefix.length) }
    return known.map((representation) => ({ _tag: "Filter", representation, annotations, aborted: false }))
  }
}

/**
 * Removes repeated members from a union. `SchemaBinary` accepts a member twice only if both are the same Schema object,
 * and rebuilt members never are.
 */
const withoutRepeats = (members: ReadonlyArray<Shape.Shape>, seen: Set<string>): ReadonlyArray<Shape.Shape> =>
  members.flatMap((member) => {
    const text = JSON.stringify(member)
    if (seen.has(text)) return []
    seen.add(text)
    return [member.t === "union" ? { ...member, of: withoutRepeats(member.of, seen) } : member]
  })

/**
 * Makes a `DDoc` divide the rebuilt Schema into the same cells as the original. A `DDoc` keeps a struct with checks in
 * one cell, but the original checks may be lost. So each struct that was one cell gets a check that always passes.
 */
const withCells = (
  root: Representation,
  cells: ReadonlyArray<string>,
  references: Readonly<Record<string, Representation>>
): Representation => {
  const representation = { id: "effect/schema/isMinProperties", payload: { minProperties: 0 } }
  const visit = (part: Representation, path: string): Representation => {
    if (part._tag === "Reference") return visit(references[part.$ref]!, path)
    if (part._tag === "Union") return { ...part, types: part.types.map((type) => visit(type, path)) }
    if (part._tag !== "Objects") return part
    if (cells.includes(path))
      return { ...part, checks: [...part.checks, { _tag: "Filter", representation, aborted: false }] }
    return {
      ...part,
      propertySignatures: part.propertySignatures.map((field) => ({
        ...field,
        type: visit(field.type, Shape.cellPath(path, String(field.name)))
      })),
      indexSignatures: part.indexSignatures.map((entry) => ({
        ...entry,
        type: visit(entry.type, Shape.cellPath(path))
      }))
    }
  }
  return visit(root, "/")
}

type Leaf = Extract<Shape.Shape, { t: "leaf" }>

/** Whether the Schema gives a time for whole milliseconds, as `Schema.DateTimeUtcFromMillis` does. */
const isTime = (shape: Extract<Shape.Shape, { t: "coded" }>): shape is typeof shape & { readonly encoded: Leaf } => {
  const { encoded, type } = shape
  return (
    type.t === "declared" &&
    ["effect/schema/DateTimeUtc", "effect/schema/Date"].includes(type.id) &&
    type.checks === undefined &&
    encoded.t === "leaf" &&
    encoded.kind === "Number" &&
    encoded.checks?.join() === "effect/schema/isInt"
  )
}

/** The numbers that are times, in milliseconds since 1970. */
const timeRange = `effect/schema/isBetween ${JSON.stringify({ minimum: -8.64e15, maximum: 8.64e15 })}`

/** Parses the stored text of a type or check: its id, and after a space its payload, if it has one. */
const representationOf = (text: string): SchemaRepresentation.RepresentationAnnotation => {
  const space = text.indexOf(" ")
  if (space === -1) return { id: text, payload: null }
  const id = text.slice(0, space)
  // Only the payloads of Effect's own checks are JSON. Those of an application's checks are ignored.
  return { id, payload: knownIds.has(id) ? (JSON.parse(text.slice(space + 1)) as Schema.Json) : null }
}

const literalOf = (text: string): string | number | boolean | bigint =>
  /^-?\d+n$/.test(text) ? BigInt(text.slice(0, -1)) : (JSON.parse(text) as string | number | boolean)
