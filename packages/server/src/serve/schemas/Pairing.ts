/**
 * Makes a server's Schema show what a client with another Schema sees of a value. The server has only the shape of the
 * client's Schema. So it walks that shape along with its own Schema, and rewrites each node by its counterpart. Effect's
 * parser then runs the transformations, chooses the members of unions and looks into containers. So a value costs what
 * the server's own Schema costs, and a few cheap tests for each of its parts.
 *
 * | purpose | the rewritten Schema |
 * | --- | --- |
 * | `read` | calls `onDoubt` while it encodes, unless the client is certain to decode the value |
 * | `whole` | encodes a value only as far as its fields are visible, so not to JSON text or a ciphertext |
 * | `known` | does the same without the fields that the client lacks, and fails if the client can't read the value |
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaTransformation from "effect/SchemaTransformation"
import { equal, forWire, isClassShape, linkOf, type Shape, type ShapeOf } from "@weft/domain/core/values/Shape"
import { newChecks } from "@weft/domain/core/values/ShapeChecks"
import { jsonDifferences } from "@weft/domain/core/values/ShapeDifference"
import { mayGetTypeTag } from "@weft/domain/core/values/ShapeJson"
import { childrenOf, kindOf, type Layouts } from "@weft/domain/core/values/ShapeLayout"
import { copyAst as copy, restoreSchema } from "@weft/domain/internal"

type AST = SchemaAST.AST

export type Purpose = "read" | "whole" | "known"

export interface Options extends SchemaAST.ParseOptions {
  readonly onDoubt?: () => void
  /** Called for each field that a `known` Schema drops. */
  readonly onDrop?: () => void
}

/** Whether the client accepts a value. `undefined` if the server can't tell. */
type Test = (value: any) => boolean | undefined

const inDoubt: Test = () => undefined

/** The kinds whose values are their own JSON. */
const nativeKinds = ["String", "Number", "Boolean", "Null"]

const kindOfValue = (value: unknown): string | undefined =>
  nativeKinds.find((kind) => kind.toLowerCase() === (value === null ? "null" : typeof value))

const checksOf = (shape: Shape): ReadonlyArray<string> => ("checks" in shape && shape.checks) || []

/** The server runs at most this many of a client's checks on one part of a value. */
const maxChecks = 4

/** A tiny divisor needs arithmetic with huge integers. */
const isCostly = (check: string): boolean => check.startsWith("effect/schema/isMultipleOf")

/** Returns the test of the checks that only the client has. The server runs no pattern that a client has sent. */
const testOfChecks = (own: ReadonlyArray<string>, client: ReadonlyArray<string>): Test | undefined => {
  const checks = newChecks(own, client)
  if (checks.length === 0) return undefined
  if (checks.length > maxChecks || checks.some(isCostly)) return inDoubt
  const restored = Result.try(() => restoreSchema({ t: "leaf", kind: "Unknown", checks }, "bounded"))
  if (Result.isFailure(restored)) return inDoubt
  const passes = Schema.is(restored.success.schema)
  return (value) => passes(value) && (restored.success.isExact || undefined)
}

/** Returns the test of a primitive value by one member of the client's union. */
const testOfPrimitive = (own: Shape, member: Shape): Test => {
  if (member.t === "struct" || member.t === "array") return () => false
  if (!nativeKinds.includes(kindOf(member)) || (member.t === "leaf" && member.kind !== kindOf(member))) return inDoubt
  if (member.t === "literal") return (value) => JSON.stringify(value) === member.value
  const passes = testOfChecks(checksOf(own), checksOf(member)) ?? (() => true)
  return (value) => kindOfValue(value) === kindOf(member) && passes(value)
}

const isPrimitive = ({ t }: Shape): boolean => t === "leaf" || t === "literal"

/** Returns a string that two shapes share if they differ at most in their checks and the primitives of their unions. */
export const fieldsText = (shape: Shape): string =>
  JSON.stringify(shape, (key, part) => {
    if (key === "checks" && Array.isArray(part)) return undefined
    return part?.t === "union" ? part.of.filter((member: Shape) => !isPrimitive(member)) : part
  })

/** Whether a check of this node may see the fields below it. The client runs it after it has dropped the unknown ones. */
const checksFields = (shape: Shape): boolean =>
  shape.t === "coded"
    ? checksFields(shape.type)
    : !isPrimitive(shape) && checksOf(shape).some((check) => !/^effect\/schema\/is\w*(Length|Size)/.test(check))

