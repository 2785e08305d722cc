/** Where the secrets of a value are, and which changes of `Redacted` need no migration. */
import { Effect, Exit, Option, Redacted, Result, Schema, SchemaTransformation } from "effect"
import { expect, it } from "vitest"
import * as DStruct from "../../src/collections/DStruct.ts"
import * as Secrets from "../../src/core/values/Secrets.ts"
import * as Shape from "../../src/core/values/Shape.ts"
import { differences } from "../../src/core/values/ShapeDifference.ts"
import { Value } from "../../src/core/values/Value.ts"
import { Codec } from "../../src/schema/Codec.ts"
import * as JsonCodec from "../../src/schema/json/JsonCodec.ts"
import { Store } from "../../src/store/Store.ts"

type Any = Schema.Codec<any, any>

const { String: Text, Struct, TaggedStruct, Union } = Schema
const secret = Redacted.make("SECRET")
const kinds: Record<string, (inner: Any) => Any> = {
  Redacted: (inner) => Schema.Redacted(inner),
  RedactedFromValue: (inner) => Schema.RedactedFromValue(inner)
}

const samplesOf = (Hidden: Any): ReadonlyArray<readonly [Any, unknown]> => {
  const Login = Struct({ user: Text, token: Hidden })
  const login = { user: "OPEN", token: secret }
  class Account extends Schema.Class<Account>("Account")(Login.fields) {}
  const Tree: Any = Struct({ login: Login, below: Schema.Array(Schema.suspend(() => Tree)) })
  const Tagged = Union([TaggedStruct("A", { it: Hidden }), TaggedStruct("B", { it: Text })])
  const beside = (schema: Any, value: unknown) => [Schema.Tuple([Text, schema]), ["OPEN", value]] as const
  return [
    [Account, new Account(login)],
    [Schema.Record(Text, Schema.Array(Login)), { a: [login, login] }],
    [Schema.Option(Login), Option.some(login)],
    [Schema.OptionFromNullOr(Login), Option.some(login)],
    [Schema.Result(Text, Login), Result.fail(login)],
    [Schema.ReadonlyMap(Text, Hidden), new Map([["OPEN", secret]])],
    [Tree, { login, below: [{ login, below: [] }] }],
    [
      Schema.Array(Tagged),
      [
        { _tag: "A", it: secret },
        { _tag: "B", it: "OPEN" }
      ]
    ],
    [Union([Schema.Record(Text, Schema.Int), Login]), login],
    beside(Login.pipe(Schema.encodeKeys({ token: "t" })), login),
    beside(Union([Text, Hidden]), secret),
    beside(Schema.fromJsonString(Schema.toCodecJson(Login)), login),
    beside(Schema.Exit(Login, Text, Schema.Defect()), Exit.succeed(login))
  ]
}

const jsonOf = (codec: Any, value: unknown): Schema.Json => Schema.encodeUnknownSync(codec)(value)

it.each(Object.keys(kinds))("%s is hidden at any depth, by its shape or by its label, and the rest is not", (kind) => {
  for (const [schema, value] of samplesOf(kinds[kind]!(Text))) {
    const [whole, stored] = [jsonOf(JsonCodec.of(schema), value), jsonOf(JsonCodec.stored(schema), value)]
    const inJournal = jsonOf(JsonCodec.of(Schema.Json), { value: stored })
    expect(JSON.stringify([whole, stored])).toMatch(/SECRET.*SECRET/)
    for (const shown of [
      Secrets.redactor([Shape.of(schema)])(whole),
      ...[stored, inJournal].map(Secrets.redactor([]))
    ]) {
      expect(JSON.stringify(shown)).not.toContain("SECRET")
      expect(JSON.stringify(shown)).toContain("OPEN")
      expect(Secrets.hasMask(shown)).toBe(true)
    }
  }
})

