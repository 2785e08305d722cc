/** The swarm's model of `DSet` (see `Kind.ts`). */
import { Effect, type Stream } from "effect"
import { DSet } from "@weft/domain"
import { boundsOf, invalid, key, type Lifetime, lifetime, rangeOf, several } from "./arguments.ts"
import { fails, inKeyOrder, kind, type Model, rowsFor } from "./Kind.ts"
import type { Key } from "./schemas.ts"
import * as Table from "./Table.ts"

type Elements = Table.Table<true>

const { read, write } = rowsFor<DSet.DSet<Key>, Elements>()

const add = (model: Model<Elements>, key: number, life: Lifetime) =>
  Table.getAndSet(model, key, true, life) === undefined

const setWith = (timeToLive?: number) =>
  kind<DSet.DSet<Key>, Elements>({
    timeToLive,
    declare: ({ key, name, use }) => use(DSet.make(name, { value: key, timeToLive })),
    empty: {},
    staples: ["DSet.add", "DSet.addMany"],
    changes: (h, options) => h.changes(options),
    contentsOf: (copy) => inKeyOrder(copy).map(([key]) => key),
    followers: { entriesWithin: (h, bounds) => h.follow(bounds) as Stream.Stream<any, unknown, any> },
    rows: {
      contents: read([], (h) => h.values(), Table.keys),
      entriesWithin: read(
        [boundsOf(key)],
        (h, bounds) => Effect.map(h.values(bounds), (keys) => keys.map((key) => [key, ""])),
        (m, bounds) => Table.keys(m, bounds).map((key) => [key, ""])
      ),
      "DSet.has": read([key], (h, key) => h.has(key), Table.has),
      "DSet.values": read([rangeOf(key)], (h, range) => h.values(range), Table.keys),
      "DSet.first": read(
        [rangeOf(key)],
        (h, range) => h.first(range),
        (m, range) => Table.first(m, range)?.[0]
      ),
      "DSet.size": read(
        [],
        (h) => h.size,
        (m) => Table.keys(m).length
      ),
      "DSet.isEmpty": read(
        [],
        (h) => h.isEmpty,
        (m) => Table.first(m) === undefined
      ),
      "DSet.add": write([key, lifetime], (h, key, life) => h.add(key, life), add),
      "DSet.addMany": write(
        [several(key), lifetime],
        (h, keys, life) => h.addMany(keys, life),
        (m, keys, life) => keys.filter((key) => add(m, key, life)).length
      ),
      "DSet.addMany with an invalid element": write(
        [key],
        (h, key) => h.addMany([key, invalid]),
        () => fails("InvalidInput"),
        { needsStore: true }
      ),
      "DSet.remove": write(
        [key],
        (h, key) => h.remove(key),
        (m, key) => Table.remove(m, key) ?? false
      ),
      "DSet.removeMany": write([several(key)], (h, keys) => h.removeMany(keys), Table.removeMany),
      "DSet.removeRange": write(
        [boundsOf(key)],
        (h, bounds) => h.removeRange(bounds),
        (m, bounds) => Table.removeMany(m, Table.keys(m, bounds)),
        { needsStore: true }
      ),
      "DSet.takeFirst": write(
        [rangeOf(key)],
        (h, range) => h.takeFirst(range),
        (m, range) => Table.takeFirst(m, range)?.[0]
      ),
      "DSet.clear": write([], (h) => h.clear, Table.clear),
      "DSet.evictExpired": write(
        [],
        (h) => Effect.asVoid(h.evictExpired()),
        () => {}
      )
    }
  })

export const set = setWith()
export const expiringSet = setWith(100)
