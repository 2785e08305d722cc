import { describe, expect, it } from "@effect/vitest"
import {
  Arbitrary,
  BigDecimal,
  DateTime,
  Duration,
  Effect,
  Option,
  Redacted,
  Result,
  Schema,
  SchemaGetter
} from "effect"
import { JsonCodec } from "@weft/domain/internal"
import { argument, Cell, Notation, parseJson, reader } from "../../src/text/TypedText.ts"

const S = Schema
type Any = Schema.Codec<any, any>
type Options = ConstructorParameters<typeof Notation>[0]

/** The value, or the message of the refusal with the option that it names. */
const outcome = (result: ReturnType<ReturnType<typeof reader>["read"]>) =>
  Result.isSuccess(result) ? result.success : `refused: ${result.failure.message} [${result.failure.option ?? ""}]`
const refused = (part: string) => expect.stringMatching(new RegExp(`^refused: .*${RegExp.escape(part)}`))

const column = (schema: Any, texts: Array<string>, options?: Options) => {
  const [cells, notation] = [reader(schema), new Notation(options)]
  for (const text of texts) cells.observe(new Cell(text, notation))
  return texts.map((text) => outcome(cells.read(new Cell(text, notation))))
}
const cell = (schema: Any, text: string, options?: Options) => column(schema, [text], options)[0]
const json = (schema: Any, text: string) => outcome(reader(schema).read(parseJson(text)))
const row = (schema: Any, cells: Record<string, string>) =>
  outcome(reader(schema).read(Object.fromEntries(Object.entries(cells).map(([name, text]) => [name, new Cell(text)]))))

const at = (iso: string) => new Date(iso)
const berlin = { timeZone: "Europe/Berlin" }

describe("a number", () => {
  it.each<[string, unknown]>([
    [" 12 ", 12],
    ["+12", 12],
    ["007", 7],
    ["−0,75", -0.75],
    ["0.125", 0.125],
    [".5", 0.5],
    ["1234.567", 1234.567],
    ["1,234.5", 1234.5],
    ["1.234,5", 1234.5],
    ["1.234.567", 1_234_567],
    ["1 234,5", 1234.5],
    ["1\u202f234", 1234],
    ["1'234.5", 1234.5],
    ["12,34,567", 1_234_567],
    ["1.234E+03", 1234],
    ["1,5e-3", 0.0015],
    ["12,345e3", 12_345],
    ["4.00638E+12", 4_006_380_000_000],
    ["-0.00", 0],
    ["3.14159265358979323846", Math.PI],
    ["9007199254740992", 2 ** 53],
    ["1152921504606846976", 2 ** 60],
    ["1152921504606847000", 2 ** 60],
    ["6.0221407599999999e23", 6.02214076e23],
    ["1.234", refused("ambiguous: its separator may mark thousands or a fraction")],
    ["1,234", refused("[decimal]")],
    ["9007199254740993", refused("would be rounded")],
    ["9007199254740993.0", refused("would be rounded")],
    ["9.007199254740993e15", refused("would be rounded")],
    ["1e999", refused("would be rounded")],
    ["1e-999", refused("would be rounded")],
    ["", refused("empty")],
    ["NaN", refused("finite")],
    ...["0x10", "1,2,3", "1 2", "12,34,567,5", "1.234 567", ".", "-", "5%", "n/a", "1_000"].map(
      (text): [string, unknown] => [text, refused("is not a number")]
    )
  ])("%j", (text, expected) => expect(cell(S.Finite, text)).toEqual(expected))

  it("is settled by its column, wherever the telling cell is", () => {
    expect(column(S.Finite, ["1.234", "1,234", "1234,5"])).toEqual([1234, 1.234, 1234.5])
    expect(column(S.Finite, ["1.234", "1,234", "0.125"])).toEqual([1.234, 1234, 0.125])
    expect(column(S.Finite, ["1.234", "2,5"], { prefersPoint: true })).toEqual([1234, 2.5])
    expect(column(S.Finite, ["1.234", "2,5", "2.5", "1,234.5"], { prefersPoint: true })).toEqual([
      refused("[decimal]"),
      2.5,
      refused("other separators"),
      refused("other separators")
    ])
  })

  it("has a decimal point where that is preferred, which does not settle a comma", () =>
    expect(column(S.Finite, ["1.234", "1,234"], { prefersPoint: true })).toEqual([1.234, refused("[decimal]")]))

  it("has no preferred point if it ends with a zero", () => {
    expect(cell(S.Finite, "2.500", { prefersPoint: true })).toEqual(refused("[decimal]"))
    expect(column(S.Finite, ["2.500", "0.125"], { prefersPoint: true })).toEqual([2.5, 0.125])
  })

  it("may have the currency of its column", () => {
    expect(column(S.Finite, ["$1,234.50", "-$5", "$ -6", "($7.25)", "8"])).toEqual([1234.5, -5, -6, -7.25, 8])
    expect(column(S.Finite, ["1.234\u00a0€", "-0,50 €"])).toEqual([1234, -0.5])
    expect(cell(S.Finite, "1.299 €", { prefersPoint: true })).toEqual(refused("[decimal]"))
    for (const text of ["CHF 5", "5CHF", "CHF5", "R$ 5", "5 zł"]) expect(cell(S.Int, text)).toBe(5)
    for (const text of ["5 ABC", "5€50", "$"]) expect(cell(S.Int, text)).toEqual(refused("is not a number"))
    expect(column(S.Finite, ["$5", "€5"])).toEqual([refused("another currency"), refused("another currency")])
  })

  it("follows the option, and is refused if it contradicts it", () =>
    expect(column(S.Finite, ["1.234", "2.5"], { decimal: "comma" })).toEqual([1234, refused("decimal comma")]))

  it("that must be whole has thousands, unless it is whole either way", () => {
    expect(column(S.Int, ["1,000", "1,234"])).toEqual([1000, 1234])
    expect(column(S.BigInt, ["1.234"])).toEqual([1234n])
    expect(cell(S.Int, "1,000")).toEqual(refused("[decimal]"))
    expect(column(S.Int, ["1.000", "1.234"], { prefersPoint: true })).toEqual([1000, 1234])
    expect(cell(S.Int, "1.000", { prefersPoint: true })).toEqual(refused("[decimal]"))
    expect(cell(S.Int, "1.00000000000000000001")).toEqual(refused("would be rounded"))
  })
})

