/** The data of `large.processes.test.ts`. */
import { DateTime, Option, Redacted, Schema } from "effect"
import { DMap } from "@weft/domain"

const Order = Schema.Struct({
  customer: Schema.String,
  state: Schema.Literals(["open", "paid", "sent"]),
  cents: Schema.Int,
  placedAt: Schema.DateTimeUtc,
  coupon: Schema.Option(Schema.String),
  card: Schema.Redacted(Schema.String),
  items: Schema.Array(Schema.Struct({ sku: Schema.String, count: Schema.Int }))
})

export const orders = DMap.make("orders", { key: Schema.Int, value: Order })

/** Each order begins with this amount. The writer only moves cents between orders. */
export const firstCents = 1000

export const orderOf = (id: number): typeof Order.Type => ({
  customer: `customer-${Math.floor(id / 4)}@example.org`,
  state: (["open", "paid", "sent"] as const)[id % 3]!,
  cents: firstCents,
  placedAt: DateTime.makeUnsafe(1_700_000_000_000 + id * 31_337),
  coupon: id % 5 === 0 ? Option.some("SPRING") : Option.none(),
  card: Redacted.make(`card-${id}`),
  items: [id % 97, id % 89].map((n) => ({ sku: `sku-${n}`, count: 1 + (n % 3) }))
})
