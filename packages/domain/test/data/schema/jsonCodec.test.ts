/** `JsonCodec`: values round-trip through JSON, and ordinary Schemas have ordinary JSON. */
import * as Chunk from "effect/Chunk"
import * as DateTime from "effect/DateTime"
import * as Duration from "effect/Duration"
import * as Equal from "effect/Equal"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import * as SchemaTransformation from "effect/SchemaTransformation"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import * as Headers from "effect/http/Headers"
import { describe, expect, it } from "vitest"
import * as JsonCodec from "../../../src/data/schema/json/JsonCodec.ts"
import * as Prng from "../../../testing/Prng.ts"
import { exactText } from "../../support/schemas/exactText.ts"
import { build, drawPlan, formatPlan } from "../../support/schemas/Plan.ts"
import { isFullScale } from "../../../testing/scale.ts"

type AnyCodec = Schema.Codec<unknown, unknown>

const { BigInt: Big, Number: Num, String: Text, Struct, Union } = Schema
const date = new Date("2026-01-02T03:04:05.006Z")
const oldTime = DateTime.makeZonedUnsafe(0, { timeZone: "Africa/Monrovia" })
const bytes = new Uint8Array([1, 2, 3])

class Cat extends Schema.Class<Cat>("Cat")({ name: Text }) {}
class Dog extends Schema.Class<Dog>("Dog")({ name: Text }) {}

class Id {
  readonly id: string | bigint
  constructor(id: string | bigint) {
    this.id = id
  }
}
const IdSchema = Schema.instanceOf(Id, {
  toCodecJson: () =>
    Schema.link<Id>()(
      Union([Text, Big]),
      SchemaTransformation.transform({ decode: (id) => new Id(id), encode: ({ id }) => id })
    )
})

const Tree: AnyCodec = Union([Text, Big, Schema.Array(Schema.suspend(() => Tree))])
const lookalike = { $weft: "bigint", value: "7" }
const AnyRecord = Schema.Record(Text, Schema.Unknown)
const TwoRecords = Union([Schema.Record(Text, Num), Schema.Record(Text, Schema.Json)])

/** A union of two containers. The first holds a struct without required fields, and the second holds `other`. */
const orOpen = (container: (item: AnyCodec) => AnyCodec, other: AnyCodec) =>
  Union([container(Struct({ name: Schema.optionalKey(Text) })), container(other)])

