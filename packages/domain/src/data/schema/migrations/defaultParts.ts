/**
 * Divides a default into the parts that its Schema declares, so that each can be compared by itself. A default that is a
 * struct changes as a whole when that struct gains a field with a default, although no old value reads differently.
 */
import * as SchemaAST from "effect/SchemaAST"
import { isStruct } from "../../../backend/content.ts"
import { isClass } from "../../../core/values/Shape.ts"
import { membersOf } from "../keys/keyParts.ts"

type AST = SchemaAST.AST
type Part = readonly [path: string, value: unknown]

const hasOtherTag = (member: AST, value: any): boolean =>
  member._tag === "Objects" &&
  member.propertySignatures.some(
    ({ name, type }) => type._tag === "Literal" && (value[name] ?? type.literal) !== type.literal
  )

/** Returns the member of a union that an array or a struct belongs to, unless several may have it. */
const memberOf = <Kind extends AST["_tag"]>(ast: AST, kind: Kind, value: unknown) => {
  const found = membersOf(ast)
    .map((member) => (member._tag === "Declaration" && isClass(member) ? member.typeParameters[0]! : member))
    .filter(
      (member): member is Extract<AST, { readonly _tag: Kind }> => member._tag === kind && !hasOtherTag(member, value)
    )
  return found.length === 1 ? found[0] : undefined
}

const partsIn = (ast: AST, value: any, path: string): ReadonlyArray<Part> => {
  const array = Array.isArray(value) ? memberOf(ast, "Arrays", value) : undefined
  if (array?.elements.length === 0 && array.rest.length === 1)
    return [[path, [value.length]], ...value.flatMap((each: unknown) => partsIn(array.rest[0]!, each, `${path}[]`))]
  const struct = isStruct(value) ? memberOf(ast, "Objects", value) : undefined
  if (struct === undefined || struct.indexSignatures.length > 0) return [[path, value]]
  return [
    [path, {}],
    ...struct.propertySignatures.flatMap(({ name, type }) => partsIn(type, value[name], `${path}.${String(name)}`))
  ]
}

/** Returns the values at each path of a default. The elements of an array share their paths. */
export const partsOfDefault = (ast: AST, value: unknown, root: string): ReadonlyMap<string, ReadonlyArray<unknown>> =>
  new Map(
    Array.from(
      Map.groupBy(partsIn(SchemaAST.toType(ast), value, root), ([path]) => path),
      ([path, parts]) => [path, parts.map(([, part]) => part)]
    )
  )
