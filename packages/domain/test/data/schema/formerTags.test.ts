/** `JsonCodec` reads the records of each release. The JSON here is what the releases wrote. */
import { Effect, Option, Redacted, Schema, SchemaGetter } from "effect"
import * as Headers from "effect/http/Headers"
import { expect, it } from "vitest"
import * as JsonCodec from "../../../src/data/schema/json/JsonCodec.ts"
import { exactText } from "../../support/schemas/exactText.ts"

type AnyCodec = Schema.Codec<unknown, unknown>

const { BigInt: Big, Int, Record, String: Text, Struct, UndefinedOr, Union } = Schema
const Labels = Record(Text, Text)
const Counts = Record(Text, Int)
const Maybe = UndefinedOr(Labels)
const checked = (...members: ReadonlyArray<AnyCodec>) => Union(members).check(Schema.makeFilter(() => true))
const OrStruct = Union([Labels, Struct({ n: Int })])

const tag = (name: string, value: unknown) => ({ $weft: name, value })
const a = { a: "x" }
const key = { $weft: "x" }
const read = (schema: AnyCodec, json: unknown) => Schema.decodeUnknownSync(JsonCodec.stored(schema))(json)

// The columns: a Schema, a value, its JSON in 634d63edc, and its JSON since 8045a955e.
it.for<[string, AnyCodec, unknown, unknown, unknown]>([
  ["an optional record", Maybe, a, tag("object", a), a],
  ["its `undefined`", Maybe, undefined, tag("undefined", null), tag("undefined", null)],
  ["the key $weft", Labels, key, key, tag("literal", key)],
  ["that key, if optional", Maybe, key, tag("object", key), tag("literal", key)],
  ["entries like an escape", Labels, tag("literal", "x"), tag("literal", "x"), tag("literal", tag("literal", "x"))],
  [
    "entries like a tag, if optional",
    Maybe,
    tag("object", "x"),
    tag("object", tag("object", "x")),
    tag("literal", tag("object", "x"))
  ],
  [
    "a tag with a third key",
    Labels,
    { ...tag("x", "x"), ...a },
    { ...tag("x", "x"), ...a },
    tag("literal", { ...tag("x", "x"), ...a })
  ],
  ["a number at $weft", Counts, { $weft: 1, value: 2 }, { $weft: 1, value: 2 }, tag("literal", { $weft: 1, value: 2 })],
  ["$weft beside another key", Labels, { ...key, ...a }, { ...key, ...a }, tag("literal", { ...key, ...a })],
  [
    "a record in a record",
    UndefinedOr(Record(Text, Maybe)),
    { k: a },
    tag("object", { k: tag("object", a) }),
    { k: a }
  ],
  [
    "an option",
    Schema.Option(Maybe),
    Option.some(a),
    { _tag: "Some", value: tag("object", a) },
    { _tag: "Some", value: a }
  ],
  ["headers", UndefinedOr(Schema.Headers), Headers.fromInput(a), tag("effect/http/Headers", a), a],
  ["checked keys", UndefinedOr(Record(Text.check(Schema.isPattern(/a/)), Text)), a, tag("object", a), a],
  ["a record before a struct", OrStruct, a, tag("object", a), a],
  ["the struct after it", OrStruct, { n: 1 }, tag("object 2", { n: 1 }), tag("object", { n: 1 })],
  [
    "a record with more than the struct's fields",
    Union([Labels, Struct({ a: Text })]),
    { ...a, b: "y" },
    tag("object", { ...a, b: "y" }),
    { ...a, b: "y" }
  ],
  ["the first of two records", Union([Labels, Counts]), a, tag("object", a), a],
  ["the second", Union([Labels, Counts]), { n: 1 }, tag("object 2", { n: 1 }), tag("object", { n: 1 })],
  [
    "a struct that had no tag",
    Union([checked(Text, Big), Labels, Struct({ n: Int })]),
    { n: 1 },
    { n: 1 },
    tag("object", { n: 1 })
  ],
  [
    "a null that had one",
    Union([Labels, Schema.OptionFromNullOr(Schema.Number)]),
    Option.none(),
    tag("Option", null),
    null
  ]
])("reads both forms, and writes the current one: %s", ([, schema, value, former, current]) => {
  for (const json of [former, current]) expect(exactText(read(schema, json))).toBe(exactText(value))
  expect(Schema.encodeSync(JsonCodec.stored(schema))(value)).toEqual(current)
})

