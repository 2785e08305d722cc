/** A counter, and counters by key. */
import { DCounter } from "@weft/domain"
import { key, plain, rangeOf } from "./arguments.ts"
import { kind, type Model, rowsFor } from "./Kind.ts"
import type { Key } from "./schemas.ts"
import * as Table from "./Table.ts"

const amount = plain((dice) => dice.fresh())

const single = rowsFor<DCounter.DCounter, number>()

const contents = single.read(
  [],
  (h) => h.get,
  (m) => m.data
)

export const counter = kind<DCounter.DCounter, number>({
  declare: ({ name, use }) => use(DCounter.make(name)),
  empty: 0,
  staples: ["DCounter.add", "DCounter.addAndGet"],
  changes: (h) => h.changes(),
  rows: {
    contents,
    "DCounter.get": contents,
    "DCounter.add": single.write(
      [amount],
      (h, n) => h.add(n),
      (m, n) => void (m.data += n)
    ),
    "DCounter.addAndGet": single.write(
      [amount],
      (h, n) => h.addAndGet(n),
      (m, n) => (m.data += n)
    ),
    "DCounter.increment": single.write(
      [],
      (h) => h.increment,
      (m) => void m.data++
    ),
    "DCounter.decrement": single.write(
      [],
      (h) => h.decrement,
      (m) => void m.data--
    ),
    "DCounter.set": single.write(
      [amount],
      (h, n) => h.set(n),
      (m, n) => void (m.data = n)
    ),
    "DCounter.reset": single.write(
      [],
      (h) => h.reset,
      (m) => void (m.data = 0)
    )
  }
})

type Counts = Table.Table<number>

const { read, write } = rowsFor<DCounter.ByKey<Key>, Counts>()

const byKey = (life: { readonly timeToLive?: number }) => {
  const add = (model: Model<Counts>, key: number, amount: number) => {
    const old = Table.get(model, key)
    if (old === undefined) Table.set(model, key, amount, life)
    else Table.replace(model, key, old + amount)
    return (old ?? 0) + amount
  }
  return kind<DCounter.ByKey<Key>, Counts>({
    declare: ({ key, name, use }) => use(DCounter.byKey(name, { key, ...life })),
    empty: {},
    staples: ["ByKey.addAndGet"],
    rows: {
      contents: read([], (h) => h.entries(), Table.entries),
      "ByKey.get": read(
        [key],
        (h, key) => h.get(key),
        (m, key) => Table.get(m, key) ?? 0
      ),
      "ByKey.entries": read([rangeOf(key)], (h, range) => h.entries(range), Table.entries),
      "ByKey.add": write(
        [key, amount],
        (h, ...args) => h.add(...args),
        (m, ...args) => void add(m, ...args)
      ),
      "ByKey.addAndGet": write([key, amount], (h, ...args) => h.addAndGet(...args), add),
      "ByKey.reset": write(
        [key],
        (h, key) => h.reset(key),
        (m, key) => void delete m.data[key]
      ),
      "ByKey.clear": write([], (h) => h.clear, Table.clear)
    }
  })
}

export const counters = byKey({})
export const expiringCounters = byKey({ timeToLive: 60 })