describe("a date", () => {
  it.each<[string, unknown]>([
    ["2025-01-31", at("2025-01-31")],
    ["2025/1/31", at("2025-01-31")],
    ["31.01.2025", at("2025-01-31")],
    ["1/31/2025", at("2025-01-31")],
    ["04/04/2025", at("2025-04-04")],
    ["31-Jan-2025", at("2025-01-31")],
    ["March 4th, 2025", at("2025-03-04")],
    ["2019. 04. 19.", at("2019-04-19")],
    ["19.4.2019. 10:00Z", at("2019-04-19T10:00Z")],
    ["25 Sep  2014", at("2014-09-25")],
    ["31.01.25", refused("[firstYear]")],
    ["25-Sep-14", refused("[firstYear]")],
    ["2024-02-29", at("2024-02-29")],
    ["0033-01-01", at("0033-01-01")],
    ["-000001-01-01T00:00:00.000Z", at("-000001-01-01T00:00:00.000Z")],
    ["Fri Jan  3 14:30:00 UTC 2025", at("2025-01-03T14:30Z")],
    ["Fri, 31 Jan 2025 14:30:00 GMT", at("2025-01-31T14:30Z")],
    ["Fri Jan 31 2025 14:30:00 GMT+0100 (Central European Standard Time)", at("2025-01-31T13:30Z")],
    ["2025-01-31 14:30:00.123456+01", at("2025-01-31T13:30:00.123Z")],
    ["2025-01-31T14:30:00.5-0530", at("2025-01-31T20:00:00.500Z")],
    ["1/31/2025 12:05 AM UTC", at("2025-01-31T00:05Z")],
    ["1/31/2025, 2:05 pm Z", at("2025-01-31T14:05Z")],
    ["2025-07-01T12:00[Europe/Berlin]", at("2025-07-01T10:00Z")],
    ["03.04.2025", refused("[dateOrder]")],
    ["2025-01-31 14:30", refused("[timeZone]")],
    ["2025-01-31T14:30[Mars/Base]", refused("unknown time zone")],
    ["2025-01-31T14:30+05:00[Europe/Berlin]", refused("has an offset")],
    ["2025-03-30T02:30+01:00[Europe/Berlin]", refused("has an offset")],
    ["2025-03-30T02:30+02:00[Europe/Berlin]", refused("has an offset")],
    ["2025-10-26T02:30+02:00[Europe/Berlin]", at("2025-10-26T00:30Z")],
    ["2025-10-26T02:30+01:00[Europe/Berlin]", at("2025-10-26T01:30Z")],
    ["2025-07-01T12:00Z[Europe/Berlin]", at("2025-07-01T12:00Z")],
    ["1890-01-01T12:00+00:53[Europe/Berlin]", at("1890-01-01T11:06:32Z")],
    // Midnight is skipped on the first of these days, and repeated on the second.
    ["2025-03-09[America/Havana]", at("2025-03-09T05:00Z")],
    ["2025-11-02[America/Havana]", at("2025-11-02T04:00Z")],
    ["2025-07-01T12:00[BST]", refused("unknown time zone")],
    ["2025-07-01T12:00[cet]", at("2025-07-01T10:00Z")],
    ["+275760-09-13[Asia/Tokyo]", at("+275760-09-12T15:00Z")],
    ["+275760-09-13[America/Lima]", refused("is not a date")],
    ["", refused("empty")],
    ...["2025-02-30", "2025-02-29", "2025-13-01", "13/13/2025", "0.14.2025"].map((text): [string, unknown] => [
      text,
      refused("not a day of the calendar")
    ]),
    ...["24:00Z", "10:60Z", "10:00:60Z", "13:00 pm Z", "10:00+25:00"].map((time): [string, unknown] => [
      `2025-01-31 ${time}`,
      refused("not a time of day")
    ]),
    ...["3", "2025", "45688", "1 Foo 2025", "2025-01-31 x", "+275760-09-13T01:00Z"].map((text): [string, unknown] => [
      text,
      refused("is not a date")
    ])
  ])("%j", (text, expected) => expect(cell(S.Date, text)).toEqual(expected))

  it("is settled by its column or by the option", () => {
    expect(column(S.Date, ["03.04.2025", "31.01.2025"])[0]).toEqual(at("2025-04-03"))
    expect(column(S.Date, ["03/04/2025", "31.01.2025"])[0]).toEqual(refused("[dateOrder]"))
    expect(column(S.Date, ["03/04/2025", "1/31/2025"])[0]).toEqual(at("2025-03-04"))
    expect(column(S.Date, ["03/04/2025", "1/31/2025", "31/1/2025"])[0]).toEqual(refused("[dateOrder]"))
    expect(column(S.Date, ["13/01/2025", "01/14/2025"])).toEqual([at("2025-01-13"), refused("another order")])
    expect(column(S.Date, ["03/04/2025", "1/31/2025"], { dateOrder: "dmy" })).toEqual([
      at("2025-04-03"),
      refused("not a day")
    ])
  })

  it("with a short year needs its century and its order", () => {
    const firstYear = 1950
    expect(column(S.Date, ["25-SEP-49", "Sep 25, 50", "22.02.18"], { firstYear })).toEqual([
      at("2049-09-25"),
      at("1950-09-25"),
      refused("[dateOrder]")
    ])
    for (const text of ["25-Jan-31", "31-Jan-2025", "Jan 31, 25"])
      expect(cell(S.Date, text, { firstYear, dateOrder: "ymd" })).toEqual(at("2025-01-31"))
    expect(cell(S.Date, "2/22/18", { firstYear, dateOrder: "mdy" })).toEqual(at("2018-02-22"))
    expect(column(S.Date, ["18-02-22", "31.01.2025"], { firstYear, dateOrder: "ymd" })).toEqual([
      at("2018-02-22"),
      at("2025-01-31")
    ])
  })

  it("as a number has the unit of the option, or is plainly in milliseconds", () => {
    const time = at("2025-01-31T14:30:00.250Z")
    const units = { s: "1738333800.25", ms: "1738333800250", us: "1738333800250999", ns: "1738333800250999999" }
    for (const [timeUnit, text] of Object.entries(units))
      for (const schema of [S.NullOr(S.Date), S.DateFromMillis])
        expect(cell(schema, text, { timeUnit: timeUnit as "s" })).toEqual(time)
    expect(cell(S.Date, units.ns, { timeUnit: "s" })).toEqual(refused("not a date in this unit"))
    expect(cell(S.NullOr(S.Date), units.ms)).toEqual(refused("[timeUnit]"))
    for (const text of ["2026", "86400000", "1738333800", units.us]) {
      expect(cell(S.DateFromMillis, text)).toEqual(refused("[timeUnit]"))
      expect(json(S.DateFromMillis, text)).toEqual(refused("[timeUnit]"))
    }
    expect(column(S.DateFromMillis, ["86400000", "0", "1738333800", units.ms])).toEqual([
      at("1970-01-02"),
      at("1970-01-01"),
      refused("[timeUnit]"),
      time
    ])
    for (const schema of [S.Date, S.DateFromMillis]) {
      expect(cell(schema, units.ms, { timeUnit: "s" })).toEqual(refused("not a date in this unit"))
      for (const text of ["20250131", "20250131143000"])
        for (const options of [{}, { timeUnit: "ms" } as const])
          expect(cell(schema, text, options)).toMatch(/^refused: .* \[\]$/)
    }
    expect(cell(S.Date, units.us, { timeUnit: "ms" })).toEqual(refused("not a date in this unit"))
    expect(column(S.Date, ["20250131", "1738333800"], { timeUnit: "s" })[0]).toEqual(new Date(20_250_131_000))
    for (const schema of [S.Duration, S.DurationFromMillis])
      expect(cell(schema, "90", { timeUnit: "s" })).toEqual(Duration.seconds(90))
    expect(cell(S.DurationFromMillis, "90")).toEqual(Duration.millis(90))
  })

  it("takes the given zone only for a time without one", () =>
    expect(
      column(
        S.Date,
        ["2025-07-01 12:00", "2025-07-01 12:00Z", "2025-07-01", "2025-03-30 02:30", "2025-10-26 02:30"],
        berlin
      )
    ).toEqual([
      at("2025-07-01T10:00Z"),
      at("2025-07-01T12:00Z"),
      at("2025-07-01"),
      refused("clocks change"),
      refused("clocks change")
    ]))

  it.each<[string, Any]>(
    Object.entries({
      annotated: S.Date.annotate({ title: "day" }).check(S.isGreaterThanDate(new Date(0))),
      DateFromString: S.DateFromString,
      DateFromMillis: S.DateFromMillis,
      DateTimeUtc: S.DateTimeUtc,
      DateTimeUtcFromString: S.DateTimeUtcFromString,
      DateTimeUtcFromMillis: S.DateTimeUtcFromMillis,
      DateTimeZoned: S.DateTimeZoned,
      DateTimeZonedFromString: S.DateTimeZonedFromString
    })
  )("has the same rule as %s", (_, schema) => {
    const [good, bad] = column(schema, ["31.01.2025 10:00", "2025-02-30"], berlin)
    expect(DateTime.formatIso(DateTime.makeUnsafe(good as Date))).toBe("2025-01-31T09:00:00.000Z")
    expect(bad).toEqual(refused("not a day"))
  })

  it("keeps its zone", () => {
    const zoned = (text: string) => DateTime.formatIsoZoned(cell(S.DateTimeZoned, text) as DateTime.Zoned)
    expect(zoned("2025-01-31[Asia/Tokyo]")).toBe("2025-01-31T00:00:00.000+09:00[Asia/Tokyo]")
    expect(zoned("2025-01-31T10:00-03:00")).toBe("2025-01-31T10:00:00.000-03:00")
    expect(cell(S.DateTimeZoned, "2025-01-31")).toEqual(refused("[timeZone]"))
  })

  it("is left to a Schema that has its own spelling", () => {
    const Compact = S.String.pipe(
      S.decodeTo(S.Date, {
        decode: SchemaGetter.transform((text) => at(text.replace(/(....)(..)/, "$1-$2-"))),
        encode: SchemaGetter.transform((date) => date.toISOString())
      })
    )
    expect(cell(Compact, "20250131")).toEqual(at("2025-01-31"))
  })
})

