/** Compares what a server concludes from a client's signature with what the client's own Schema does. */
import { Effect, Exit, Option, Schema, SchemaGetter } from "effect"
import { describe, expect, it } from "vitest"
import { JsonCodec } from "@weft/domain/internal"
import { undecodable } from "@weft/domain/internal/errors"
import * as Prng from "@weft/domain/testing/Prng"
import { drawAllowedChange, drawNewLiteral, drawOtherChange } from "@weft/domain/test/schemas/changes"
import { exactText } from "@weft/domain/test/schemas/exactText"
import { build, drawStruct, formatPlan } from "@weft/domain/test/schemas/Plan"
import { described } from "../../src/collections/Kind.ts"
import { ClientSchemas } from "../../src/serve/schemas/ClientSchemas.ts"
import { isCertainToRead } from "../../src/serve/schemas/ifConfirmed.ts"
import { mergeOf } from "../../src/serve/schemas/unknownFields.ts"

type Any = Schema.Codec<any, any>
const { Array, Int, Literals, NullOr, optional, optionalKey, String, Struct, Tuple, Union } = Schema

const run = <A, E>(effect: Effect.Effect<A, E, any>) => Effect.runSyncExit(effect as Effect.Effect<A, E>)
const send = (from: Any, to: Any, value: unknown) =>
  run(Effect.flatMap(Schema.encodeEffect(JsonCodec.of(from))(value), Schema.decodeEffect(JsonCodec.of(to))))

const pair = (server: Any, client: Any) => {
  const schemas = new ClientSchemas(described({ value: server }), described({ value: client }).signature().text)
  return {
    schemas,
    isCertain: (value: unknown) =>
      Effect.runSync(isCertainToRead(schemas, [[["value"], value]]) as Effect.Effect<boolean>),
    /** Returns what the server stores if the client writes `value` over `stored`. */
    write: (stored: unknown, value: unknown) =>
      run(
        Effect.flatMap(
          send(client, server, value),
          (sent) => mergeOf("map", schemas)?.(Effect.succeedSome(stored), sent, {}) ?? Effect.succeed(sent)
        )
      )
  }
}

const pairs = Number(process.env["WEFT_HISTORIES"] ?? 40)
const seed = Prng.chooseSeed()

it("over random Schemas, the server never vouches for an unreadable value, and an unchanged write loses nothing", () => {
  const random = Prng.make(seed)
  for (let i = 0; i < pairs; i++) {
    const plan = drawStruct(random)
    const draw = random.pick([drawAllowedChange, drawAllowedChange, drawNewLiteral, drawOtherChange])
    const change = draw(random, plan)
    if (change === undefined) continue
    const [client, server] = [build(plan), build(change.plan)]
    const { isCertain, write } = pair(server.schema, client.schema)
    for (let j = 0; j < 4; j++) {
      const value = server.drawValue(random)
      const read = send(server.schema, client.schema, value)
      const label = `WEFT_SEED=${seed}: ${formatPlan(plan)}, ${change.kind}: ${change.text}, ${exactText(value)}`
      if (Exit.isFailure(read)) expect(isCertain(value), label).toBe(false)
      else if (change.kind === "new optional field") {
        const written = write(value, read.value)
        // A merge can't look into an `Exit`, so it may refuse.
        if (Exit.isSuccess(written) || !label.includes("exit<"))
          expect(Exit.map(written, exactText), label).toEqual(Exit.succeed(exactText(value)))
      }
    }
  }
})

const [Two, Three] = [Literals(["a", "b"]), Literals(["a", "b", "c"])]
const tagged = (tag: string) => Schema.TaggedStruct(tag, { n: Int })
const below = (max: number) => Int.check(Schema.isLessThan(max))
const treeOf = (kind: Any) => {
  const Tree: Any = Struct({ kind, next: optionalKey(Schema.suspend(() => Tree)) })
  return Tree
}
const doubled = (type: Any) =>
  Int.pipe(
    Schema.decodeTo(type, {
      decode: SchemaGetter.transform((n) => 2 * n),
      encode: SchemaGetter.transform((n) => n / 2)
    })
  )
const around = (of: (part: Any) => Any, wrap: (part: string) => unknown) =>
  [of(Three), of(Two), wrap("a"), wrap("c")] as const
const pattern = String.check(Schema.isPattern(/^a/))

