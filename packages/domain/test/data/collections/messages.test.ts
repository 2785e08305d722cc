/**
 * Errors for common mistakes name the cause, and their advice works. `types/errors.ts.fixture` has the compile-time
 * errors.
 */
import { expect, it } from "@effect/vitest"
import { Effect, Redacted, Schema } from "effect"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DCounter, DJobs, DList, DMap, DQueue, DRef, DSet, DDoc, Store } from "../../../src/index.ts"

const text = Schema.String
const inStore = Effect.provide(Store.layer(MemoryBackend.layer({ limits: { keyBytes: 2048 } })))
const mapOf = (value: Schema.Codec<any, any>) => DMap.make("m", { key: text, value })
const messageOf = <A, R>(self: Effect.Effect<A, Error, R>) => Effect.map(Effect.flip(self), ({ message }) => message)

it("plain fields instead of a Schema are refused at run time, too", () => {
  const plain: any = { title: text }
  for (const [option, make] of [
    ["`key` of DMap.make", () => DMap.make("m", { key: plain, value: text })],
    ["`value` of DMap.indexed", () => DMap.indexed("m", { key: text, value: plain })],
    ["`value` of DSet.make", () => DSet.make("m", { value: plain })],
    ["`value` of DList.make", () => DList.make("m", { value: plain })],
    ["`value` of DQueue.make", () => DQueue.make("m", { value: plain })],
    ["`value` of DRef.make", () => DRef.make("m", { value: plain, initial: {} })],
    ["`key` of DCounter.byKey", () => DCounter.byKey("m", { key: plain })],
    ["`result` of DJobs.make", () => DJobs.make("m", { value: text, result: plain })],
    ["`value` of DDoc.make", () => DDoc.make("m", { value: plain, initial: {} })]
  ] as const)
    expect(make).toThrow(`${option} must be a Schema. Wrap fields in Schema.Struct`)
})

class Range extends Schema.Class<Range>("Range")({ min: Schema.Int }) {}

it.each<[string, Schema.Codec<{ readonly min?: number }>, { readonly min: number }]>([
  ["a class", Range, new Range({ min: 1 })],
  ["a checked struct", Schema.Struct({ min: Schema.Int }).check(Schema.makeFilter(({ min }) => min > 0)), { min: 1 }],
  ["a record with checked keys", Schema.Record(Schema.NonEmptyString, Schema.Int), { min: 1 }]
])("a DDoc says why it does not divide %s, and what to use instead", (_, value, initial) => {
  expect(() => DDoc.make("d", { value, initial })).toThrow(/"d" can only be stored whole.* Use DRef.make$/)
  const doc = DDoc.make("d", { value: Schema.Struct({ range: value }), initial: { range: initial } })
  expect(() => doc.at("range").at("min")).toThrow(/range.* can only be stored whole.* `update` instead of at\("min"\)$/)
})

it.effect.each([3_000, 5_000])(
  "the error for an index key of %i bytes names the index and the store's keyBytes limit",
  (bytes) =>
    Effect.gen(function* () {
      const options = { key: text, value: Schema.Struct({ title: text }) }
      const value = { title: "x".repeat(bytes) }
      const byFields = DMap.indexed("m", { ...options, indexes: { title: { fields: ["title"] } } })
      const { reason } = yield* Effect.flip(byFields.set("a", value))
      expect(reason).toMatchObject({ _tag: "LimitExceeded", limit: "keyBytes", max: 2048 })
      expect(reason.message).toMatch(/^The index "title" of map "m" .*"a".*keyBytes is 2048/)

      const of = ({ title }: typeof value) => [title.slice(0, 100)]
      const byBeginning = DMap.indexed("n", { ...options, indexes: { title: { key: text, of } } })
      yield* byBeginning.set("a", value)
      expect(yield* byBeginning.by.title.get(of(value)[0]!)).toEqual([["a", value]])
    }).pipe(inStore)
)

it.effect("the error for an invalid key in an index by `fields` names these fields, and not `of`", () =>
  Effect.gen(function* () {
    const options = { key: text, value: Schema.Struct({ price: Schema.Number }) }
    yield* DMap.make("m", options).set("a", { price: NaN })
    const { by } = DMap.indexed("m", { ...options, indexes: { price: { fields: ["price"] } } })
    const message = yield* messageOf(by.price.entries())
    expect(message).toContain('its fields ["price"] give no valid key')
    expect(message).not.toContain("`of`")
  }).pipe(inStore)
)

it.effect("a Date in Schema.Unknown is refused, with the advice to use Schema.Date", () =>
  Effect.gen(function* () {
    const value = { at: new Date(0) }
    expect(yield* messageOf(mapOf(Schema.Unknown).set("a", value))).toMatch(/the Date .* as the string .*`Schema.Date`/)
    const exact = DMap.make("n", { key: text, value: Schema.Struct({ at: Schema.Date }) })
    expect(yield* Effect.andThen(exact.set("a", value), exact.values())).toEqual([value])
  }).pipe(inStore)
)

it.effect("the error for a Schema that can't be stored gives advice specific to the cause", () =>
  Effect.gen(function* () {
    const [texts, numbers] = [Schema.Array(text), Schema.Array(Schema.Int)]
    expect(() => mapOf(Schema.Union([texts, numbers]))).toThrow("For arrays, use one array of a union")
    expect(() => mapOf(Schema.instanceOf(WeakMap))).toThrowErrorMatchingSnapshot()

    const mixed = mapOf(Schema.Array(Schema.Union([text, Schema.Int])))
    expect(yield* Effect.andThen(mixed.set("a", [1]), mixed.values())).toEqual([[1]])
    const value = Schema.Union([Schema.TaggedStruct("Texts", { texts }), Schema.TaggedStruct("Numbers", { numbers })])
    yield* DMap.make("n", { key: text, value }).set("a", { _tag: "Numbers", numbers: [1] })
  }).pipe(inStore)
)

it.effect("the error of an invalid value names the field, and quotes no record or string", () =>
  Effect.gen(function* () {
    const map = mapOf(Schema.Struct({ name: text, more: Schema.optionalKey(Schema.Unknown) }))
    for (const [value, shown] of [
      [{ name: 1n, more: "SECRET" }, 'at ["name"] (given: an object)'],
      [{ name: "SECRET", more: new Set(["SECRET"]) }, 'an instance of Set at ["more"] would read back as an object'],
      [["SECRET"], "(given: an array)"],
      ["SECRET", "(given: a string)"],
      [NaN, "(given: NaN)"],
      [undefined, "(given: undefined)"]
    ] as const) {
      const message = yield* messageOf(map.set("a", value))
      expect(message).toContain(shown)
      expect(message).not.toContain("SECRET")
    }
    const withSecrets = mapOf(Schema.Struct({ secret: Schema.Redacted(text) }))
    for (const value of [{ secret: "SECRET" }, { secrett: "SECRET" }, "SECRET", { secret: Redacted.make(["SECRET"]) }])
      expect(yield* messageOf(withSecrets.set("a", value))).not.toContain("SECRET")
  }).pipe(inStore)
)
