/** Looks through the encodings of a node of a `JsonCodec`, to find what its JSON is and what that stands for. */
import { memoize } from "effect/Function"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"

type AST = SchemaAST.AST

export const typeTagKey = "$weft"

/** The name of one of Effect's own types or checks. */
export const idOf = ({ annotations }: { readonly annotations?: object | undefined }): string | undefined =>
  representationOf(annotations)?.id?.replace("effect/schema/", "")

export const representationOf = (annotations: object | undefined) =>
  (annotations as { representation?: { readonly id?: string; readonly payload?: unknown } } | undefined)?.representation

export interface Layer {
  readonly ast: AST
  /** What converts the next layer to this one. */
  readonly link: SchemaAST.Link | undefined
}

const allLayersOf = (ast: AST): ReadonlyArray<Layer> => {
  const links = ast.encoding ?? []
  const between = links.slice(0, -1).map(({ to }, i): Layer => ({ ast: to, link: links[i + 1] }))
  const last = links.at(-1)
  if (last !== undefined) return [{ ast, link: links[0] }, ...between, ...allLayersOf(last.to)]
  return ast._tag === "Suspend" ? allLayersOf(ast.thunk()) : [{ ast, link: undefined }]
}

const isAnyJson = (ast: AST): boolean => ["Json", "MutableJson"].includes(idOf(ast) ?? "")

/** From the value to its JSON. Leaves out the last layers if they only say that it is JSON. */
export const layersOf = memoize((ast: AST): ReadonlyArray<Layer> => {
  const layers = allLayersOf(ast)
  return layers.slice(0, Math.max(1, layers.findLastIndex((layer) => !isAnyJson(layer.ast)) + 1))
})

/** The node that describes the JSON. */
export const jsonNodeOf = (ast: AST): AST => layersOf(ast).at(-1)!.ast

export const hasLayer = (ast: AST, id: string): boolean => layersOf(ast).some((layer) => idOf(layer.ast) === id)

/** The members of a union, also those of the unions in it. */
export const membersOf = (union: SchemaAST.Union, seen: Set<AST> = new Set()): ReadonlyArray<AST> =>
  union.types.flatMap((member) => {
    const [{ ast }, ...others] = layersOf(member) as [Layer, ...Array<Layer>]
    if (seen.has(ast)) return []
    seen.add(ast)
    return ast._tag === "Union" && others.length === 0 ? membersOf(ast, seen) : [member]
  })

export const fieldOf = (struct: AST, name: string): AST | undefined =>
  struct._tag === "Objects" ? struct.propertySignatures.find((field) => field.name === name)?.type : undefined

/** If the JSON is `{ $weft: name, value }`, returns the name and the node of the value. */
export const typeTagOf = (ast: AST): { readonly name: unknown; readonly value: AST } | undefined => {
  const [tag, value] = [typeTagKey, "value"].map((name) => fieldOf(jsonNodeOf(ast), name))
  return tag?._tag === "Literal" && value !== undefined ? { name: tag.literal, value } : undefined
}

const jsonCodecOf = memoize((ast: AST): AST => Schema.toCodecJson(Schema.make<Schema.Top>(ast)).ast)

/** If the JSON is that of an `Option`, returns the node of its value. */
export const someOf = (ast: AST): AST | undefined => {
  const [option, json] = layersOf(ast).slice(-2)
  if (json?.ast._tag !== "Union" || idOf(option!.ast) !== "Option") return undefined
  const [some, none] = json.ast.types.map((member) => [fieldOf(member, "_tag"), fieldOf(member, "value")])
  const isTagged = some?.[0]?._tag === "Literal" && some[0].literal === "Some" && none !== undefined
  // The JSON's own node has lost the transformations of the value, such as that from milliseconds to a date.
  return isTagged ? jsonCodecOf((option!.ast as SchemaAST.Declaration).typeParameters[0]!) : undefined
}

/** All values of a node whose JSON is a literal, or one of several. */
export const literalsOf = (ast: AST): ReadonlyArray<unknown> | undefined => {
  const json = jsonNodeOf(ast)
  if (json._tag === "Literal") return [json.literal]
  if (json._tag === "Enum") return json.enums.map(([, value]) => value)
  const members = json._tag === "Union" ? membersOf(json).map(literalsOf) : [undefined]
  return members.includes(undefined) ? undefined : members.flat()
}

/** The structs and records that a value may be. */
export const structsOf = (ast: SchemaAST.AST): ReadonlyArray<SchemaAST.Objects> => {
  // A person writes a duration as one text, although its JSON has fields.
  if (hasLayer(ast, "Duration")) return []
  const json = jsonNodeOf(typeTagOf(ast)?.value ?? someOf(ast) ?? ast)
  return json._tag === "Union" ? membersOf(json).flatMap(structsOf) : json._tag === "Objects" ? [json] : []
}
