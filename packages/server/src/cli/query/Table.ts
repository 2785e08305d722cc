/**
 * Describes the SQL table that `weft query` makes of a map or a set: its columns, and the row for each entry. Pure.
 *
 * The table has the columns of all Schemas that may still have entries. So an entry with an older Schema keeps all its
 * fields. A retired Schema has no entries any more.
 */
import type * as Schema from "effect/Schema"
import { shapesWithSecrets } from "@weft/domain/core/values/movedSecrets"
import { hasSecretAt, redactor } from "@weft/domain/core/values/Secrets"
import type { Shape } from "@weft/domain/core/values/Shape"
import { missingFields } from "@weft/domain/core/values/ShapeDifference"
import { type ShapeHistory, shapesInUse } from "@weft/domain/core/values/ShapeHistory"
import * as Entries from "@weft/domain/internal/Entries"
import { hidden, type Plain } from "./cells.ts"
import { type ExactCell, type Spell, spellingOf } from "./exactCells.ts"
import { fieldsOf, type Member, membersAt, membersOf, shapesAt, withoutNull } from "./members.ts"
import { type Field, fieldsFor, kindOf, withDistinctNames } from "./SqlType.ts"
import { ValueReader } from "./ValueReader.ts"

export interface Column extends Field {
  readonly from: "key" | "field" | "value" | "schema" | "partition" | "exact"
  /** The position within a key that is a tuple. */
  readonly index?: number | undefined
  /** Set if CSV must spell its values in another way than SQL does. */
  readonly spell?: Spell | undefined
  /** The columns whose exact cells this one has. */
  readonly parts?: ReadonlyArray<Column>
}

/** Returns the number of parts of a key if it is always a tuple without a rest element, or else `undefined`. */
const lengthOf = (members: ReadonlyArray<Member>): number | undefined => {
  const lengths = members.map(({ shape }) =>
    shape.t === "array" && shape.rest.length === 0 ? shape.elements.length : 0
  )
  return lengths.length === 0 || lengths.includes(0) ? undefined : Math.max(...lengths)
}

/** Returns a field of the JSON of a struct, which may be in an `Option`, or have a type tag. */
const fieldIn = (json: any, name: string, isInOption: boolean): Schema.Json | undefined => {
  const tagged = isInOption ? json?.value : json
  const struct = Object(typeof tagged?.$weft === "string" && "value" in tagged ? tagged.value : tagged)
  return Object.hasOwn(struct, name) ? struct[name] : undefined
}

export interface Options {
  readonly reveal: boolean
  readonly isPartitioned: boolean
}

export class Table {
  readonly name: string
  /** The name of its map or set. */
  readonly collection: string
  readonly schemas: ReadonlyArray<Entries.StoredSchema>
  readonly history: ShapeHistory
  readonly defaults: Entries.Described["defaults"]
  readonly columns: ReadonlyArray<Column>
  readonly redactKey: (json: Schema.Json) => Schema.Json
  private readonly redactValue: (json: Schema.Json) => Schema.Json
  private readonly reveal: boolean
  /** The shapes whose secrets are hidden in the entries of all Schemas. */
  private readonly secrets: ReadonlyArray<Shape>

  constructor(name: string, collection: string, described: Omit<Entries.Described, "size">, options: Options) {
    const { defaults, history, schemas } = described
    this.name = name
    this.collection = collection
    this.schemas = schemas
    this.history = history
    this.defaults = defaults
    this.reveal = options.reveal
    this.secrets = this.reveal ? [] : shapesWithSecrets(history)
    this.redactKey = this.reveal ? (json) => json : redactor(schemas.map(({ key }) => key))
    this.redactValue = this.reveal ? (json) => json : redactor(this.secrets)
    const integerColumn = (from: Column["from"]): ReadonlyArray<Column> => [
      { from, name: `_${from}`, source: undefined, type: { is: "integer" }, kinds: undefined, isDirect: true }
    ]
    this.columns = withDistinctNames([
      ...this.keyColumns(),
      ...this.valueColumns(),
      ...(this.needsSchemaColumn() ? integerColumn("schema") : []),
      ...(options.isPartitioned ? integerColumn("partition") : [])
    ])
  }

  /** A query names `_schema` to see entries as they are stored, so each table that may be misread has it. */
  private needsSchemaColumn(): boolean {
    const omitsDefault = (shape: Shape) => {
      const missing = missingFields(shape, shape)
      return Entries.fieldsWithStoredDefault(shape, this.defaults).some((field) => missing.has(field))
    }
    const shapes = shapesInUse(this.history)
    return shapes.length > 1 || shapes.some(omitsDefault)
  }

  private membersOf(shape: Entries.StoredSchema["value"], isRetired = false): ReadonlyArray<Member> {
    return shape === undefined ? [] : withoutNull(ValueReader.of(shape, { isRetired, reveal: this.reveal }).members)
  }

  private keyColumns(): ReadonlyArray<Column> {
    const members = this.membersOf(this.schemas.at(-1)!.key)
    const length = lengthOf(members)
    return (length === undefined ? [undefined] : [...Array(length).keys()]).flatMap((index) => {
      const own = index === undefined ? members : membersAt(String(index), members)
      const fields = fieldsFor(index === undefined ? "key" : `key${index + 1}`, undefined, own)
      return fields.map((field): Column => ({ ...field, from: "key", index }))
    })
  }

