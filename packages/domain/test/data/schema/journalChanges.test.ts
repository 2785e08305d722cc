/** A workflow's journal has no record of its Schemas. What does a release read from JSON that another one has stored? */
import { isDeepStrictEqual } from "node:util"
import { Exit, Schema } from "effect"
import { describe, expect, it } from "vitest"
import * as JsonCodec from "../../../src/data/schema/json/JsonCodec.ts"

type AnyCodec = Schema.Codec<unknown, unknown>

const { optionalKey, String: Text, Struct } = Schema

const readAfterChange = (before: AnyCodec, after: AnyCodec, value: unknown) => {
  const text = JSON.stringify(Schema.encodeUnknownSync(JsonCodec.stored(before))(value))
  return Schema.decodeUnknownExit(JsonCodec.stored(after))(JSON.parse(text))
}

describe("a field that changes from one wrapper to another", () => {
  class User extends Schema.Class<User>("User")({ name: Text }) {}
  const AnyRecord = Schema.Record(Text, Schema.Unknown)

  const wrappers = Object.entries<(type: AnyCodec) => AnyCodec>({
    required: (type) => type,
    optionalKey,
    optional: Schema.optional,
    NullOr: Schema.NullOr,
    NullishOr: Schema.NullishOr,
    "optional NullOr": (type) => Schema.optional(Schema.NullOr(type))
  })

  it.for<[string, AnyCodec, unknown]>([
    ["a string", Text, "a"],
    ["a number", Schema.Number, 1],
    ["a boolean", Schema.Boolean, true],
    ["a date", Schema.Date, new Date(0)],
    ["a bigint", Schema.BigInt, 1n],
    ["a literal", Schema.Literals(["a", "b"]), "b"],
    ["a struct", Struct({ a: Text }), { a: "a" }],
    ["a struct without required fields", Struct({ a: optionalKey(Text) }), { a: "a" }],
    ["a class", User, new User({ name: "a" })],
    ["an array", Schema.Array(Text), ["a"]],
    ["a Map", Schema.ReadonlyMap(Text, Text), new Map([["a", "b"]])],
    ["Unknown", Schema.Unknown, { a: "a" }],
    ["Json", Schema.Json, { a: "a" }],
    ["a record of strings", Schema.Record(Text, Text), { a: "a" }],
    ["a record of Unknown", AnyRecord, { a: "a" }],
    ["JsonObject", Schema.JsonObject, { a: "a" }],
    ["a record that looks like a type tag", AnyRecord, { $weft: "undefined", value: null }]
  ])("reads the same: %s", ([, type, field]) => {
    for (const [from, before] of wrappers) {
      for (const [to, after] of wrappers.filter(([name]) => name !== from)) {
        const read = readAfterChange(Struct({ field: before(type) }), Struct({ field: after(type) }), { field })
        expect(read, `${from} to ${to}`).toStrictEqual(Exit.succeed({ field }))
      }
    }
  })

  it("fails if it is a record, and `undefined` is no longer allowed", () => {
    const [before, after] = [Schema.optional, optionalKey].map((wrap) => Struct({ field: wrap(AnyRecord) }))
    expect(Exit.isFailure(readAfterChange(before!, after!, { field: undefined }))).toBe(true)
  })
})

describe("a union of structs that gains or loses another member than that of the value", () => {
  type Member = { readonly fields: Readonly<Record<string, AnyCodec>>; readonly value: object }

  const members: ReadonlyArray<Member> = [
    { fields: { id: Text }, value: { id: "a" } },
    { fields: { id: Text, name: Text }, value: { id: "a", name: "b" } },
    { fields: { id: Text, url: optionalKey(Text) }, value: { id: "a", url: "c" } },
    { fields: { error: Text }, value: { error: "d" } }
  ]

  const without = (all: ReadonlyArray<Member>, ...gone: ReadonlyArray<Member>) =>
    all.filter((member) => !gone.includes(member))

  /** Tries each union of three members, in each order, against each union of two of them. Counts the outcomes. */
  const outcomesOf = (given: ReadonlyArray<Member>) => {
    const counts = { same: 0, error: 0, misread: 0 }
    const count = (before: AnyCodec, after: AnyCodec, value: object) => {
      const read = readAfterChange(before, after, value)
      counts[Exit.isFailure(read) ? "error" : isDeepStrictEqual(read.value, value) ? "same" : "misread"]++
    }
    const unionOf = (some: ReadonlyArray<Member>) => Schema.Union(some.map(({ fields }) => Struct(fields)))
    const triples = given.flatMap((a) => without(given, a).flatMap((b) => without(given, a, b).map((c) => [a, b, c])))
    for (const three of triples) {
      for (const two of three.map((gone) => without(three, gone))) {
        const [larger, smaller] = [unionOf(three), unionOf(two)]
        for (const { value } of two) {
          count(smaller, larger, value)
          count(larger, smaller, value)
        }
      }
    }
    return counts
  }

  it("reads the same if its members have tags", () => {
    const tagged = members.map(({ fields, value }, i) => ({
      fields: { _tag: Schema.Literal(i), ...fields },
      value: { _tag: i, ...value }
    }))
    expect(outcomesOf(tagged)).toEqual({ same: 288, error: 0, misread: 0 })
  })

  // Without a tag, the JSON of `{ id, name }` is also that of `{ id }` with a field from a later release. No reader can
  // tell these apart, so the guide to workflows warns of such unions.
  it("may fail or drop a field if they have none", () => {
    expect(outcomesOf(members)).toEqual({ same: 250, error: 20, misread: 18 })
  })
})