const samples: ReadonlyArray<readonly [string, AnyCodec, ...ReadonlyArray<unknown>]> = [
  ["string or bigint", Union([Text, Big]), "007", 7n],
  ["date or string", Union([Schema.Date, Text]), "Room 12", date.toISOString(), date],
  ["bytes, bigint or date", Union([Schema.Uint8Array, Big, Schema.Date]), bytes, 1234n, date],
  ["number or string", Union([Num, Text]), Number.NaN, "NaN", 5, "5", -Infinity],
  ["number or bytes", Union([Num, Schema.Uint8Array]), Infinity, 1, new Uint8Array(Buffer.from("Infinity", "base64"))],
  ["-0", Struct({ a: Num, b: Schema.Option(Schema.Int) }), { a: -0, b: Option.some(-0) }],
  ["-0 or a string", Union([Schema.Int, Text]), -0, "-0"],
  ["an offset with seconds", Schema.DateTimeZoned, oldTime],
  [
    "a time with seconds in its offset, or a string",
    Union([Text, Schema.Option(Schema.DateTimeZoned), Schema.DateTimeZoned]),
    oldTime,
    Option.some(oldTime)
  ],
  ["-0 in JSON", Schema.Json, [-0]],
  ["literals", Schema.Literals(["1", 1n, 1]), "1", 1n, 1],
  ["null or undefined", Struct({ a: Schema.optional(Schema.NullOr(Text)) }), {}, { a: null }, { a: undefined }],
  ["transformed members", Union([Schema.DateTimeUtcFromMillis, Num]), 5, DateTime.makeUnsafe(5)],
  ["a number from a string", Union([Schema.FiniteFromString, Text]), 12, "12"],
  ["structs without tags", Union([Struct({ a: Schema.Date }), Struct({ a: Text })]), { a: date }, { a: "Room 12" }],
  ["a struct with fewer fields first", Union([Struct({ a: Text }), Struct({ a: Text, b: Num })]), { a: "a", b: 1 }],
  ["a struct without required fields", Union([Struct({ a: Schema.optional(Text) }), Schema.Date]), {}, date],
  ["such a struct in a field", orOpen((at) => Struct({ at }), Schema.Date), { at: {} }, { at: date }],
  ["such a struct in an array", orOpen(Schema.Array, Schema.ReadonlySet(Text)), [{ name: "a" }], [new Set(["a"])]],
  ["such a struct in a set", orOpen(Schema.ReadonlySet, Cat), new Set([new Cat({ name: "a" })])],
  ["such a struct in a secret", orOpen(Schema.Redacted, Schema.Date), Redacted.make(date)],
  ["such a struct in an option, or a date", orOpen(Schema.Option, Schema.Date), Option.some({}), Option.some(date)],
  ["structs without tags in an option", Schema.Option(Union([Struct({}), Struct({ b: Num })])), Option.some({ b: 1 })],
  [
    "optional JSON in an option",
    Schema.Option(Schema.UndefinedOr(Schema.Json)),
    Option.some(undefined),
    Option.some(null)
  ],
  ["arrays", Union([Schema.Array(Big), Schema.Array(Text)]), [7n], ["7"]],
  ["classes without tags", Union([Cat, Dog]), new Cat({ name: "a" }), new Dog({ name: "a" })],
  ["an option or a record", Union([Schema.Option(Text), Schema.Record(Text, Text)]), Option.none(), { _tag: "None" }],
  ["a record like a type tag", Union([Schema.Record(Text, Text), Text, Big]), lookalike, 7n],
  ["such a record in a union without type tags", Union([Schema.Record(Text, Text), Schema.Date]), lookalike],
  ["a record like an escaped one", Schema.NullishOr(AnyRecord), { $weft: "literal", value: lookalike }, undefined],
  ["such a record in a record", Schema.Record(Text, AnyRecord), { $weft: lookalike, value: lookalike }],
  ["such a record in a secret", Union([Schema.Redacted(AnyRecord), Text, Big]), Redacted.make(lookalike), 7n],
  ["headers like a type tag", Union([Schema.Headers, Text, Big]), Headers.fromInput(lookalike), 7n],
  ["two records", TwoRecords, { $weft: 1 }, { $weft: "object", value: {} }, { a: "a" }],
  ["a record with the fields of a struct", Union([Schema.Record(Text, Num), Struct({ a: Text })]), { a: 1 }, { a: "" }],
  [
    "two records with a check, or a struct",
    Union([TwoRecords.check(Schema.makeFilter(() => true)), Struct({ at: Schema.Date })]),
    { at: date },
    { at: date.toISOString() }
  ],
  ["a struct that accepts a type tag", Union([Struct({ value: Text }), Text, Big]), { value: "7" }, 7n],
  ["such a struct in an option", Schema.Option(Union([Struct({ value: Text }), Text, Big])), Option.some(7n)],
  ["a field like a type tag", Union([Struct({ $weft: Text }), Text, Big]), { $weft: "bigint" }, 7n],
  ["a union in an option", Schema.Option(Union([Text, Big])), Option.some("7"), Option.some(7n)],
  ["a secret or a string", Union([Schema.Redacted(Text), Text]), "a", Redacted.make("a")],
  ["a type of the user's own", IdSchema, new Id("7"), new Id(7n)],
  ["recursion", Tree, ["7", [7n, ["8"]]]],
  ["unknown", Schema.Unknown, undefined, [7n, date, bytes, Number.NaN, { a: undefined }], lookalike],
  ["any", Schema.Any, date, JSON.parse('{"__proto__":1}')],
  ["optional JSON", Struct({ a: Schema.optional(Schema.Json) }), { a: null }, { a: undefined }, { a: lookalike }],
  ["a duration or unknown", Union([Schema.Duration, Schema.Unknown]), Duration.infinity, { _tag: "Infinity" }]
]