const Status = S.Literals(["open", "paid"])
const decimal = BigDecimal.fromStringUnsafe

it.each<[string, Any, string, unknown]>([
  ["string", S.String, " 007 ", " 007 "],
  ["string", S.String, "", ""],
  ["blob", S.NullOr(S.Uint8Array), "0xDEADBEEF00", refused("hexadecimal")],
  ["string", S.String, "0xDEADBEEF00", "0xDEADBEEF00"],
  ["boolean", S.Boolean, " TRUE", true],
  ["boolean", S.Boolean, "No", false],
  ["boolean", S.Boolean, "maybe", refused("neither true nor false")],
  ["literal", Status, " Paid ", "paid"],
  ["literal", Status, "lost", refused('"open" or "paid"')],
  ["literal", S.Literals(["a", "A", "ab", "AB"]), "Ab", refused("Expected")],
  ["literal", S.Literals([1, 2.5]), "2,5", 2.5],
  ["literal", S.Literal(true), "yes", true],
  ["literal", S.Literal(true), "WAHR", true],
  ["literal", S.Literal(false), "FALSCH", false],
  ["literal", S.Literal(5n), "5", 5n],
  ["enum", S.Enum({ Low: 0, High: 1 }), "0", 0],
  ["number", S.Number, "-Infinity", -Infinity],
  ["number as text", S.FiniteFromString, "1,5", 1.5],
  ["number as text", S.FiniteFromString, "", refused("empty")],
  ["bigint", S.BigInt, "9,007,199,254,740,993", 9_007_199_254_740_993n],
  ["bigint", S.BigIntFromString, "-1.2e3", -1200n],
  ["bigint", S.BigInt, "1.5", refused("not a whole number")],
  ["bigint", S.BigInt, "1.23457E+18", refused("may have lost digits")],
  ["bigint", S.BigInt, "1.2345678e18", refused("may have lost digits")],
  ["integer", S.Int, "4,00638E+12", refused("may have lost digits")],
  ["integer", S.Int, "4.006381333931E+12", 4_006_381_333_931],
  ["nullable", S.NullOr(S.String), " ", " "],
  ["option", S.Option(S.String), " ", Option.some(" ")],
  ["option", S.Option(S.Int), " ", Option.none()],
  ["decimal", S.BigDecimal, "1.234,10", decimal("1234.10")],
  ["decimal", S.BigDecimalFromString, " ", refused("empty")],
  ["decimal", S.BigDecimal, "1e999999999", refused("exponent")],
  ["duration", S.Duration, "1h 30m", Duration.minutes(90)],
  ["duration", S.Duration, "-1,5 days", Duration.hours(-36)],
  ["duration", S.Duration, "1:30:00.250", Duration.millis(5_400_250)],
  ["duration", S.Duration, "P1DT1M", Duration.minutes(1441)],
  ["duration", S.Duration, "Infinity", Duration.infinity],
  ["duration", S.Duration, '{"_tag":"Millis","value":5}', Duration.millis(5)],
  ["duration", S.DurationFromString, "1500 ns", Duration.nanos(1500n)],
  ["duration", S.Duration, "0.5 ns", refused("fraction of a nanosecond")],
  ...["90", "1:30", "P1M", "3 months", "5 s later"].map((text): [string, Any, string, unknown] => [
    "duration",
    S.Duration,
    text,
    refused("not a duration")
  ]),
  ["nullable", S.NullOr(S.Finite), "", null],
  ["nullable", S.NullOr(S.Date), "NULL", null],
  ["nullable", S.NullOr(S.Date), "2025-02-30", refused("not a day")],
  ["nullable", S.NullOr(S.Int), "1,5", refused("integer")],
  ["nullable", S.NullOr(S.String), "", null],
  ["nullable", S.NullOr(S.String), "null", null],
  ["nullable", S.NullOr(S.String), "Null", "Null"],
  ["nullable", S.NullOr(S.String), "[draft]", "[draft]"],
  ["optional", S.UndefinedOr(S.String), "null", "null"],
  ["option", S.Option(S.Date), "", Option.none()],
  ["option", S.Option(S.Date), "31.1.2025", Option.some(at("2025-01-31"))],
  ["option", S.Option(S.Int), '{"_tag":"Some","value":1}', Option.some(1)],
  ["option", S.OptionFromNullOr(S.Finite), "1,5", Option.some(1.5)],
  ["union", S.Union([S.Finite, S.String]), "7", 7],
  ["union", S.Union([S.Finite, S.String]), "007", "007"],
  ["union", S.Union([S.Finite, S.String]), "1.50", "1.50"],
  ["union", S.Union([S.Finite, S.String]), "9007199254740993", "9007199254740993"],
  ["union", S.Union([S.Int, S.String]), "1.5", "1.5"],
  ["union", S.Union([S.BigInt, S.String]), "007", "007"],
  ["union", S.Union([S.Date, S.String]), "3", "3"],
  ["union", S.Union([S.Boolean, S.Int]), "1", 1],
  ["union", S.Union([S.Finite, S.BigInt]), "9007199254740993", 9_007_199_254_740_993n],
  ["union", S.Union([S.Date, S.Literal("never")]), "31.1.2025", at("2025-01-31")],
  ["union", S.Union([S.Date, S.Literal("never")]), "never", "never"],
  ["any JSON", S.Json, "01067", "01067"],
  ["any JSON", S.Json, "5", 5],
  ["any JSON", S.Json, '{"a":[true]}', { a: [true] }],
  ["array", S.Array(S.Date), '["2025-01-31"]', [at("2025-01-31")]],
  ["array", S.Array(S.Int), "1, 2", refused("an array")]
])("a cell for a %s: %#", (_, schema, text, expected) => expect(cell(schema, text)).toEqual(expected))

