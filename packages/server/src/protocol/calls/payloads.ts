/**
 * The forms in which a function or a query declares its payload: none, fields, a struct or a class. All are sent as a
 * struct, so a client and its server may use different forms.
 */
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"

/** A `Schema.Struct` or a `Schema.Class`. */
type WithFields = Schema.Top & { readonly fields: Schema.Struct.Fields }

export type Payload = Schema.Struct.Fields | WithFields

export type PayloadOption = Payload | Schema.Void

/** What `run` gets. */
export type PayloadType<P> = P extends Schema.Top
  ? P["Type"]
  : P extends Schema.Struct.Fields
    ? Schema.Struct.Type<P>
    : never

/** What a caller gives. For a class, or if a field has a constructor default, that is the input of `make`. */
export type PayloadInput<P> = P extends Schema.Void
  ? void | Readonly<Record<string, never>>
  : P extends WithFields & { readonly identifier: string }
    ? P["~type.make.in"]
    : P extends WithFields
      ? StructInput<P["fields"], P["Type"]>
      : P extends Schema.Struct.Fields
        ? StructInput<P, PayloadType<P>>
        : never

type StructInput<F extends Schema.Struct.Fields, Type> = "with-default" extends F[keyof F]["~type.constructor.default"]
  ? Schema.Struct.MakeIn<F>
  : Type

const isSchema = (payload: Payload): payload is WithFields => Schema.isSchema(payload)

export const fieldsOf = (payload: Payload): Schema.Struct.Fields => (isSchema(payload) ? payload.fields : payload)

const classOf = (payload: Payload): Schema.Top | undefined =>
  isSchema(payload) && payload.ast._tag === "Declaration" ? payload : undefined

/** Returns the Schema that makes a payload from a caller's input, or `undefined` if that input is the payload. */
export const constructorOf = (payload: Payload): Schema.Top | undefined => {
  const hasDefaults = Object.values(fieldsOf(payload)).some(({ ast }) => ast.context?.constructorDefault !== undefined)
  return classOf(payload) ?? (hasDefaults ? structOf(payload) : undefined)
}

interface Declared {
  readonly payload?: PayloadOption | undefined
  readonly success?: Schema.Constraint | undefined
}

/** Applies the defaults of `Rpc.make`. Throws `TypeError` if the payload has none of the forms. */
export const schemasOf = (
  name: string,
  { payload = Schema.Void, success = Schema.Void }: Declared
): { readonly payload: Payload; readonly success: Schema.Constraint } => {
  if (Schema.isSchema(payload) && payload.ast._tag === "Void") return { payload: {}, success }
  if (hasFields(payload)) return { payload, success }
  throw new TypeError(
    `The payload of ${JSON.stringify(name)} must be an object of Schemas, a Schema.Struct or a Schema.Class. Put any other Schema into a field: payload: { value: schema }`
  )
}

const hasFields = (payload: unknown): payload is Payload =>
  Schema.isSchema(payload)
    ? "fields" in payload
    : Predicate.isObject(payload) && Object.values(payload).every(Schema.isSchema)

/** Returns the struct of a payload, with its checks if it was declared as one. */
export const structOf = (payload: Payload): Schema.Top =>
  isSchema(payload) && classOf(payload) === undefined ? payload : Schema.Struct(fieldsOf(payload))

/**
 * Returns the Schema by which a payload is sent. `Schema.Struct({})` lets any field pass unnoticed. So a payload
 * without fields gets an optional dummy field that accepts no value, and is then checked like other structs.
 */
export const argumentsOf = (payload: Payload): Schema.Constraint => {
  const isEmpty = Object.keys(fieldsOf(payload)).length === 0
  const struct: Schema.Top = isEmpty ? Schema.Struct({ "": Schema.optionalKey(Schema.Never) }) : structOf(payload)
  const schema = constructorOf(payload)
  if (schema === undefined) return struct
  // The declared Schema itself would encode only what its constructor has made.
  const construct = SchemaGetter.transformEffect((input: unknown) => schema.makeEffect(input))
  const Instance = Schema.declare<unknown>(Predicate.isObjectKeyword)
  return struct.pipe(Schema.decodeTo(Instance, { decode: construct, encode: construct }))
}
