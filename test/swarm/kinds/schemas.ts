/**
 * The Schemas of keys and values that a swarm run can choose by its seed. In the model, a key is always a number, and a
 * value a string.
 */
import { Effect, Equal, Hash, Option, Predicate, Record, Result, Schema, SchemaGetter } from "effect"
import { Migrations } from "@weft/domain"
import { Detailed, detailed, Exotic, exotic } from "./details.ts"
import { storedKeys } from "./storedKeys.ts"

export type Key = number | { readonly number: number }
/** `null` stands for the empty string. */
export type Value = string | null | { readonly text: string }

export const textOf = (value: Value): string => (Predicate.isString(value) ? value : (value?.text ?? ""))
export const numberOf = (key: Key): number => (Predicate.isNumber(key) ? key : key.number)

class Note extends Schema.Class<Note>("Note")({ text: Schema.String }) {}

/** All values have the same id, so code that compares them sees no change. */
class Entity extends Schema.Class<Entity>("Entity")({ id: Schema.Int, text: Schema.String }) {
  [Equal.symbol](that: Entity) {
    return this.id === that.id
  }
  [Hash.symbol]() {
    return this.id
  }
}

class DetailedNote extends Schema.Class<DetailedNote>("DetailedNote")(Detailed.fields) {}

const withDefault = Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("free")))

const waitingIf = (mustWait: (text: string) => boolean) => {
  const convert = SchemaGetter.transformEffect((text: string) =>
    mustWait(text) ? Effect.as(Effect.sleep(0.1), text) : Effect.succeed(text)
  )
  return Schema.Struct({
    text: Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: convert, encode: convert }))
  })
}

const valueSchema = <A extends Value>(schema: Schema.Codec<A, unknown>, make: (text: string) => A) => ({
  schema: schema as Schema.Codec<Value, unknown>,
  make: make as (text: string) => Value
})

export const valueSchemas = {
  plain: valueSchema(Schema.String, (text) => text),
  large: valueSchema(Schema.Struct({ text: Schema.String, rest: Schema.String }), (text) => ({
    text,
    rest: "-".repeat(700)
  })),
  class: valueSchema(Note, (text) => new Note({ text })),
  default: valueSchema(Schema.Struct({ text: Schema.String, plan: withDefault }), (text) => ({ text, plan: "free" })),
  equalById: valueSchema(Entity, (text) => new Entity({ id: 1, text })),
  nullable: valueSchema(Schema.NullOr(Schema.String), (text) => (text === "" ? null : text)),
  detailed: valueSchema(Detailed, detailed),
  detailedClass: valueSchema(DetailedNote, (text) => new DetailedNote(detailed(text))),
  exotic: valueSchema(Exotic, exotic),
  waits: valueSchema(
    waitingIf(() => true),
    (text) => ({ text })
  ),
  sometimesWaits: valueSchema(
    waitingIf((text) => /[036]>$/.test(text)),
    (text) => ({ text })
  )
}

class Id extends Schema.Class<Id>("Id")({ number: Schema.Int }) {}

/** All keys have the same hash. */
class EntityId extends Schema.Class<EntityId>("EntityId")({ number: Schema.Int }) {
  [Equal.symbol](that: EntityId) {
    return this.number === that.number
  }
  [Hash.symbol]() {
    return 0
  }
}

const objectKey = <A extends Key>(
  schema: Schema.Codec<A, { readonly number: number }>,
  make: (number: number) => A
) => ({
  schema: Schema.Int.pipe(
    Schema.decodeTo(schema, {
      decode: SchemaGetter.transform((number) => ({ number })),
      encode: SchemaGetter.transform(({ number }) => number)
    })
  ),
  make
})

const storedAs = ({ keys, schema }: (typeof storedKeys)["dates"]) => ({
  schema: schema.pipe(
    Schema.decodeTo(Schema.Struct({ number: Schema.Int }), {
      decode: SchemaGetter.transform((stored) => ({ number: keys.findIndex(Equal.equals(stored)) })),
      encode: SchemaGetter.transform(({ number }) => keys[number])
    })
  ),
  make: (number: number) => ({ number })
})

/** The Schema of a key must not wait. */
export const keySchemas = {
  plain: { schema: Schema.Int, make: (number: number) => number },
  class: objectKey(Id, (number) => new Id({ number })),
  default: objectKey(Schema.Struct({ number: Schema.Int, plan: withDefault }), (number) => ({ number, plan: "free" })),
  equalById: objectKey(EntityId, (number) => new EntityId({ number })),
  ...Record.map(storedKeys, storedAs)
}

/** No other Schema can read these values without a migration. */
const former = valueSchema(
  Schema.Struct({ text: Schema.Array(Schema.String) }).pipe(
    Schema.decodeTo(Schema.String, {
      decode: SchemaGetter.transform(({ text }) => text.join("")),
      encode: SchemaGetter.transform((text) => ({ text: [text] }))
    })
  ),
  (text) => text
)

export interface SchemaNames {
  readonly key: keyof typeof keySchemas
  readonly value: keyof typeof valueSchemas
}

export const mayWaitForValues = ({ value }: SchemaNames): boolean => value === "waits" || value === "sometimesWaits"

export const synchronous = (names: SchemaNames): SchemaNames =>
  mayWaitForValues(names) ? { ...names, value: "class" } : names

export interface Schemas {
  readonly key: Schema.Codec<Key, number>
  /** The options of a collection for its values. */
  readonly values: {
    readonly value: Schema.Codec<Value, unknown>
    readonly migrations?: ReadonlyArray<Migrations.Migration<any, Value>>
  }
  /** The Schema for a part of a document or a tuple. It is the same in all releases. */
  readonly field: Schema.Codec<Value, unknown>
  readonly makeKey: (number: number) => Key
  readonly makeValue: (text: string) => Value
  readonly makeField: (text: string) => Value
}

/** Returns the Schemas of a release before or after the migration, or of a plan that has none. */
export const schemasOf = (names: SchemaNames, migration: "none" | "before" | "after"): Schemas => {
  const { make, schema } = valueSchemas[names.value]
  const up = (value: Value) => make(textOf(value))
  const values = {
    none: { value: schema },
    before: {
      value: former.schema,
      migrations: [Migrations.migrationBack(schema, (value): Value => textOf(value), { up })]
    },
    after: { value: schema, migrations: [Migrations.migration(former.schema, up)] }
  }
  return {
    key: keySchemas[names.key].schema,
    values: values[migration],
    field: schema,
    makeKey: keySchemas[names.key].make,
    makeValue: migration === "before" ? former.make : make,
    makeField: make
  }
}

/** Turns a result of Weft into the model's form: keys are numbers, values are strings, and `None` is `null`. */
export const toPlain = (result: unknown): unknown => {
  if (Array.isArray(result)) return result.map(toPlain)
  if (result === null) return ""
  if (!Predicate.isObject(result)) return result ?? null
  if (Option.isOption(result)) return toPlain(Option.getOrUndefined(result))
  if (Result.isResult(result)) return Result.isSuccess(result) ? toPlain(result.success) : String(result.failure)
  return (
    result["text"] ??
    result["number"] ??
    Object.fromEntries(Object.entries(result).map(([name, part]) => [name, toPlain(part)]))
  )
}

/** Returns the values in a result of Weft. */
export const valuesOf = (result: unknown): Array<{ readonly text: string }> => {
  if (typeof result !== "object" || result === null) return []
  return "text" in result ? [result as { readonly text: string }] : Object.values(result).flatMap(valuesOf)
}