it.each<readonly [string, server: Any, client: Any, readable: unknown, unreadable: unknown]>([
  ["a literal", Three, Two, "a", "c"],
  ["a tagged member", Union([tagged("a"), tagged("b")]), tagged("a"), { _tag: "a", n: 1 }, { _tag: "b", n: 1 }],
  ["null", NullOr(tagged("a")), tagged("a"), { _tag: "a", n: 1 }, null],
  ["a looser bound", below(1000), below(100), 99, 100],
  ["a looser length", Array(Int), Array(Int).check(Schema.isMaxLength(1)), [1], [1, 2]],
  ["an array that may be empty", Array(Int), Schema.NonEmptyArray(Int), [1], []],
  ["a longer tuple", Tuple([Int, optionalKey(Int)]), Tuple([Int]), [1], [1, 2]],
  ["an optional field", Struct({ a: optionalKey(Int) }), Struct({ a: Int }), { a: 1 }, {}],
  [
    "a literal beside a pattern",
    ...around(
      (kind) => Tuple([pattern, kind]),
      (kind) => ["a", kind]
    )
  ],
  [
    "a literal beside type tags",
    ...around(
      (kind) => Struct({ kind: optional(NullOr(kind)) }),
      (kind) => ({ kind })
    )
  ],
  [
    "a literal with a default",
    ...around(
      (kind) => Struct({ kind: kind.pipe(Schema.withDecodingDefault(Effect.succeed("a"))) }),
      (kind) => ({ kind })
    )
  ],
  [
    "a literal in JSON text",
    ...around(
      (kind) => Schema.fromJsonString(Struct({ kind })),
      (kind) => ({ kind })
    )
  ],
  [
    "a literal in a record",
    ...around(
      (kind) => Schema.Record(String, kind),
      (key) => ({ key })
    )
  ],
  [
    "a literal in a Map",
    ...around(
      (kind) => Schema.ReadonlyMap(Int, kind),
      (kind) => new Map([[1, kind]])
    )
  ],
  ["a literal in a tree", ...around(treeOf, (kind) => ({ kind: "a", next: { kind: "b", next: { kind } } }))],
  ["a looser bound after a transformation", doubled(below(1000)), doubled(below(100)), 98, 100],
  [
    "a member with more fields",
    ...around(
      (kind) => Union([Struct({ n: Int }), Struct({ n: Int, kind })]),
      (kind) => ({ n: 1, kind })
    )
  ]
])("if the server's Schema gains %s, it tells readable values from others", (_, server, client, readable, unreadable) =>
  expect([readable, unreadable].map(pair(server, client).isCertain)).toEqual([true, false])
)

it.each<readonly [string, server: Any, client: Any, value: unknown]>([
  ["a pattern", String, pattern, "a"],
  ["a check of its own", Int, Int.check(Schema.makeFilter(() => true)), 1],
  ["a check of a union", Three, Two.check(Schema.makeFilter(() => true)), "a"],
  ["a costly check", Int, Int.check(Schema.isMultipleOf(1)), 1],
  ["many checks", Int, [2, 3, 4, 5, 6].reduce((each, max) => each.check(Schema.isLessThan(max)), Int), 1],
  ["a transformation", Int, doubled(Int), 1],
  ["a transformation of a struct", tagged("a"), tagged("a").pipe(Schema.decodeTo(tagged("a"))), { _tag: "a", n: 1 }],
  ["another version of a transformation", doubled(Int).annotate({ storedAs: "2" }), doubled(Int), 2],
  ["other type tags", Literals(["", 1n, 2n]), Literals(["", 2n, 1n]), 1n],
  [
    "a required field that the server may omit",
    Struct({ a: Int.pipe(Schema.withDecodingDefaultKey(Effect.succeed(0), { encodingStrategy: "omit" })) }),
    Struct({ a: Int }),
    { a: 0 }
  ],
  ["a first element of its own", Array(Two), Schema.TupleWithRest(Tuple([Schema.Literal("a")]), [Two]), ["b"]],
  ["no type tags", Union([String, Schema.BigInt]), Schema.BigInt, 1n],
  ["other keys in a record", Schema.Record(String, Int), Schema.Record(pattern, Int), { a: 1 }],
  ["only the older of two encodings", Union([Schema.FiniteFromString, Schema.Finite]), Schema.Finite, 1]
])("if the client has %s, the server can't tell", (_, server, client, value) =>
  expect(pair(server, client).isCertain(value)).toBe(false)
)

const [Old, New] = [Struct({ n: Int }), Struct({ n: Int, x: optionalKey(String) })]