const jsonOf = (codec: AnyCodec, value: unknown): string => JSON.stringify(Schema.encodeUnknownSync(codec)(value))
const throughJson = (codec: AnyCodec, value: unknown, reader = codec): unknown =>
  Schema.decodeUnknownSync(reader)(JSON.parse(jsonOf(codec, value)))

const codecs: Record<string, (schema: AnyCodec) => AnyCodec> = {
  of: JsonCodec.of,
  stored: JsonCodec.stored,
  unambiguous: (schema) => Schema.toCodecJson(JsonCodec.unambiguous(schema))
}

describe.each(Object.entries(codecs))("%s", (_, codecOf) => {
  for (const [name, schema, ...values] of samples) {
    it(`round-trips values through JSON: ${name}`, () => {
      for (const value of values) expect(throughJson(codecOf(schema), value)).toStrictEqual(value)
    })
  }

  it("rejects values that JSON can't represent", () => {
    const cycle: Array<unknown> = []
    cycle.push(cycle)
    for (const value of [new Map(), () => 1, [new Id("a")], cycle]) {
      expect(() => jsonOf(codecOf(Schema.Unknown), value)).toThrow("JSON can't hold")
    }
  })
})

describe.each(Object.entries(codecs))("a record in %s", (_, codecOf) => {
  const [Lower, Upper] = [/^[a-z]+$/, /^[A-Z]+$/].map((pattern) => Text.check(Schema.isPattern(pattern)))
  const Prefixed = Schema.TemplateLiteral(["x-", Text])
  const shout = SchemaTransformation.transform<string, string>({
    decode: (key) => key.toUpperCase(),
    encode: (key) => key.toLowerCase()
  })
  const recordOf = <K extends Schema.Record.Key>(key: K) => Schema.Record(key, Text)
  const Labels = recordOf(Lower!)
  const Nested: AnyCodec = Schema.Record(
    Lower!,
    Schema.suspend(() => Union([Text, Nested]))
  )

  it.for<[string, AnyCodec, object]>([
    ["a check", Labels, { a: "" }],
    ["a check, and recursive values", Nested, { a: { b: "" } }],
    ["a template", recordOf(Prefixed), { "x-a": "" }],
    ["numbers", recordOf(Num), { 1.5: "" }],
    ["symbols", recordOf(Schema.Symbol), { [Symbol.for("a")]: "" }],
    ["a literal or a check", recordOf(Union([Schema.Literal("A"), Lower!])), { A: "", a: "" }],
    [
      "fields and two signatures",
      Schema.StructWithRest(Struct({ Name: Text }), [Labels, recordOf(Prefixed)]),
      { Name: "", a: "", "x-a": "" }
    ],
    ["other keys on its encoded side", recordOf(Lower!.pipe(Schema.decodeTo(Upper!, shout))), { A: "" }]
  ])("skips no entry, in either direction: %s", ([, schema, valid]) => {
    const codec = codecOf(schema)
    expect(throughJson(codec, valid)).toStrictEqual(valid)
    const failure = /The key fails its check\s+at \["no good"\]/
    expect(() => jsonOf(codec, { ...valid, "no good": "" })).toThrow(failure)
    expect(() => Schema.decodeSync(codec)({ ...JSON.parse(jsonOf(codec, valid)), "no good": "" })).toThrow(failure)
  })

  it.for<[string, AnyCodec, unknown]>([
    ["a record", Schema.Record(Text, Labels), { a: { B: "" } }],
    ["an option", Schema.Option(Labels), Option.some({ B: "" })],
    ["a union with type tags", Schema.NullishOr(Labels), { B: "" }],
    ["a recursive Schema", Schema.suspend(() => Labels), { B: "" }],
    ["JSON text", Schema.fromJsonString(Labels), { B: "" }]
  ])("skips no entry inside %s", ([, schema, value]) => {
    expect(() => jsonOf(codecOf(schema), value)).toThrow('["B"]')
  })

  it("has the same JSON whatever else its field allows", () => {
    expect(jsonOf(codecOf(Schema.Redacted(AnyRecord)), Redacted.make(lookalike)).match(/"literal"/g)).toHaveLength(1)
    for (const wrap of [Schema.UndefinedOr, Schema.NullishOr, (record: AnyCodec) => Union([record, Text, Big])]) {
      expect(jsonOf(codecOf(wrap(AnyRecord)), { a: 1 })).toBe('{"a":1}')
      expect(jsonOf(codecOf(wrap(AnyRecord)), lookalike)).toBe(jsonOf(codecOf(AnyRecord), lookalike))
    }
  })
})

