/**
 * Makes a `Schema.Record` fail for an entry whose key fails a check, where Effect would skip that entry. It adds an
 * index signature that takes the skipped keys, and accepts no value. The encoded form stays the same.
 *
 * JSON needs that for all records. A stored value needs it only for a custom check: a write is read back, and the
 * stored shape shows if another check has become stricter. But a shape can't show code.
 */
import { memoize } from "effect/Function"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as Shape from "../../../core/values/Shape.ts"
import { copy, rewriteAll } from "../astCopies.ts"
import { isEveryString } from "../keys/keyParts.ts"

type AST = SchemaAST.AST

/** For JSON. Makes each record strict that may skip a key. */
export const withAllRecordsStrict = memoize((ast: AST) => strictWhere(ast, (key) => !isEveryString(key)))

/** For stored values. Returns the Schema itself if it has no custom check. */
export const withStrictRecords = (schema: Schema.Constraint, shape: Shape.Shape): Schema.Constraint =>
  Shape.hasCustomCheck(shape)
    ? Schema.make<Schema.Top>(strictWhere(schema.ast, (key) => Shape.hasCustomCheck(Shape.of({ ast: key }))))
    : schema

/** The same for a part of a Schema that the fast codec leaves to Effect. */
export const strictSchemaOf = (ast: AST): Schema.Constraint =>
  withStrictRecords(Schema.make<Schema.Top>(ast), Shape.of({ ast }))

const message = "The key fails its check"

const strictWhere = (root: AST, isChecked: (key: AST) => boolean): AST =>
  rewriteAll(root, (ast) => {
    if (ast._tag !== "Objects") return ast
    const checked = ast.indexSignatures.find(({ parameter }) => isChecked(parameter))
    if (checked === undefined) return ast
    // `SchemaBinary` skips an entry whose bytes are of another type, so `Never` would not fail.
    const noValue = Schema.decodeTo(Schema.Any.check(Schema.makeFilter(() => message)))(Schema.make(checked.type))
    const catchAll = new SchemaAST.IndexSignature(skippedKeyOf(ast), noValue.ast)
    return copy(ast, { indexSignatures: [...ast.indexSignatures, catchAll] })
  })

/** Selects the keys that no field and no signature has. A transformed key has other ones on each side. */
const skippedKeyOf = ({ indexSignatures, propertySignatures }: SchemaAST.Objects): AST => {
  const fields = new Set(propertySignatures.map(({ name }) => String(name)))
  // A record whose values are `Never` accepts an entry only by skipping it.
  const keys = indexSignatures.map(({ parameter }) => new SchemaAST.IndexSignature(parameter, Schema.Never.ast))
  const probe = Schema.toCodecJson(Schema.make<Schema.Top>(new SchemaAST.Objects([], keys)))
  const [encoded, decoded] = [Schema.is(Schema.toEncoded(probe)), Schema.is(probe)].map((isSkipped) =>
    Schema.String.check(Schema.makeFilter((key) => !fields.has(key) && isSkipped({ [key]: null }), { message }))
  )
  return Schema.decodeTo(decoded!)(encoded!).ast
}