it.each<readonly [string, of: (part: Any) => Any, value: unknown, isCertain: boolean]>([
  ["the number of fields", (part) => part.check(Schema.isMinProperties(2)), { n: 1, x: "" }, false],
  ["a union", (part) => NullOr(part).check(Schema.makeFilter(() => true)), { n: 1, x: "" }, false],
  ["uniqueness", (part) => Array(part).check(Schema.isUnique()), [{ n: 1, x: "" }, { n: 1 }], false],
  ["a length", (part) => Array(part).check(Schema.isMinLength(1)), [{ n: 1, x: "" }], true],
  ["another part", (part) => Tuple([part, Old.check(Schema.isMinProperties(1))]), [{ n: 1, x: "" }, { n: 1 }], true]
])("an equal check of %s leaves a doubt only if it may see a field that the client drops", (_, of, value, expected) => {
  const { isCertain, schemas } = pair(of(New), of(Old))
  expect(schemas.readsAll || isCertain(value)).toBe(expected)
})

it("an update fails if the server can't read the stored value, and a set replaces it", () => {
  const { schemas } = pair(New, Old)
  const write = (wasRead: boolean) =>
    run(mergeOf("map", schemas)!(undecodable("", { key: "map" }), { n: 1 }, { wasRead }))._tag
  expect([write(true), write(false)]).toEqual(["Failure", "Success"])
})

const WithDefault = Struct({ n: Int, x: String.pipe(Schema.withDecodingDefaultKey(Effect.succeed(""))) })
let nonce = 0
const encrypted = (part: Any) =>
  Struct({ nonce: Int, text: String }).pipe(
    Schema.decodeTo(Schema.fromJsonString(part), {
      decode: SchemaGetter.transform(({ text }) => text),
      encode: SchemaGetter.transform((text) => ({ nonce: nonce++, text }))
    })
  )
const Money = (part: Any) =>
  Schema.declare((value): value is URLSearchParams => value instanceof URLSearchParams, {
    toCodecJson: () =>
      Schema.link<URLSearchParams>()(part, {
        decode: SchemaGetter.transform((json) => new URLSearchParams({ json: JSON.stringify(json) })),
        encode: SchemaGetter.transform((value) => JSON.parse(value.get("json")!))
      })
  })
const refused = Symbol("refused")
const inside = (of: (part: Any) => Any, wrap: (part: any) => unknown, isKept = true) =>
  [of(New), of(Old), wrap({ n: 0, x: "x" }), wrap({ n: 1 }), isKept ? wrap({ n: 1, x: "x" }) : refused] as const
const same = (part: unknown) => part
/** Its decoded side shows no fields. */
const joined = (part: Any) =>
  part.pipe(
    Schema.decodeTo(String, {
      decode: SchemaGetter.transform((fields) => JSON.stringify(fields)),
      encode: SchemaGetter.transform((text) => JSON.parse(text))
    })
  )
const named = (name: string) => Struct({ [name]: optionalKey(Int) }).pipe(Schema.encodeKeys({ [name]: "n" }))