it("values of generated Schemas, and of unions of them, round-trip through JSON", { timeout: 600_000 }, () => {
  const random = Prng.make(Prng.chooseSeed())
  for (let i = 0; i < (isFullScale ? 3_000 : 100); i++) {
    const plan = { t: "union", of: [drawPlan(random), drawPlan(random, 0), drawPlan(random, 0)] } as const
    const { drawValue, schema } = build(plan)
    for (const codec of Object.values(codecs).map((codecOf) => codecOf(schema))) {
      for (const value of Array.from({ length: 4 }, () => drawValue(random))) {
        const replay = `${formatPlan(plan)}. Replay: WEFT_SEED=${random.seed}`
        expect(exactText(throughJson(codec, value)), replay).toBe(exactText(value))
      }
    }
  }
})

it("adds a type tag only to values whose JSON would be ambiguous", () => {
  const schema = Struct({
    born: Schema.NullOr(Schema.Date),
    nick: Schema.optional(Text),
    limit: Union([Num, Schema.Literal("none")]),
    pet: Union([Schema.TaggedStruct("Cat", {}), Schema.TaggedStruct("Dog", { chip: Big })]),
    outcome: Union([Struct({ ok: Text }), Struct({ error: Text })]),
    id: Union([Text, Big])
  })
  const value = { born: date, nick: "a", limit: 5, pet: { _tag: "Dog", chip: 1n }, outcome: { error: "no" }, id: 7n }
  expect(JSON.parse(jsonOf(JsonCodec.of(schema), value))).toEqual({
    ...value,
    born: date.toISOString(),
    pet: { _tag: "Dog", chip: "1" },
    id: lookalike
  })
})

it("an RPC of a generated Schema also works in a binary serialization", { timeout: 600_000 }, () => {
  const random = Prng.make(Prng.chooseSeed())
  for (let i = 0; i < (isFullScale ? 3_000 : 100); i++) {
    const plan = drawPlan(random)
    const { drawValue, schema } = build(plan)
    const codec = SchemaBinary.toCodec(JsonCodec.unambiguous(schema))
    const value = drawValue(random)
    const again = Schema.decodeSync(codec)(Schema.encodeSync(codec)(value))
    expect(exactText(again), `${formatPlan(plan)}. Replay: WEFT_SEED=${random.seed}`).toBe(exactText(value))
  }
})

it("stored JSON keeps its meaning when a union gains a member", () => {
  const [before, after] = [Schema.NullOr(Big), Union([Text, Big, Schema.Null])]
  expect(throughJson(JsonCodec.stored(before), 7n, JsonCodec.stored(after))).toBe(7n)
  expect(() => throughJson(JsonCodec.stored(Text), "7", JsonCodec.stored(Big))).toThrow()
})

