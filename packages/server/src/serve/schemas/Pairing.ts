/**
 * Makes a server's Schema show what a client with another Schema sees of a value. The server has only the *shape* of
 * the client's Schema, which describes it as data. So it walks that shape along with its own Schema, and rewrites each
 * node by its counterpart (`counterparts.ts`). It adds a filter that predicts whether the client accepts that part of a
 * value (`acceptance.ts`). Effect's parser then runs the transformations, chooses the members of unions and looks into
 * containers. So a value costs what the server's own Schema costs, and a few cheap tests for each of its parts.
 *
 * A Schema is rewritten for one of three purposes, and then used to encode:
 *
 * - `read` calls `onDoubt`, unless the client is certain to decode the value (`ifConfirmed.ts`).
 * - `whole` encodes only as far as the fields stay visible, so that a write can be merged (`unknownFields.ts`).
 * - `known` does the same without the fields that the client lacks, and fails if the client rejects the value.
 *
 * For example, the server has `fromJsonString(Struct({ size: Literals(["S", "L"]), note: String }))`. The client has
 * the same without "L" and `note`:
 *
 * | purpose | `{ size: "S", note: "x" }` | `{ size: "L", note: "x" }` |
 * | --- | --- | --- |
 * | `read` | gives the JSON text | calls `onDoubt`, and fails |
 * | `whole` | gives `{ size: "S", note: "x" }` | gives `{ size: "L", note: "x" }` |
 * | `known` | gives `{ size: "S" }`, and calls `onDrop` | fails |
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaTransformation from "effect/SchemaTransformation"
import { forWire, isClassShape, linkOf, type Shape, type ShapeOf } from "@weft/domain/core/values/Shape"
import type { Layouts } from "@weft/domain/core/values/ShapeLayout"
import { copyAst as copy } from "@weft/domain/internal"
import * as acceptance from "./acceptance.ts"
import { asCoded, isPrimitive, readersOf, sideWithFields } from "./counterparts.ts"

type AST = SchemaAST.AST

export type Purpose = "read" | "whole" | "known"

export interface Options extends SchemaAST.ParseOptions {
  /** Called for each part of a value that the client rejects, or may reject. */
  readonly onDoubt?: () => void
  /** Called for each field that a `known` Schema drops. */
  readonly onDrop?: () => void
}

export class Pairing {
  private readonly layouts: Layouts
  private readonly purpose: Purpose
  private readonly done = new Map<AST, Map<Shape, AST>>()
  /**
   * Set below a node that several members of the client's union may read. If the chosen member rejects a value, another
   * may accept it. So a rejection is only a doubt there. Also set throughout for a client that may recover from one.
   */
  private readonly isTentative: boolean
  private readonly tentative: Pairing

  /** `layouts` has the client's whole shape. */
  constructor(layouts: Layouts, purpose: Purpose, isTentative = false) {
    this.layouts = layouts
    this.purpose = purpose
    this.isTentative = isTentative
    this.tentative = isTentative ? this : new Pairing(layouts, purpose, true)
  }

  /** Rewrites `ast`. May throw if the client's shape is malformed, and so may the parsers of the result. */
  pair(ast: AST, client: Shape): AST {
    // A recursive Schema comes back to the same pair.
    const done = this.done.get(ast) ?? new Map<Shape, AST>()
    if (!done.has(client)) this.done.set(ast, done.set(client, this.union(ast, client)))
    return done.get(client)!
  }

  /** Pairs two unions. Any other Schema counts as a union with one member. */
  private union(ast: AST, client: Shape): AST {
    if (ast._tag === "Suspend" && ast.encoding === undefined) return lazily(ast, (inner) => this.pair(inner, client))
    const test = acceptance.testOfUnion(this.layouts, forWire({ ast }), client)
    return this.tested(this.member(ast, client), test)
  }