export const hasCheckOfFields = (shape: Shape): boolean =>
  checksFields(shape) || childrenOf(shape).some(hasCheckOfFields)

const testOfDroppedFields = (own: Shape, client: Shape): Test | undefined =>
  checksFields(client) && fieldsText(own) !== fieldsText(client) ? inDoubt : undefined

/** The names of all fields, at any depth. */
const namesIn = (shape: Shape): ReadonlyArray<string> => [
  ...(shape.t === "struct" ? Object.keys(shape.fields) : []),
  ...childrenOf(shape).flatMap(namesIn)
]

/** Shows a declared type of the application as a transformation to its JSON, as `JsonCodec` treats it. */
const asCoded = (shape: Shape): Shape =>
  shape.t === "declared" && shape.of.length === 0 && shape.encoded !== undefined
    ? { t: "coded", type: { ...shape, encoded: undefined }, encoded: shape.encoded }
    : shape

/** The encoded side needs the context, so that an optional field stays optional. */
const linkToJson = (ast: SchemaAST.Declaration): SchemaAST.Link => {
  const link = linkOf(ast)!
  return copy(link, { to: copy(link.to, { context: ast.context }) })
}

const lazily = (ast: SchemaAST.Suspend, rewrite: (inner: AST) => AST): AST =>
  new SchemaAST.Suspend(() => rewrite(ast.thunk()), ast.annotations, ast.checks, ast.encoding, ast.context)

const withoutOtherFields = (ast: AST, { fields }: ShapeOf<"struct">): AST => {
  const encode = SchemaGetter.transformEffect((struct: any, { onDrop }: Options) => {
    const known = Object.entries(struct).filter(([key]) => Object.hasOwn(fields, key) || onDrop?.())
    return Effect.succeed(Object.fromEntries(known))
  })
  const transformation = new SchemaTransformation.Transformation(SchemaGetter.passthrough<any>(), encode)
  return copy(ast, {
    encoding: [new SchemaAST.Link(copy(Schema.Unknown.ast, { context: ast.context }), transformation)]
  })
}

export class Pairing {
  private readonly layouts: Layouts
  private readonly purpose: Purpose
  private readonly done = new Map<AST, Map<Shape, AST>>()
  /**
   * Pairs the parts of a member that several members of the client's union might read. If the chosen one rejects a
   * value, another may accept it.
   */
  private readonly tentative: Pairing

  /** `layouts` has the client's whole shape. */
  constructor(layouts: Layouts, purpose: Purpose, isTentative = false) {
    this.layouts = layouts
    this.purpose = purpose
    this.tentative = isTentative ? this : new Pairing(layouts, purpose, true)
  }

  /** May throw if the client's shape is malformed, and so may the parsers of the result. */
  pair(ast: AST, client: Shape): AST {
    // A recursive Schema comes back to the same pair.
    const done = this.done.get(ast) ?? new Map<Shape, AST>()
    if (!done.has(client)) this.done.set(ast, done.set(client, this.asUnion(ast, client)))
    return done.get(client)!
  }

  private tested(ast: AST, test: Test | undefined): AST {
    if (test === undefined || this.purpose === "whole") return ast
    if (ast._tag === "Suspend") return lazily(ast, (inner) => this.tested(inner, test))
    const filter = Schema.makeFilter((value, _, { onDoubt }: Options) => {
      const isAccepted = test(value)
      if (isAccepted !== true) onDoubt?.()
      return isAccepted !== false || this.tentative === this
    })
    return copy(ast, { checks: [...(ast.checks ?? []), filter] })
  }

  /** Tests what depends on all members of a union. Any other Schema counts as a union with one member. */
  private asUnion(ast: AST, client: Shape): AST {
    if (ast._tag === "Suspend" && ast.encoding === undefined) return lazily(ast, (inner) => this.pair(inner, client))
    const own = forWire({ ast })
    const unionChecks = (shape: Shape) =>
      this.layouts.flatten(shape).flatMap((each) => (each.t === "union" ? checksOf(each) : []))
    const test = this.haveSameTypeTags(own, client) ? testOfChecks(unionChecks(own), unionChecks(client)) : inDoubt
    const dropped = client.t === "union" ? testOfDroppedFields(own, client) : undefined
    return this.tested(this.member(ast, client), dropped ?? test)
  }

