/**
 * The Schemas without parts that the generator uses, each with values that are hard to store. The strings look like
 * other types on purpose: `"007"`, a date, base64.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as DateTime from "effect/DateTime"
import * as Duration from "effect/Duration"
import * as Schema from "effect/Schema"
import * as SchemaBinary from "effect/encoding/SchemaBinary"

export interface Leaf {
  readonly schema: Schema.Top
  readonly values: ReadonlyArray<unknown>
}

const leaf = <S extends Schema.Top>(schema: S, values: ReadonlyArray<S["Type"]>): Leaf => ({ schema, values })

const words = ["a", "007", "Room 12", "NaN", "null", "2026-01-02T03:04:05.000Z", "abcd", "é😀", "x".repeat(70)]
const integers = [0, 1, -3, 300, 2 ** 31, 2 ** 48, -(2 ** 50), Number.MAX_SAFE_INTEGER]
const fractions = [1.5, -0.001, Math.PI, 1e300]
const bigints = [0n, 7n, -1n, 2n ** 62n]
const millis = [0, -1, 1_700_000_000_123]
const dates = millis.map((each) => new Date(each))
const times = millis.map((each) => DateTime.makeUnsafe(each))
const zoned = ["Europe/Oslo", 3_600_000].map((timeZone) => DateTime.makeZonedUnsafe(1_700_000_000_123, { timeZone }))
const bytes = [[], [0, 1, 255], [105, 183, 29]].map((each) => Uint8Array.from(each))
const json = [null, "007", 1.5, true, [1, "a"], { a: { b: [] }, c: null }]

export const leaves = {
  string: leaf(Schema.String, ["", ...words]),
  nonEmptyString: leaf(Schema.NonEmptyString, words),
  shortString: leaf(Schema.String.check(Schema.isMaxLength(4)), ["", "a", "007", "abcd"]),
  longString: leaf(Schema.String.check(Schema.isMaxLength(99)), ["", ...words]),
  template: leaf(Schema.TemplateLiteral(["id-", Schema.String]), ["id-", "id-7"]),
  number: leaf(Schema.Number, [...integers, ...fractions, -0, NaN, Infinity, -Infinity]),
  finite: leaf(Schema.Finite, [...integers, ...fractions]),
  int: leaf(Schema.Int, integers),
  natural: leaf(Schema.Int.check(Schema.isGreaterThanOrEqualTo(0)), integers.map(Math.abs)),
  int32: leaf(SchemaBinary.int32, [0, -1, 2 ** 31 - 1]),
  uint32: leaf(SchemaBinary.uint32, [0, 1, 2 ** 32 - 1]),
  boolean: leaf(Schema.Boolean, [true, false]),
  bigint: leaf(Schema.BigInt, [...bigints, -(10n ** 30n)]),
  int64: leaf(SchemaBinary.int64, bigints),
  null: leaf(Schema.Null, [null]),
  undefined: leaf(Schema.Undefined, [undefined]),
  symbol: leaf(Schema.Symbol, [Symbol.for("a"), Symbol.for("007")]),
  enum: leaf(Schema.Enum({ Low: 1, High: 2 }), [1, 2]),
  bytes: leaf(Schema.Uint8Array, bytes),
  date: leaf(Schema.Date, dates),
  utc: leaf(Schema.DateTimeUtc, times),
  zoned: leaf(Schema.DateTimeZoned, zoned),
  duration: leaf(Schema.Duration, [Duration.zero, Duration.seconds(90), Duration.nanos(7n), Duration.infinity]),
  bigDecimal: leaf(Schema.BigDecimal, [BigDecimal.make(0n, 0), BigDecimal.make(-12_345n, 2)]),
  url: leaf(Schema.URL, [new URL("https://example.com/a?b=c")]),
  json: leaf(Schema.Json, json),
  unknown: leaf(Schema.Unknown, json),
  numberFromString: leaf(Schema.FiniteFromString, [...integers, ...fractions]),
  bigintFromString: leaf(Schema.BigIntFromString, bigints),
  dateFromString: leaf(Schema.DateFromString, dates),
  utcFromMillis: leaf(Schema.DateTimeUtcFromMillis, times),
  bytesFromBase64: leaf(Schema.Uint8ArrayFromBase64, bytes),
  bytesFromHex: leaf(Schema.Uint8ArrayFromHex, bytes),
  stringFromBase64: leaf(Schema.StringFromBase64, words),
  stringFromHex: leaf(Schema.StringFromHex, words)
} as const

export type LeafName = keyof typeof leaves

export const leafNames = Object.keys(leaves) as ReadonlyArray<LeafName>
