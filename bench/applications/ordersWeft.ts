/**
 * Orders and payments with Weft, in two styles.
 *
 * - `plain` is what a new user writes: a map for each table, and one operation after the other. Don't optimize it. It
 *   shows whether the natural way is fast.
 * - `tuned` keeps sums in counters and the next order number in a map of its own. It reads concurrently.
 */
import * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DCounter from "@weft/domain/DCounter"
import * as DMap from "@weft/domain/DMap"
import * as Tx from "@weft/domain/Tx"
import type { OpenStore } from "../support/store.ts"
import {
  CUSTOMERS,
  DISTRICTS,
  filler,
  ITEMS,
  type Order,
  type Payment,
  restock,
  type Shop,
  type Totals,
  WAREHOUSES
} from "./ordersModel.ts"

export type Style = "plain" | "tuned"

const { Int, String: Text, Struct, Tuple } = Schema

// Applications use classes and defaults, which cost more than plain structs. So the two widest records have both.
const Count = Int.pipe(Schema.withDecodingDefaultKey(Effect.succeed(0)))
class Customer extends Schema.Class<Customer>("Customer")({
  discount: Int,
  balance: Int,
  ytd: Int,
  payments: Count,
  data: Text
}) {}
class Stock extends Schema.Class<Stock>("Stock")({ quantity: Int, ytd: Int, orders: Count, data: Text }) {}

const twoIds = Tuple([Int, Int])
const threeIds = Tuple([Int, Int, Int])

// `ytd` is TPC-C's name for a sum of the year to date.
const warehouses = DMap.make("warehouses", { key: Int, value: Struct({ tax: Int, ytd: Int, address: Text }) })
const districts = DMap.make("districts", {
  key: twoIds,
  value: Struct({ tax: Int, ytd: Int, next: Int, address: Text })
})
const customers = DMap.make("customers", { key: threeIds, value: Customer })
const items = DMap.make("items", { key: Int, value: Struct({ price: Int, data: Text }) })
const stock = DMap.make("stock", { key: twoIds, value: Stock })
const orders = DMap.make("orders", { key: threeIds, value: Struct({ customer: Int, lines: Int, at: Int }) })
const newOrders = DMap.make("newOrders", { key: threeIds, value: Schema.Boolean })
const orderLines = DMap.make("orderLines", {
  key: Tuple([Int, Int, Int, Int]),
  value: Struct({ item: Int, supplier: Int, quantity: Int, amount: Int, info: Text })
})
const history = DMap.make("history", {
  key: Text,
  value: Struct({ warehouse: Int, district: Int, customer: Int, amount: Int, at: Int })
})

const ids = (count: number) => Array.from({ length: count }, (_, i) => i + 1)
const pairs = (a: number, b: number) => ids(a).flatMap((x) => ids(b).map((y) => [x, y] as const))

// Only the tuned style uses these three.
const nextIds = DMap.make("nextIds", { key: twoIds, value: Int })
const paidToWarehouse = ids(WAREHOUSES).map((id) => DCounter.make(`paid ${id}`))
const paidToDistrict = ids(WAREHOUSES).map((id) => ids(DISTRICTS).map((d) => DCounter.make(`paid ${id},${d}`)))

const found = <A, E, R>(lookup: Effect.Effect<Option.Option<A>, E, R>) =>
  Effect.flatMap(lookup, (option) => Effect.fromOption(option))

const taken = (old: Stock, quantity: number) =>
  new Stock({
    ...old,
    quantity: restock(old.quantity, quantity),
    ytd: old.ytd + quantity,
    orders: old.orders + 1
  })

const charged = (old: Customer, amount: number) =>
  new Customer({
    ...old,
    balance: old.balance - amount,
    ytd: old.ytd + amount,
    payments: old.payments + 1
  })

export const plain = {
  order: Tx.fn("newOrder")(function* ({ customer, district, lines, warehouse }: Order) {
    yield* found(warehouses.get(warehouse))
    const { next: id } = yield* found(
      districts.modify([warehouse, district], (old) => ({ ...old, next: old.next + 1 }))
    )
    yield* found(customers.get([warehouse, district, customer]))
    yield* orders.set([warehouse, district, id], { customer, lines: lines.length, at: Date.now() })
    yield* newOrders.set([warehouse, district, id], true)
    for (const [n, line] of lines.entries()) {
      const { price } = yield* found(items.get(line.item))
      const { data } = yield* found(stock.modify([line.supplier, line.item], (old) => taken(old, line.quantity)))
      const amount = price * line.quantity
      yield* orderLines.set([warehouse, district, id, n], { ...line, amount, info: data.slice(0, 24) })
    }
  }),
  pay: Tx.fn("payment")(function* ({ amount, customer, district, home, warehouse }: Payment) {
    yield* warehouses.modify(warehouse, (old) => ({ ...old, ytd: old.ytd + amount }))
    yield* districts.modify([warehouse, district], (old) => ({ ...old, ytd: old.ytd + amount }))
    yield* customers.modify([home, district, customer], (old) => charged(old, amount))
    yield* history.set(crypto.randomUUID(), { warehouse, district, customer, amount, at: Date.now() })
  })
}

