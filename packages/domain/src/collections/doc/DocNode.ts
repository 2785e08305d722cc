/**
 * Divides the Schema of a `DDoc` into the parts that are stored separately. Structs and records are branches.
 * Everything else is a leaf, which has a cell of its own in the store: an array, a union, a class, or an object with
 * checks.
 *
 * An object that may be absent exists as long as it has a cell. So while it has no leaves, it is a leaf itself: `{}`.
 */
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { cellPath } from "../../core/values/Shape.ts"
import { codecOf } from "../base/Collection.ts"
import type { Codec } from "../../schema/Codec.ts"

const Empty = Schema.Struct({})

/** A part of the Schema. */
export class DocNode {
  readonly isOptional: boolean
  readonly schema: Schema.Constraint
  /** Only leaves have one. */
  readonly codec: Codec<any> | undefined
  readonly fields = new Map<string, DocNode>()
  /** The entries of a record. */
  readonly entry: DocNode | undefined
  /** Reads the cell with this part's own key: a leaf, or an empty object. */
  readonly cell: { readonly schema: Schema.Constraint; readonly codec: Codec<any> }
  /** Set if the value has this field, but its stored form may lack it: a default, or an `Option` for an optional key. */
  readonly #inStruct: Schema.Codec<{ readonly field: unknown }, object> | undefined

  constructor(given: SchemaAST.AST, isEntry = false) {
    this.isOptional = isEntry || SchemaAST.isOptional(given)
    const ast = SchemaAST.isOptional(given) ? unwrapOptional(given) : given
    this.schema = Schema.make<Schema.Top>(ast)
    if (!isBranch(ast)) {
      this.codec = codecOf(this.schema)
      this.cell = { schema: this.schema, codec: this.codec }
      const mayLack = !this.isOptional && SchemaAST.isOptional(SchemaAST.toEncoded(given))
      this.#inStruct = mayLack ? Schema.Struct({ field: Schema.make<Schema.Codec<unknown>>(given) }) : undefined
      return
    }
    this.cell = { schema: Empty, codec: codecOf(Empty) }
    for (const { name, type } of ast.propertySignatures) this.fields.set(name as string, new DocNode(type))
    const [signature] = ast.indexSignatures
    this.entry = signature === undefined ? undefined : new DocNode(signature.type, true)
  }

  /** The paths of the leaves in this part, in the form of `Shape.cells`. */
  cells(path = "/"): ReadonlyArray<string> {
    if (this.codec !== undefined) return [path]
    const fields = [...this.fields].flatMap(([name, field]) => field.cells(cellPath(path, name)))
    return [...fields, ...(this.entry?.cells(cellPath(path)) ?? [])].toSorted()
  }

  /** The value of a required leaf that has no cell, if its Schema has one. */
  withoutCell(): Option.Option<unknown> {
    const read = this.#inStruct && Schema.decodeUnknownExit(this.#inStruct)({})
    return read?._tag === "Success" ? Option.some(read.value.field) : Option.none()
  }

  /** Whether the Schema stores this value of a required leaf by leaving it out. */
  isLeftOut(value: unknown): boolean {
    const written = this.#inStruct && Schema.encodeUnknownExit(this.#inStruct)({ field: value })
    return written?._tag === "Success" && !("field" in written.value)
  }

  child(key: string): DocNode | undefined {
    return this.fields.get(key) ?? this.entry
  }
}

/** The object of `Schema.optional(object)`, which is a union with `undefined`. */
const unwrapOptional = (ast: SchemaAST.AST): SchemaAST.AST => {
  if (!SchemaAST.isUnion(ast) || ast.checks !== undefined) return ast
  const [object, ...others] = ast.types.filter((type) => !SchemaAST.isUndefined(type))
  return object !== undefined && others.length === 0 && isBranch(object) ? object : ast
}

/** Whether each field can have a cell of its own: nothing is checked or transformed across fields. */
const isBranch = (ast: SchemaAST.AST): ast is SchemaAST.Objects =>
  SchemaAST.isObjects(ast) &&
  ast.encoding === undefined &&
  ast.checks === undefined &&
  ast.propertySignatures.every(({ name }) => typeof name === "string") &&
  ast.indexSignatures.length <= 1 &&
  ast.indexSignatures.every(({ parameter }) => SchemaAST.isString(parameter) && parameter.checks === undefined)
