/**
 * The rule that decides whether values of an old Schema can be read with a new one (`ShapeDifference.ts`), checked
 * against the real codec in both directions. A `Plan` describes a generated Schema. Replay with `WEFT_SEED=<seed>`.
 */
import * as Context from "effect/Context"
import * as DateTime from "effect/DateTime"
import * as Schema from "effect/Schema"
import * as SchemaTransformation from "effect/SchemaTransformation"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import { describe, expect, it } from "vitest"
import { StoreError } from "../../src/backend/StoreError.ts"
import { Codec } from "../../src/data/schema/codec/Codec.ts"
import { KeyOf } from "../../src/data/schema/keys/Key.ts"
import { restoreSchema } from "../../src/data/schema/newer/restoreSchema.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import * as Shape from "../../src/core/values/Shape.ts"
import { differences } from "../../src/core/values/ShapeDifference.ts"
import { hashOf, mayBeCompatible } from "../../src/core/values/ShapeOutline.ts"
import { Value } from "../../src/core/values/Value.ts"
import * as Prng from "../../testing/Prng.ts"
import { drawAllowedChange, drawOtherChange } from "../support/schemas/changes.ts"
import { exactText } from "../support/schemas/exactText.ts"
import { build, drawPlan, formatPlan, type Plan } from "../support/schemas/Plan.ts"
import { isFullScale } from "../../testing/scale.ts"
import { checksCoverage, replayVariables, slack } from "../support/luck.ts"

const seed = Prng.chooseSeed()
const replay = `replay: ${replayVariables(seed)} npx vitest run packages/domain/test/core/shapes.simulation.test.ts`
const scale = isFullScale ? 100 : 1
const key = encode(["c"])
const S = Schema

/** As after a restart: the old shape comes from the store, as JSON. */
const diff = (old: Schema.Constraint, next: Schema.Constraint) =>
  differences(JSON.parse(JSON.stringify(Shape.of(old))) as Shape.Shape, Shape.of(next))

/** What a value of one codec reads as under another. */
const readAs = (writer: Codec<unknown>, reader: Codec<unknown>, value: unknown): string => {
  const { bytes } = writer.encode(value, 1, key, Context.empty())
  try {
    return exactText(reader.decode(new Value(bytes), key, Context.empty()))
  } catch (error) {
    if (error instanceof StoreError) return error.message
    throw error
  }
}

const readsTheSame = (old: Schema.Constraint, next: Schema.Constraint, value: unknown): boolean =>
  readAs(new Codec(old, true), new Codec(next, true), value) === exactText(value)

/** Draws values of `old` until one reads differently under `next`, and describes it. */
const findMisread = (random: Prng.Prng, old: Plan, next: Plan, tries: number): string | undefined => {
  const { drawValue, schema } = build(old)
  const [writer, reader] = [new Codec<unknown>(schema, true), new Codec<unknown>(build(next).schema, true)]
  for (let i = 0; i < tries; i++) {
    const value = drawValue(random)
    const read = readAs(writer, reader, value)
    // A struct may become a class, and back.
    if (read.replaceAll("class {", "{") !== exactText(value).replaceAll("class {", "{"))
      return `${exactText(value)} reads as ${read}`
  }
  return undefined
}

const planDiff = (old: Plan, next: Plan) => diff(build(old).schema, build(next).schema)
const labelOf = (old: Plan, next: Plan) => `${formatPlan(old)}\n${formatPlan(next)}\n${replay}\n`