it.each<readonly [string, server: Any, client: Any, stored: unknown, written: unknown, expected: unknown]>([
  ["in JSON text", ...inside(Schema.fromJsonString, same)],
  ["in an encrypted struct", ...inside(encrypted, same)],
  ["in a type of the application", ...inside(Money, (json) => new URLSearchParams({ json: JSON.stringify(json) }))],
  [
    "in JSON text under another key",
    ...inside(
      (part) => Struct({ a: Schema.fromJsonString(part) }).pipe(Schema.encodeKeys({ a: "b" })),
      (a) => ({ a })
    )
  ],
  [
    "beside an absent URL",
    ...inside(
      (part) => Struct({ part, url: optionalKey(Schema.URL) }),
      (part) => ({ part })
    )
  ],
  ["on the encoded side only", ...inside(joined, JSON.stringify)],
  [
    "beside a date that the client reads as a string",
    Struct({ ...New.fields, at: Schema.Date }),
    Struct({ ...Old.fields, at: String }),
    { n: 0, x: "x", at: new Date(0) },
    { n: 1, at: "1970-01-01" },
    { n: 1, x: "x", at: new Date(0) }
  ],
  ["in an Option", ...inside(Schema.Option, Option.some)],
  ["in a union with type tags", ...inside((part) => Union([part, Schema.Record(String, String), Schema.Date]), same)],
  [
    "in a member with more fields",
    ...inside(
      (part) => Union([Struct({ a: Int }), Struct({ a: Int, part })]),
      (part) => ({ a: 1, part })
    )
  ],
  [
    "in a record",
    ...inside(
      (part) => Schema.Record(String, part),
      (n) => ({ n })
    )
  ],
  ["in a tree", ...inside(treeOf, (kind) => ({ kind: { n: 0 }, next: { kind } }))],
  ["in an array", ...inside(Array, (part) => [part], false)],
  [
    "in a Map",
    ...inside(
      (part) => Schema.ReadonlyMap(Int, part),
      (part) => new Map([[1, part]]),
      false
    )
  ],
  [
    "that is absent, beside an Exit",
    Schema.Exit(New, String, String),
    Schema.Exit(Old, String, String),
    Exit.succeed({ n: 0 }),
    Exit.succeed({ n: 1 }),
    Exit.succeed({ n: 1 })
  ],
  ["with a default", WithDefault, Old, { n: 0, x: "x" }, { n: 1 }, { n: 1, x: "x" }],
  [
    "in an array, but only its default",
    Array(WithDefault),
    Array(Old),
    [{ n: 0, x: "" }],
    [{ n: 1 }],
    [{ n: 1, x: "" }]
  ],
  [
    "beside a ciphertext in an array",
    Array(Struct({ ...New.fields, secret: encrypted(Int) })),
    Array(Struct({ ...Old.fields, secret: encrypted(Int) })),
    [{ n: 0, x: "x", secret: 1 }],
    [
      { n: 1, secret: 2 },
      { n: 0, secret: 1 }
    ],
    [
      { n: 1, secret: 2 },
      { n: 0, x: "x", secret: 1 }
    ]
  ],
  [
    "under a check",
    New.check(Schema.makeFilter(({ n, x }) => n === 0 || x === undefined)),
    Old,
    { n: 0, x: "x" },
    { n: 1 },
    refused
  ],
  ["under another name", named("new"), named("old"), { new: 0 }, { old: 1 }, { new: 1 }],
  [
    "in an unreadable value",
    Array(Struct({ ...New.fields, kind: Three })),
    Array(Struct({ ...Old.fields, kind: Two })),
    [{ n: 0, x: "x", kind: "c" }],
    [{ n: 1, kind: "a" }],
    [{ n: 1, kind: "a" }]
  ],
  [
    "in an unknown member",
    Union([tagged("a"), Schema.TaggedStruct("b", New.fields)]),
    tagged("a"),
    { _tag: "b", n: 0, x: "x" },
    { _tag: "a", n: 1 },
    { _tag: "a", n: 1 }
  ],
  [
    "in a value that a later member reads",
    Struct({ ...New.fields, kind: Two }),
    Union(["a", "b"].map((kind) => Struct({ ...Old.fields, kind: Schema.Literal(kind) }))),
    { n: 0, x: "x", kind: "b" },
    { n: 1, kind: "b" },
    { n: 1, x: "x", kind: "b" }
  ]
])("a write over a field %s", (_, server, client, stored, written, expected) => {
  const result = pair(server, client).write(stored, written)
  const toJson = Schema.encodeSync(JsonCodec.of(Schema.toType(server)))
  if (expected === refused) expect(`${result}`).toMatch(/this client does not know/)
  else expect(Exit.map(result, toJson)).toEqual(Exit.succeed(toJson(expected)))
})

class OldClass extends Schema.Class<OldClass>("Old")(Old.fields) {}
const orZero = (number: Any) => number.pipe(Schema.catchDecoding(() => Effect.succeedSome(0)))
const withNumber = (part: typeof Old | typeof New, k: Any) => Struct({ ...part.fields, k })

/** Each client can read `{ n: 0, k: 9, x: "kept" }`, although a part of its shape seems to reject that. */
const lenientClients: ReadonlyArray<readonly [string, server: Any, client: Any]> = [
  ["a check that passes without the field", New, Old.check(Schema.isMaxProperties(1))],
  ["such a check of a union", NullOr(New), NullOr(Old).check(Schema.isMaxProperties(1) as never)],
  ["a class", New, OldClass],
  ["a fallback", withNumber(New, Int), withNumber(Old, orZero(below(5)))],
  ["a fallback, as the server has", withNumber(New, orZero(Int)), withNumber(Old, orZero(below(5)))]
]

const containers: ReadonlyArray<readonly [string, of: (part: Any) => Any, wrap: (part: any) => unknown]> = [
  ["by itself", (part) => part, same],
  ["in an optional field", (part) => Struct({ part: optional(part) }), (part) => ({ part })],
  ["in a union", (part) => Union([part, Schema.Boolean]), same],
  ["in JSON text", Schema.fromJsonString, same],
  ["in an encrypted struct", encrypted, same],
  ["in a record", (part) => Schema.Record(String, part), (part) => ({ part })]
]

// The server lets a client replace what it can't read. So it must never take a readable value for unreadable.
describe.each(lenientClients)("a client that has %s keeps an unknown field", (_, serverPart, clientPart) => {
  it.each(containers)("%s", (_, of, wrap) => {
    const [server, client] = [of(serverPart), of(clientPart)]
    const stored = wrap({ n: 0, k: 9, x: "kept" })
    const written = Effect.flatMap(send(server, client, stored), (read) => pair(server, client).write(stored, read))
    expect(JSON.stringify(Effect.runSync(written))).toContain('"x":"kept"')
  })
})
