/** The columns of the matrix: ways in which a release adds the field `x` to a Schema. */
import { Effect, Schema, SchemaGetter } from "effect"
import { Migrations } from "@weft/domain"

/** The Schema of one release, and its migrations. */
export interface Declaration {
  readonly value: Schema.Codec<any, any>
  readonly migrations?: ReadonlyArray<Migrations.Migration<any, any>>
}

/** What the values of all changes have: a name, the number of their edits, and in the new release the field. */
export interface Contents {
  readonly name: string
  readonly edits: number
  readonly x?: string | undefined
}

export interface Change {
  /** `around` puts the Schema of a value, and the functions of its migrations, into a container. */
  readonly declare: (isNew: boolean, around?: Around) => Declaration
  /** Makes a value of the new release, or without `x` one of the old release. */
  readonly make: (name: string, x?: string) => any
  /** What the old release does to a value. */
  readonly edit: (value: any) => any
  readonly contentsOf: (value: any) => Contents
  /** Which writes over a value can't keep its field, and so must be refused. */
  readonly refuses?: "local edits" | "edits" | "all"
  /**
   * Whether a local write encodes an unchanged object differently than it is stored. The merge sees only encoded forms,
   * so it takes a moved object for a changed copy, as the guide says.
   */
  readonly looksChanged?: boolean
  /** Whether all programs run after this change even without `WEFT_SCALE=full`. */
  readonly isSample?: boolean
}

export interface Around {
  readonly schema: (value: Schema.Codec<any, any>) => Schema.Codec<any, any>
  readonly convert: (f: (value: any) => any) => (container: any) => any
}

const bare: Around = { schema: (value) => value, convert: (f) => f }
const [name, edits] = [Schema.String, Schema.Int]
const optional = { x: Schema.optionalKey(Schema.String) }
const withX = (x: string | undefined) => (x === undefined ? {} : { x })

const adding = (schemaWith: (more: {}) => Schema.Codec<any, any>, field: {} = optional): Change["declare"] => {
  const [old, next] = [schemaWith({}), schemaWith(field)]
  return (isNew, around = bare) => ({ value: around.schema(isNew ? next : old) })
}

const flat: Change = {
  declare: adding((more) => Schema.Struct({ name, edits, ...more })),
  make: (name, x) => ({ name, edits: 0, ...withX(x) }),
  edit: (value) => ({ ...value, edits: value.edits + 1 }),
  contentsOf: (value) => value
}

const nested: Change = {
  declare: adding((more) => Schema.Struct({ name, part: Schema.Struct({ edits, ...more }) })),
  make: (name, x) => ({ name, part: { edits: 0, ...withX(x) } }),
  edit: (value) => ({ ...value, part: flat.edit(value.part) }),
  contentsOf: ({ name, part }) => ({ name, ...part })
}

const inArray = {
  declare: adding((more) => Schema.Struct({ name, lines: Schema.Array(Schema.Struct({ edits, ...more })) })),
  make: (name: string, x?: string) => ({ name, lines: [{ edits: 0, ...withX(x) }] })
}

class OldClass extends Schema.Class<OldClass>("Old")({ name, edits }) {}
class NewClass extends Schema.Class<NewClass>("New")({ name, edits, ...optional }) {}

let salt = 0
/** Encodes the same string differently each time, as a cipher does. */
const Salted = Schema.String.pipe(
  Schema.decodeTo(Schema.String, {
    decode: SchemaGetter.transform((text: string) => text.slice(text.indexOf(" ") + 1)),
    encode: SchemaGetter.transform((text: string) => `${salt++} ${text}`)
  })
)

const [Old, Required] = [Schema.Struct({ name, edits }), Schema.Struct({ name, edits, x: Schema.String })]
const up = (value: typeof Old.Type) => ({ ...value, x: "default" })
const down = ({ x: _, ...value }: typeof Required.Type) => value

const migrated = (hasUp: boolean): Change => ({
  ...flat,
  refuses: "all",
  isSample: hasUp,
  declare: (isNew, { convert, schema } = bare) => ({
    value: schema(isNew ? Required : Old),
    migrations: [
      isNew
        ? Migrations.migration(schema(Old), convert(up))
        : Migrations.migrationBack(schema(Required), convert(down), { up: hasUp ? convert(up) : undefined })
    ]
  })
})

export const changes: Readonly<Record<string, Change>> = {
  "an optional field": flat,
  "a field with a default": {
    ...flat,
    isSample: true,
    declare: adding((more) => Schema.Struct({ name, edits, ...more }), {
      x: Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("default")))
    })
  },
  "a field of a class": {
    ...flat,
    isSample: true,
    declare: adding((more) => ("x" in more ? NewClass : OldClass)),
    make: (name, x) => new (x === undefined ? OldClass : NewClass)(flat.make(name, x)),
    edit: (value) => new OldClass(flat.edit(value))
  },
  "a field of a nested struct": nested,
  "a field of a union whose tag an edit changes": {
    ...flat,
    declare: adding((more) =>
      Schema.Union(["A", "B"].map((tag) => Schema.TaggedStruct(tag, { name, edits, ...more })))
    ),
    make: (name, x) => ({ _tag: "A", ...flat.make(name, x) }),
    edit: (value) => ({ ...flat.edit(value), _tag: "B" })
  },
  "a field beside a cipher": {
    ...flat,
    looksChanged: true,
    declare: adding((more) => Schema.Struct({ name: Salted, edits, ...more }))
  },
  "a field in an array to which an edit appends": {
    ...inArray,
    edit: (value) => ({ ...value, lines: [...value.lines, { edits: 7 }] }),
    contentsOf: ({ lines, name }) => ({ name, edits: lines.length - 1, x: lines[0].x })
  },
  "a field in an array whose element an edit changes": {
    ...inArray,
    refuses: "edits",
    edit: (value) => ({ ...value, lines: value.lines.map(flat.edit) }),
    contentsOf: ({ lines, name }) => ({ name, ...lines[0] })
  },
  "a field in JSON text": {
    ...nested,
    // A server has the new Schema, so it can merge what the text decodes to.
    refuses: "local edits",
    looksChanged: true,
    declare: adding((more) => Schema.Struct({ name, part: Schema.fromJsonString(Schema.Struct({ edits, ...more })) }))
  },
  "a required field, which a reverse migration cuts": migrated(false),
  "a required field, which does not survive a reverse migration and `up`": migrated(true)
}
