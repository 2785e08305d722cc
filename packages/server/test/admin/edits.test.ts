/** What the server tells the editor about an entry, and how it answers an edit or a removal. */
import { Effect, Option, Redacted, Schema } from "effect"
import { expect, it } from "vitest"
import { DCounter, DMap } from "@weft/domain"
import { partsOf } from "../../dashboard/jsonText.ts"
import { run } from "../support/served.ts"
import { client, served } from "./servedDashboard.ts"

const Person = Schema.Struct({
  email: Schema.String,
  nickname: Schema.NullOr(Schema.String),
  note: Schema.optional(Schema.String),
  rank: Schema.Option(Schema.Int),
  home: Schema.Struct({ city: Schema.NonEmptyString, zip: Schema.String }),
  token: Schema.optionalKey(Schema.Redacted(Schema.String))
})
const plain = DMap.make("people", { key: Schema.Int, value: Person })
const indexed = DMap.indexed("people", {
  key: Schema.Int,
  value: Person,
  indexes: {
    zip: { fields: ["home.zip"], unique: true },
    login: { key: Schema.String, of: ({ email }) => [email.toLowerCase()], unique: true }
  }
})
const ada = { email: "ada", nickname: "A", rank: Option.some(1), home: { city: "Oslo", zip: "1" } }
const address = { collection: "people", id: "1" }

const edit = Effect.fnUntraced(function* (change: object) {
  const admin = yield* client
  const { version } = (yield* admin["Admin.entry"](address))!
  return yield* admin["Admin.edit"]({ ...address, version, withOutcome: true, ...change })
})

it.each([true, false])("fields can be set to null, to exact text, or left out; with the map: %s", (hasMap) =>
  run(
    Effect.gen(function* () {
      const admin = yield* client
      yield* plain.set(1, ada)
      const { fields } = (yield* admin["Admin.entry"](address))!
      const those = (flag: "isOptional" | "isNullable" | "mayBeSecret") =>
        fields!.flatMap((field) => (field[flag] ? field.name : [])).toSorted()
      expect(those("isOptional")).toEqual(["note", "token"])
      expect(those("isNullable")).toEqual(["nickname", "rank"])
      const forms = Object.fromEntries(fields!.map(({ form, name }) => [name, form]))
      expect(forms).toEqual({
        email: "text",
        nickname: "text",
        note: "text",
        rank: "JSON",
        home: "JSON",
        token: "text"
      })
      expect(those("mayBeSecret")).toEqual(["token"])

      const outcome = yield* edit({
        exact: Object.entries({ nickname: "null", rank: null }),
        fields: Object.entries({ note: '"5"', token: "SECRET" })
      })
      expect(outcome).toEqual({ saved: yield* admin["Admin.entry"](address) })
      expect(JSON.stringify(outcome)).not.toContain("SECRET")
      const first = Option.getOrThrow(yield* plain.get(1))
      expect(first).toMatchObject({ nickname: "null", note: '"5"', rank: Option.none() })
      expect(Redacted.value(first.token!)).toBe("SECRET")

      expect(JSON.stringify(yield* edit({ absent: ["note"], reveal: true }))).toContain("SECRET")
      expect(Option.getOrThrow(yield* plain.get(1))).not.toHaveProperty("note")
      expect(yield* edit({ absent: ["email"] })).toMatchObject({ path: ["email"] })
      expect(yield* edit({ exact: [["email", null]] })).toMatchObject({ path: ["email"] })
    }).pipe(Effect.provide(served({ collections: hasMap ? [plain] : [] })))
  )
)

it("an edit leaves a long number in a union with bigints a number", () => {
  const value = Schema.Struct({ name: Schema.String, id: Schema.Union([Schema.BigInt, Schema.Int]) })
  const numbers = DMap.make("people", { key: Schema.Int, value })
  const id = Number.MAX_SAFE_INTEGER
  return run(
    Effect.gen(function* () {
      yield* numbers.set(1, { name: "Ada", id })
      yield* edit({ text: JSON.stringify({ name: "Bao", id }) })
      expect(yield* numbers.get(1)).toEqual(Option.some({ name: "Bao", id }))
    }).pipe(Effect.provide(served()))
  )
})