describe("generated changes of Schemas", { timeout: 60_000 * scale }, () => {
  it("accepts up to three allowed changes in a row, and old values read the same", () => {
    const random = Prng.make(seed)
    for (let i = 0; i < 250 * scale; i++) {
      const old = drawPlan(random)
      let next = old
      for (let steps = random.between(1, 3); steps > 0; steps--) next = drawAllowedChange(random, next)?.plan ?? next
      expect(planDiff(old, next), labelOf(old, next)).toEqual([])
      expect(findMisread(random, old, next, 6), labelOf(old, next)).toBeUndefined()
    }
  })

  it("mayBeCompatible never rules out an accepted change, and rules out most refused ones", () => {
    const random = Prng.make(seed)
    const counts = { refused: 0, ruledOut: 0 }
    for (let i = 0; i < 100 * scale; i++) {
      const plans = [drawPlan(random)]
      for (let steps = 0; steps < 3; steps++)
        plans.push(random.pick([drawAllowedChange, drawOtherChange])(random, plans.at(-1)!)?.plan ?? plans[0]!)
      const shapes = plans.map((plan) => Shape.of(build(plan).schema))
      for (const [old, next] of shapes.flatMap((a) => shapes.map((b) => [a, b] as const))) {
        const label = () => `${JSON.stringify(old)}\n${JSON.stringify(next)}\n${replay}`
        if (differences(old, next).length > 0) {
          counts.refused++
          if (!mayBeCompatible(old, next)) counts.ruledOut++
        } else if (!mayBeCompatible(old, next) || (differences(next, old).length === 0 && hashOf(old) !== hashOf(next)))
          expect.fail(label())
      }
    }
    expect(counts.ruledOut, replay).toBeGreaterThan(counts.refused / 2 / slack)
  })

  it("accepts any other change only if old values read the same, and rarely refuses needlessly", () => {
    const random = Prng.make(seed)
    const counts = { accepted: 0, refused: 0 }
    const needless: Array<string> = []
    for (let i = 0; i < 600 * scale; i++) {
      const old = drawPlan(random, random.between(1, 2))
      const change = drawOtherChange(random, old)
      if (change === undefined) continue
      const isAccepted = planDiff(old, change.plan).length === 0
      counts[isAccepted ? "accepted" : "refused"]++
      const misread = findMisread(random, old, change.plan, isAccepted ? 30 : 500)
      if (isAccepted) expect(misread, labelOf(old, change.plan)).toBeUndefined()
      else if (misread === undefined) needless.push(change.text)
    }
    if (checksCoverage) expect(counts.accepted, replay).toBeGreaterThan(5 * scale)
    // About 1 in 800: the drawn values miss a rare case, or `Boolean` has become `true | false`.
    expect(needless.length, `${needless.join("\n")}\n${replay}`).toBeLessThan((counts.refused / 40) * slack)
  })

  it("a Schema made from the shape of another one reads its bytes, and writes them again", () => {
    const random = Prng.make(seed)
    for (let i = 0; i < 150 * scale; i++) {
      const plan = drawPlan(random)
      const { drawValue, schema } = build(plan)
      const codec = new Codec<unknown>(schema, true)
      const restored = new Codec<unknown>(restoreSchema(codec.shape).schema, true)
      const value = drawValue(random)
      const read = restored.decode(new Value(codec.encode(value, 1, key, Context.empty()).bytes), key, Context.empty())
      expect(readAs(restored, codec, read), `${formatPlan(plan)}\n${replay}`).toBe(exactText(value))
    }
  })
})

const wide = (count: number) =>
  S.Struct(Object.fromEntries(Array.from({ length: count }, (_, i) => [`f${i}`, S.optionalKey(S.Int)])))

const inField = (schema: Schema.Top) => S.Struct({ field: S.optionalKey(schema) })

class Money {
  readonly amount: number
  constructor(amount: number) {
    this.amount = amount
  }
}

/** A type of the user's own, which is stored as a struct with one field of this name. */
const moneyAs = (name: string) =>
  S.instanceOf(Money, {
    toCodecJson: () =>
      S.link<Money>()(
        S.Struct({ [name]: S.optionalKey(S.Number) }),
        SchemaTransformation.transform({
          decode: (stored) => new Money(stored[name] ?? 0),
          encode: ({ amount }) => ({ [name]: amount })
        })
      )
  })

const timesTen = SchemaTransformation.transform({ decode: (n: number) => n * 10, encode: (n: number) => n / 10 })

class Both extends S.Class<Both>("Both")({ a: S.Int, b: S.Int }) {}
class One extends S.Class<One>("One")({ a: S.Int }) {}