it("reads a secret, and never quotes one", () => {
  const secret = S.Struct({ born: S.Redacted(S.Date) })
  expect(Redacted.value((row(secret, { born: "31.1.2025" }) as typeof secret.Type).born)).toEqual(at("2025-01-31"))
  expect(row(secret, { born: "1985-02-30" })).toBe("refused: born: The secret is not a day of the calendar []")
  expect(json(secret, '{"born": hunter2}')).not.toContain("hunter")
})

describe("a row", () => {
  class Person extends S.Class<Person>("Person")({
    name: S.NonEmptyString,
    note: S.optional(S.String),
    age: S.optionalKey(S.Int),
    visits: S.Int.pipe(S.withDecodingDefaultKey(Effect.succeed(1)))
  }) {}
  const Event = S.Union([S.TaggedStruct("Paid", { sum: S.Finite }), S.TaggedStruct("Sent", { on: S.Date })])

  it("lacks the optional fields whose cells are empty", () =>
    expect(row(Person, { name: "Ada", note: "", age: " ", visits: "" })).toStrictEqual(
      new Person({ name: "Ada", visits: 1 })
    ))

  it("keeps a string of spaces", () => expect(row(Person, { name: "Ada", note: " " })).toMatchObject({ note: " " }))

  it("lacks the entries of a record whose cells are empty", () =>
    expect(row(S.Record(S.String, S.Int), { a: "1", b: "" })).toStrictEqual({ a: 1 }))

  it("is refused at its field", () => {
    expect(row(Person, { name: "" })).toEqual(refused("name: "))
    expect(row(Person, { name: "Ada", nmae: "x" })).toEqual(refused("nmae: The Schema has no such field"))
  })

  it("is of the member of a union that it names", () => {
    expect(row(Event, { _tag: "sent", sum: "", on: "31.1.2025" })).toEqual({ _tag: "Sent", on: at("2025-01-31") })
    expect(row(Event, { _tag: "Sent", sum: "", on: "3" })).toEqual(refused('on: "3" is not a date'))
  })

  it("has known fields", () => {
    const required = (schema: Any) => Object.fromEntries(reader(schema).fields.map((f) => [f.name, f.isRequired]))
    expect(required(Person)).toEqual({ name: true, note: false, age: false, visits: false })
    expect(required(Event)).toEqual({ _tag: true, sum: false, on: false })
    expect(required(S.String)).toEqual({})
  })
})

