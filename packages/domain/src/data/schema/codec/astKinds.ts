/** Recognizes the Schemas that allow values of any structure. */
import type { AST } from "effect/SchemaAST"
import { typeIdOf } from "../keys/keyParts.ts"

const jsonTags = ["Unknown", "Any", "ObjectKeyword"]
const jsonTypes = ["effect/schema/Json", "effect/schema/MutableJson"]

export const isJson = (ast: AST): boolean => jsonTags.includes(ast._tag) || jsonTypes.includes(typeIdOf(ast))

/** `Schema.Defect` keeps the name and message of an error, and is meant to lose the rest. */
export const isDefect = (ast: AST): boolean =>
  ast._tag === "Unknown" && ast.encoding !== undefined && isJson(ast.encoding[0].to)