  /** If the JSON of two members could look alike, one gets a type tag. The other side may not expect that. */
  private haveSameTypeTags(own: Shape, client: Shape): boolean {
    const { layouts } = this
    // The type tag of a bigint literal has its position among the others.
    const nameOf = (member: Shape) =>
      member.t === "literal" && !nativeKinds.includes(kindOf(member))
        ? member.value
        : kindOf(member) + [...layouts.tags(member)].join()
    const outline = (union: Shape) => {
      const names = layouts.stored(union).map(nameOf)
      return names.filter((name, i) => !nativeKinds.includes(name) || names.indexOf(name) === i).join()
    }
    const mayHaveTags = (members: ReadonlyArray<Shape>) =>
      members.some((member) => members.some((other) => other !== member && mayGetTypeTag(layouts, member, other, [])))
    return outline(own) === outline(client) || ![own, client].some((union) => mayHaveTags(layouts.members(union)))
  }

  /** Finds the member of the client's union that reads the values of `ast`. */
  private member(ast: AST, client: Shape): AST {
    const { layouts } = this
    if (ast.encoding === undefined) {
      if (ast._tag === "Suspend") return lazily(ast, (inner) => this.member(inner, client))
      if (ast._tag === "Union") return copy(ast, { types: ast.types.map((type) => this.member(type, client)) })
    }
    const own = asCoded(forWire({ ast }))
    if (isPrimitive(own) || own.t === "union") return this.primitive(ast, own, layouts.members(client))
    const mayRead = (member: Shape) =>
      layouts.stored(member).some((read) => layouts.stored(own).some((sent) => layouts.mayAccept(read, sent)))
    const names = new Set(namesIn(own))
    const shared = (member: Shape) => new Set(namesIn(member).filter((name) => names.has(name))).size
    const [best, other] = layouts
      .members(client)
      .filter(mayRead)
      .sort((a, b) => shared(b) - shared(a))
    if (best !== undefined) {
      const paired = (other === undefined ? this : this.tentative).node(ast, own, asCoded(best), client)
      return this.tested(paired, testOfDroppedFields(own, asCoded(best)))
    }
    // The JSON of other types may look like that of a member of another kind.
    const isCertain = layouts.stored(own).every(({ t }) => t === "struct" || t === "array")
    return this.tested(ast, isCertain ? () => false : inDoubt)
  }

  private primitive(ast: AST, own: Shape, members: ReadonlyArray<Shape>): AST {
    if (members.some((member) => isPrimitive(member) && jsonDifferences(own, member, "").length === 0)) return ast
    const tests = members.map((member) => testOfPrimitive(own, member))
    return this.tested(ast, (value) => {
      const results = kindOfValue(value) === undefined ? [undefined] : tests.map((test) => test(value))
      return results.includes(true) || (results.includes(undefined) ? undefined : false)
    })
  }

  /** Pairs a node with the member `client` of `union`. */
  private node(ast: AST, own: Shape, client: Shape, union: Shape = client): AST {
    if (own.t === "coded") return this.transformation(ast, own, client, union)
    // A class has the JSON of its struct. Any other transformation that only the client has may fail.
    if (client.t === "coded") {
      const isPlainClass = isClassShape(client) && checksOf(client.type).length === 0
      return this.tested(this.pair(ast, client.encoded), isPlainClass ? undefined : inDoubt)
    }
    const checked = this.tested(ast, testOfChecks(checksOf(own), checksOf(client)))
    if (checked._tag === "Objects" && client.t === "struct") return this.struct(checked, own as typeof client, client)
    if (checked._tag === "Arrays" && client.t === "array") return this.array(checked, client)
    if (checked._tag !== "Declaration" || own.t !== "declared" || client.t !== "declared" || own.id !== client.id)
      return this.tested(ast, inDoubt)
    // The fields of a class are on its encoded side.
    if (own.of.length === 0) return checked
    return copy(checked, { typeParameters: checked.typeParameters.map((type, i) => this.pair(type, client.of[i]!)) })
  }