describe("changes that look harmless", () => {
  const Point = S.Struct({ x: S.Int })
  const Open = S.TaggedStruct("Open", { x: S.Int })
  const stateOf = (state: Schema.Top) => inField(S.NullOr(S.Struct({ state })))
  const traps: Record<string, readonly [old: Schema.Top, next: Schema.Top, value: unknown]> = {
    "a literal of another type": [inField(S.Literals([10, 100])), inField(S.Literals([10, 100, "all"])), { field: 10 }],
    "optionalKey to optional": [inField(S.Int), S.Struct({ field: S.optional(S.Int) }), { field: 1 }],
    "a 31st field in an array": [S.Array(wide(30)), S.Array(wide(31)), [{ f0: 1 }, { f0: 2 }]],
    "a second literal in a field of a union member": [
      stateOf(S.Literal("on")),
      stateOf(S.Literals(["on", "off"])),
      { field: { state: "on" } }
    ],
    "a suspended tag": [
      stateOf(S.Literal("on")),
      stateOf(S.suspend(() => S.Literal("on"))),
      { field: { state: "on" } }
    ],
    "a tagged struct to a union": [inField(Open), inField(S.Union([Open])), { field: { _tag: "Open", x: 1 } }],
    "a new union member that matches old values": [
      S.NullOr(Open),
      S.Union([Point, Open, S.Null]),
      { _tag: "Open", x: 1 }
    ],
    "a check anywhere, if two union members overlap": [
      S.Struct({ u: S.Union([S.Struct({ x: S.Number }), S.TaggedStruct("T", { x: S.Number })]) }),
      S.Struct({
        u: S.Union([S.Struct({ x: S.Number }), S.TaggedStruct("T", { x: S.Number })]),
        n: S.optionalKey(S.Int)
      }),
      { u: { _tag: "T", x: 1 } }
    ],
    "an integer to a number in a union": [S.NullOr(S.Int), S.NullOr(S.Number), 2 ** 50],
    "literals to strings in an array of an array's struct": [
      S.Array(S.Struct({ tags: S.Array(S.Literals(["ab", "cd"])) })),
      S.Array(S.Struct({ tags: S.Array(S.String) })),
      [{ tags: ["ab", "cd"] }]
    ],
    "NonEmptyArray written out": [
      S.NonEmptyArray(Point),
      S.TupleWithRest(S.Tuple([S.Struct({ x: S.Int })]), [Point]),
      [{ x: 1 }]
    ],
    "hex to base64": [S.Uint8ArrayFromHex, S.Uint8ArrayFromBase64, Uint8Array.of(171, 205)],
    "an HTTP date to an ISO date": [S.DateTimeUtcFromString, S.DateTimeUtcFromHttpDate, DateTime.makeUnsafe(1)],
    "a field gone from a class in a JSON string": [
      S.fromJsonString(Both),
      S.fromJsonString(One),
      new Both({ a: 1, b: 2 })
    ],
    "another codec of a type of one's own": [moneyAs("cents"), moneyAs("amount"), new Money(5)],
    "another transformation, marked by storedAs": [
      S.Number.pipe(S.decode(SchemaTransformation.passthrough())),
      S.Number.pipe(S.decode(timesTen)).annotate({ storedAs: "tens" }),
      3
    ]
  }

  it.each(Object.entries(traps))("refuses %s, which the codec misreads", (_, [old, next, value]) => {
    expect(readsTheSame(old, old, value)).toBe(true)
    expect(readsTheSame(old, next, value)).toBe(false)
    expect(diff(old, next)).not.toEqual([])
  })

  it("names the tag of a member that is gone from a union", () => {
    const Closed = S.TaggedStruct("Closed", { x: S.Int })
    expect(diff(S.Union([Open, Closed]), S.Union([Open]))).toEqual([
      `value: { _tag: "Closed", x } is gone from the union`
    ])
  })

  it("compares keys by their values alone, because their bytes don't depend on the Schema", () => {
    const keyDiff = (old: Schema.Top, next: Schema.Top) =>
      differences(new KeyOf(old, "").shape, new KeyOf(next, "").shape)
    const [old, next] = [S.Tuple([S.Literals([1, 2]), S.Int]), S.Tuple([S.Literals([1, 2, "all"]), S.NullOr(S.Number)])]
    expect(keyDiff(old, next)).toEqual([])
    expect(new KeyOf(next, "").encodeOwn(key, [2, 7])).toBe(new KeyOf(old, "").encodeOwn(key, [2, 7]))
    expect(keyDiff(next, old)).not.toEqual([])
    expect(keyDiff(S.Date, S.Union([S.Int, S.Date]))).not.toEqual([])
  })
})