  /** Pairs each member of `ast` with the member of the client's union that reads its values. */
  private member(ast: AST, union: Shape): AST {
    const { layouts } = this
    if (ast.encoding === undefined) {
      if (ast._tag === "Suspend") return lazily(ast, (inner) => this.member(inner, union))
      if (ast._tag === "Union") return copy(ast, { types: ast.types.map((type) => this.member(type, union)) })
    }
    const own = asCoded(forWire({ ast }))
    // The only union left is an enum. Like a primitive, it has no parts to pair, so it needs no single counterpart.
    if (isPrimitive(own) || own.t === "union")
      return this.tested(ast, acceptance.testOfPrimitive(own, layouts.members(union)))
    const [client, rival] = readersOf(layouts, own, union)
    if (client === undefined) return this.tested(ast, acceptance.testOfUnmatched(layouts, own))
    const pairing = rival === undefined ? this : this.tentative
    const paired = own.t === "coded" ? pairing.transformation(ast, own, client, union) : pairing.node(ast, own, client)
    return this.tested(paired, acceptance.testOfDroppedFields(own, client))
  }

  /** Pairs a node that has a transformation with the member `client` of `union`. */
  private transformation(ast: AST, own: ShapeOf<"coded">, client: Shape, union: Shape): AST {
    const { link, next } = firstStep(ast)
    const withEncodedSide = (type: AST, shape: Shape) =>
      copy(type, { encoding: [copy(link, { to: this.pair(next, shape) })] })
    // Only the server transforms. The client reads the encoded side, which may need several members of its union.
    if (client.t !== "coded") return withEncodedSide(ast, union)
    // A class is not the counterpart of another transformation, but its struct may be.
    if (isClassShape(own) && !isClassShape(client)) return withEncodedSide(ast, client)
    if (isClassShape(client) && !isClassShape(own)) return this.clientTransformation(ast, client)
    // Both transform. The client must accept both sides, whereas a merge needs only the side that shows the fields.
    if (this.purpose === "read") {
      const type = this.tested(this.decodedSide(ast, own, client), acceptance.testOfSharedTransformation(own, client))
      return withEncodedSide(type, client.encoded)
    }
    if (sideWithFields(own, client) === "type") return this.decodedSide(ast, own, client)
    return withEncodedSide(ast, client.encoded)
  }

  /** Only the client has this transformation, so the server's values arrive at its encoded side. */
  private clientTransformation(ast: AST, client: ShapeOf<"coded">): AST {
    return this.tested(this.pair(ast, client.encoded), acceptance.testOfClientTransformation(client))
  }

  /** Pairs the decoded sides of two transformations. The result has no transformation, so encoding stops there. */
  private decodedSide(ast: AST, own: ShapeOf<"coded">, client: ShapeOf<"coded">): AST {
    const bare = copy(ast, { encoding: undefined })
    // `pair` would take the JSON of a declared type for a transformation again.
    return bare._tag === "Declaration" ? this.node(bare, own.type, client.type) : this.pair(bare, client.type)
  }

  /** Pairs a struct, an array or a declared type, such as an `Option`, that has no transformation. */
  private node(ast: AST, own: Shape, client: Shape): AST {
    if (client.t === "coded") return this.clientTransformation(ast, client)
    const checked = this.tested(ast, acceptance.testOfChecks(own, client))
    if (checked._tag === "Objects" && client.t === "struct") return this.struct(checked, own as typeof client, client)
    if (checked._tag === "Arrays" && client.t === "array") return this.array(checked, own as typeof client, client)
    if (checked._tag === "Declaration" && own.t === "declared" && client.t === "declared" && own.id === client.id) {
      // A class has its struct as a type parameter, but its shape has that only on the encoded side.
      if (own.of.length === 0) return checked
      return copy(checked, { typeParameters: checked.typeParameters.map((type, i) => this.pair(type, client.of[i]!)) })
    }
    // The kinds differ, as with a struct that the client reads as `Unknown`.
    return this.tested(ast, acceptance.alwaysUncertain)
  }

