/**
 * `Secrets.redactor` masks the `Redacted` parts of a JSON value. It finds them by the value's shape, or by the label
 * (`$weft: "secrets"`) that `JsonCodec.stored` adds.
 */
import { Exit, Option, Redacted, Result, Schema } from "effect"
import { expect, it } from "vitest"
import * as Secrets from "../../../src/core/values/Secrets.ts"
import * as Shape from "../../../src/core/values/Shape.ts"
import * as JsonCodec from "../../../src/data/schema/json/JsonCodec.ts"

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
  const afterOpenText = (schema: Any, value: unknown) => [Schema.Tuple([Text, schema]), ["OPEN", value]] as const
  return [
    [Account, new Account(login)],
    [Schema.Record(Text, Schema.Array(Login)), { a: [login, login] }],
    afterOpenText(Schema.Record(Text, Login), { $weft: login, other: login }),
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
    afterOpenText(Login.pipe(Schema.encodeKeys({ token: "t" })), login),
    afterOpenText(Union([Text, Hidden]), secret),
    afterOpenText(Schema.fromJsonString(Schema.toCodecJson(Login)), login),
    afterOpenText(Schema.Exit(Login, Text, Schema.Defect()), Exit.succeed(login))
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

it("stored JSON decodes with or without the label, and data that looks like a label is preserved", () => {
  const [plain, hidden] = [Text, Schema.Redacted(Text)].map((token) => JsonCodec.stored(Struct({ token }) as Any))
  expect(Schema.decodeSync(plain!)(jsonOf(hidden!, { token: secret }))).toEqual({ token: "SECRET" })
  expect(Redacted.value(Schema.decodeSync(hidden!)(jsonOf(plain!, { token: "SECRET" })).token)).toBe("SECRET")
  const [record, lookalike] = [JsonCodec.stored(Schema.Record(Text, Text)), { $weft: "secrets", value: "mine" }]
  expect(Schema.decodeSync(record)(jsonOf(record, lookalike))).toEqual(lookalike)
})
