/**
 * Finds the fields that an older release may overlook: those with the annotation `ignorable`, and those that have
 * their default. Each write stores a default, and the newer release reads the same without it.
 */
import { memoize } from "effect/Function"
import type * as SchemaAST from "effect/SchemaAST"
import { murmur3 } from "../../../core/keys/murmur3.ts"
import * as Shape from "../../../core/values/Shape.ts"
import type { Codec } from "../codec/Codec.ts"
import { textOf } from "../migrations/defaults.ts"
import { knownDefaultsOf } from "../registry/recordedDefaults.ts"
import type { HarmlessField } from "../registry/SchemaCells.ts"
import type { SchemaContext } from "../synchronous.ts"
import { pathsIn } from "./fieldPaths.ts"

const hashOf = (value: unknown): number => murmur3(textOf(value))

export const isHarmless = (fields: ReadonlyArray<HarmlessField>, at: string, value: unknown): boolean =>
  fields.some(({ hash, path }) => path === at && (hash === undefined || hash === hashOf(value)))

/** The annotation may be on the field, on its Schema, or on what `optional` or a default has wrapped. */
const isIgnorable = (ast: SchemaAST.AST): boolean =>
  [ast, ast.context, ...(ast.checks ?? [])].some((part) => part?.annotations?.["ignorable"] === true) ||
  (ast._tag === "Union" && ast.types.some(isIgnorable)) ||
  (ast.encoding?.some(({ to }) => isIgnorable(to)) ?? false)

const ignorableFieldsOf = memoize((ast: SchemaAST.AST): ReadonlyArray<HarmlessField> => {
  const { properties, shape } = Shape.withLinks({ ast })
  return pathsIn(shape, "value").flatMap(([field, path]) => (isIgnorable(properties.get(field)!.type) ? { path } : []))
})

type Form = "value" | "encoded"

/** Returns the defaults of a Schema that are the same at each call, in one of their two forms. */
export const defaultFieldsOf = (codec: Codec<any>, context: SchemaContext, form: Form): ReadonlyArray<HarmlessField> =>
  knownDefaultsOf(codec, context).flatMap((each) =>
    each.isConstant && each[form] !== undefined ? { path: each.path, hash: hashOf(each[form]) } : []
  )

export const harmlessFieldsOf = (
  codec: Codec<any>,
  context: SchemaContext,
  form: Form
): ReadonlyArray<HarmlessField> => [...ignorableFieldsOf(codec.schema.ast), ...defaultFieldsOf(codec, context, form)]
