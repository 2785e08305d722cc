/**
 * Finds the `Redacted` parts of a Schema, so that the secrets in its values can be masked in the dashboard and the CLI.
 */
import type * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import * as Secrets from "../../../core/values/Secrets.ts"
import * as Shape from "../../../core/values/Shape.ts"

const childrenOf = (ast: SchemaAST.AST): ReadonlyArray<SchemaAST.AST> => {
  switch (ast._tag) {
    case "Objects":
      return [...ast.propertySignatures, ...ast.indexSignatures].map(({ type }) => type)
    case "Arrays":
      return [...ast.elements, ...ast.rest]
    case "Union":
      return ast.types
    case "Suspend":
      return [ast.thunk()]
    case "Declaration":
      return ast.typeParameters
    default:
      return []
  }
}

/** A recursive Schema may expand without bound. A Schema with more nodes than this counts as secret. */
const maxNodes = 10_000

/** Whether a Schema has a `Redacted` anywhere, also on its encoded side. */
export const hasRedacted = (root: SchemaAST.AST): boolean => {
  const nodes = new Set([root])
  for (const ast of nodes) {
    const representation = ast.annotations?.["representation"] as { readonly id?: string } | undefined
    if (representation?.id === "effect/schema/Redacted" || nodes.size > maxNodes) return true
    for (const child of [...childrenOf(ast), ...(ast.encoding ?? []).map(({ to }) => to)]) nodes.add(child)
  }
  return false
}

/**
 * Returns a function that finds the secrets in the JSON of a value. A recursive Schema that expands without bound has
 * no shape. Its whole value, which has the empty path, then counts as secret.
 */
export const secretsOf = (schema: Schema.Constraint): ((json: Schema.Json) => ReadonlyArray<Secrets.Path>) => {
  try {
    return Secrets.finder(hasRedacted(schema.ast) ? [Shape.forWire(schema)] : [])
  } catch {
    return () => [[]]
  }
}
