/** What a search finds in one value, by its Schema. */
import { BigDecimal, DateTime, Option, Result, Schema } from "effect"
import { expect, it } from "vitest"
import * as Shape from "@weft/domain/core/values/Shape"
import { toJsonBy } from "@weft/domain/internal"
import { valueTest } from "../../src/admin/valueTest.ts"

const Millis = Schema.DateFromMillis
const at = new Date("2026-03-13T23:30Z")
const amount = BigDecimal.fromStringUnsafe("1734.5")

const finds = <A>(schema: Schema.Codec<A, unknown>, value: A, text: string) =>
  valueTest(toJsonBy(schema), text, { shape: Shape.of(schema), timeZone: "Asia/Tokyo" })(value)

interface Tree {
  readonly at: Date | null
  readonly children: ReadonlyArray<Tree>
}
const Tree: Schema.Codec<Tree, unknown> = Schema.Struct({
  at: Schema.NullOr(Millis),
  children: Schema.Array(Schema.suspend(() => Tree))
})
class Visit extends Schema.Class<Visit>("Visit")({ at: Millis }) {}
const Event = Schema.Union([Schema.TaggedStruct("Seen", { n: Millis }), Schema.TaggedStruct("Paid", { n: Schema.Int })])

it("a day finds a time at any depth, and no other number", () => {
  const isFound = <A>(schema: Schema.Codec<A, unknown>, value: A) => finds(schema, value, "2026-03-14")
  expect([
    isFound(Schema.Record(Schema.String, Millis), { a: at }),
    isFound(Schema.ReadonlyMap(Schema.String, Millis), new Map([["a", at]])),
    isFound(Schema.Result(Schema.Int, Millis), Result.fail(at)),
    isFound(Schema.Option(Visit), Option.some(new Visit({ at }))),
    isFound(Schema.TupleWithRest(Schema.Tuple([Schema.Int]), [Schema.Int, Millis]), [1, 2, 3, at]),
    isFound(Tree, { at: null, children: [{ at, children: [] }] }),
    isFound(Event, { _tag: "Seen", n: at }),
    isFound(Schema.DateTimeZoned, DateTime.makeZonedUnsafe(at, { timeZone: "Europe/Oslo" })),
    isFound(Schema.DateTimeZoned, DateTime.makeZonedUnsafe("2026-03-14T20:00Z", { timeZone: "Europe/Oslo" }))
  ]).not.toContain(false)
  expect([
    isFound(Event, { _tag: "Paid", n: at.getTime() }),
    isFound(Schema.Tuple([Schema.Int, Millis]), [at.getTime(), new Date(0)]),
    finds(Millis, at, "2026-03-13")
  ]).not.toContain(true)
  expect(finds(Visit, new Visit({ at }), `at=${at.getTime()}`)).toBe(true)
})

it("a number finds itself in any spelling, but no string and no other number", () => {
  const Either = Schema.Union([Schema.String, Schema.BigDecimal])
  expect([
    finds(Schema.BigDecimal, amount, "=1734,50"),
    finds(Either, amount, "=1734.50"),
    finds(Schema.BigInt, 12_345_678n, "=12,345,678"),
    finds(Schema.FiniteFromString, 1.5, "=1.500"),
    finds(Schema.Struct({ "unit price": Schema.Finite }), { "unit price": 7 }, "unit price = 7.00")
  ]).not.toContain(false)
  expect([
    finds(Either, "1734.5", "=1734.50"),
    finds(Schema.BigDecimal, amount, "=-1734.50"),
    finds(Schema.BigInt, 2n ** 53n, `=${2n ** 53n + 1n}`),
    finds(Schema.Int, 7, "007")
  ]).not.toContain(true)
})
