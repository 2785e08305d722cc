/**
 * The checks (refinements) of a Schema run only at the sender of a command. A replica must decode the command even if a
 * check would now fail. Members are those of a Schema union.
 */
import { assert, describe, it } from "@effect/vitest"
import { Arbitrary, Effect, Schema, SchemaGetter } from "effect"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import * as Replicated from "../../src/Replicated.ts"
import { byteCodec, type Codec, uncheckedCodec } from "../../src/replicated/Definition.ts"
import { soleNode } from "../support/objects.ts"
import { seed } from "../support/seed.ts"

/** Simulates a check that depends on the time: `Timely` fails only inside `later`. */
const clock = { isEarly: true }
const Timely = Schema.String.check(Schema.makeFilter(() => clock.isEarly))
const later = <A>(run: () => A): A => {
  clock.isEarly = false
  try {
    return run()
  } finally {
    clock.isEarly = true
  }
}

const Short = Schema.String.check(Schema.isMaxLength(2))
const Long = Schema.String.check(Schema.isMinLength(3))
const labelled = <const Tag extends string>(tag: Tag, text: Schema.Codec<string>) =>
  text.pipe(
    Schema.decodeTo(Schema.TaggedStruct(tag, { text }), {
      decode: SchemaGetter.transform((text) => ({ _tag: tag, text })),
      encode: SchemaGetter.transform(({ text }) => text)
    })
  )
const fromText = (union: Schema.Codec<unknown, string>) => Schema.String.pipe(Schema.decodeTo(union))
class Note extends Schema.Class<Note>("Note")({ text: Timely }) {}
const Tagged = Schema.TaggedStruct("A", { text: Short })
const Tree: Schema.Codec<any> = Schema.Struct({ text: Timely, next: Schema.optionalKey(Schema.suspend(() => Tree)) })

describe("a replica decodes what the sender decodes, even if a check now fails", () => {
  it.effect.each<readonly [string, Codec<any>]>([
    ["members that a check tells apart", fromText(Schema.Union([labelled("Short", Short), labelled("Any", Timely)]))],
    [
      "exclusive members",
      fromText(Schema.Union([labelled("Short", Short), labelled("Long", Long)], { mode: "oneOf" }))
    ],
    [
      "structs without tags",
      Schema.fromJsonString(
        Schema.Union([Schema.Struct({ text: Short }), Schema.Struct({ text: Long, n: Schema.Int })])
      )
    ],
    ["a member that occurs twice", Schema.Union([Schema.Union([Tagged, Schema.Null]), Tagged])],
    ["tagged members", Schema.Union([Schema.TaggedStruct("B", { text: Timely }), Tagged, Schema.Date, Timely])],
    ["numbers", Schema.Tuple([SchemaBinary.int32, Schema.Int.check(Schema.isGreaterThan(0)), Schema.Finite])],
    ["containers", Schema.HashMap(Timely, Schema.Option(Schema.Record(Schema.Int, Note)))],
    ["a tree", Tree]
  ] as const)("%s", ([, inner]) =>
    Effect.gen(function* () {
      // With `disableChecks`, the last field would always be read as the first member.
      const last = fromText(Schema.Union([labelled("Short", Short), labelled("Long", Long)]))
      const schema = Schema.Struct({ first: Timely, inner, last })
      const [sender, replica] = [byteCodec(schema), uncheckedCodec(schema)]
      for (const value of yield* Arbitrary.sampleEffect(Arbitrary.schema(schema), { count: 30, seed })) {
        const bytes = sender.encode(value).slice()
        const read = sender.decode(bytes)
        assert.deepStrictEqual(
          later(() => replica.decode(bytes)),
          read,
          `WEFT_SEED=${seed}`
        )
        assert.deepStrictEqual(sender.decode(later(() => replica.encode(read))), read, `WEFT_SEED=${seed}`)
      }
    })
  )
})

it.live.each([0, 10_000])(
  "a narrower check refuses only new payloads (stopSnapshotTimeout: %d)",
  (stopSnapshotTimeout) =>
    Effect.gen(function* () {
      const upTo = (max: number) => {
        const Small = Schema.Int.check(Schema.isLessThan(max))
        const sum = Replicated.define({
          state: Small,
          initial: 0,
          commands: { add: { payload: Small, success: Small } },
          apply: { add: (self, by) => (self.state += by) }
        })
        return { sum }
      }
      const { start } = yield* soleNode({ stopSnapshotTimeout })
      assert.deepStrictEqual(yield* Effect.forEach([7, 7], (yield* start(upTo(10))).objects.sum.add), [7, 14])
      const { sum } = (yield* start(upTo(5))).objects
      assert.strictEqual((yield* Effect.flip(sum.add(7))).reason._tag, "InvalidPayload")
      assert.strictEqual(yield* sum.add(1), 15)
    })
)
