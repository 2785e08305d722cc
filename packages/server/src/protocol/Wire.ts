/**
 * Schemas that encode the data of collections for RPCs: changes, key ranges and positions in queues. They are built
 * from the Schemas of keys and values, so every transport of `effect/rpc` can carry them.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaIssue from "effect/SchemaIssue"
import * as SchemaParser from "effect/SchemaParser"
import { type Key, KeyError, type Part, Stamp } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { decode } from "@weft/domain/core/keys/KeyDecode"
import type { Change, Difference, Followed, Snapshot } from "@weft/domain/Changes"
import { JsonCodec } from "@weft/domain/internal"
import { boundsOf, firstPartsOf } from "@weft/domain/internal/client"
import type { Range } from "@weft/domain/Key"
import { StoreError } from "@weft/domain/StoreError"

/**
 * A Schema of values `A` for an RPC. Unlike `Schema.Codec<A>`, it also declares `A` as the input of its constructor.
 * `RpcClient` takes the type of a payload from there, so a plain `RpcClient` would otherwise have untyped payloads.
 */
export interface Wire<A> extends Schema.Codec<A, any> {
  readonly Rebuild: Wire<A>
  readonly "~type.make.in": A
  readonly "~type.make": A
}

/** Any Schema of values `A`. */
type Typed<A> = Schema.Constraint & { readonly Type: A }

/** Casts a Schema to one that decodes to `A`. */
export const wire = <A>(schema: Schema.Constraint): Wire<A> => schema as unknown as Wire<A> // one name for what `Schema.*` builds

/**
 * The Schema of the `prefix` of a range. A prefix is sent as an encoded key, so that a bigint stays a bigint and bytes
 * stay bytes. This is a function, so that a bundler can leave the codec of keys out of a browser bundle that uses no
 * ranges.
 *
 * The first parts of a tuple may have types that only their Schema can encode, such as times. They are sent as JSON: an
 * array, or an object with a type tag. No encoded key begins with `[` or `{`.
 */
