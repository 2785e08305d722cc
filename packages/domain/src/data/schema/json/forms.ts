/**
 * Finds out what the JSON of a Schema looks like from outside, and whether two members of a union can look the same.
 * `JsonCodec.ts` gives such a member a type tag, by wrapping its JSON as `{ $weft: name, value }`.
 */
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"

/** The property by which an object names the type of its `value`. */
export const typeTagKey = "$weft"

type TypeTag = { readonly [typeTagKey]: string; readonly value: Schema.Json }

const hasTagKey = Predicate.hasProperty(typeTagKey)

export const isTypeTag = (json: unknown): json is TypeTag =>
  hasTagKey(json) && typeof json[typeTagKey] === "string" && "value" in json && Object.keys(json).length === 2

/** Wraps the JSON of a record that has the key `$weft`. */
export const escape = (record: Schema.Json): Schema.Json =>
  hasTagKey(record) ? { [typeTagKey]: "literal", value: record } : record

/** Undoes `escape`. It leaves the bare key `$weft`, which 634d63edc wrote. */
export const unescape = (json: Schema.Json): Schema.Json =>
  isTypeTag(json) && json[typeTagKey] === "literal" && hasTagKey(json.value) ? json.value : json

/** One way in which the JSON of a Schema can look. */
export interface Form {
  readonly type: "string" | "number" | "boolean" | "null" | "array" | "object" | "any"
  /** The fields of an object, or the first elements of an array. */
  readonly fields?: ReadonlyMap<PropertyKey, Field>
  /** Whether the object or array can also have fields or elements that `fields` does not list. */
  readonly isOpen?: boolean
}

interface Field {
  readonly isRequired: boolean
  /** All values of the field, if they are literals. */
  readonly literals: ReadonlyArray<unknown> | undefined
}

const anyField: Field = { isRequired: true, literals: undefined }

export const typeTagForm: Form = {
  type: "object",
  fields: new Map([typeTagKey, "value"].map((key) => [key, anyField]))
}

export const isRecord = ({ isOpen, type }: Form): boolean => type === "object" && isOpen === true

/** The forms of the JSON of a Schema. */
export const formsOf = (ast: SchemaAST.AST): ReadonlyArray<Form> => {
  const forms = formsOfJson(SchemaAST.toEncoded(Schema.toCodecJson(Schema.make<Schema.Top>(ast)).ast), new Set())
  // If two forms have the same type, such as two kinds of string, the Schema contains a union whose members may get
  // type tags. Its JSON can then also look like a type tag, so that form is added.
  const mayHaveTypeTags = ast._tag !== "Number" && new Set(forms.map(({ type }) => type)).size < forms.length
  const areStructs = forms.every((form) => form.type === "object" && !isRecord(form))
  return mayHaveTypeTags && !areStructs ? [...forms, typeTagForm] : forms
}

/** The form of one JSON object. */
export const formOf = (json: object): Form => ({
  type: "object",
  fields: new Map(Object.entries(json).map(([name, value]) => [name, { isRequired: true, literals: [value] }]))
})

const formsOfJson = (ast: SchemaAST.AST, seen: Set<SchemaAST.AST>): ReadonlyArray<Form> => {
  switch (ast._tag) {
    case "Suspend":
      if (seen.has(ast)) return []
      return formsOfJson(ast.thunk(), seen.add(ast))
    case "Union":
      return ast.types.flatMap((member) => formsOfJson(member, seen))
    case "Never":
      return []
    case "Null":
      return [{ type: "null" }]
    case "String":
    case "TemplateLiteral":
      return [{ type: "string" }]
    case "Number":
      return [{ type: "number" }]
    case "Boolean":
      return [{ type: "boolean" }]
    case "Literal":
    case "Enum":
      return literalsOf(ast)!.map((literal) => ({ type: typeof literal as Form["type"] }))
    case "Objects": {
      const fields = new Map(ast.propertySignatures.map(({ name, type }) => [name, fieldOf(type)]))
      const isOpen = ast.indexSignatures.length > 0
      // `Schema.Struct({})` accepts everything but `null`.
      return [fields.size === 0 && !isOpen ? { type: "any" } : { type: "object", fields, isOpen }]
    }
    case "Arrays": {
      const fields = new Map(ast.elements.map((element, i) => [i, fieldOf(element)]))
      return [{ type: "array", fields, isOpen: ast.rest.length > 0 }]
    }
    default:
      return [{ type: "any" }]
  }
}

const fieldOf = (ast: SchemaAST.AST): Field => ({ isRequired: !SchemaAST.isOptional(ast), literals: literalsOf(ast) })

const literalsOf = (ast: SchemaAST.AST): ReadonlyArray<unknown> | undefined => {
  if (ast._tag === "Literal") return [ast.literal]
  if (ast._tag === "Enum") return ast.enums.map(([, value]) => value)
  const members = ast._tag === "Union" ? ast.types.map(literalsOf) : [undefined]
  return members.includes(undefined) ? undefined : members.flat()
}

/**
 * Whether JSON of the form `written` may be accepted as the form `read`. Returns `true` if in doubt, which only costs a
 * needless type tag.
 */
export const isMistakenFor = (written: Form, read: Form): boolean =>
  // A record escapes the key `$weft`.
  !([written, read].includes(typeTagForm) && [written, read].some(isRecord)) && hasFieldsOf(written, read)

/** Whether JSON of the form `written` may have the type of `read`, and all its required fields. */
export const hasFieldsOf = (written: Form, read: Form): boolean => {
  if (written.type === "any" || read.type === "any") return true
  if (written.type !== read.type) return false
  return [...(read.fields ?? [])].every(([name, { isRequired, literals }]) => {
    if (!isRequired) return true
    const field = written.fields?.get(name)
    if (field === undefined) return written.isOpen === true
    return literals === undefined || field.literals?.some((literal) => literals.includes(literal)) !== false
  })
}

/** What decides which members of a union get a type tag. */
export interface Rules {
  readonly formsOf: typeof formsOf
  readonly isMistakenFor: typeof isMistakenFor
}

export const currentRules: Rules = { formsOf, isMistakenFor }