it("stored JSON is read with and without its label, also if it looks like one", () => {
  const [plain, hidden] = [Text, Schema.Redacted(Text)].map((token) => JsonCodec.stored(Struct({ token }) as Any))
  expect(Schema.decodeSync(plain!)(jsonOf(hidden!, { token: secret }))).toEqual({ token: "SECRET" })
  expect(Redacted.value(Schema.decodeSync(hidden!)(jsonOf(plain!, { token: "SECRET" })).token)).toBe("SECRET")
  const [record, lookalike] = [JsonCodec.stored(Schema.Record(Text, Text)), { $weft: "secrets", value: "mine" }]
  expect(Schema.decodeSync(record)(jsonOf(record, lookalike))).toEqual(lookalike)
})

const fits = (old: Any, next: Any) => differences(Shape.of(old), Shape.of(next)).length === 0

it("Redacted comes and goes without a migration only where the bytes stay the same", () => {
  const contents: ReadonlyArray<readonly [Any, unknown]> = [
    [Text, "a"],
    [Schema.Literal("a"), "a"],
    [Schema.Int, 7],
    [Schema.Number, 0.5],
    [Schema.BigInt, 7n],
    [Schema.NullOr(Text), "a"],
    [Schema.Array(Text), ["a", "a"]],
    [TaggedStruct("A", { n: Schema.Int }), { _tag: "A", n: 1 }]
  ]
  const field = (it: Any) => Struct({ id: Schema.Int, it })
  const places: Record<string, readonly [(it: Any) => Any, (it: unknown) => unknown]> = {
    root: [(it) => it, (it) => it],
    field: [field, (it) => ({ id: 1, it })],
    optional: [(it) => field(Schema.optional(it)), (it) => ({ id: 1, it })],
    list: [(it) => field(Schema.Array(it)), (it) => ({ id: 1, it: [it, it] })],
    rows: [(it) => field(Schema.Array(field(it))), (it) => ({ id: 1, it: [1, 2].map((id) => ({ id, it })) })],
    tag: [(it) => Union([field(it), TaggedStruct("B", {})]), (it) => ({ id: 1, it })]
  }
  const compatible: Array<string> = []
  for (const [kind, hide] of Object.entries(kinds))
    for (const [place, [schemaOf, valueOf]] of Object.entries(places))
      for (const [content, value] of contents) {
        const [plain, hidden] = [schemaOf(content), schemaOf(hide(content))]
        if (!fits(plain, hidden) && !fits(hidden, plain)) continue
        const { bytes } = new Codec(plain).encode(valueOf(value), 1, "")
        expect(
          new Codec(hidden).isLossless(new Value(bytes), 1, ""),
          `${kind} ${place} ${JSON.stringify(Shape.of(content))}`
        ).toBe(true)
        if (content === Text && fits(plain, hidden) && fits(hidden, plain)) compatible.push(`${kind} ${place}`)
      }
  expect(compatible).toEqual([
    ...Object.keys(places)
      .slice(1)
      .map((place) => `Redacted ${place}`),
    ...Object.keys(places).map((place) => `RedactedFromValue ${place}`)
  ])
  const reverse = (text: string) => text.split("").toReversed().join("")
  const encrypted = Text.pipe(
    Schema.decodeTo(
      Schema.Redacted(Text),
      SchemaTransformation.transform({
        decode: (text) => Redacted.make(reverse(text)),
        encode: (it) => reverse(Redacted.value(it))
      })
    )
  )
  expect(fits(field(Text), field(encrypted))).toBe(false)
})

it("a field of a DStruct has a codec of its own, so it can't become Redacted without a migration", () =>
  Effect.gen(function* () {
    yield* DStruct.make("settings", { fields: { token: Text }, initial: { token: "" } }).patch({ token: "a" })
    const next = DStruct.make("settings", { fields: { token: Schema.Redacted(Text) }, initial: { token: secret } })
    expect((yield* Effect.flip(next.get)).reason._tag).toBe("SchemaMismatch")
  }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))
