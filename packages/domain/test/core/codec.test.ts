/**
 * Value codecs: fixed bytes (a change of the format fails here), round trips, which values are shared between readers,
 * and errors. Replay with `WEFT_SEED=<seed> npx vitest run packages/domain/test/core/codec.test.ts`.
 */
import { readFileSync } from "node:fs"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaTransformation from "effect/SchemaTransformation"
import { describe, expect, it } from "vitest"
import { Codec, NeedsEffect } from "../../src/data/schema/codec/Codec.ts"
import { KeyOf } from "../../src/data/schema/keys/Key.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import * as Envelope from "../../src/core/values/ValueMetadata.ts"
import { Value } from "../../src/core/values/Value.ts"
import { StoreError } from "../../src/backend/StoreError.ts"
import * as Prng from "../../testing/Prng.ts"
import { exactText } from "../support/schemas/exactText.ts"
import { leaves } from "../support/schemas/leaves.ts"
import { isFullScale } from "../../testing/scale.ts"

const seed = Prng.chooseSeed()
const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/domain/test/core/codec.test.ts`
const key = encode(["users", true, "ada"])

class Person extends Schema.Class<Person>("Person")({ name: Schema.String, age: Schema.Int }) {}
const Plain = Schema.Struct({
  id: Schema.Int,
  name: Schema.String,
  tags: Schema.Array(Schema.String),
  on: Schema.Boolean,
  w: Schema.Number,
  nick: Schema.optionalKey(Schema.String),
  note: Schema.optional(Schema.String),
  inner: Schema.Struct({ n: Schema.NullOr(Schema.BigInt) })
})
const plain = { id: 7, name: "Ada é", tags: ["a", "bb"], on: true, w: -1.5, inner: { n: 10n ** 20n } }
const Command = Schema.TaggedUnion({ Put: { key: Schema.String, n: Schema.Number }, Del: { key: Schema.String } })
interface Tree {
  readonly label: string
  readonly children: ReadonlyArray<Tree>
}
const Tree = Schema.Struct({
  label: Schema.String,
  children: Schema.Array(Schema.suspend((): Schema.Codec<Tree> => Tree))
})

/** Every kind of encoding that is in use, by name. */
const cases: Record<string, readonly [Schema.Constraint, unknown]> = {
  "number 0": [Schema.Number, 0],
  "number -0": [Schema.Number, -0],
  "number 1.5": [Schema.Number, 1.5],
  "number NaN": [Schema.Number, NaN],
  integer: [Schema.Int, -3],
  "string empty": [Schema.String, ""],
  "string ascii": [Schema.String, "Ada \x00\x7f"],
  "string of one byte each that is not ascii": [Schema.String, "Adaé"],
  string: [Schema.NonEmptyString, "Ada é\u{1f600}"],
  boolean: [Schema.Boolean, true],
  "bigint 0": [Schema.BigInt, 0n],
  "bigint negative": [Schema.BigInt, -(2n ** 70n)],
  "number from string": [Schema.NumberFromString, 12],
  date: [Schema.DateTimeUtcFromMillis, undefined],
  struct: [Plain, plain],
  "struct with all": [Plain, { ...plain, nick: "x", note: undefined, w: NaN, inner: { n: null } }],
  class: [Person, new Person({ name: "Ada", age: 36 })],
  union: [Command, { _tag: "Put", key: "k", n: 2 }],
  literals: [Schema.Literals(["a", "b"]), "b"],
  tuple: [Schema.Tuple([Schema.String, Schema.Int]), ["a", 1]],
  "array of structs": [
    Schema.Array(Schema.Struct({ a: Schema.String, b: Schema.Int })),
    [
      { a: "x", b: 1 },
      { a: "x", b: 2 }
    ]
  ],
  record: [Schema.Record(Schema.String, Schema.Number), { b: 1, a: 2 }],
  bytes: [Schema.Uint8Array, Uint8Array.of(0, 1, 255)],
  option: [Schema.Option(Schema.String), Option.some("x")],
  recursive: [Tree, { label: "a", children: [{ label: "b", children: [] }] }],
  "null or": [Schema.NullOr(Schema.String), null]
}
cases["date"] = [
  Schema.DateTimeUtcFromMillis,
  Schema.decodeUnknownSync(Schema.DateTimeUtcFromMillis)(1_700_000_000_000)
]

// Each leaf type of the Schema generator as a whole value, in a field, in an array, and in a union.
for (const [name, { schema, values }] of Object.entries(leaves)) {
  const last = values.at(-1)
  const everywhere = Schema.Struct({ field: schema, all: Schema.Array(schema), member: Schema.NullOr(schema) })
  cases[`whole ${name}`] = [schema, last]
  cases[`nested ${name}`] = [everywhere, { field: last, all: values, member: last }]
}

const golden = JSON.parse(readFileSync(new URL("values.golden.json", import.meta.url), "utf8")) as Record<
  string,
  string
>
const hexOf = (value: Value): string => Buffer.from(value.bytes).toString("hex")
/** Returns the value as another process would see it: only its bytes, without a cached decoded form. */
const stored = (value: Value): Value => new Value(value.bytes)

const reasonOf = (f: () => unknown): { readonly _tag: string; readonly message: string } => {
  try {
    f()
  } catch (error) {
    if (error instanceof StoreError) return error.reason
    throw error
  }
  throw new Error("did not fail")
}

describe("value codec", () => {
  it("encodes to the same bytes as always, and decodes them", () => {
    const now = Object.fromEntries(
      Object.entries(cases).map(([name, [schema, value]]) => [
        name,
        hexOf(new Codec(schema).encode(value, 0x0102, key))
      ])
    )
    expect(now).toEqual(golden)
    for (const [name, [schema, value]] of Object.entries(cases)) {
      const bytes = Uint8Array.from(Buffer.from(golden[name]!, "hex"))
      expect(exactText(new Codec(schema).decode(new Value(bytes), key)), name).toBe(exactText(value))
    }
  })

  it("knows the size of a value before its bytes are made", () => {
    for (const [name, [schema, value]] of Object.entries(cases)) {
      const encoded = new Codec(schema).encode(value, 0x0102, key)
      const { size } = encoded
      expect(encoded.bytes.length, name).toBe(size)
      expect(encoded.size, name).toBe(size)
      expect(encoded.bytes, name).toBe(encoded.bytes)
    }
  })

  it("`ascii` is set only for an ASCII string whose bytes have not been made yet", () => {
    const codec = new Codec(Schema.String)
    const { ascii } = codec.encode("Ada", 0x0102, key)
    expect(ascii).toEqual({ text: "Ada", schema: 0x0102 })
    const asked = codec.encode("Ada", 0x0102, key)
    expect(hexOf(asked)).toBe("030102416461")
    expect(asked.ascii).toBeUndefined()
    for (const text of ["\x80", "é", "\u{1f600}"]) expect(codec.encode(text, 1, key).ascii).toBeUndefined()
    expect(new Codec(Schema.Number).encode(7, 1, key).ascii).toBeUndefined()
    expect(new Codec(Schema.NumberFromString).encode(7, 1, key).ascii).toBeUndefined()
    expect(stored(codec.encode("Ada", 1, key)).ascii).toBeUndefined()
  })

  it("returns the same value from memory as from its bytes", () => {
    const random = Prng.make(seed)
    const codec = new Codec(Plain)
    const text = () => random.pick(["", "a", "é", "\u{1f600}", "long ".repeat(random.below(40)), "\0"])
    const number = () => random.pick([0, -0, 1, -1, 0.1, 1e300, 5e-324, 2 ** 53, NaN, Infinity, random.unit() * 1e6])
    const runs = isFullScale ? 200_000 : 5_000
    for (let i = 0; i < runs; i++) {
      const value = {
        id: random.between(-1000, 2 ** 40),
        name: text(),
        tags: Array.from({ length: random.below(4) }, text),
        on: random.chance(0.5),
        w: number(),
        ...(random.chance(0.5) ? { nick: text() } : {}),
        ...(random.chance(0.5) ? { note: random.chance(0.5) ? undefined : text() } : {}),
        inner: { n: random.chance(0.3) ? null : BigInt(random.below(1000)) ** BigInt(random.below(9)) },
        excess: "dropped"
      }
      const encoded = codec.encode(value, 1, key)
      const fromMemory = codec.decode(encoded, key)
      const fromBytes = codec.decode(stored(encoded), key)
      expect(fromMemory, replay).toStrictEqual(fromBytes)
      expect(fromMemory, replay).not.toBe(value)
    }
  })

  it("shares only what nobody can modify, and never freezes the caller's objects", () => {
    const given = { ...plain, tags: ["a"], inner: { n: 1n } }
    const codec = new Codec<typeof Plain.Type>(Plain)
    const value = codec.encode(given, 1, key)
    given.tags.push("changed later")
    given.inner.n = 2n
    const seen = codec.decode(value, key)
    expect(seen.tags).toEqual(["a"])
    expect(seen.inner.n).toBe(1n)
    expect(codec.decode(value, key)).toBe(seen)
    for (const part of [seen, seen.tags, seen.inner]) expect(Object.isFrozen(part)).toBe(true)
    expect(Object.isFrozen(given)).toBe(false)
    expect(Object.isFrozen(given.tags)).toBe(false)
    // From bytes: decoded once, then shared.
    const again = stored(value)
    expect(codec.decode(again, key)).toBe(codec.decode(again, key))
    expect(Object.isFrozen(codec.decode(again, key).tags)).toBe(true)
  })

  it("does not share class instances, bytes, options and mutable parts: each reader has its own", () => {
    const Mutable = Schema.Struct({ list: Schema.mutable(Schema.Array(Schema.String)) })
    const MutableKey = Schema.Struct({ n: Schema.mutableKey(Schema.Number) })
    const examples: ReadonlyArray<readonly [Schema.Constraint, unknown]> = [
      [Person, new Person({ name: "Ada", age: 36 })],
      [Schema.Uint8Array, Uint8Array.of(1)],
      [Mutable, { list: ["a"] }],
      [MutableKey, { n: 1 }],
      // The fast codec does not take this transformation.
      [Schema.Struct({ n: Schema.mutableKey(Schema.NumberFromString) }), { n: 1 }],
      [Schema.Struct({ at: Schema.Date }), { at: new Date(0) }],
      [Schema.Struct({ bytes: Schema.Uint8Array }), { bytes: Uint8Array.of(1) }]
    ]
    for (const [schema, value] of examples) {
      const codec = new Codec<object>(schema)
      const encoded = codec.encode(value, 1, key)
      const [a, b] = [codec.decode(encoded, key), codec.decode(encoded, key)]
      expect(a).not.toBe(b)
      expect(a).toEqual(b)
      expect(Object.isFrozen(a)).toBe(false)
    }
    // A reader who writes into bytes changes nothing that is stored.
    const codec = new Codec<Uint8Array>(Schema.Uint8Array)
    const encoded = codec.encode(Uint8Array.of(1, 2), 1, key)
    codec.decode(encoded, key)[0] = 99
    expect(codec.decode(encoded, key)).toEqual(Uint8Array.of(1, 2))
  })

  it("does not cache the input of a lossy transformation", () => {
    const Rounded = Schema.Number.pipe(
      Schema.decodeTo(Schema.Number, { decode: SchemaGetter.passthrough(), encode: SchemaGetter.transform(Math.round) })
    )
    const codec = new Codec(Rounded)
    expect(codec.decode(codec.encode(1.4, 1, key), key)).toBe(1)
  })

  it("rejects a value that would not round-trip, and says which part would change", () => {
    const nested = (depth: number): Tree => ({ label: "", children: depth === 0 ? [] : [nested(depth - 1)] })
    const Named = Schema.TaggedStruct("Named", { id: Schema.Int, name: Schema.String })
    class Employee extends Person.extend<Employee>("Employee")({ desk: Schema.Int }) {}
    for (const [schema, value, why] of [
      [
        Schema.Unknown,
        new Date(0),
        'the Date 1970-01-01T00:00:00.000Z would read back as the string "1970-01-01T00:00:00.000Z"'
      ],
      [Schema.Struct({ data: Schema.Any }), { data: [1, NaN] }, 'NaN at ["data"][1] would read back as null'],
      [Schema.Record(Schema.String, Schema.Unknown), { a: { b: undefined } }, "would read back as absent"],
      [Schema.Option(Schema.Unknown), Option.some(new Map([[1, 2]])), "would read back as an object"],
      [Schema.ReadonlyMap(Schema.String, Schema.Json), new Map([["a", -0]]), "would read back as 0"],
      [Schema.fromJsonString(Schema.Unknown), { at: new Date(0) }, 'at ["at"]'],
      [Schema.Union([Schema.Int, Schema.DateFromMillis]), new Date(5), "would read back as 5"],
      [Schema.Union([Schema.Struct({ id: Schema.Int }), Named]), Named.make({ id: 1, name: "a" }), "as absent"],
      [
        Schema.Union([Named, Schema.Record(Schema.String, Schema.Json)]),
        { ...Named.make({ id: 1, name: "a" }), x: 1 },
        '["x"]'
      ],
      [Schema.OptionFromNullOr(Schema.NullOr(Schema.String)), Option.some(null), "would read back as none()"],
      [Schema.Record(Schema.NonEmptyString, Schema.Int), { "": 1 }, "would read back as absent"],
      [Schema.Union([Person, Schema.Unknown]), new Employee({ name: "a", age: 1, desk: 2 }), "would read back"],
      [Schema.Redacted(Schema.Unknown), Redacted.make(NaN), "<redacted> would read back as <redacted>"],
      [
        Schema.Union([Schema.Record(Schema.String, Schema.Int), Schema.ReadonlyMap(Schema.String, Schema.Int)]),
        new Map([["a", 1]]),
        "would read back as an object"
      ],
      [
        Schema.Union([Schema.Struct({ a: Schema.optionalKey(Schema.Int) }), Schema.ReadonlySet(Schema.Int)]),
        new Set([1]),
        "would read back as an object"
      ],
      [Tree, nested(600), "it would not read back"]
    ] as const) {
      const reason = reasonOf(() => new Codec(schema, true).encode(value, 1, key, Context.empty()))
      expect(reason._tag).toBe("InvalidInput")
      expect(reason.message).toContain(why)
    }
  })

  it("decoding fails with Undecodable if a record's key fails a custom check that has become stricter", () => {
    const shorterThan = (length: number) => Schema.makeFilter((each: string | number) => String(each).length < length)
    const text = (length: number) => Schema.String.check(shorterThan(length))
    const record = (key: Schema.Record.Key) => Schema.Record(key, Schema.Int)
    const entries = { 1: 1, 1234: 2 }
    for (const [make, value] of [
      [(n: number) => record(text(n)), entries],
      [(n: number) => record(Schema.Number.check(shorterThan(n))), entries],
      [(n: number) => record(Schema.Union([Schema.TemplateLiteral(["x", Schema.String]), text(n)])), entries],
      [(n: number) => record(Schema.TemplateLiteral(["1", text(n)])), entries],
      [(n: number) => record(text(n).pipe(Schema.decodeTo(Schema.String))), entries],
      [(n: number) => Schema.Array(Schema.Struct({ a: Schema.optional(record(text(n))) })), [{ a: entries }]],
      [(n: number) => Schema.Option(Schema.suspend(() => record(text(n)))), Option.some(entries)],
      [
        (n: number) =>
          Schema.Record(
            text(n),
            Schema.suspend(() => Schema.Int)
          ),
        entries
      ],
      [(n: number) => Schema.OptionFromNullOr(record(text(n))), Option.some(entries)],
      [(n: number) => Schema.Array(Schema.fromJsonString(record(text(n)))), [entries]],
      [
        (n: number) => Schema.Struct({ a: Schema.OptionFromOptionalKey(Schema.fromJsonString(record(text(n)))) }),
        { a: Option.some(entries) }
      ]
    ] as const) {
      const { bytes } = new Codec(make(9), true).encode(value, 1, key, Context.empty())
      const read = (length: number) => new Codec(make(length), true).decode(new Value(bytes), key, Context.empty())
      const unchanged = SchemaBinary.toCodec(Schema.make<Schema.Codec<unknown>>(make(9).ast))
      expect(bytes.subarray(3)).toEqual(Schema.encodeSync(unchanged)(value))
      expect(read(9)).toEqual(value)
      expect(reasonOf(() => read(3))).toMatchObject({ _tag: "Undecodable", message: expect.stringContaining("1234") })
    }
  })

  it("a custom check of a record's keys applies neither to its fields, nor to the other side of a transformation", () => {
    const Lower = Schema.String.check(Schema.makeFilter((text) => text === text.toLowerCase()))
    const Shouted = Lower.pipe(
      Schema.decodeTo(Schema.String, {
        decode: SchemaGetter.transform((text) => text.toUpperCase()),
        encode: SchemaGetter.transform((text) => text.toLowerCase())
      })
    )
    const withField = Schema.StructWithRest(Schema.Struct({ A: Schema.Int }), [Schema.Record(Lower, Schema.Int)])
    for (const schema of [withField, Schema.Record(Shouted, Schema.Int)]) {
      const codec = new Codec<unknown>(schema, true)
      const { bytes } = codec.encode({ A: 1 }, 1, key, Context.empty())
      expect(codec.decode(new Value(bytes), key, Context.empty())).toEqual({ A: 1 })
    }
  })

  it("rejects a key that would not round-trip, because it would collide with another key", () => {
    const keys = new KeyOf(Schema.Union([Schema.Int, Schema.Date]), "users")
    expect(keys.decode(keys.encodeOwn(key, 7), key.length, Context.empty())).toBe(7)
    expect(reasonOf(() => keys.encodeOwn(key, new Date(7)))).toMatchObject({
      _tag: "InvalidInput",
      message: expect.stringContaining("read back as 7")
    })
  })

  it("encodes the key 0 in the same way after it was given -0", () => {
    const [keys, others] = [new KeyOf(Schema.FiniteFromString, "users"), new KeyOf(Schema.FiniteFromString, "users")]
    keys.encodeOwn(key, -0)
    expect(keys.encodeOwn(key, 0)).toBe(others.encodeOwn(key, 0))
  })

  it("accepts a lossy encoding that the Schema itself declares", () => {
    const schema = Schema.Struct({
      json: Schema.Unknown,
      defect: Schema.Defect(),
      lower: Schema.String.pipe(Schema.decode(SchemaTransformation.toLowerCase()))
    })
    const codec = new Codec<typeof schema.Type>(schema, true)
    const value = { json: { a: [1] }, defect: new TypeError("no"), lower: "Ada", undeclared: 1 }
    expect(codec.decode(codec.encode(value, 1, key), key)).toMatchObject({ json: { a: [1] }, lower: "ada" })
  })

  it("rejects an invalid value, with key, reason and value", () => {
    for (const [schema, value, why] of [
      [Schema.Number, "1", "Number"],
      [Schema.Int, 1.5, "integer"],
      [Schema.NonEmptyString, "", "length"],
      [Plain, { ...plain, id: "x" }, "id"],
      [Schema.String, "a\ud800", "surrogate"],
      [Schema.Struct({ name: Schema.String }), { name: "a\ud800" }, 'at ["name"]'],
      [Schema.Struct({ tags: Schema.Array(Schema.String) }), { tags: ["b", "\udc00"] }, 'at ["tags"]["1"]'],
      [Schema.Union([Schema.Struct({ a: Schema.Option(Schema.String) })]), { a: Option.some("\ud800") }, "surrogate"],
      [Schema.Record(Schema.String, Schema.Int), { "\ud800": 1 }, "surrogate"],
      [Schema.ReadonlyMap(Schema.String, Schema.String), new Map([["k", "\ud800x"]]), "surrogate"],
      [Schema.Struct({ token: Schema.Redacted(Schema.String) }), { token: Redacted.make("\ud800") }, "surrogate"],
      [Person, { name: "Ada", age: 36 }, "Expected Person, an instance made by `new`, not a plain object"]
    ] as const) {
      const reason = reasonOf(() => new Codec(schema, true).encode(value, 1, key, Context.empty()))
      expect(reason._tag).toBe("InvalidInput")
      expect(reason.message).toContain('"users" (key "ada")')
      expect(reason.message).toContain(why)
      expect(reason.message).toContain("Nothing was written")
    }
  })

  it("reports corrupted bytes as undecodable, with the key", () => {
    for (const [schema, hex] of [
      [Schema.Number, "020001000000"],
      [Schema.Number, "03000161"],
      [Schema.Boolean, "04000107"],
      [Schema.BigInt, "0500010200"],
      [Schema.String, "030001ff"],
      [Plain, "060001ffffff"],
      [Plain, "0200010000000000000000"],
      [Schema.Int, hexOf(new Codec(Schema.Number).encode(1.5, 1, key))]
    ] as const) {
      const reason = reasonOf(() => new Codec(schema).decode(new Value(Uint8Array.from(Buffer.from(hex, "hex"))), key))
      expect(reason._tag).toBe("Undecodable")
      expect(reason.message).toContain('"users" (key "ada")')
      expect(reason.message).toContain("unchanged")
    }
  })

  it("throws NeedsEffect, with the effect to run, if the Schema is asynchronous", async () => {
    const Later = Schema.String.pipe(
      Schema.decodeTo(Schema.String, {
        decode: SchemaGetter.transformEffect((s: string) => Effect.as(Effect.yieldNow, `${s}!`)),
        encode: SchemaGetter.transformEffect((s: string) => Effect.as(Effect.yieldNow, s.slice(0, -1)))
      })
    )
    const codec = new Codec<string>(Later)
    expect(codec.mayNeedEffect).toBe(true)
    expect(new Codec(Plain).mayNeedEffect).toBe(false)
    const caught = (f: () => unknown): NeedsEffect => {
      try {
        f()
      } catch (error) {
        if (error instanceof NeedsEffect) return error
        throw error
      }
      throw new Error("answered at once")
    }
    const encoded = await Effect.runPromise(
      caught(() => codec.encode("hi!", 1, key)).effect as Effect.Effect<unknown, unknown>
    )
    const value = codec.finishEncode("hi!", encoded, 1, key)
    const decoded = await Effect.runPromise(
      caught(() => codec.decode(stored(value), key)).effect as Effect.Effect<unknown, unknown>
    )
    expect(decoded).toBe("hi!")
  })
})

describe("envelope", () => {
  it("withoutMetadata does not mutate the stored bytes, even of a Buffer, whose slices share memory", () => {
    const { bytes } = Envelope.withDeliveries(stored(new Codec(Schema.String).encode("x", 1, key)), 2)
    const buffer = Buffer.from(bytes)
    expect(Envelope.withoutMetadata(buffer)).toEqual(Envelope.withoutMetadata(bytes))
    expect([...buffer]).toEqual([...bytes])
  })

  it("decodes a value with metadata once", () => {
    const codec = new Codec(Schema.Struct({ user: Schema.Int }))
    const value = Envelope.withExpiry(Envelope.withDeliveries(codec.encode({ user: 1 }, 1, key), 2, "failed"), 9)
    expect(codec.decode(value, key)).toBe(codec.decode(value, key))
    expect([Envelope.expiryOf(value), Envelope.deliveriesOf(value), Envelope.failureOf(value)]).toEqual([
      9,
      2,
      "failed"
    ])
  })

  it("adds an expiry time and deliveries to any value, and removes them", () => {
    for (const [name, [schema, value]] of Object.entries(cases)) {
      const codec = new Codec(schema)
      const bare = stored(codec.encode(value, 1, key))
      expect(Envelope.hasMetadata(bare.bytes)).toBe(false)
      const timed = Envelope.withExpiry(bare, 1234.5)
      const both = stored(Envelope.withDeliveries(timed, 3))
      expect([Envelope.expiryOf(both), Envelope.deliveriesOf(both)]).toEqual([1234.5, 3])
      expect([Envelope.expiryOf(bare), Envelope.deliveriesOf(bare)]).toEqual([undefined, 0])
      expect([Envelope.isExpired(both, 1234), Envelope.isExpired(both, 1234.5)]).toEqual([false, true])
      expect(exactText(codec.decode(both, key)), name).toBe(exactText(value))
      expect([Envelope.expiryOf(both), Envelope.deliveriesOf(both)], "after it was decoded").toEqual([1234.5, 3])
      expect(Envelope.withoutMetadata(both.bytes)).toEqual(bare.bytes)
      expect(Envelope.withDeliveries(both, 0).bytes).toEqual(timed.bytes)
      expect(Envelope.expiryOf(Envelope.withExpiry(both, 9))).toBe(9)
    }
  })
})
