/**
 * Divides the Schema of a `DDoc` into the parts that are stored separately. Structs and records are branches.
 * Everything else is a leaf, which has a cell of its own in the store: an array, a union, a class, or an object with
 * checks.
 */
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { codecOf } from "../Collection.ts"
import type { Codec } from "../schema/Codec.ts"

/** A part of the Schema. */
export class DocNode {
  readonly isOptional: boolean
  readonly schema: Schema.Constraint
  /** Only leaves have one. */
  readonly codec: Codec<any> | undefined
  readonly fields = new Map<string, DocNode>()
  /** The entries of a record. */
  readonly entry: DocNode | undefined

  constructor(given: SchemaAST.AST, isEntry = false) {
    this.isOptional = isEntry || SchemaAST.isOptional(given)
    const ast = SchemaAST.isOptional(given) ? unwrapOptional(given) : given
    this.schema = Schema.make<Schema.Top>(ast)
    if (!isBranch(ast)) {
      this.codec = codecOf(this.schema)
      return
    }
    for (const { name, type } of ast.propertySignatures) this.fields.set(name as string, new DocNode(type))
    const [signature] = ast.indexSignatures
    this.entry = signature === undefined ? undefined : new DocNode(signature.type, true)
  }

  /** The paths of the leaves in this part, in the form of `Shape.cells`. An entry of a record is called `*`. */
  cells(path = "/"): ReadonlyArray<string> {
    if (this.codec !== undefined) return [path]
    const fields = [...this.fields].flatMap(([name, field]) => field.cells(`${path}${name.replaceAll("/", "%2F")}/`))
    return [...fields, ...(this.entry?.cells(`${path}*/`) ?? [])].toSorted()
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
