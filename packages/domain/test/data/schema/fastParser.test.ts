/**
 * Compares the fast parser with Effect's on the JSON of random Schemas, with valid and invalid values and JSON. The
 * fast parser may decline an input, which Effect's parser then handles. Replay with `WEFT_SEED=<seed> npx vitest run
 * packages/domain/test/data/schema/fastParser.test.ts`.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import * as SchemaTransformation from "effect/SchemaTransformation"
import { expect, it } from "vitest"
import { maskText, redactor } from "../../../src/core/values/Secrets.ts"
import * as Shape from "../../../src/core/values/Shape.ts"
import * as FastParser from "../../../src/data/schema/fast/FastParser.ts"
import * as JsonCodec from "../../../src/data/schema/json/JsonCodec.ts"
import { toJsonBy } from "../../../src/data/schema/json/toJson.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { exactText } from "../../support/schemas/exactText.ts"
import { build, drawPlan } from "../../support/schemas/Plan.ts"
import { SchemaDrawer } from "../../core/drawnSchemas.ts"

type AnyCodec = Schema.Codec<unknown, unknown>

const seed = Prng.chooseSeed()
const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/domain/test/data/schema/fastParser.test.ts`
const schemas = isFullScale ? 3_000 : 60
const bothOptions: ReadonlyArray<SchemaAST.ParseOptions> = [{}, { onExcessProperty: "error" }]

/** Also shows the order of the fields, and the class of each object. */
const textOf = (value: unknown): string =>
  exactText(value) +
  JSON.stringify(value, (_, part: any) =>
    typeof part === "bigint" ? 0 : Predicate.isObject(part) ? { ...part, class: part.constructor?.name } : part
  )

const mismatches = [
  null,
  undefined,
  "",
  "7",
  "NaN",
  "-0",
  "2026-02-30",
  0,
  -0,
  1.5,
  Number.NaN,
  true,
  [],
  {},
  new Date(0)
]

/** Copies plain objects and arrays with some parts replaced, added, removed or reordered. */
const damage = (random: Prng.Prng, given: unknown): unknown => {
  if (random.chance(0.05)) return random.pick(mismatches)
  const isPlain = Predicate.isObject(given) && Object.getPrototypeOf(given) === Object.prototype
  if (!isPlain && !Array.isArray(given)) return given
  const kept = Object.entries(given).filter(() => !random.chance(0.05))
  const parts = kept.map(([name, part]) => [name, damage(random, part)] as const)
  if (random.chance(0.1)) parts.push([random.pick(["excess", "$weft", "__proto__"]), random.pick(mismatches)])
  return isPlain ? Object.fromEntries(parts.toReversed()) : parts.map(([, part]) => part)
}

const toLast = SchemaTransformation.transform<unknown, unknown>({ decode: () => "last", encode: () => "last" })
const Last = Schema.Unknown.pipe(Schema.decodeTo(Schema.Unknown, toLast))

/** Counts inputs: accepted by the fast parser (`taken`), invalid (`refused`), and valid but declined (`left`). */
class Counts {
  taken = 0
  refused = 0
  left = 0

  /** Compares both parsers in one direction, and returns the result of Effect's. */
  compare(direction: "encode" | "decode", codec: AnyCodec, input: unknown, options: SchemaAST.ParseOptions) {
    const expected = Schema.decodeUnknownExit(direction === "encode" ? Schema.flip(codec) : codec, options)(input)
    const fast = FastParser[`${direction}Option`](codec, options)(input)
    this[Exit.isFailure(expected) ? "refused" : Option.isSome(fast) ? "taken" : "left"]++
    if (Option.isSome(fast))
      expect(textOf(fast.value), replay).toBe(Exit.isSuccess(expected) ? textOf(expected.value) : "refused")
    // In a union, a wrong rejection would pass the input to the next member.
    const inUnion = FastParser[`${direction}Option`](Schema.Union([codec, Last]), options)(input)
    if (Option.isSome(inUnion)) expect(inUnion.value === "last", replay).toBe(Exit.isFailure(expected))
    return expected
  }
}

const expectSameAsEffect = (draw: (random: Prng.Prng) => { schema: Schema.Top; value: (i: number) => unknown }) => {
  const [random, counts] = [Prng.make(seed), new Counts()]
  for (let i = 0; i < schemas; i++) {
    const { schema, value } = draw(random)
    const codec = JsonCodec.of(schema as AnyCodec)
    for (let n = 0; n < 4; n++) {
      const [input, options] = [value(n), bothOptions[n >> 1]!]
      counts.compare("encode", codec, damage(random, input), options)
      const json = counts.compare("encode", codec, input, options)
      if (Exit.isFailure(json)) continue
      for (const given of [json.value, damage(random, json.value), damage(random, json.value)])
        counts.compare("decode", codec, given, options)
    }
  }
  const message = `${JSON.stringify(counts)}; ${replay}`
  expect(counts.taken, message).toBeGreaterThan(4 * schemas)
  expect(counts.refused, message).toBeGreaterThan(schemas)
  expect(counts.left, message).toBeLessThan(0.02 * counts.taken)
}

