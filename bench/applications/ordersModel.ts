/**
 * The inputs of TPC-C's new-order and payment, and its consistency conditions 1 to 4, 8 and 9. The data is smaller than
 * TPC-C's, and customers are found by id.
 */
import { strict as assert } from "node:assert"
import type { Counts } from "../support/counts.ts"

export const WAREHOUSES = 2
/** In each warehouse. */
export const DISTRICTS = 10
/** In each district. */
export const CUSTOMERS = 100
export const ITEMS = 5000

export interface OrderLine {
  readonly item: number
  /** The warehouse that supplies the item. */
  readonly supplier: number
  readonly quantity: number
}

export interface Order {
  readonly warehouse: number
  readonly district: number
  readonly customer: number
  readonly lines: ReadonlyArray<OrderLine>
}

export interface Payment {
  readonly warehouse: number
  readonly district: number
  readonly customer: number
  /** The customer's warehouse. */
  readonly home: number
  readonly amount: number
}

/** Each list holds the same sum, taken from different tables. */
export interface Totals {
  readonly money: ReadonlyArray<number>
  readonly orders: ReadonlyArray<number>
  readonly lines: ReadonlyArray<number>
}

/** The application, on one system. */
export interface Shop {
  readonly load: () => Promise<void>
  /** Reads what a process with a cache has there after some minutes. */
  readonly readAhead?: () => Promise<unknown>
  /** Returns false if an item does not exist. Then the order is rolled back. */
  readonly order: (order: Order) => Promise<boolean>
  readonly pay: (payment: Payment) => Promise<unknown>
  readonly totals: () => Promise<Totals>
  readonly counts: () => Counts
}

/** What the system has acknowledged to the terminals. */
export interface Acknowledged {
  orders: number
  money: number
}

export const filler = (length: number): string => "x".repeat(length)

/** The stock after an order. The warehouse refills it when it gets low. */
export const restock = (have: number, taken: number): number => (have - taken >= 10 ? have - taken : have - taken + 91)

/** Terminals that enter orders and payments, half each. `random` returns numbers from 0 to below 1. */
export const makeTerminals = (random: () => number) => {
  const between = (min: number, max: number) => min + Math.floor(random() * (max - min + 1))
  /** TPC-C's NURand, which makes some ids popular. */
  const skewed = (mask: number, max: number) => (((between(0, mask) | between(1, max)) + 7) % max) + 1
  const sometimesOther = (warehouse: number, chance: number) =>
    random() < chance ? (warehouse % WAREHOUSES) + 1 : warehouse

  const linesOf = (warehouse: number): ReadonlyArray<OrderLine> => {
    const items = new Set<number>()
    const count = between(5, 15)
    while (items.size < count) items.add(skewed(511, ITEMS))
    // The last item of one order in a hundred does not exist.
    return (random() < 0.01 ? [...items].with(count - 1, ITEMS + 1) : [...items]).map((item) => ({
      item,
      supplier: sometimesOther(warehouse, 0.01),
      quantity: between(1, 10)
    }))
  }

  const acknowledged: Acknowledged = { orders: 0, money: 0 }
  const transact = async (shop: Shop, terminal: number): Promise<void> => {
    const warehouse = (terminal % WAREHOUSES) + 1
    const who = { warehouse, district: between(1, DISTRICTS), customer: skewed(31, CUSTOMERS) }
    if (random() < 0.5) {
      const amount = between(100, 500_000)
      await shop.pay({ ...who, home: sometimesOther(warehouse, 0.15), amount })
      acknowledged.money += amount
    } else if (await shop.order({ ...who, lines: linesOf(warehouse) })) {
      acknowledged.orders++
    }
  }
  return { acknowledged, transact }
}

/** Throws unless all tables agree with each other, and with what was acknowledged. */
export const checkConsistency = (totals: Totals, acknowledged: ReadonlyArray<Acknowledged>): void => {
  const all = (field: keyof Acknowledged) => acknowledged.reduce((sum, each) => sum + each[field], 0)
  const sums = {
    money: [...totals.money, all("money")],
    orders: [...totals.orders, all("orders")],
    lines: totals.lines
  }
  for (const [name, list] of Object.entries(sums)) {
    assert.equal(new Set(list).size, 1, `The sums of ${name} differ: ${list.join(", ")}`)
  }
}
