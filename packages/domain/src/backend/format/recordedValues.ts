/**
 * Values with the bytes that define Weft's stored format. Together they use every layout of `SchemaBinary`.
 * `formatCheck.ts` compares the installed Effect with them. Never change recorded bytes: stores contain such bytes.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as Cause from "effect/Cause"
import * as Chunk from "effect/Chunk"
import * as DateTime from "effect/DateTime"
import * as Duration from "effect/Duration"
import * as Exit from "effect/Exit"
import * as HashMap from "effect/HashMap"
import * as HashSet from "effect/HashSet"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as SchemaBinary from "effect/encoding/SchemaBinary"

export interface RecordedValue {
  /** What the value tests, as a plural noun for the error message, such as "structs" or "tuples". */
  readonly name: string
  readonly schema: Schema.Top
  readonly value: unknown
  readonly hex: string
  /** A later version of the Schema, which must read the same value. */
  readonly later?: Schema.Top
}

type Parts = ReadonlyArray<readonly [Schema.Top, unknown]>

const tuple = (parts: Parts) => ({
  schema: Schema.Tuple(parts.map(([schema]) => schema)),
  value: parts.map(([, value]) => value)
})

const struct = (parts: Parts) => ({
  schema: Schema.Struct(Object.fromEntries(parts.map(([schema], i) => [`f${i}`, schema]))),
  value: Object.fromEntries(parts.map(([, value], i) => [`f${i}`, value]))
})

const primitives: Parts = [
  ...[-0, 300, -1.25, 2 ** 48, Math.PI].map((value) => [Schema.Number, value] as const),
  [Schema.String, "é😀"],
  [Schema.Boolean, true],
  [Schema.BigInt, -(2n ** 70n)],
  [Schema.Null, null],
  [Schema.Undefined, undefined],
  [Schema.Symbol, Symbol.for("s")],
  [Schema.Literals([1, 2]), 2],
  [SchemaBinary.int32, -2],
  [SchemaBinary.uint32, 2 ** 31],
  [SchemaBinary.int64, -3n],
  [SchemaBinary.uint64, 2n ** 63n]
]

const builtInTypes = (): Parts => [
  [Schema.Uint8Array, Uint8Array.of(0, 255)],
  [Schema.Date, new Date(1_700_000_000_123)],
  [Schema.DateTimeZoned, DateTime.makeZonedUnsafe(5, { timeZone: 3_600_000 })],
  [Schema.Duration, Duration.millis(90)],
  [Schema.BigDecimal, BigDecimal.make(-125n, 2)],
  [Schema.Option(Schema.String), Option.some("a")],
  [Schema.Result(Schema.Number, Schema.String), Result.fail("b")],
  [
    Schema.Exit(Schema.Number, Schema.String, Schema.String),
    Exit.failCause(Cause.combine(Cause.fail("c"), Cause.die("d")))
  ]
]

const arrays = (): Parts => {
  const numbers = Schema.Array(Schema.Number)
  const strings = Schema.Array(Schema.String)
  const record = Schema.Record(Schema.String, Schema.Number)
  const row = { name: "a", tags: ["b", "b"], sums: { é: 1.5, c: 2 } }
  /** An array of structs with `count` optional fields. `SchemaBinary` changes their layout from the 31st field on. */
  const wide = (count: number): Parts[number] => {
    const names = Array.from({ length: count }, (_, i) => `f${i}`)
    const optional = Schema.optionalKey(Schema.Boolean)
    return [
      Schema.Array(Schema.Struct(Object.fromEntries(names.map((name) => [name, optional])))),
      [{ f0: true }, { f0: false }]
    ]
  }
  return [
    ...[[1, -2], [1, 0.5], [Math.PI]].map((value) => [numbers, value] as const),
    [strings, ["a", "a"]],
    [Schema.Array(Schema.Boolean), [true, false]],
    [Schema.Tuple([Schema.String, Schema.optionalKey(Schema.String)]), ["a"]],
    [Schema.NonEmptyArray(Schema.Struct({ name: Schema.String, tags: strings, sums: record })), [row, row]],
    [record, row.sums],
    wide(30),
    wide(31)
  ]
}