const concurrently = { concurrency: "unbounded" } as const

const tuned = {
  order: Tx.fn("newOrder")(function* ({ customer, district, lines, warehouse }: Order) {
    const [id, prices, stocks] = yield* Effect.all(
      [
        found(nextIds.get([warehouse, district])),
        Effect.forEach(lines, ({ item }) => found(items.get(item)), concurrently),
        Effect.forEach(lines, ({ item, supplier }) => found(stock.get([supplier, item])), concurrently),
        found(warehouses.get(warehouse)),
        found(districts.get([warehouse, district])),
        found(customers.get([warehouse, district, customer]))
      ],
      concurrently
    )
    yield* nextIds.set([warehouse, district], id + 1)
    yield* stock.setMany(lines.map((line, n) => [[line.supplier, line.item], taken(stocks[n]!, line.quantity)]))
    yield* Effect.all(
      [
        orders.set([warehouse, district, id], { customer, lines: lines.length, at: Date.now() }),
        newOrders.set([warehouse, district, id], true),
        orderLines.setMany(
          lines.map((line, n) => [
            [warehouse, district, id, n],
            { ...line, amount: prices[n]!.price * line.quantity, info: stocks[n]!.data.slice(0, 24) }
          ])
        )
      ],
      concurrently
    )
  }),
  pay: Tx.fn("payment")(function* ({ amount, customer, district, home, warehouse }: Payment) {
    yield* Effect.all(
      [
        warehouses.get(warehouse),
        districts.get([warehouse, district]),
        customers.modify([home, district, customer], (old) => charged(old, amount)),
        history.set(crypto.randomUUID(), { warehouse, district, customer, amount, at: Date.now() })
      ],
      concurrently
    )
    yield* paidToWarehouse[warehouse - 1]!.add(amount)
    yield* paidToDistrict[warehouse - 1]![district - 1]!.add(amount)
  })
}

export const load = Effect.gen(function* () {
  const allDistricts = pairs(WAREHOUSES, DISTRICTS)
  yield* warehouses.setMany(ids(WAREHOUSES).map((id) => [id, { tax: 7, ytd: 0, address: filler(70) }]))
  yield* districts.setMany(allDistricts.map((id) => [id, { tax: 5, ytd: 0, next: 1, address: filler(70) }]))
  yield* nextIds.setMany(allDistricts.map((id) => [id, 1]))
  yield* items.setMany(ids(ITEMS).map((id) => [id, { price: 100 + id, data: filler(60) }]))
  const customer = new Customer({ discount: 3, balance: 0, ytd: 0, payments: 0, data: filler(500) })
  const inStock = new Stock({ quantity: 50, ytd: 0, orders: 0, data: filler(280) })
  for (const warehouse of ids(WAREHOUSES)) {
    yield* customers.setMany(pairs(DISTRICTS, CUSTOMERS).map((id) => [[warehouse, ...id], customer]))
    yield* stock.setMany(ids(ITEMS).map((item) => [[warehouse, item], inStock]))
  }
})

const readAhead = Effect.gen(function* () {
  yield* items.getMany(ids(ITEMS))
  for (const warehouse of ids(WAREHOUSES)) {
    yield* customers.getMany(pairs(DISTRICTS, CUSTOMERS).map((id) => [warehouse, ...id] as const))
    yield* stock.getMany(ids(ITEMS).map((item) => [warehouse, item] as const))
  }
})

const add = (numbers: ReadonlyArray<number>): number => numbers.reduce((a, b) => a + b, 0)
const sumOf = <Field extends string>(rows: ReadonlyArray<Readonly<Record<Field, number>>>, field: Field): number =>
  add(rows.map((row) => row[field]))

/** Adds what both styles have written. The other style's part is 0. */
export const totals = Effect.gen(function* () {
  const counted = (counters: typeof paidToWarehouse) =>
    Effect.map(
      Effect.forEach(counters, (counter) => counter.get),
      add
    )
  const allDistricts = yield* districts.values()
  const allOrders = yield* orders.values()
  const numbered = [...allDistricts.map(({ next }) => next), ...(yield* nextIds.values())].map((next) => next - 1)
  return {
    money: [
      sumOf(yield* warehouses.values(), "ytd") + (yield* counted(paidToWarehouse)),
      sumOf(allDistricts, "ytd") + (yield* counted(paidToDistrict.flat())),
      sumOf(yield* history.values(), "amount"),
      sumOf(yield* customers.values(), "ytd")
    ],
    orders: [add(numbered), allOrders.length, yield* newOrders.size],
    lines: [sumOf(allOrders, "lines"), yield* orderLines.size, sumOf(yield* stock.values(), "orders")]
  } satisfies Totals
})

export const weftShop = ({ counts, run }: OpenStore, style: Style): Shop => {
  const { order, pay } = style === "plain" ? plain : tuned
  return {
    counts,
    load: () => run(load),
    readAhead: () => run(readAhead),
    order: (given) =>
      run(Effect.catchTag(Effect.as(order(given), true), "NoSuchElementError", () => Effect.succeed(false))),
    pay: (given) => run(pay(given)),
    totals: () => run(totals)
  }
}
