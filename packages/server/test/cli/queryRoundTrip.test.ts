/** What `weft query --csv` prints loads back as it was. */
import { BigDecimal, DateTime, Duration, Option, Schema as S } from "effect"
import { expect, it } from "vitest"
import { DMap, type Store } from "@weft/domain"
import { JsonCodec } from "@weft/domain/internal"
import { loading } from "../support/loading.ts"

type Any = S.Codec<any, any>
type Sample = readonly [Any, ReadonlyArray<unknown>]

const zoned = DateTime.makeZonedUnsafe("2025-01-31T14:30Z", { timeZone: "Europe/Berlin" })
const date = new Date("2025-01-31T14:30:00.250Z")
const texts = [
  "",
  " a ",
  "007",
  "null",
  "NULL",
  "\\N",
  "=1",
  "'=1",
  "-5",
  "'tis",
  'a,"b"\r\n',
  "7",
  "true",
  "[1]",
  "1.000"
]
const Tree: Any = S.Struct({ n: S.Int, below: S.Array(S.suspend(() => Tree)) })

const samples: Record<string, Sample> = {
  text: [S.String, texts],
  int: [S.Int, [0, -1000, 2026]],
  real: [S.Number, [1.234, -2.5, 1e21, 1e-7, NaN, -Infinity]],
  flag: [S.Boolean, [true, false]],
  big: [S.BigInt, [-(2n ** 64n), 5n]],
  decimal: [S.BigDecimal, ["1.234", "-2.5", "1000"].map(BigDecimal.fromStringUnsafe)],
  date: [S.Date, [date, new Date(0), new Date("0033-01-01"), new Date("-000044-03-15"), new Date(8.64e15)]],
  millis: [S.DateFromMillis, [date]],
  zoned: [S.DateTimeZoned, [zoned]],
  span: [S.Duration, [Duration.seconds(90), Duration.nanos(-1500n), Duration.infinity, Duration.negativeInfinity]],
  bytes: [S.Uint8Array, [new Uint8Array([251, 255]), new Uint8Array(), new Uint8Array([0x35, 0x42, 0xcb])]],
  literal: [S.Literals(["NULL", "open"]), ["NULL", "open"]],
  json: [S.Json, [...texts, -5, 1.5, true, { a: [null] }, []]],
  unknown: [S.Unknown, [5, "5", { $weft: "Date", value: "x" }]],
  mixed: [S.Union([S.String, S.Number, S.Boolean, S.Date, S.BigInt]), [...texts, 7, NaN, true, date, 7n]],
  amounts: [S.Union([S.Finite, S.BigInt, S.Duration]), [5, 5n, Duration.millis(5)]],
  struct: [
    S.Struct({ at: S.DateTimeZoned, n: S.optionalKey(S.NullOr(S.Int)) }),
    [{ at: zoned }, { at: zoned, n: null }]
  ],
  tuple: [S.Tuple([S.String, S.Int]), [["a", 1]]],
  map: [S.ReadonlyMap(S.Int, S.Duration), [new Map([[1, Duration.seconds(1)]]), new Map()]],
  record: [S.Record(S.String, S.Option(S.BigInt)), [{ a: Option.some(1n), b: Option.none() }, {}]],
  tree: [Tree, [{ n: 1, below: [{ n: 2, below: [] }] }]]
}

const wrappers: Record<string, (sample: Sample) => Sample> = {
  plain: (sample) => sample,
  nullable: ([schema, values]) => [S.NullOr(schema), [null, ...values]],
  optional: ([schema, values]) => [S.optionalKey(schema) as Any, [undefined, ...values]],
  both: ([schema, values]) => [S.optionalKey(S.NullOr(schema)) as Any, [undefined, null, ...values]],
  option: ([schema, values]) => [S.Option(schema), [Option.none(), ...values.map(Option.some)]],
  twice: ([schema, values]) => [S.Option(S.NullOr(schema)), [Option.none(), ...[null, ...values].map(Option.some)]],
  list: ([schema, values]) => [S.Array(schema), [[], values]]
}