describe("JSON", () => {
  const treeOf = (leaf: Any) => {
    const Tree: Any = S.Struct({ leaf: S.optionalKey(leaf), children: S.Array(S.suspend(() => Tree)) })
    return Tree
  }

  const places: Record<string, [(schema: Any) => Any, (json: string) => string]> = {
    alone: [(s) => s, (j) => j],
    struct: [(s) => S.Struct({ a: S.optional(s) }), (j) => `{"a":${j}}`],
    record: [(s) => S.Record(S.String, s), (j) => `{"__proto__":${j}}`],
    escaped: [(s) => S.Record(S.String, s), (j) => `{"$weft":"literal","value":{"$weft":${j}}}`],
    tuple: [(s) => S.TupleWithRest(S.Tuple([S.Int]), [S.String, s]), (j) => `[1,"a","b",${j}]`],
    map: [(s) => S.ReadonlyMap(S.String, s), (j) => `[["a",${j}]]`],
    option: [(s) => S.Option(s), (j) => `{"_tag":"Some","value":${j}}`],
    secret: [(s) => S.Redacted(S.Array(s)), (j) => `[${j}]`],
    union: [(s) => S.Union([S.Struct({ a: s, c: S.Int }), S.Struct({ a: s, b: S.Int })]), (j) => `{"a":${j},"b":1}`],
    tree: [treeOf, (j) => `{"children":[{"children":[],"leaf":${j}}]}`]
  }

  describe.each(Object.entries(places))("%s", (_, [around, wrap]) => {
    it.each<[Any, string, string]>([
      [S.Date, '"2025-02-30"', "not a day"],
      [S.Date, '"03.04.2025"', "[dateOrder]"],
      [S.DateTimeUtc, '"3"', "not a date"],
      [S.Date, '"2025-01-31T10:00"', "[timeZone]"],
      [S.Finite, "9007199254740993", "rounded"],
      [S.Json, "[9007199254740993]", "rounded"],
      [S.Unknown, '{"$weft":"Date","value":"2025-02-30"}', "not a day"],
      [S.Union([S.String, S.Date]), '{"$weft":"Date","value":"2025-02-30"}', "not a day"],
      [S.Union([S.Record(S.String, S.String), S.String, S.Date]), '{"$weft":"Date","value":"3"}', "not a date"],
      [S.BigDecimal, '""', "empty"],
      [S.BigInt, '""', "empty"]
    ])("refuses %#", (schema, text, why) => expect(json(around(schema), wrap(text))).toEqual(refused(why)))

    it.each<[Any, string, string]>([
      [S.Date, '"31.01.2025"', '"2025-01-31T00:00:00.000Z"'],
      [S.BigInt, "9007199254740993", '"9007199254740993"'],
      [S.BigDecimal, "12345678901234.567", '"12345678901234.567"'],
      [S.Union([S.BigInt, S.String]), '"007"', '"007"'],
      [S.Duration, '"2 s"', '{"_tag":"Millis","value":2000}']
    ])("reads %#", (schema, text, exact) => {
      const codec = JsonCodec.of(around(schema))
      expect(S.encodeUnknownSync(codec)(json(around(schema), wrap(text)))).toEqual(JSON.parse(wrap(exact)))
    })
  })

  it("does not count the brackets in a string", () =>
    expect(json(S.String, JSON.stringify(`"${"[".repeat(2000)}`))).toHaveLength(2001))

  it("keeps the types that it has", () => {
    expect(json(S.Int, '"5"')).toEqual(refused("Expected a number"))
    expect(json(S.String, "5")).toEqual(refused("Expected a string"))
    expect(json(S.Duration, "5")).toEqual(refused("with its unit"))
    expect(json(S.Union([S.Duration, S.String]), '"8s"')).toBe("8s")
    expect(json(S.Union([S.BigInt, S.Int]), "8")).toBe(8)
    expect(json(S.Union([S.Option(S.Array(S.Int)), S.Array(S.Int)]), "[8]")).toEqual([8])
    expect(json(S.NullOr(S.String), '"null"')).toBe("null")
  })

  it("learns from the fields after a refused one", () => {
    const [lines, notation] = [reader(S.Struct({ a: S.Date, b: S.Date })), new Notation()]
    const all = ['{"a":"03.04.2025","b":"1.31.2025"}', '{"a":"31.01.2025","b":"03.04.2025"}'].map(parseJson)
    for (const line of all) lines.observe(line, notation)
    expect(all.map((line) => outcome(lines.read(line, notation)))).toEqual([
      { a: at("2025-04-03"), b: at("2025-01-31") },
      { a: at("2025-01-31"), b: at("2025-03-04") }
    ])
  })

  it("has a notation for each field, which a later line may outdate", () => {
    const lines = reader(S.Struct({ a: S.BigDecimal, b: S.BigDecimal }), true)
    const notation = new Notation({ prefersPoint: true })
    const read = (text: string) => outcome(lines.read(parseJson(text), notation))
    expect(read('{"b":"2,5","a":"1.234"}')).toEqual({ a: decimal("1.234"), b: decimal("2.5") })
    expect(notation.hasMisread).toBe(false)
    read('{"a":"0,5","b":"1"}')
    expect(notation.hasMisread).toBe(true)
    notation.forgetAnswers()
    expect(notation.hasMisread).toBe(false)
  })

  it("lacks an optional field for `null`, unless that may be null", () => {
    const fields = S.Struct({ a: S.optionalKey(S.Int), b: S.optionalKey(S.NullOr(S.Int)) })
    expect(json(fields, '{"a":null,"b":null}')).toStrictEqual({ b: null })
    expect(json(S.Struct({ a: S.Int }), '{"a":null}')).toEqual(refused("a: Expected a number"))
  })

  it.each(["1", "12345678901234567"])("is refused if it is nested too deeply, around %s", (inner) =>
    expect(json(S.Json, `${"[".repeat(1e5)}${inner}${"]".repeat(1e5)}`)).toEqual(refused("nested too deeply"))
  )
})