  private struct(ast: SchemaAST.Objects, own: ShapeOf<"struct">, client: ShapeOf<"struct">): AST {
    const { fields, index } = client
    const propertySignatures = ast.propertySignatures.map((property) => {
      const field = Object.hasOwn(fields, property.name) ? fields[property.name as string] : undefined
      // A client with a record reads any other field as an entry.
      const shape = field?.shape ?? index[0]?.[1]
      return shape === undefined ? property : copy(property, { type: this.pair(property.type, shape) })
    })
    const indexSignatures = ast.indexSignatures.map((entry, i) => {
      const shape = index[i]?.[1]
      return shape === undefined ? entry : copy(entry, { type: this.pair(entry.type, shape) })
    })
    const test = acceptance.testOfStruct(ast, own, client)
    const paired = this.tested(copy(ast, { propertySignatures, indexSignatures }), test)
    return this.purpose === "known" && index.length === 0 ? withoutOtherFields(paired, client) : paired
  }

  private array(ast: SchemaAST.Arrays, own: ShapeOf<"array">, client: ShapeOf<"array">): AST {
    const pairWith = (type: AST, shape: Shape | undefined) => (shape === undefined ? type : this.pair(type, shape))
    const paired = copy(ast, {
      elements: ast.elements.map((type, i) => pairWith(type, client.elements[i]?.shape ?? client.rest[0])),
      rest: ast.rest.map((type, i) => pairWith(type, client.rest[i]))
    })
    return this.tested(paired, acceptance.testOfArray(own, client))
  }

  /**
   * Adds a test as a filter. It reports each value that is not `accepted`, but only a certain rejection fails. `whole`
   * has no filters, because it shows the value as the server knows it.
   */
  private tested(ast: AST, test: acceptance.Test | undefined): AST {
    if (test === undefined || this.purpose === "whole") return ast
    // Effect allows no check on a `Suspend`.
    if (ast._tag === "Suspend") return lazily(ast, (inner) => this.tested(inner, test))
    const filter = Schema.makeFilter((value, _, { onDoubt }: Options) => {
      const result = test(value)
      if (result !== "accepted") onDoubt?.()
      return result !== "rejected" || this.isTentative
    })
    return copy(ast, { checks: [...(ast.checks ?? []), filter] })
  }
}

/** Rewrites a suspended Schema only when a parser needs it, because it may be recursive. */
const lazily = (ast: SchemaAST.Suspend, rewrite: (inner: AST) => AST): AST =>
  new SchemaAST.Suspend(() => rewrite(ast.thunk()), ast.annotations, ast.checks, ast.encoding, ast.context)

/** Splits a chain of transformations as its shape does: into the first link, and a Schema with all later ones. */
const firstStep = (ast: AST): { readonly link: SchemaAST.Link; readonly next: AST } => {
  const [link, ...later] = ast.encoding ?? [linkToJson(ast as SchemaAST.Declaration)]
  const next = later.length === 0 ? link.to : copy(link.to, { encoding: [...(link.to.encoding ?? []), ...later] })
  return { link, next }
}

/** The link of a declared type. Its encoded side needs the context, so that an optional field stays optional. */
const linkToJson = (ast: SchemaAST.Declaration): SchemaAST.Link => {
  const link = linkOf(ast)!
  return copy(link, { to: copy(link.to, { context: ast.context }) })
}

/** Makes a struct drop the fields that the client lacks, after it has encoded them. */
const withoutOtherFields = (ast: AST, { fields }: ShapeOf<"struct">): AST => {
  const encode = SchemaGetter.transformEffect((struct: any, { onDrop }: Options) => {
    const known = Object.entries(struct).filter(([key]) => {
      const isKnown = Object.hasOwn(fields, key)
      if (!isKnown) onDrop?.()
      return isKnown
    })
    return Effect.succeed(Object.fromEntries(known))
  })
  const transformation = new SchemaTransformation.Transformation(SchemaGetter.passthrough<any>(), encode)
  return copy(ast, {
    encoding: [new SchemaAST.Link(copy(Schema.Unknown.ast, { context: ast.context }), transformation)]
  })
}
