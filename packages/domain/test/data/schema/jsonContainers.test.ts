/**
 * Containers such as `Option` convert the encoded side of their content a second time, and so choose the member of a
 * union again. A round trip of the union alone can't show a wrong choice there.
 */
import { Effect, Exit, Option, Redacted, Result, Schema, SchemaIssue, SchemaParser, SchemaTransformation } from "effect"
import * as Headers from "effect/http/Headers"
import { describe, expect, it } from "vitest"
import * as JsonCodec from "../../../src/data/schema/json/JsonCodec.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { exactText } from "../../support/schemas/exactText.ts"

type AnyCodec = Schema.Codec<unknown, unknown>
type Sample = readonly [name: string, schema: AnyCodec, ...values: ReadonlyArray<unknown>]
type Wrapper = readonly [name: string, schemaOf: (content: AnyCodec) => AnyCodec, valueOf: (content: any) => unknown]

const { BigInt: Big, Int, Record, String: Text, Struct, Union } = Schema
const date = new Date(5)
const Counts = Record(Text, Int)

class Event extends Schema.Class<Event>("Event")({ at: Schema.Date }) {}

const FlagFromBytes = Schema.Uint8Array.pipe(
  Schema.decodeTo(
    Schema.Boolean,
    SchemaTransformation.transform({ decode: (bytes) => bytes[0] === 1, encode: (flag) => Uint8Array.of(+flag) })
  )
)

/** A container of the user's own, whose JSON is that of its content. */
const Box = (content: AnyCodec) =>
  Schema.declareConstructor<Set<unknown>>()(
    [content],
    ([item]) =>
      (box, ast, options) =>
        box instanceof Set
          ? Effect.map(SchemaParser.decodeUnknownEffect(item)([...box][0], options), (value) => new Set([value]))
          : Effect.fail(new SchemaIssue.InvalidType(ast, box, options)),
    {
      toCodecJson: ([item]) =>
        Schema.link<Set<unknown>>()(
          item,
          SchemaTransformation.transform({ decode: (value) => new Set([value]), encode: (box) => [...box][0] })
        )
    }
  )

const records: ReadonlyArray<Sample> = [
  ["a record", Counts, {}, { a: 1 }, { $weft: 1 }],
  ["a record of bigints", Record(Text, Big), { a: 7n }, { $weft: 7n }],
  ["a record of Unknown", Record(Text, Schema.Unknown), { a: undefined }, { $weft: "undefined", value: null }],
  ["a record of optional records", Record(Text, Schema.UndefinedOr(Counts)), { a: undefined, $weft: { $weft: 1 } }],
  ["a recursive record", Schema.suspend(() => Counts), { a: 1 }],
  ["a secret record", Schema.Redacted(Counts), Redacted.make({ $weft: 1 })],
  ["a box with a record or null", Box(Schema.NullOr(Counts)), new Set([null]), new Set([{ $weft: 1 }])],
  ["headers", Schema.Headers, Headers.fromInput({ $weft: "literal" })]
]

const others: ReadonlyArray<Sample> = [
  ["undefined", Schema.Undefined, undefined],
  ["null", Schema.Null, null],
  ["a string", Text, "7"],
  ["a number", Schema.Number, 1, Number.NaN],
  ["a bigint", Big, 7n],
  ["a date", Schema.Date, date],
  ["a boolean from bytes", FlagFromBytes, true],
  ["an array", Schema.Array(Big), [], [7n]],
  ["a Map", Schema.ReadonlyMap(Text, Big), new Map([["a", 7n]])],
  ["an option", Schema.Option(Big), Option.some(7n)],
  ["a struct", Struct({ at: Schema.Date }), { at: date }],
  ["a class", Event, new Event({ at: date })]
]

/** Each returns a Schema that has the given one as a field, and values for it. */
const fields: ReadonlyArray<(type: AnyCodec, values: ReadonlyArray<unknown>) => Sample> = [
  (type, values) => ["no field", type, ...values],
  (type, values) => ["optional", Struct({ a: Schema.optional(type) }), ...[...values, undefined].map((a) => ({ a }))],
  (type, values) => ["optionalKey", Struct({ a: Schema.optionalKey(type) }), {}, ...values.map((a) => ({ a }))],
  (type, values) => {
    class Holder extends Schema.Class<Holder>("Holder")({ a: Schema.optional(type) }) {}
    return ["a class field", Holder, ...[...values, undefined].map((a) => new Holder({ a }))]
  }
]

const containers: ReadonlyArray<Wrapper> = [
  ["nothing", (content) => content, (value) => value],
  ["Option", Schema.Option, Option.some],
  ["Result", (content) => Schema.Result(Text, content), Result.fail],
  ["Exit", (content) => Schema.Exit(content, Schema.Never, Schema.Defect()), Exit.succeed],
  ["an array of structs", (item) => Schema.Array(Struct({ item })), (item) => [{ item }]],
  ["two containers", (item) => Schema.Option(Schema.Array(Schema.Option(item))), (a) => Option.some([Option.some(a)])]
]

const expectRoundTrips = (codecOf: (schema: AnyCodec) => AnyCodec, [, schema, ...values]: Sample, what: string) => {
  for (const [container, schemaOf, valueOf] of containers) {
    // A container may be part of the user's Schema, or surround its codec. An RPC converts either once more.
    for (const codec of [codecOf(schemaOf(schema)), schemaOf(codecOf(schema))].map(Schema.toCodecJson)) {
      const text = Schema.fromJsonString(codec)
      for (const value of values.map(valueOf)) {
        const read = Effect.runSyncExit(Effect.flatMap(Schema.encodeEffect(text)(value), Schema.decodeEffect(text)))
        expect(Exit.isSuccess(read) ? exactText(read.value) : String(read), `${container} of ${what}`).toBe(
          exactText(value)
        )
      }
    }
  }
}

describe.each(["of", "stored", "unambiguous"] as const)("%s", (name) => {
  it("an optional record round-trips inside containers", () => {
    for (const [record, schema, ...values] of records) {
      expectRoundTrips(JsonCodec[name], fields[1]!(schema, values), record)
    }
  })

  it("a record leaves a later member its values", () => {
    for (const [other, schema, ...values] of others) {
      expectRoundTrips(JsonCodec[name], [other, Union([Counts, schema]), ...values], other)
    }
  })

  it("generated unions with a record round-trip inside containers", { timeout: 600_000 }, () => {
    const random = Prng.make(Prng.chooseSeed())
    for (let i = 0; i < (isFullScale ? 1_000 : 20); i++) {
      const members = random.shuffle([
        ...new Set([records, others, [...records, ...others]].map((all) => random.pick(all)))
      ])
      const union = Union(members.map(([, schema]) => schema))
      const sample = random.pick(fields)(
        union,
        members.flatMap(([, , ...values]) => values)
      )
      const what = `${members.map(([member]) => member).join(" | ")} (${sample[0]})`
      expectRoundTrips(JsonCodec[name], sample, `${what}. Replay: WEFT_SEED=${random.seed}`)
    }
  })
})
