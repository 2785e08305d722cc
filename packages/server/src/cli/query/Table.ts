/**
 * Describes the SQL table that `weft query` makes of a map or a set: its columns, and the row for each entry. Pure.
 *
 * The table has the columns of all Schemas that may still have entries. So an entry with an older Schema keeps all its
 * fields. A *retired* Schema has no entries any more. A `Member` is one of the types that a value can have
 * (`members.ts`).
 */
import type * as Schema from "effect/Schema"
import { redactor } from "@weft/domain/core/values/Secrets"
import type { ShapeOf } from "@weft/domain/core/values/Shape"
import type * as Entries from "@weft/domain/internal/Entries"
import { hidden, type Plain } from "./cells.ts"
import { commonType, type Member, type Type } from "./members.ts"
import { distinctNames, freeName } from "./names.ts"
import { ValueReader } from "./ValueReader.ts"

/** Which part of an entry a column shows. If the key is a tuple, `index` is the position within it. */
type Origin =
  | { readonly from: "key"; readonly index: number | undefined }
  | { readonly from: "field"; readonly field: string }
  | { readonly from: "value" | "schema" }

export type Column = Origin & {
  readonly name: string
  readonly type: Type
  /** Whether the column shows masks in place of its values, because they are `Redacted` and `--reveal` is not given. */
  readonly isHidden: boolean
}

/** A struct with more fields than this goes into one JSON column, because SQLite allows only 2,000 columns. */
const maxFields = 1000

/**
 * Returns the field names if all these members are structs, or else `undefined`. A `Schema.Record` does not count as a
 * struct, because it has no fixed fields.
 */
const fieldsOf = (members: ReadonlyArray<Member>): ReadonlyArray<string> | undefined => {
  if (!members.every(({ shape }) => shape.t === "struct" && shape.index.length === 0)) return undefined
  const fields = new Set(members.flatMap(({ shape }) => Object.keys((shape as ShapeOf<"struct">).fields)))
  return fields.size > 0 && fields.size <= maxFields ? [...fields] : undefined
}

/** Returns the number of parts of a key if it is always a tuple without a rest element, or else `undefined`. */
const lengthOf = (members: ReadonlyArray<Member>): number | undefined => {
  const lengths = members.map(({ shape }) =>
    shape.t === "array" && shape.rest.length === 0 ? shape.elements.length : 0
  )
  return lengths.length === 0 || lengths.includes(0) ? undefined : Math.max(...lengths)
}

/** How the values of one Schema are read. */
interface Values {
  readonly isRetired: boolean
  readonly reader: ValueReader
  readonly fields: ReadonlyArray<string> | undefined
}

type Redact = (json: Schema.Json) => Schema.Json

export class Table {
  readonly name: string
  /** The name of its map or set. */
  readonly collection: string
  readonly schemas: ReadonlyArray<Entries.StoredSchema>
  readonly columns: ReadonlyArray<Column>
  readonly redactKey: Redact
  private readonly redactValue: Redact
  private readonly reveal: boolean
  private readonly keys: ValueReader
  /** By the number of the Schema, the current one first. Empty for a set. */
  private readonly values: ReadonlyMap<number, Values>

  constructor(name: string, collection: string, schemas: ReadonlyArray<Entries.StoredSchema>, reveal: boolean) {
    this.name = name
    this.collection = collection
    this.schemas = schemas
    this.reveal = reveal
    // If a field is `Redacted` in any of the Schemas, it is hidden in the entries of all Schemas.
    this.redactKey = reveal ? (json) => json : redactor(schemas.map(({ key }) => key))
    this.redactValue = reveal ? (json) => json : redactor(schemas.flatMap(({ value }) => value ?? []))
    this.keys = ValueReader.of(schemas.at(-1)!.key)
    this.values = new Map(
      schemas.toReversed().flatMap(({ isRetired, number, value }) => {
        const reader = value && ValueReader.of(value)
        return reader === undefined ? [] : [[number, { isRetired, reader, fields: fieldsOf(reader.members) }] as const]
      })
    )
    this.columns = this.makeColumns()
  }

  /**
   * The columns of fields get their names first. If a field is called `key`, `value` or `_schema`, the column that
   * usually has this name gets another one.
   */
  private makeColumns(): ReadonlyArray<Column> {
    const inUse = [...this.values.values()].filter(({ isRetired }) => !isRetired)
    const fields = [...new Set(inUse.flatMap((values) => values.fields ?? []))]
    const names = distinctNames(fields)
    const whole = ({ fields, reader }: Values) => (fields === undefined ? reader.members : [])
    const schema: Column = { from: "schema", name: freeName("_schema", names), type: "integer", isHidden: false }
    return [
      ...this.keyColumns(names),
      ...fields.map((field, i) =>
        this.valueColumn({ from: "field", field }, names[i]!, ({ reader }) =>
          reader.membersAt(field, structsOf(reader))
        )
      ),
      ...(inUse.some((values) => values.fields === undefined)
        ? [this.valueColumn({ from: "value" }, freeName("value", names), whole)]
        : []),
      ...(inUse.length > 1 ? [schema] : [])
    ]
  }

  private keyColumns(taken: ReadonlyArray<string>): ReadonlyArray<Column> {
    const { members } = this.keys
    const length = lengthOf(members)
    return (length === undefined ? [undefined] : [...Array(length).keys()]).map((index) => {
      const own = index === undefined ? members : this.keys.membersAt(String(index), members)
      const name = freeName(index === undefined ? "key" : `key${index + 1}`, taken)
      return { from: "key", index, name, type: commonType(own), isHidden: this.hides(own) }
    })
  }

  private valueColumn(origin: Origin, name: string, membersIn: (values: Values) => ReadonlyArray<Member>): Column {
    const all = [...this.values.values()]
    const type = commonType(all.filter(({ isRetired }) => !isRetired).flatMap(membersIn))
    return { ...origin, name, type, isHidden: this.hides(all.flatMap(membersIn)) }
  }

  private hides(members: ReadonlyArray<Member>): boolean {
    return !this.reveal && members.some(({ isSecret }) => isSecret)
  }

  /** Returns a value for each column. Throws if the entry can't be decoded. */
  rowOf(entry: Entries.Entry): ReadonlyArray<Plain> {
    const key = this.keys.read(this.redactKey(entry.key))
    const json = entry.value()
    const values = this.values.get(entry.schema)
    if (values?.isRetired === true) throw new TypeError("its Schema is retired, and should have no entries")
    const value = values?.reader.read(this.redactValue(json)) ?? null
    return this.columns.map((column): Plain => {
      switch (column.from) {
        case "key":
          return column.index !== undefined && Array.isArray(key) ? (key[column.index] ?? null) : key
        case "field":
          if (values!.fields === undefined) return null
          return value instanceof Map ? (value.get(column.field) ?? null) : value === hidden ? hidden : null
        case "value":
          return values!.fields === undefined ? value : null
        case "schema":
          return entry.schema
      }
    })
  }
}

const structsOf = ({ members }: ValueReader): ReadonlyArray<Member> =>
  members.filter(({ shape }) => shape.t === "struct")