  private valueColumns(): ReadonlyArray<Column> {
    const all = this.schemas.toReversed().map(({ isRetired, value }) => this.membersOf(value, isRetired))
    const inUse = this.schemas.toReversed().flatMap(({ isRetired, value }, i) => (value && !isRetired ? [all[i]!] : []))
    // Like a retired Schema, these add no column.
    all.push(...this.secrets.map((shape) => this.membersOf(shape, true)))
    const structs = all.flat().filter(({ shape }) => shape.t === "struct")
    const others = all.filter((members) => fieldsOf(members) === undefined).flat()
    const fields = [...new Set(inUse.flatMap((members) => fieldsOf(members) ?? []))]
    const columnOf = (field: Field): Column => {
      const path = field.source === undefined ? [] : [field.source]
      // A column with a secret must be read from JSON, because only `redactor` finds all secrets, and it works on JSON.
      const hasSecret = this.secrets.some((shape) => hasSecretAt(shape, path))
      const from = path.length > 0 ? "field" : "value"
      return { ...field, from, isDirect: field.isDirect && !hasSecret, spell: this.spellingOf(field, inUse.flat()) }
    }
    return [
      ...fields.flatMap((field) => fieldsFor(field, field, membersAt(field, structs))),
      ...(inUse.some((members) => fieldsOf(members) === undefined) ? fieldsFor("value", undefined, others) : [])
    ].map(columnOf)
  }

  private spellingOf(field: Field, inUse: ReadonlyArray<Member>): Spell | undefined {
    const { source } = field
    const ofValue = () => shapesInUse(this.history).flatMap((shape) => ValueReader.of(shape).members)
    if (source === undefined) return spellingOf(field, ofValue(), false)
    const members = inUse.flatMap((each) => shapesAt(source, each.shape).flatMap((shape) => membersOf(each, shape)))
    return spellingOf(
      field,
      members,
      inUse.some(({ shape }) => shape.t === "struct" && shape.fields[source]?.optional)
    )
  }

  /**
   * Returns a function that gives the values of `columns` for an entry of this Schema. That function throws if the entry
   * can't be decoded. It makes the entry's JSON only if a column needs it (not `isDirect`), because JSON costs several
   * times more.
   */
  rowsOf(columns: ReadonlyArray<Column>, schema: Entries.StoredSchema, partition: number) {
    const keys = ValueReader.of(this.schemas.at(-1)!.key)
    const values = schema.value && ValueReader.of(schema.value)
    const isStruct = values !== undefined && fieldsOf(withoutNull(values.members)) !== undefined
    const own = columns.filter(({ from }) => from === (isStruct ? "field" : "value"))
    const isDirect = values !== undefined && withoutNull(values.members).every((member) => member.isDirect)
    const [direct, others] = [true, false].map((wanted) => own.filter((each) => (isDirect && each.isDirect) === wanted))
    const [directFields, otherFields] = [direct!, others!].map((some) =>
      isStruct ? some.map(({ source }) => source!) : undefined
    )
    const hasKey = columns.some(({ from }) => from === "key")
    const parts = columns.flatMap((column) => column.parts ?? [])
    const firsts = new Set(parts.filter((part, i) => parts.findIndex(({ source }) => source === part.source) === i))
    const isWrapped = values?.members.some(({ type }) => type === "option") === true
    return (entry: Entries.Entry): ReadonlyArray<Plain> => {
      if (schema.isRetired) throw new TypeError("its Schema is retired, and should have no entries")
      const key = hasKey ? keys.read(this.redactKey(entry.key())) : null
      const decoded = entry.decode()
      const directValue = direct!.length > 0 ? values!.read(decoded, directFields) : null
      const json = values && (others!.length > 0 || parts.length > 0) ? this.redactValue(entry.toJson(decoded)) : null
      const jsonValue = values && others!.length > 0 ? values.read(json, otherFields) : null
      const exactOf = (column: Column): ExactCell => {
        const { from, kinds, source, spell } = column
        if (isStruct !== (from === "field")) return null
        const plain = kinds === undefined ? null : plainOf(column)
        // Of the columns of a field with several types, the first has its `null`.
        const isOwn = plain === null ? firsts.has(column) : kinds!.includes(kindOf(plain))
        return isOwn ? spell!(source === undefined ? json : fieldIn(json, source, isWrapped)) : null
      }
      const plainOf = ({ from, index, isDirect: isFast, source }: Column): Plain => {
        if (from === "exact") return JSON.stringify(parts.map(exactOf))
        if (from === "key") return index !== undefined && Array.isArray(key) ? (key[index] ?? null) : key
        if (from === "schema" || from === "partition") return from === "schema" ? schema.number : partition
        const value = isDirect && isFast ? directValue : jsonValue
        if (from === "value") return isStruct ? null : value
        return !isStruct ? null : value instanceof Map ? (value.get(source) ?? null) : value === hidden ? hidden : null
      }
      return columns.map(plainOf)
    }
  }
}
