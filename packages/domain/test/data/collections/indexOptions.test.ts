/** Declarations of indexes in `DMap.indexed`: the types that are inferred, and the mistakes that are refused. */
import type * as DateTime from "effect/DateTime"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { expect, expectTypeOf, it } from "@effect/vitest"
import type { KnownOptions } from "../../../src/backend/input/knownOptions.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import type * as Tx from "../../../src/stm/Tx.ts"

const value = Schema.Struct({
  email: Schema.OptionFromNullOr(Schema.String),
  tags: Schema.Array(Schema.Int),
  times: Schema.Array(Schema.DateTimeUtcFromString),
  home: Schema.Struct({ url: Schema.URL, since: Schema.DateTimeUtcFromString })
})
const options = { key: Schema.Int, value }
type Value = typeof value.Type

it("the type of an index follows from its fields and from `unique`", () => {
  const { by } = DMap.indexed("users", {
    ...options,
    indexes: { email: { fields: ["email"], unique: true }, tag: { fields: ["tags", "home.since"] } }
  })
  expectTypeOf(by.email).toEqualTypeOf<DMap.UniqueIndex<string, number, Value>>()
  expectTypeOf(by.tag).toEqualTypeOf<DMap.MapIndex<readonly [number, DateTime.Utc], number, Value>>()
})

it("a later field has the type `null` if an entry may have no value there", () => {
  const { by } = DMap.indexed("users", { ...options, indexes: { a: { fields: ["home.since", "email", "tags"] } } })
  expectTypeOf(by.a).toEqualTypeOf<
    DMap.MapIndex<readonly [DateTime.Utc, string | null, number | null], number, Value>
  >()
})

it.effect("a field that a member of a union lacks, or whose struct is absent, is `null`", () =>
  Effect.gen(function* () {
    class Open extends Schema.TaggedClass<Open>()("Open", {
      id: Schema.Int,
      due: Schema.optionalKey(Schema.Struct({ at: Schema.Date }))
    }) {}
    const Task = Schema.Union([Schema.TaggedStruct("Done", { id: Schema.Int, by: Schema.String }), Open])
    const tasks = DMap.indexed("tasks", {
      key: Schema.Int,
      value: Task,
      totals: { a: { fields: ["id", "due.at", "by"] } }
    })
    expectTypeOf(tasks.totals.a).toEqualTypeOf<DMap.MapTotal<readonly [number, Date | null, string | null]>>()
    const at = new Date(5)
    yield* tasks.setMany(
      [new Open({ id: 1, due: { at } }), { _tag: "Done" as const, id: 1, by: "ada" }, new Open({ id: 1 })].entries()
    )
    expect((yield* tasks.totals.a.entries({ prefix: [1] })).map(([key]) => key)).toEqual([
      [1, null, null],
      [1, null, "ada"],
      [1, at, null]
    ])
  }).pipe(Effect.provide(Store.layerMemory))
)

it("a wrong declaration is refused", () => {
  // @ts-expect-error There is no such field.
  const misspelt = () => DMap.indexed("m", { ...options, indexes: { a: { fields: ["emial"] } } })
  expect(misspelt).toThrowErrorMatchingSnapshot()
  // @ts-expect-error A URL has no order.
  expect(() => DMap.indexed("m", { ...options, indexes: { a: { fields: ["home.url"] } } })).toThrow(/has no order/)
  // @ts-expect-error `of` is missing.
  expect(() => DMap.indexed("m", { ...options, indexes: { a: { key: Schema.Int } } })).toThrow(/needs either/)
  expect(() => DMap.indexed("m", { ...options, totals: { a: { fields: ["tags", "times"] } } })).toThrow(/at most one/)
})

it("the compiler names an unknown option of a transaction", () => {
  type Known = KnownOptions<Tx.Options, { readonly schedule: unknown; readonly timeOut: unknown }>
  expectTypeOf<Known["schedule"]>().toEqualTypeOf<"There is no option schedule. Pass a Schedule as retry">()
  expectTypeOf<Known["timeOut"]>().toEqualTypeOf<"There is no option timeOut">()
})
