/** The map and the rows of the benchmark `load`. A row has about 200 bytes as CSV. */
import * as Schema from "effect/Schema"
import * as DMap from "@weft/domain/DMap"

export const customers = DMap.make("customers", {
  key: Schema.Int,
  value: Schema.Struct({
    name: Schema.String,
    zip: Schema.String,
    balance: Schema.Finite,
    isActive: Schema.Boolean,
    joined: Schema.Date,
    note: Schema.optional(Schema.String)
  })
})

export type Order = "sorted" | "shuffled"

/** The multiplier is a prime, so no key comes twice. */
export const keyAt = (i: number, order: Order): number => (order === "sorted" ? i : (i * 2_654_435_761) % 2 ** 32)

const note = "Delivers on weekdays. ".repeat(7).slice(0, 140)

export const customerAt = (i: number) => ({
  name: `Customer ${i}`,
  zip: `0${1000 + (i % 9000)}`,
  balance: (i % 400_000) / 4,
  isActive: i % 2 === 0,
  joined: new Date((19_000 + (i % 1000)) * 86_400_000),
  note: `${note}${i}`
})
