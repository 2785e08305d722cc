/** The swarm's model (see `Kind.ts`) of a counter, and of counters by key. */
import { Effect } from "effect"
import { DCounter, Tx } from "@weft/domain"
import { key, type Lifetime, lifetime, plain, rangeOf } from "./arguments.ts"
import { fails, kind, type Model, rowsFor } from "./Kind.ts"
import type { Key } from "./schemas.ts"
import * as Table from "./Table.ts"

/** Small amounts let a counter come back to 0. Large ones need more than 32 bits. */
const amount = plain((dice) => dice.pick([0, 1, -1, dice.fresh(), dice.fresh(), -dice.fresh(), 2 ** 32 + dice.fresh()]))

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
  changes: (h, options) => h.changes(options),
  contentsOf: (copy) => copy[0]?.[1] ?? 0,
  rows: {
    contents,
    "DCounter.get": contents,
    "DCounter.add": single.write(
      [amount],
      (h, n) => h.add(n),
      (m, n) => void (m.data += n)
    ),
    "DCounter.add a fraction": single.write(
      [],
      (h) => h.add(0.5),
      () => fails("InvalidInput"),
      { needsStore: true }
    ),
    "DCounter.addAndGet too much": single.write(
      [],
      (h) => Tx.transact(Effect.andThen(h.set(Number.MAX_SAFE_INTEGER), h.addAndGet(1))),
      () => fails("InvalidInput"),
      { runsOnly: "inTransaction" }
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

const byKey = (timeToLive?: number) => {
  const add = (model: Model<Counts>, key: number, amount: number, life: Lifetime) => {
    const old = Table.get(model, key)
    // The first addition with a TTL sets the expiry time.
    if (old === undefined || model.data[key]!.expiry === undefined) Table.set(model, key, (old ?? 0) + amount, life)
    else Table.replace(model, key, old + amount)
    return (old ?? 0) + amount
  }
  return kind<DCounter.ByKey<Key>, Counts>({
    timeToLive,
    declare: ({ key, name, use }) => use(DCounter.byKey(name, { key, timeToLive })),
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
        [key, amount, lifetime],
        (h, ...args) => h.add(...args),
        (m, ...args) => void add(m, ...args)
      ),
      "ByKey.addAndGet": write([key, amount, lifetime], (h, ...args) => h.addAndGet(...args), add),
      "ByKey.addAndGet too much": write(
        [key],
        (h, key) => Tx.transact(Effect.all([h.reset(key), h.add(key, -1), h.addAndGet(key, Number.MIN_SAFE_INTEGER)])),
        () => fails("InvalidInput"),
        { runsOnly: "inTransaction" }
      ),
      "ByKey.reset": write(
        [key],
        (h, key) => h.reset(key),
        (m, key) => void delete m.data[key]
      ),
      "ByKey.clear": write([], (h) => h.clear, Table.clear)
    }
  })
}

export const counters = byKey()
export const expiringCounters = byKey(60)
