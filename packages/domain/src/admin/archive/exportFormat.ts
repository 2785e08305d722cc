/**
 * Defines the text format of exports: the first line, the last line, and how the lines between them become JSON. Also
 * checks which collections can be exported or imported together.
 */
import * as Schema from "effect/Schema"
import type { Collection } from "../../data/collections/base/Collection.ts"
import * as Description from "../../data/collections/base/Description.ts"
import * as FastParser from "../../data/schema/fast/FastParser.ts"
import type { Layout, Line } from "./Layout.ts"
import { layoutOf } from "./layouts.ts"

/** The version of the format. 2 added a subscription's dead letters, and `catchUp` of a schedule. */
const format = 2

/** A collection to export or import. */
export interface PreparedCollection {
  readonly base: Collection<any>
  readonly description: Description.Description
  readonly layout: Layout
}

/**
 * Returns the given collections in the order of their names, with all that is needed to export or import them. Throws
 * if they can't be exported together.
 */
export const prepareCollections = (
  collections: ReadonlyArray<{ readonly name: string }>
): ReadonlyArray<PreparedCollection> => {
  const prepared = collections.map((handle): PreparedCollection => {
    const description = Description.of(handle)
    if (description === undefined) throw new TypeError("Pass collections, such as those that DMap.make returns")
    return { base: description.base, description, layout: layoutOf(description) }
  })
  prepared.sort((a, b) => (a.base.items < b.base.items ? -1 : 1))
  for (const [i, { base }] of prepared.entries()) {
    const before = prepared[i - 1]?.base
    if (before?.name === base.name) throw new TypeError(`Pass collection ${JSON.stringify(base.name)} once`)
    if (before !== undefined && before.store.key !== base.store.key) {
      throw new TypeError(`${JSON.stringify(before.name)} and ${JSON.stringify(base.name)} belong to different stores`)
    }
  }
  return prepared
}

const Shape = Schema.JsonObject

/** An export numbers the schemas of a collection from 1, whatever their numbers in the store. */
const Schemas = Schema.Struct({
  /** As the store keeps them, the oldest first. */
  schemas: Schema.NonEmptyArray(
    Schema.Struct({
      format: Schema.Literal(1),
      kind: Schema.String,
      key: Schema.optionalKey(Shape),
      value: Schema.optionalKey(Shape)
    })
  ),
  migrations: Schema.optionalKey(Schema.Array(Schema.Struct({ from: Shape, to: Schema.Int }))),
  readThrough: Schema.optionalKey(Schema.Array(Schema.Struct({ from: Shape, to: Shape, after: Schema.Int }))),
  retired: Schema.optionalKey(Schema.Array(Schema.Int))
})

const migrationTargetsExist = Schema.makeFilter(
  ({ migrations = [], schemas }: typeof Schemas.Type) => migrations.every(({ to }) => schemas[to - 1] !== undefined),
  { expected: "migrations to schemas of this collection" }
)

/** What the first line says of a collection. */
const Heading = Schema.Struct({
  name: Schema.String,
  ...Schemas.fields,
  subSchemas: Schema.optionalKey(Schema.Record(Schema.String, Schemas.check(migrationTargetsExist)))
}).check(migrationTargetsExist)

export type Heading = typeof Heading.Type

export const FirstLine = Schema.Struct({ weft: Schema.Literals([1, format]), collections: Schema.Array(Heading) })

/** Says so if a first line is that of a later format. */
export const whyTooNew = ({ weft }: Line): string | undefined =>
  typeof weft === "number" && weft > format
    ? `says that the export has format ${weft}, and this version of Weft reads format ${format}. Use a newer Weft`
    : undefined

export const firstLine = (collections: ReadonlyArray<Heading>): string => JSON.stringify({ weft: format, collections })

/** The last line. Without it the file is incomplete. */
export const endLine = JSON.stringify({ end: true })

interface LineCodec {
  /** What was read from a store always matches the Schema. */
  readonly encode: (line: Line) => unknown
  /** Throws an error that says why the JSON does not match the Schema. */
  readonly decode: (json: unknown) => Line
}

const codecs = new WeakMap<object, LineCodec>()

/** The codec of a line, apart from its value. A field that its Schema doesn't have is an error, because it would be lost. */
export const lineCodecOf = (schema: Schema.Codec<Line, unknown>): LineCodec => {
  const known = codecs.get(schema)
  if (known !== undefined) return known
  const json = Schema.toCodecJson(schema)
  const codec = {
    encode: FastParser.encodeSync(json),
    decode: FastParser.decodeSync(json, { onExcessProperty: "error" })
  }
  codecs.set(schema, codec)
  return codec
}