const prefixSchema = (key: Schema.Constraint): Wire<unknown> => {
  const asJson = () => Schema.fromJsonString(JsonCodec.of(firstPartsOf(key.ast) ?? Schema.Never))
  const isPrefix = (input: unknown): input is unknown => typeof input === "string" || Array.isArray(input)
  return wire(
    Schema.String.pipe(
      Schema.decodeTo(Schema.declare(isPrefix, { identifier: "Prefix" }), {
        decode: SchemaGetter.transformEffect((text: string) =>
          /^[[{]/.test(text) ? SchemaParser.decodeEffect(asJson())(text) : catchKeyError(text, () => decode(text)[0])
        ),
        encode: SchemaGetter.transformEffect((prefix: unknown) =>
          Effect.catchEager(
            catchKeyError(prefix, (): Key => encode([prefix as Part])),
            (issue) => Effect.mapError(SchemaParser.encodeEffect(asJson())(prefix), () => issue)
          )
        )
      })
    )
  )
}

type StampTuple = readonly [version: number, index: number, tag?: number]

const catchKeyError = <A>(input: unknown, run: () => A): Effect.Effect<A, SchemaIssue.Issue> =>
  Effect.try({
    try: run,
    catch: (error) => {
      if (!KeyError.is(error)) throw error
      return new SchemaIssue.InvalidValue({ message: error.message }, input)
    }
  })

/** The position of an item in a queue, or of a message in a topic. */
export const StampWire: Wire<Stamp> = wire(
  Schema.Tuple([Schema.Int, Schema.Int, Schema.optionalKey(Schema.Int)]).pipe(
    Schema.decodeTo(
      Schema.declare((input): input is Stamp => Stamp.is(input), { identifier: "Stamp" }),
      {
        decode: SchemaGetter.transform(([version, index, tag]: StampTuple) => new Stamp(version, index, tag)),
        encode: SchemaGetter.transform(({ index, tag, version }: Stamp): StampTuple =>
          tag === undefined ? [version, index] : [version, index, tag]
        )
      }
    )
  )
)

/** Milliseconds. `Infinity` means forever. */
export const timeToLive = { timeToLiveMillis: Schema.optionalKey(Schema.Number) }

export const rangeOf = <K>(key: Typed<K>): Wire<Range<K>> => {
  const bound = Schema.optional(boundsOf(key.ast))
  return wire(
    Schema.Struct({
      equals: Schema.optional(wire<K>(key)),
      from: bound,
      after: bound,
      until: bound,
      through: bound,
      prefix: Schema.optional(prefixSchema(key)),
      limit: Schema.optional(Schema.Int),
      offset: Schema.optional(Schema.Int),
      reverse: Schema.optional(Schema.Boolean)
    })
  )
}

/**
 * A field that may be absent or `undefined`, and is sent as absent in both cases. So it has the binary form of
 * `Schema.optionalKey`. `Schema.optional` has another binary form, and a peer that expects `optionalKey` would read
 * each of its values as absent.
 */
export const omittable = <S extends Schema.Constraint>(schema: S) =>
  Schema.optionalKey(schema).pipe(
    Schema.decodeTo(Schema.optional(Schema.toType(schema)), {
      decode: SchemaGetter.passthrough(),
      encode: SchemaGetter.transformOptional(Option.filter((value) => value !== undefined))
    })
  )

/** The fields that describe an unreadable entry: its key, and the error. */
const unreadableOf = (key: Schema.Constraint) => ({ key: omittable(wire(key)), error: StoreError })

const snapshotOf = <K, V>(key: Typed<K>, value: Typed<V>) =>
  Schema.TaggedStruct("Snapshot", {
    version: Schema.Int,
    entries: Schema.Array(Schema.Tuple([wire<K>(key), wire<V>(value)])),
    unreadable: Schema.Array(Schema.Struct(unreadableOf(key)))
  })

/** An element of `follow`. */
export const followedOf = <K, V>(key: Typed<K>, value: Typed<V>): Wire<Followed<K, V>> =>
  wire(Schema.Union([snapshotOf(key, value), changeOf<K, V>(key, value)]))

/** An element of `follow` of an index. */
export const followedIndexOf = <K, V>(key: Typed<K>, value: Typed<V>): Wire<Snapshot<K, V> | Difference<K, V>> => {
  const base = { key: wire<K>(key), version: Schema.Int }
  const v = wire<V>(value)
  return wire(
    Schema.Union([
      snapshotOf(key, value),
      Schema.TaggedStruct("Added", { ...base, value: v }),
      Schema.TaggedStruct("Updated", { ...base, value: v, oldValue: v }),
      Schema.TaggedStruct("Deleted", { ...base, oldValue: v }),
      Schema.TaggedStruct("Unreadable", { ...base, ...unreadableOf(key), isPresent: Schema.Boolean })
    ])
  )
}

/** The id of the commit that made a change. */
export const Origin = Schema.Struct({ client: Schema.String, sequence: Schema.Int })

/** Commits that a stream has missed. */
export const Gap = Schema.TaggedStruct("Gap", {
  from: Schema.Int,
  to: Schema.Int,
  reason: Schema.Literals(["trimmed", "epoch", "overrun"])
})

/** A change of a collection. */
export const changeOf = <K, V>(key: Typed<K>, value: Typed<V>): Wire<Change<K, V>> => {
  const base = {
    key: wire<K>(key),
    version: Schema.Int,
    index: Schema.Int,
    origin: Origin,
    isLocal: Schema.Boolean,
    isMigration: Schema.optionalKey(Schema.Literal(true)),
    atMillis: Schema.Number
  }
  const now = { value: wire<V>(value) }
  const before = { oldValue: wire<V>(value) }
  return wire(
    Schema.Union([
      Schema.TaggedStruct("Added", { ...base, ...now }),
      Schema.TaggedStruct("Updated", { ...base, ...now, ...before }),
      Schema.TaggedStruct("Deleted", { ...base, ...before }),
      Schema.TaggedStruct("Evicted", { ...base, ...before }),
      Schema.TaggedStruct("Unreadable", { ...base, ...unreadableOf(key), isPresent: Schema.Boolean }),
      Gap
    ])
  )
}