it("gives what Effect gives for the Schemas of the fast codec", { timeout: 600_000 }, () =>
  expectSameAsEffect((random) => {
    const drawer = new SchemaDrawer(random)
    const { schema, value } = drawer.whole()
    const valueAt = (i: number) => {
      drawer.faultRate = i % 2 === 0 ? 0 : 0.1
      return value()
    }
    return { schema, value: valueAt }
  })
)

it("gives what Effect gives for Schemas of every kind, and for unions of them", { timeout: 600_000 }, () =>
  expectSameAsEffect((random) => {
    const plan = drawPlan(random)
    const { drawValue, schema } = build(random.chance(0.5) ? plan : { t: "union", of: [plan, drawPlan(random, 1)] })
    return { schema, value: () => drawValue(random) }
  })
)

it("gives what Effect gives for unusual Schemas and values", () => {
  const { Int, String: Text, Struct, Union } = Schema
  const withDefault = Int.pipe(Schema.withDecodingDefaultKey(Effect.succeed(5)))
  const inputs = [
    ...mismatches,
    { a: 1 },
    { a: undefined },
    { a: "1" },
    { a: 1, b: 2 },
    { a: Option.none() },
    { a: 1, [Symbol("b")]: 2 },
    Object.create({ a: 1 }),
    JSON.parse('{"__proto__":1}'),
    ["a", 1],
    ["a", 1, 2],
    ["a"],
    Array(1)
  ]
  const unusual: ReadonlyArray<Schema.Top> = [
    Struct({}),
    Struct({ a: Int }),
    Struct({ a: Schema.optionalKey(Int) }),
    Struct({ a: withDefault }),
    Struct({ a: Schema.optionalKey(Schema.suspend(() => withDefault)) }),
    Struct({ a: Schema.OptionFromOptionalKey(Int) }),
    Struct({ a: Schema.Literal(1).pipe(Schema.catchDecoding(() => Effect.succeedSome(1 as const))) }),
    Struct({ a: Schema.FiniteFromString }).check(Schema.makeFilter(({ a }) => a !== 1)),
    Struct({ b: Schema.Literal(1) }).pipe(Schema.encodeKeys({ b: "a" })),
    Struct({ toString: Schema.optionalKey(Int) }),
    Schema.Record(Text, Int),
    Schema.Record(Text.check(Schema.isMinLength(2)), Int),
    Schema.StructWithRest(Struct({ a: Int }), [Schema.Record(Text, Int)]),
    Schema.Tuple([Text, Schema.optionalKey(Int)]),
    Schema.TupleWithRest(Schema.Tuple([Text]), [Int, Int]),
    Schema.Array(Schema.Undefined),
    Schema.Literal(0),
    Union([Int, Schema.Finite], { mode: "oneOf" })
  ]
  const counts = new Counts()
  for (const schema of unusual)
    for (const direction of ["encode", "decode"] as const)
      for (const options of bothOptions)
        for (const input of inputs) counts.compare(direction, schema as AnyCodec, input, options)
  expect(counts.left).toBeLessThan(0.1 * counts.taken)
})

it("encodes a value with a field that falls back to Effect's parser, and keeps secrets hidden", () => {
  const User = Schema.Struct({ tokens: Schema.Array(Schema.Redacted(Schema.String)), score: Schema.Number })
  const user = { tokens: [Redacted.make("hunter2")], score: -Infinity }
  const json = { tokens: ["hunter2"], score: "-Infinity" }
  expect(FastParser.encodeOption(JsonCodec.of(User))(user)).toEqual(Option.some(json))
  const shown = redactor([Shape.of(User)])(toJsonBy(User)(user))
  expect(JSON.stringify(shown)).toBe(`{"tokens":[${maskText}],"score":"-Infinity"}`)
  const sealed = JsonCodec.of(Schema.Struct({ token: Schema.Redacted(Schema.String, { disallowJsonEncode: true }) }))
  expect(() => FastParser.encodeSync(sealed)({ token: Redacted.make("hunter2") })).toThrow("Cannot serialize")
})

it("checks each part of a recursive union once, although its tag comes last", () => {
  let checks = 0
  const name = Schema.String.check(Schema.makeFilter(() => ++checks > 0))
  const member = (kind: string) =>
    Schema.Struct({ name, next: Schema.optionalKey(Schema.suspend(() => Chain)), kind: Schema.Literal(kind) })
  const Chain: AnyCodec = Schema.Union([member("a"), member("b")])
  let chain: object = { name: "", kind: "b" }
  for (let i = 1; i < 10; i++) chain = { name: "", next: chain, kind: "b" }
  expect(FastParser.decodeOption(Chain)(chain)).toEqual(Option.some(chain))
  expect(checks).toBe(10)
})

it("writes dates of all years as Effect does", () => {
  const encode = FastParser.encodeOption(JsonCodec.of(Schema.Date))
  const years = ["-000001", "0000", "0999", "1000", "1969", "2024", "9999", "+010000"]
  for (const text of years.flatMap((year) => [`${year}-01-02T03:04:05.006Z`, `${year}-12-31T23:59:59.999Z`]))
    expect(encode(new Date(text))).toEqual(Option.some(text))
})
