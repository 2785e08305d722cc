/** The Schemas for which the fast codec needs Effect, or a format beyond the basic ones. `drawnSchemas.ts` nests them. */
import * as BigDecimal from "effect/BigDecimal"
import * as DateTime from "effect/DateTime"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import * as HashMap from "effect/HashMap"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"

/** A mutable class of the application's own. */
export class Box {
  content: any
  constructor(content: unknown) {
    this.content = content
  }
}

const boxing = {
  decode: SchemaGetter.transform((content: unknown) => new Box(content)),
  encode: SchemaGetter.transform((box: Box) => box.content)
}

export const transformedBox = (content: Schema.Top) => content.pipe(Schema.decodeTo(Schema.instanceOf(Box), boxing))

export const declaredBox = (content: Schema.Top) =>
  Schema.instanceOf(Box, { toCodec: () => Schema.link<Box>()(content, boxing) })

const decimals = [0n, -1200n, 1999n, 10n ** 30n].flatMap((n) => [-2, 0, 3].map((scale) => BigDecimal.make(n, scale)))
const byteArrays = [0, 3, 200].map((length) => Uint8Array.from({ length }, (_, i) => i))
const rounding = { decode: SchemaGetter.passthrough<number>(), encode: SchemaGetter.transform(Math.round) }
const symbol = Symbol.for("unusual")

/** Schemas, each with some values. Most of these are valid. */
export const unusualLeaves: ReadonlyArray<readonly [Schema.Top, ReadonlyArray<unknown>]> = [
  [Schema.BigDecimal, decimals],
  [Schema.BigDecimal.check(Schema.makeFilter(({ scale }) => scale <= 2)), decimals],
  [Schema.BigDecimalFromString, decimals],
  [Schema.Uint8Array, byteArrays],
  [Schema.Uint8ArrayFromBase64, byteArrays],
  [Schema.Union([Schema.BigDecimal, Schema.Uint8Array, Schema.String]), [...decimals, ...byteArrays, "a"]],
  [Schema.FiniteFromString, [0, 1.5, -7]],
  [Schema.Trim, ["", "a", "a b"]],
  [Schema.BooleanFromBit, [true, false]],
  [Schema.Int.pipe(Schema.decodeTo(Schema.Finite, rounding)), [1.4, 7, -2.6]],
  [Schema.Literal("stored").transform("shown"), ["shown"]],
  [Schema.DurationFromMillis, [Duration.millis(3)]],
  [Schema.Duration, [Duration.millis(3), Duration.nanos(7n)]],
  [Schema.DateTimeZoned, [DateTime.makeZonedUnsafe(5, { timeZone: 3_600_000 })]],
  [Schema.URL, [new URL("https://example.org/a")]],
  [Schema.TemplateLiteral(["id-", Schema.Int]), ["id-1", "id-22"]],
  [Schema.UniqueSymbol(symbol), [symbol]],
  [SchemaBinary.int32, [0, -1, 2 ** 31 - 1]],
  [Schema.Json, [null, "a", { b: [1], a: {} }]],
  [declaredBox(Schema.Number), [1, 0.5, Math.PI].map((n) => new Box(n))],
  [declaredBox(Schema.Boolean), [new Box(true), new Box(false)]],
  [declaredBox(Schema.Literal("only")), [new Box("only")]]
]

/** Makes a Schema around another one, and a value from values of the inner Schema. */
export type Wrapper = readonly [(inner: Schema.Top) => Schema.Top, (inner: () => unknown) => unknown]

export const unusualWrappers: ReadonlyArray<Wrapper> = [
  [transformedBox, (inner) => new Box(inner())],
  [declaredBox, (inner) => new Box(inner())],
  [(inner) => Schema.RedactedFromValue(inner), (inner) => Redacted.make(inner())],
  [(inner) => Schema.Record(Schema.String, inner), (inner) => ({ z: inner(), a: inner() })],
  [(inner) => Schema.HashMap(Schema.String, inner), (inner) => HashMap.make(["a", inner()])],
  [(inner) => Schema.Result(inner, Schema.String), (inner) => Result.succeed(inner())],
  [(inner) => Schema.Tuple([inner, Schema.optionalKey(Schema.Int)]), (inner) => [inner()]],
  [(inner) => Schema.Struct({ a: inner }).pipe(Schema.encodeKeys({ a: "b" })), (inner) => ({ a: inner() })]
]

/** Stands for a field that a drawn value lacks. */
export const absent = Symbol("absent")

const emptyIsAbsent = Schema.String.pipe(
  Schema.decodeTo(Schema.optionalKey(Schema.String), {
    decode: SchemaGetter.transformOptional(Option.filter((text: string) => text !== "")),
    encode: SchemaGetter.transformOptional(Option.orElseSome(() => ""))
  })
)

const free = Effect.succeed("free")

/** Fields that may be present on only one side of their Schema, each with some values. */
export const presenceFields: ReadonlyArray<readonly [Schema.Top, ReadonlyArray<unknown>]> = [
  [Schema.String.pipe(Schema.withDecodingDefaultKey(free)), ["paid", "free", absent]],
  [Schema.String.pipe(Schema.withDecodingDefault(free)), ["paid", absent]],
  [Schema.String.pipe(Schema.withDecodingDefaultKey(free, { encodingStrategy: "omit" })), ["paid"]],
  [Schema.optionalKey(Schema.String).pipe(Schema.withDecodingDefaultKey(free)), ["paid", absent]],
  [Schema.optionalKey(Schema.String).pipe(Schema.middlewareDecoding(() => Effect.succeedSome("x"))), ["a", absent]],
  [Schema.FiniteFromString.pipe(Schema.withDecodingDefaultKey(Effect.succeed("7"))), [1, absent]],
  [Schema.FiniteFromString.pipe(Schema.withDecodingDefaultTypeKey(Effect.succeed(7))), [1, absent]],
  [Schema.DateFromMillis.pipe(Schema.withDecodingDefaultKey(Effect.succeed(7))), [new Date(1), absent]],
  [Schema.Array(Schema.String).pipe(Schema.withDecodingDefaultKey(Effect.succeed(["d"]))), [["a", "a"], absent]],
  [
    Schema.Record(Schema.String, Schema.Int).pipe(Schema.withDecodingDefaultKey(Effect.succeed({}))),
    [{ a: 1 }, absent]
  ],
  [Schema.OptionFromOptionalKey(Schema.FiniteFromString), [Option.some(1), Option.none()]],
  [Schema.OptionFromOptionalNullOr(Schema.Boolean), [Option.some(true), Option.none()]],
  [emptyIsAbsent, ["a", "", absent]]
]