it("a refusal leads to the field of a check or a unique index, if one can tell it", () =>
  run(
    Effect.gen(function* () {
      yield* indexed.set(1, ada)
      yield* indexed.set(2, { ...ada, email: "bao", home: { city: "Rome", zip: "2" } })
      for (const [fields, path, why] of [
        [{ home: '{"city":"","zip":"1"}' }, ["home", "city"], "at least 1"],
        [{ home: '{"city":"Oslo","zip":"2"}', note: "x" }, ["home", "zip"], "has the same zip"],
        [{ email: "BAO" }, ["email"], "has the same login"],
        [{ email: "BAO", note: "x" }, [], "has the same login"]
      ] as const)
        expect(yield* edit({ fields: Object.entries(fields) })).toEqual({ path, refusal: expect.stringContaining(why) })
      expect(yield* indexed.get(1)).toEqual(Option.some(ada))
    }).pipe(Effect.provide(served({ collections: [indexed] })))
  ))

it("a removal is refused if the entry or the counter has changed since it was shown", () =>
  run(
    Effect.gen(function* () {
      const admin = yield* client
      const sales = DCounter.byKey("sales", { key: Schema.Int })
      const write = Effect.andThen(plain.set(1, ada), sales.add(1, 1))
      const shown = Effect.gen(function* () {
        const entry = yield* admin["Admin.entry"](address)
        const { rows } = yield* admin["Admin.rows"]({ collection: "sales", section: "counters" })
        return [
          admin["Admin.change"]({ ...address, section: "entries", action: "remove", version: entry!.version }),
          admin["Admin.change"]({
            collection: "sales",
            id: "1",
            section: "counters",
            action: "remove",
            version: rows[0]!.version
          })
        ]
      })
      const outdated = yield* Effect.andThen(write, shown)
      const current = yield* Effect.andThen(write, shown)
      for (const remove of outdated) expect((yield* Effect.flip(remove)).message).toContain("Nothing was removed")
      expect([yield* plain.size, yield* sales.get(1)]).toEqual([1, 2])
      expect(yield* Effect.all(current)).toEqual([true, true])
      expect([yield* plain.size, yield* sales.entries()]).toEqual([0, []])
      expect(yield* current[0]!).toBe(false)
    }).pipe(Effect.provide(served()))
  ))

it("the editor finds each value of a JSON text", () => {
  const text = '{ "a\\"": [1e3, {"b": "}\\\\"}, []], "": null }'
  expect(partsOf(text).map(({ end, path, start }) => [path.join("/"), text.slice(start, end)])).toEqual([
    ['a"/0', "1e3"],
    ['a"/1/b', '"}\\\\"'],
    ['a"/1', '{"b": "}\\\\"}'],
    ['a"/2', "[]"],
    ['a"', '[1e3, {"b": "}\\\\"}, []]'],
    ["", "null"],
    ["", text]
  ])
  expect(partsOf('{"a": 1')).toEqual([])
})

it("another member of a union does not get a hidden secret as plain text", () => {
  const keys = DMap.make("people", {
    key: Schema.Int,
    value: Schema.Union([
      Schema.Struct({ kind: Schema.Literal("private"), token: Schema.NullOr(Schema.Redacted(Schema.String)) }),
      Schema.Struct({ kind: Schema.Literal("public"), token: Schema.NullOr(Schema.String) })
    ])
  })
  return run(
    Effect.gen(function* () {
      const kind = ["kind", "public"]
      yield* keys.set(1, { kind: "private", token: Redacted.make("hunter2") })
      expect(yield* edit({ fields: [kind] })).toEqual({ refusal: expect.stringContaining("secret"), path: ["token"] })
      for (const [token, change] of [
        [Redacted.make("hunter2"), { fields: [kind], reveal: true }],
        [Redacted.make("hunter2"), { fields: [kind, ["token", "other"]] }],
        [null, { fields: [kind] }]
      ] as const) {
        yield* keys.set(1, { kind: "private", token })
        expect(yield* edit(change)).toMatchObject({ saved: { value: { kind: "public" } } })
      }
    }).pipe(Effect.provide(served({ collections: [keys] })))
  )
})
