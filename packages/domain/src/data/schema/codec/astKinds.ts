/** Recognizes the Schemas that allow values of any structure. */
import type { AST } from "effect/SchemaAST"
import { typeIdOf } from "../keys/keyParts.ts"

export const isJson = (ast: AST): boolean =>
  ["Unknown", "Any", "ObjectKeyword"].includes(ast._tag) || /^effect\/schema\/(Mutable)?Json$/.test(typeIdOf(ast))

/** `Schema.Defect` keeps the name and message of an error, and is meant to lose the rest. */
export const isDefect = (ast: AST): boolean =>
  ast._tag === "Unknown" && ast.encoding !== undefined && isJson(ast.encoding[0].to)