  private transformation(ast: AST, own: ShapeOf<"coded">, client: Shape, union: Shape): AST {
    const [link, ...later] = ast.encoding ?? [linkToJson(ast as SchemaAST.Declaration)]
    const next = later.length === 0 ? link.to : copy(link.to, { encoding: [...(link.to.encoding ?? []), ...later] })
    const linked = (type: AST, encoded: Shape) =>
      copy(type, { encoding: [copy(link, { to: this.pair(next, encoded) })] })
    if (client.t !== "coded") return linked(ast, union)
    if (isClassShape(own) && !isClassShape(client)) return linked(ast, client)
    const bare = copy(ast, { encoding: undefined })
    const type = () =>
      bare._tag === "Declaration" ? this.node(bare, own.type, client.type) : this.pair(bare, client.type)
    if (this.purpose !== "read") return this.showsFields(own, client) ? type() : linked(ast, client.encoded)
    // If only its encoded side has changed, so has the code of a transformation.
    const isRecoded = !isClassShape(own) && equal(own.type, client.type) && !equal(own.encoded, client.encoded)
    const isSame = own.storedAs === client.storedAs && !isRecoded
    return linked(this.tested(type(), isSame ? undefined : inDoubt), client.encoded)
  }

  /** Whether to merge the decoded side of a transformation, instead of the encoded one. */
  private showsFields(own: ShapeOf<"coded">, client: ShapeOf<"coded">): boolean {
    if (own.type.t === "declared" && own.type.of.length === 0) return false
    const differs = (side: "type" | "encoded") => fieldsText(own[side]) !== fieldsText(client[side])
    if (!differs("type")) return !differs("encoded")
    // The two sides may give one encoded field different names. That field is not unknown to the client.
    const names = new Set(namesIn(own.type))
    return namesIn(own.encoded).length === 0 || namesIn(client.type).every((name) => names.has(name))
  }

  private struct(ast: SchemaAST.Objects, own: ShapeOf<"struct">, client: ShapeOf<"struct">): AST {
    const fieldOf = ({ fields }: typeof own, name: PropertyKey) =>
      Object.hasOwn(fields, name) ? fields[name as string] : undefined
    const propertySignatures = ast.propertySignatures.map((property) => {
      const shape = fieldOf(client, property.name)?.shape ?? client.index[0]?.[1]
      return shape === undefined ? property : copy(property, { type: this.pair(property.type, shape) })
    })
    const indexSignatures = ast.indexSignatures.map((entry, i) => {
      const shape = client.index[i]?.[1]
      return shape === undefined ? entry : copy(entry, { type: this.pair(entry.type, shape) })
    })
    const isComparable =
      JSON.stringify(own.index.map(([key]) => key)) === JSON.stringify(client.index.map(([key]) => key)) &&
      (own.index.length === 0 || Object.keys(client.fields).every((name) => fieldOf(own, name) !== undefined))
    const required = Object.keys(client.fields).filter(
      (name) => !client.fields[name]!.optional && fieldOf(own, name)?.optional !== false
    )
    // A transformation may omit a field that the value has.
    const isVisible = ast.propertySignatures.every(
      ({ name, type }) =>
        !required.includes(name as string) || (SchemaAST.isOptional(type) && !fieldOf(own, name)!.mayBeOmitted)
    )
    const hasRequired: Test = (value) => required.every((name) => Object.hasOwn(value, name))
    const test = isComparable && isVisible ? hasRequired : inDoubt
    const paired = this.tested(copy(ast, { propertySignatures, indexSignatures }), test)
    return this.purpose === "known" && client.index.length === 0 ? withoutOtherFields(paired, client) : paired
  }

  private array(ast: SchemaAST.Arrays, { elements, isUniform, rest }: ShapeOf<"array">): AST {
    const pairWith = (type: AST, shape: Shape | undefined) => (shape === undefined ? type : this.pair(type, shape))
    const paired = copy(ast, {
      elements: ast.elements.map((type, i) => pairWith(type, elements[i]?.shape ?? rest[0])),
      rest: ast.rest.map((type, i) => pairWith(type, rest[i]))
    })
    const isAligned =
      Math.max(ast.rest.length, rest.length) > 1
        ? ast.rest.length === rest.length && ast.elements.length === elements.length
        : ast.rest.length === 0 || isUniform === true || ast.elements.length >= elements.length
    const min = elements.filter(({ optional }) => !optional).length
    const max = rest.length > 0 ? Number.POSITIVE_INFINITY : elements.length
    return this.tested(paired, isAligned ? ({ length }) => length >= min && length <= max : inDoubt)
  }
}
