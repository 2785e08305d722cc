/** Validates primitives and keys without Effect's parser, which takes four times as long. */
import * as SchemaAST from "effect/SchemaAST"
import { fixedWidthOf } from "../../../core/values/Shape.ts"
import { checksOf } from "./NodeCodec.ts"

const types: Partial<Record<SchemaAST.AST["_tag"], string>> = { String: "string", Number: "number", Boolean: "boolean" }

/**
 * Returns a test for a string, a number, a boolean or a literal, or `undefined` for other Schemas. If the test returns
 * `false`, the caller must fall back on Effect's parser.
 */
export const quickTestOf = (ast: SchemaAST.AST): ((input: unknown) => boolean) | undefined => {
  if (ast.encoding !== undefined || fixedWidthOf(ast) !== undefined) return undefined
  const [type, passes] = [types[ast._tag], checksOf(ast)]
  if (ast._tag === "Literal" && passes === undefined) return (input) => Object.is(input, ast.literal)
  if (type === undefined) return undefined
  return (input) => {
    try {
      return typeof input === type && (passes === undefined || passes(input))
    } catch {
      return false
    }
  }
}

/** Like `quickTestOf`, and also for a union of distinct strings. */
const partTestOf = (ast: SchemaAST.AST): ReturnType<typeof quickTestOf> => {
  if (ast._tag !== "Union") return quickTestOf(ast)
  if ([ast, ...ast.types].some((it) => it.checks ?? it.encoding) || ast.encodingChecks !== undefined) return undefined
  const texts = new Set<unknown>(
    ast.types.flatMap((it) => (it._tag === "Literal" && typeof it.literal === "string" ? it.literal : []))
  )
  return texts.size === ast.types.length ? (input) => texts.has(input) : undefined
}

/**
 * Returns an encoder for keys whose Schema has a `partTestOf`, or is a tuple of such Schemas. The encoder returns the
 * encoded form of a valid key, or `undefined` if the caller must fall back on Effect's parser.
 */
export const quickKeyOf = (ast: SchemaAST.AST): ((input: unknown) => unknown) | undefined => {
  const isValid = partTestOf(ast)
  if (isValid !== undefined) return (input) => (isValid(input) ? input : undefined)
  if (ast._tag !== "Arrays" || ast.rest.length > 0 || ast.elements.some(SchemaAST.isOptional)) return undefined
  const tests = ast.elements.map(partTestOf)
  if (tests.includes(undefined) || (ast.checks ?? ast.encodingChecks ?? ast.encoding) !== undefined) return undefined
  return (input) => {
    if (!Array.isArray(input) || input.length !== tests.length) return undefined
    const elements: ReadonlyArray<unknown> = [...input]
    return tests.every((test, i) => test!(elements[i])) ? elements : undefined
  }
}