it.each<[Any, string, unknown]>([
  [S.String, "5", "5"],
  [S.String, '"5"', "5"],
  [S.String, "9007199254740993", "9007199254740993"],
  [S.String, '{"$weft":"bigint","value":"1"}', refused("Expected a string")],
  [S.NullOr(S.String), "", ""],
  [S.Json, "hello", "hello"],
  [S.Json, "12e3456", "12e3456"],
  [S.Finite, "12e3456", refused("rounded")],
  [S.Json, '{"$weft":"literal","value":{"$weft":"Date","value":"31.1.2025"}}', { $weft: "Date", value: "31.1.2025" }],
  [S.Union([S.BigInt, S.String]), "5", "5"],
  [S.Union([S.BigDecimal, S.String]), "1234567890.1234567", "1234567890.1234567"],
  [S.Union([S.BigInt, S.Date]), "5", 5n],
  [S.Finite, "1.234", 1.234],
  [S.Finite, "1,234", refused("ambiguous")],
  [S.Finite, "1.000", refused("ambiguous")],
  [S.Int, "1.000", refused("ambiguous")],
  [S.BigDecimal, "2.500", refused("ambiguous")],
  [S.Json, "1.000", refused("ambiguous")],
  [S.Struct({ a: S.Int }), '{"a":1.000}', refused("ambiguous")],
  [S.Array(S.BigInt), "[1.000]", refused("ambiguous")],
  [S.Array(S.Finite), "[1.000,2.500]", [1, 2.5]],
  [S.Option(S.DateFromMillis), "2026", refused("ambiguous")],
  [S.String, "1.000", "1.000"],
  [S.Finite, "$5", refused("has a currency")],
  [S.DateFromMillis, "2026", refused("ambiguous")],
  [S.Union([S.Date, S.Int]), "2026", 2026],
  [S.Date, "3", refused("not a date")],
  [S.Union([S.Finite, S.String]), "9007199254740993", refused("rounded")],
  [S.Struct({ a: S.Int }), "{a:1}", refused("not valid JSON")]
])("an argument: %#", (schema, text, expected) =>
  expect(outcome(reader(schema).read(argument(text)))).toEqual(expected)
)