it("stored JSON keeps its meaning when the last required field of a struct becomes optional", () => {
  const [before, after] = [Text, Schema.optionalKey(Text)].map((a) =>
    JsonCodec.stored(Schema.UndefinedOr(Struct({ a })))
  )
  for (const value of [{ a: "x" }, undefined]) expect(throughJson(before!, value, after)).toStrictEqual(value)
})

it.each([
  ["a struct", Struct({ why: Text }), { why: "no funds" }],
  ["a tagged struct", Schema.TaggedStruct("Declined", {}), { _tag: "Declined" }],
  ["an option", Schema.Option(Text), Option.some("x")]
] as const)("a struct whose fields have become optional does not take the stored JSON of %s", (_, other, value) => {
  const [before, after] = [Text, Schema.optionalKey(Text)].map((a) => JsonCodec.stored(Union([Struct({ a }), other])))
  expect(() => throughJson(before!, value, after)).toThrow("fields of other members")
  expect(throughJson(before!, { a: "x" }, after)).toStrictEqual({ a: "x" })
})

it("a struct without required fields does not take the stored JSON of a member that has changed", () => {
  const before = JsonCodec.stored(Union([Struct({ a: Text }), Struct({ id: Text })]))
  const after = JsonCodec.stored(Union([Struct({ a: Schema.optionalKey(Text) }), Struct({ id: Text, n: Num })]))
  expect(() => throughJson(before, { id: "1" }, after)).toThrow("fields of other members")
})

it("a struct without required fields does not take a part of another member's stored JSON", () => {
  const other = Struct({ id: Text, note: Text })
  const before = JsonCodec.stored(Union([Struct({ a: Text }), other]))
  const after = JsonCodec.stored(
    Union([Struct({ a: Schema.optionalKey(Text), note: Schema.optionalKey(Text) }), other])
  )
  expect(() => throughJson(before, { id: "1", note: "x" }, after)).toThrow("fields of other members")
})

it("a struct without required fields ignores a field that a later Schema has added", () => {
  const a = Schema.optionalKey(Text)
  const [before, after] = [Struct({ a }), Struct({ a, value: Text })].map((struct) =>
    JsonCodec.stored(Union([struct, Schema.Date, Schema.Tuple([Text])]))
  )
  expect(throughJson(after!, { a: "x", value: "y" }, before)).toStrictEqual({ a: "x" })
})

it("a struct without required fields ignores a new field that another member has, too", () => {
  const [a, message] = [Schema.optionalKey(Text), Text]
  const [before, after] = [Struct({ a }), Struct({ a, message: Schema.optionalKey(message) })].map((struct) =>
    JsonCodec.stored(Union([struct, Schema.TaggedStruct("Failed", { message })]))
  )
  expect(throughJson(after!, { a: "x", message: "y" }, before)).toStrictEqual({ a: "x" })
})

it("a chunk of one struct stays with its member", () => {
  const codec = JsonCodec.of(Union([Struct({ items: Schema.Chunk(Struct({ a: Text })) }), Schema.Unknown]))
  const items = Chunk.of({ a: "x" })
  expect(Equal.equals(throughJson(codec, { items }), { items })).toBe(true)
})

it("an instance still counts as a struct if no later member keeps its class", () => {
  const pet = Struct({ name: Text })
  const codec = JsonCodec.of(Union([Struct({ pet, age: Schema.optionalKey(Num) }), Struct({ pet: Union([Cat, pet]) })]))
  expect(throughJson(codec, { pet: new Cat({ name: "a" }), age: 1 })).toStrictEqual({ pet: { name: "a" }, age: 1 })
})

it("a string instead of a number fails with 'Expected a number'", () => {
  const decode = Schema.decodeUnknownSync(JsonCodec.of(Struct({ id: Schema.Int })))
  expect(() => decode({ id: "17" })).toThrow(/^Expected a number\s+at \["id"\]$/)
})
