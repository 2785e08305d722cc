/** Tells which decoding defaults a read has used, at no cost to a Schema that has none. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaGetter from "effect/SchemaGetter"
import { changed, copy, mapOrSame, rewriteAll } from "../../../data/schema/astCopies.ts"

export type UsedDefault = readonly [field: string, value: unknown]

/** The list to which a Schema of `reportingDefaults` adds each default that it uses. */
export const UsedDefaults: Context.Reference<Array<UsedDefault> | undefined> = Context.Reference(
  "@weft/domain/WeftWorkflow/UsedDefaults",
  { defaultValue: (): Array<UsedDefault> | undefined => undefined }
)

/** A `None` only says that the field is absent. */
const isDefault = (value: unknown): boolean => value !== undefined && !(Option.isOption(value) && Option.isNone(value))

const reportingLink = (field: string, link: SchemaAST.Link): SchemaAST.Link => {
  const { to, transformation } = link
  if (transformation._tag !== "Transformation" || !SchemaAST.isOptional(to)) return link
  if (transformation.decode._tag === "Passthrough") return link
  const report = (output: Option.Option<unknown>) =>
    Option.isSome(output) && isDefault(output.value)
      ? UsedDefaults.use((used) => Effect.as(Effect.succeed(used?.push([field, output.value])), output))
      : Effect.succeed(output)
  const decode = SchemaGetter.transformOptionalEffect((input, options) => {
    const output = SchemaGetter.run(transformation.decode, input, options)
    return Option.getOrUndefined(input) === undefined ? Effect.flatMapEager(output, report) : output
  })
  return copy(link, { transformation: copy(transformation, { decode }) })
}

const reportingField = (field: SchemaAST.PropertySignature): SchemaAST.PropertySignature => {
  const { name, type } = field
  const encoding = type.encoding && mapOrSame(type.encoding, (link) => reportingLink(String(name), link))
  return changed(field, { type: changed(type, { encoding }) })
}

/** Returns a Schema that decodes the same, and reports to `UsedDefaults`. It is the same object if no field needs that. */
export const reportingDefaults = (root: SchemaAST.AST): SchemaAST.AST =>
  rewriteAll(root, (ast) =>
    ast._tag === "Objects"
      ? changed(ast, { propertySignatures: mapOrSame(ast.propertySignatures, reportingField) })
      : ast
  )