it("reads a union of records that had no tag", () => {
  const [A, B, C] = ["a", "b", "c"].map((value) => Struct({ value: Schema.Literal(value) }))
  const schema = Union([A!, checked(Schema.StructWithRest(B!, [Labels]), C!)])
  expect(read(schema, { value: "b", ...a })).toEqual({ value: "b", ...a })
})

it("a union with former tags takes no value of a neighbour inside a container", () => {
  const codec = JsonCodec.of(Schema.Option(Union([checked(Labels, Text, Big), Schema.Array(Schema.Date)])))
  const value = Option.some([new Date(0)])
  expect(Schema.encodeSync(codec)(value)).toEqual({ _tag: "Some", value: ["1970-01-01T00:00:00.000Z"] })
})

it("can write the former JSON", () => {
  const write = Schema.encodeSync(JsonCodec.former(Schema.Tuple([OrStruct, OrStruct, Labels, Schema.Headers])))
  expect(write([a, { n: 1 }, key, Headers.fromInput(key)])).toEqual([
    tag("object", a),
    tag("object 2", { n: 1 }),
    key,
    key
  ])
})

it("reads a secret record", () => {
  const json = { ...tag("secrets", tag("Redacted", key)), paths: [[]] }
  expect(Redacted.value(read(UndefinedOr(Schema.Redacted(Labels)), json) as Redacted.Redacted<unknown>)).toEqual(key)
})

it("reads a former record whose values have lost a field", () => {
  expect(read(UndefinedOr(Record(Text, Struct({ n: Int }))), tag("object", { k: { n: 1, ...a } }))).toEqual({
    k: { n: 1 }
  })
})

it("a struct that has lost a field keeps its tag", () => {
  expect(read(OrStruct, tag("object", { n: 1, ...a }))).toEqual({ n: 1 })
})

it("a record takes no tag that it never had", () => {
  expect(() => read(Labels, tag("object", a))).toThrow("not the type tag")
  expect(() => read(Union([Struct({ n: Int }), Labels]), tag("object 2", a))).toThrow()
  expect(() => read(Maybe, tag("bigint", "7"))).toThrow()
})

it("if both owners of a tag read its value, the current one gets it", () => {
  const codec = JsonCodec.of(Union([Record(Text, Big), Labels]))
  expect(Schema.decodeSync(codec)({ $weft: "object", value: { a: "7" } })).toEqual({ a: "7" })
})

it("parses a value of a recursive union at most once for each level above it", () => {
  let parses = 0
  const count = SchemaGetter.transform((n: number) => {
    parses++
    return n
  })
  const Counted = Int.pipe(Schema.decodeTo(Int, { decode: count, encode: SchemaGetter.passthrough() }))
  const Chain: AnyCodec = Union([Labels, Struct({ n: Counted, next: Schema.suspend(() => Chain) })])
  const value = Array.from({ length: 12 }).reduce((next) => ({ n: 1, next }), a)
  expect(read(Chain, Schema.encodeSync(JsonCodec.stored(Chain))(value))).toEqual(value)
  expect(parses).toBeLessThanOrEqual(12 * 13)
})

it("tries the owners of a tag even if their Schemas wait", async () => {
  const decode = SchemaGetter.transformEffect((n: number) => Effect.as(Effect.yieldNow, n))
  const Slow = Int.pipe(Schema.decodeTo(Int, { decode, encode: SchemaGetter.passthrough() }))
  const codec = JsonCodec.stored(Union([Record(Text, Slow), Struct({ a: Text })]))
  expect(await Schema.decodeUnknownPromise(codec)(tag("object", { n: 1 }))).toEqual({ n: 1 })
})