const expectRoundTrip = async (
  key: Any,
  value: Any,
  entries: ReadonlyArray<readonly [unknown, unknown]>,
  sql = "FROM rows"
) => {
  const { loaded, on, weft } = loading()
  const map = DMap.make("rows", { key: key as typeof S.String, value }) as DMap.DMap<any, any, Store>
  const encode = S.encodeUnknownSync(JsonCodec.of(S.Array(S.Tuple([key, value]))))
  await on(map.setMany(entries))
  const before = encode(await on(map.entries()))
  const { errors, printed } = await weft("query", sql, "--csv")
  expect(errors).toBe("")
  await on(map.clear)
  expect(encode(await loaded(map, printed))).toEqual(before)
  return printed
}

it.each(Object.keys(wrappers))("fields of each type: %s", async (wrapper) => {
  const fields = Object.entries(samples).map(([name, sample]) => [name, ...wrappers[wrapper]!(sample)] as const)
  const rowAt = (i: number) =>
    Object.fromEntries(
      fields.map(([name, , values]) => [name, values[i % values.length]]).filter(([, v]) => v !== undefined)
    )
  const value = S.Struct(Object.fromEntries(fields.map(([name, schema]) => [name, schema])))
  await expectRoundTrip(
    S.Int,
    value,
    Array.from({ length: 24 }, (_, i) => [i, rowAt(i)])
  )
})

it.each<[string, Sample]>([
  ["JSON", [S.Json, [null, ...samples["json"]![1]]]],
  ["several types", samples["mixed"]!],
  ["a record", samples["record"]!],
  ["a struct or null", wrappers["nullable"]!(samples["struct"]!)],
  ["an option of a struct", wrappers["option"]!(samples["struct"]!)],
  [
    "a union",
    [
      S.Union([S.TaggedStruct("A", { n: S.Int }), S.TaggedStruct("B", { n: S.String, at: S.Duration })]),
      [
        { _tag: "A", n: 1 },
        { _tag: "B", n: "1", at: Duration.zero }
      ]
    ]
  ]
])("a value that is %s", async (_, [value, values]) => {
  await expectRoundTrip(
    S.String,
    value,
    values.map((each, i) => [texts[i + 1] ?? `k${i}`, each])
  )
})

it("names that SQL has changed, and keys of several parts", async () => {
  const value = S.Struct({ key: S.Int, key1: S.Int, ID: S.Int, id: S.Int, "@id": S.Int })
  const one = { key: 1, key1: 2, ID: 3, id: 4, "@id": 5 }
  await expectRoundTrip(S.String, value, [["a", one]])
  await expectRoundTrip(S.Tuple([S.Date, S.Union([S.String, S.Int])]), value, [
    [[date, "1"], one],
    [[date, 1], one]
  ])
})

it("columns that the query names, while computed ones stay as in SQL", async () => {
  const value = S.Struct({ at: S.DateTimeZoned, span: S.Duration })
  const entries = [[1, { at: zoned, span: Duration.seconds(2) }]] as const
  const sql = `SELECT key, r."at", span, span * 2 AS twice, -- all\n FROM rows r ORDER BY 3`
  expect(await expectRoundTrip(S.Int, value, entries, sql)).toBe(
    "key,at,span,twice\n1,2025-01-31T15:30:00.000+01:00[Europe/Berlin],2000 ms,4000"
  )
  const { on, weft } = loading()
  await on(DMap.make("rows", { key: S.Int, value }).setMany(entries))
  for (const [query, printed] of [
    [`SELECT * EXCLUDE ("at") REPLACE (1 AS key) FROM rows`, "key,span\n1,2000 ms"],
    ["SELECT span FROM rows GROUP BY 1", "span\n2000"],
    ["SELECT DISTINCT span FROM rows", "span\n2000"],
    ["FROM rows SELECT span", "span\n2000"]
  ] as const)
    expect((await weft("query", query, "--csv")).printed).toBe(printed)
})