const unions = () => {
  const members: Parts = [
    ...primitives.slice(4, 10),
    ...builtInTypes(),
    [Schema.Array(Schema.String), []],
    [Schema.Struct({ a: Schema.String }), { a: "" }],
    [Schema.TaggedStruct("A", { v: Schema.Literal(1), a: Schema.String }), { _tag: "A", v: 1, a: "b" }],
    [Schema.Tuple([Schema.Literal("t"), Schema.String]), ["t", "c"]]
  ]
  return {
    schema: Schema.Array(Schema.Union(members.map(([schema]) => schema))),
    value: members.map(([, value]) => value)
  }
}

const convertedTypes = (): Parts => [
  [Schema.Int, 2 ** 50],
  [Schema.NullOr(Schema.Unknown), { a: [1, null] }],
  [Schema.DateTimeUtc, DateTime.makeUnsafe(-1)],
  [Schema.ReadonlyMap(Schema.String, Schema.Number), new Map([["a", 1]])],
  [Schema.ReadonlySet(Schema.String), new Set(["b"])],
  [Schema.HashMap(Schema.String, Schema.Number), HashMap.make(["c", 2])],
  [Schema.HashSet(Schema.String), HashSet.make("d")],
  [Schema.Chunk(Schema.String), Chunk.of("e")]
]

const changed = () => {
  const first = Schema.TaggedStruct("A", { a: Schema.Literals(["x"]) })
  const second = Schema.TaggedStruct("A", { a: Schema.Literals(["w", "x"]), b: Schema.optionalKey(Schema.String) })
  return {
    schema: Schema.Struct({ u: Schema.NullOr(first), v: Schema.String.pipe(SchemaBinary.fieldId(7)) }),
    later: Schema.Struct({
      u: Schema.Union([Schema.TaggedStruct("B", {}), second, Schema.Null]),
      v: Schema.optionalKey(Schema.String).pipe(SchemaBinary.fieldId(7))
    }),
    value: { u: { _tag: "A", a: "x" }, v: "y" }
  }
}

/** Makes the recorded values. */
export const recordedValues = (): ReadonlyArray<RecordedValue> => [
  {
    name: "structs",
    ...struct(primitives),
    hex:
      "990120808ecc88060098a7ccc80600c1d7cd880ad804d9f0cdc80a01f289ce880b000000000000f0428da3cec80bfb0102a0bcce880c" +
      "06c3a9f09f9880bad5cec80c182d4454fb210940d0eece880d0bffffffffffffffffffff01ec87cfc80dc085c18c7d0173d99ec1cc7d" +
      "04f6b7c18c7efeffffff8ed1c1cc7e00000080a0eac18c7f08fdffffffffffffffb883c2cc7f080000000000000080"
  },
  {
    name: "tuples",
    ...tuple(primitives),
    hex:
      "4c20010102d80403fb010208000000000000f04208182d4454fb21094006c3a9f09f9880010bffffffffffffffffffff0101730104fe" +
      "ffffff00000080fdffffffffffffff0000000000000080"
  },
  {
    name: "arrays and records",
    ...tuple(arrays()),
    hex:
      "870120040201020505020220a1010a0100182d4454fb210940050201610161030201000301016133022200c1cd9ae903140008126304" +
      "2ac3a91e01e6fbe6e9080261a0d7dba00f08020262010e010e000503041b1e0101060201010a000809630415c3a91e010e0208008bde" +
      "89a901020103010200130208008bde89a901020108008bde89a9010200"
  },
  {
    name: "unions, or types such as Date and Option",
    ...unions(),
    hex:
      "850120120904182d4454fb2109400705c3a9f09f98800201010c07ffffffffffffffffffff0101020103030600ff09087b68e5cf8b01" +
      "00000e1005000000000000000080ee3600060e0080aaea55040ff90104030c0161030d016209120102020063020164020b000709e092" +
      "858372000c0a28296b07e0928583720162090a6c36393501740163"
  },
  {
    name: "integers, JSON, times, maps and sets",
    ...tuple(convertedTypes()),
    hex:
      "3b2080808080808080040f117b2261223a5b312c6e756c6c5d7dffffffffffffffff0601040161010203010162060104016301040301" +
      "016403010165"
  },
  { name: "values of an earlier Schema", ...changed(), hex: "162038017980c18783780c0a22c69a14e0928583720178" }
]