it.effect("reads back all JSON that Weft writes", () =>
  Effect.gen(function* () {
    const scalars: Array<Any> = [
      S.String,
      S.Number,
      S.Int,
      S.Boolean,
      S.BigInt,
      S.BigDecimal,
      S.Duration,
      S.Uint8Array,
      S.Json,
      S.Undefined,
      S.Date,
      S.DateFromMillis,
      S.DateTimeUtc,
      S.DateTimeZoned,
      S.DurationFromString,
      S.NumberFromString,
      Status
    ]
    const unions = scalars.map((schema, i) => S.Union([schema, scalars[(i + 5) % scalars.length]!, S.String]))
    const nested = [...scalars, ...unions].map((each) => S.Struct({ a: S.Option(each), b: S.Record(S.String, each) }))
    for (const schema of [...scalars, ...unions, ...nested] as Array<Any>) {
      const codec = JsonCodec.of(schema)
      const [encode, decode, typed] = [S.encodeUnknownSync(codec), S.decodeUnknownSync(codec), reader(schema)]
      for (const value of yield* Arbitrary.sampleEffect(Arbitrary.schema(schema), { count: 10, seed: 1 })) {
        const text = JSON.stringify(encode(value))
        const notation = new Notation({ prefersPoint: true, timeUnit: "ms" })
        const read = Result.map(typed.read(argument(text), notation), encode)
        expect([text, outcome(read)]).toEqual([text, encode(decode(JSON.parse(text)))])
      }
    }
  })
)
