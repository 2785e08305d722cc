/** The Schemas of the application's values, which the seed draws, and a value for each batch. */
import { strict as assert } from "node:assert"
import { crc32 } from "node:zlib"
import { Schema } from "effect"
// By their paths, so that all releases draw the same.
import { exactText } from "../../../packages/domain/test/support/schemas/exactText.ts"
import { build, type Built, drawPlan } from "../../../packages/domain/test/support/schemas/Plan.ts"
import { chooseSeed, Prng } from "../../../packages/domain/testing/Prng.ts"

export const seed = chooseSeed()
const random = new Prng(seed)

/** JSON tags records in unions, and escapes the tags' own key. The generator draws both too rarely, or never. */
const recordForms: ReadonlyArray<(record: Schema.Top) => Schema.Top> = [
  (record) => record,
  (record) => Schema.optional(record),
  (record) => Schema.NullishOr(record),
  (record) => Schema.Union([Schema.Date, record]),
  (record) => Schema.Union([Schema.Array(Schema.String), record, Schema.BigInt])
]

const records = recordForms.flatMap((form) =>
  [["k", "é"], ["$weft"]].map((keys) => {
    const item = build(drawPlan(random, 1))
    return {
      schema: form(Schema.Record(Schema.String, item.schema)),
      drawValue: (values: Prng) => Object.fromEntries(keys.map((key) => [key, item.drawValue(values)]))
    }
  })
)

const parts = [...records, ...Array.from({ length: 12 }, () => build(drawPlan(random, 2)))]

const fieldsBy = <A>(of: (part: (typeof parts)[number]) => A) =>
  Object.fromEntries(parts.map((part, i) => [`field${i}`, of(part)]))

/** One wide struct tests many Schemas in each collection, for the price of one. */
export const Sample = Schema.Struct(fieldsBy(({ schema }) => schema)) as Schema.Top as Built["schema"]

/** A *batch* is what one process writes at one time. Its name decides its values. */
export const sampleOf = (batch: string): unknown => {
  const values = new Prng(seed + crc32(batch))
  return fieldsBy(({ drawValue }) => drawValue(values))
}

/** A union with a record at the root of a value. */
export const Labels = Schema.UndefinedOr(Schema.Record(Schema.String, Schema.String))

export const assertSame = (actual: unknown, expected: unknown): void =>
  assert.equal(exactText(actual), exactText(expected))