describe("the rule of compatible schemas", () => {
  it("accepts the usual changes", () => {
    const User = S.Struct({ id: S.Int, name: S.String })
    const passes: ReadonlyArray<readonly [Schema.Constraint, Schema.Constraint]> = [
      [User, S.Struct({ name: S.String, id: S.Int })],
      [User, S.Struct({ id: S.Int, name: S.String, nick: S.optionalKey(S.String) })],
      [User, S.Struct({ id: S.Int, name: S.String, nick: S.optional(S.String) })],
      [User, S.Struct({ id: S.Int, name: S.optionalKey(S.String) })],
      [S.Array(User), S.Array(S.Struct({ id: S.Int, name: S.String, nick: S.optionalKey(S.String) }))],
      [S.Literals(["a", "b"]), S.Literals(["b", "a", "c"])],
      [S.TaggedUnion({ A: { n: S.Int } }), S.TaggedUnion({ A: { n: S.Int }, B: { s: S.String } })],
      [S.NonEmptyString, S.String],
      [S.Struct(One.fields), One],
      [S.Array(One), S.Array(S.Struct(One.fields))],
      [S.Int.check(S.isBetween({ minimum: 1, maximum: 5 })), S.Int.check(S.isBetween({ minimum: 0, maximum: 9 }))],
      [User, S.Struct({ id: S.Number, name: S.String })],
      [S.Literals(["a", "b"]), S.String],
      [S.NullOr(S.String), S.NullishOr(S.String)],
      [S.Array(wide(29)), S.Array(wide(30))],
      [S.Array(wide(31)), S.Array(wide(32))],
      [S.OptionFromNullOr(User), S.OptionFromNullOr(S.Struct({ ...User.fields, nick: S.optional(S.String) }))],
      [S.String.check(S.isMinLength(2), S.isMaxLength(9)), S.String.check(S.isMaxLength(9))],
      [
        class A extends S.Class<A>("A")({ n: S.Int }) {},
        class B extends S.Class<B>("B")({ n: S.Int, more: S.optionalKey(S.String) }) {}
      ]
    ]
    for (const [old, next] of passes) expect(diff(old, next)).toEqual([])
  })

  it("rejects changes that would lose or misread data, and says which", () => {
    const User = S.Struct({ id: S.Int, name: S.String, nick: S.optionalKey(S.String) })
    const refused: ReadonlyArray<readonly [Schema.Constraint, Schema.Constraint, string]> = [
      [User, S.Struct({ id: S.Int, name: S.String }), "value.nick: the field is gone"],
      [User, S.Struct({ id: S.Int, name: S.String, nick: S.String }), "value.nick: was optional, is required"],
      [
        User,
        S.Struct({ id: S.Int, name: S.String, nick: S.optionalKey(S.String), age: S.Int }),
        "value.age: a new field must be optional"
      ],
      [
        User,
        S.Struct({ id: S.Int, name: S.String, nick: S.optionalKey(S.NullOr(S.String)) }),
        "value.nick: was String"
      ],
      [S.Array(S.Int), S.Array(S.Number), "value[]: was an integer, is Number: its bytes differ"],
      [S.String.check(S.isMaxLength(9)), S.String.check(S.isMaxLength(8)), "is new"],
      [User, S.Struct({ id: S.Int, title: S.String, nick: S.optionalKey(S.String) }), "value.name: the field is gone"],
      [S.String, S.NonEmptyString, "is new, and stored values may fail it"],
      [S.Struct(One.fields), One.check(S.makeFilter(({ a }) => a > 0)), "is new, and stored values may fail it"],
      [S.String, S.Number, "was String, is Number"],
      [S.Literals(["a", "b"]), S.Literals(["a"]), '"b" is gone'],
      [S.Date, S.DateTimeUtc, "Date"],
      [inField(SchemaBinary.int32), inField(SchemaBinary.uint32), "its bytes differ"],
      [S.Record(S.String, S.Number), S.Record(S.String, S.String), "value[key]: was Number"],
      [S.Tuple([S.String]), S.Tuple([S.String, S.Int]), "its elements were"]
    ]
    for (const [old, next, why] of refused) expect(diff(old, next).join("\n")).toContain(why)
  })

  it("compares recursive Schemas", () => {
    const tree = (extra: Schema.Struct.Fields): Schema.Top => {
      const self: Schema.Top = S.Struct({ n: S.Int, sub: S.Array(S.suspend((): Schema.Top => self)), ...extra })
      return self
    }
    expect(diff(tree({}), tree({}))).toEqual([])
    expect(diff(tree({}), tree({ label: S.optionalKey(S.String) }))).toEqual([])
    expect(diff(tree({}), tree({ label: S.String }))).not.toEqual([])
  })
})
