/** The swarm's model (see `Kind.ts`) of maps with an index, with a unique index, and with a total. */
import { Effect, Record, Schema } from "effect"
import { DMap } from "@weft/domain"
import { type Bounds, boundsOf, forever, lifetime, mortal, type Range, rangeOf, several, small } from "./arguments.ts"
import { checksum } from "./details.ts"
import { type Declaration, fails, inKeyOrder, kind, type Model, type Row, rowsFor } from "./Kind.ts"
import { type AnyMap, anyMap, mapRows, rangeRows } from "./maps.ts"
import { agree } from "./opacity.ts"
import { type Key, numberOf, textOf, type Value } from "./schemas.ts"
import * as Table from "./Table.ts"

/** None, one or two keys. */
const tagsOf: Table.Index = (text) => {
  const sum = checksum(text)
  return sum % 5 === 0 ? [] : [...new Set([sum % 4, sum % 3])]
}

const namesOf: Table.Index = (text) => [checksum(text) % 8].filter((name) => name < 4)

const optionsOf = (index: Table.Index) => ({ key: Schema.Int, of: (value: Value) => index(textOf(value)) })
const only = (key: number): Range => ({ from: key, through: key })
const needsIndex = true

type Indexed = AnyMap & {
  readonly by: { readonly index: DMap.MapIndex<number, Key, Value> | DMap.UniqueIndex<number, Key, Value> }
}
type Summed = Indexed & { readonly totals: { readonly total: DMap.MapTotal<number> } }

/** The handle of a release without indexes. The cast is right, because that runs no row with `needsIndex`. */
const withoutIndexes = ({ key, name, use, values }: Declaration) => use(DMap.make(name, { key, ...values })) as Summed

const onceEach = (entries: ReadonlyArray<readonly [Key, Value]>) =>
  inKeyOrder([...new Map(entries.map(([key, value]) => [numberOf(key), value]))])

const indexRows = (index: Table.Index) => {
  const { read, write } = rowsFor<Indexed, Table.Table>()
  const countByValues = (h: Indexed) => Effect.map(h.values(), (values) => values.map(textOf).flatMap(index).length)
  const isIndexed = ([, value]: readonly [unknown, Value]) => index(textOf(value)).length > 0
  return {
    ...rangeRows((h: Indexed) => h.by.index, small, index),
    indexedEntries: read(
      [],
      (h) => Effect.map(h.entries(), (all) => all.filter(isIndexed)),
      (m) => Table.entries(m).filter(isIndexed),
      { needsIndex, runsOnly: "inAudit" }
    ),
    indexedEntriesWithin: read(
      [boundsOf(small)],
      (h, bounds) => Effect.map(h.by.index.entries(bounds), onceEach),
      (m, bounds) => onceEach(Table.entries(m, bounds, index)),
      { needsIndex }
    ),
    "RangeReads.entries of the whole index": read(
      [],
      (h) => h.by.index.entries(),
      (m) => Table.entries(m, {}, index),
      { needsIndex }
    ),
    "RangeReads.count by index and by values": read(
      [],
      (h) => agree(countByValues(h), h.by.index.count()),
      (m) => Table.keys(m, {}, index).length,
      { needsIndex, runsOnly: "inTransaction" }
    ),
    "MapIndex.results by index": read(
      [rangeOf(small)],
      (h, range) => h.by.index.results(range),
      (m, range) => Table.entries(m, range, index),
      { needsIndex }
    ),
    "MapIndex.removeRange by index": write(
      [boundsOf(small)],
      (h, bounds) => h.by.index.removeRange(bounds),
      (m, bounds) => Table.removeMany(m, Table.keys(m, bounds, index)),
      { needsIndex }
    )
  }
}

const anyIndexed = {
  ...anyMap,
  needsSynchronousSchema: true,
  followers: {
    ...anyMap.followers,
    indexedEntries: (h: Indexed) => h.by.index.follow(),
    indexedEntriesWithin: (h: Indexed, bounds: Bounds) => h.by.index.follow(bounds)
  }
}

const { read } = rowsFor<Indexed, Table.Table>()

export const indexedMap = kind<Indexed, Table.Table>({
  ...anyIndexed,
  declare: (declaration) => {
    const { hasIndexes, key, name, use, values } = declaration
    if (!hasIndexes) return withoutIndexes(declaration)
    return use(DMap.indexed(name, { key, ...values, indexes: { index: optionsOf(tagsOf) } }))
  },
  rows: {
    ...mapRows(lifetime),
    ...indexRows(tagsOf),
    "MapIndex.get by index": read(
      [small],
      (h, tag) => h.by.index.get(tag),
      (m, tag) => Table.entries(m, only(tag), tagsOf),
      { needsIndex }
    )
  }
})

/** Makes a write fail if it gives two entries the same name, which is their key in the unique index. */
const keepingNamesUnique = (row: Row<AnyMap, Table.Table>): typeof row => ({
  ...row,
  model: (m, ...args) => {
    const before = { ...m.data }
    const result = row.model(m, ...args)
    const written = Object.entries(m.data).filter(([key, entry]) => entry !== before[Number(key)])
    const names = written.flatMap(([, { value }]) => namesOf(value))
    const living = written.filter(([key]) => Table.has(m, Number(key))).flatMap(([, { value }]) => namesOf(value))
    // An entry with a TTL of 0 can't take the name of an existing entry, but does not reserve its own name either.
    const isTaken = (name: number) => Table.keys(m, only(name), namesOf).some((key) => m.data[key] === before[key])
    return new Set(living).size < living.length || names.some(isTaken) ? fails("NotUnique") : result
  }
})

/**
 * All releases have this index, because one without it could write duplicates. The name of an expired entry becomes
 * free.
 */
export const uniqueMap = kind<Indexed, Table.Table>({
  ...anyIndexed,
  declare: ({ key, name, use, values }) =>
    use(DMap.indexed(name, { key, ...values, indexes: { index: { ...optionsOf(namesOf), unique: true } } })),
  rows: {
    ...Record.map(mapRows(mortal), keepingNamesUnique),
    ...indexRows(namesOf),
    "UniqueIndex.get by index": read(
      [small],
      (h, name) => h.by.index.get(name),
      (m, name) => Table.first(m, only(name), namesOf)
    )
  }
})

const totalOf = (model: Model<Table.Table>, tag: number) => {
  const entries = Table.entries(model, only(tag), tagsOf)
  return { count: entries.length, sum: entries.reduce((sum, [, value]) => sum + checksum(value), 0) }
}

const totalsOf = (model: Model<Table.Table>, range: Range = {}) =>
  Table.select(
    [0, 1, 2, 3].map((tag) => [tag, tag]),
    range,
    (tag) => totalOf(model, tag).count > 0
  ).map((tag) => [tag, totalOf(model, tag)])

const { read: readTotal } = rowsFor<Summed, Table.Table>()

export const summedMap = kind<Summed, Table.Table>({
  ...anyIndexed,
  declare: (declaration) => {
    const { hasIndexes, key, name, use, values } = declaration
    if (!hasIndexes) return withoutIndexes(declaration)
    const index = optionsOf(tagsOf)
    const total = { ...index, sum: (value: Value) => checksum(textOf(value)) }
    return use(DMap.indexed(name, { key, ...values, indexes: { index }, totals: { total } }))
  },
  rows: {
    ...mapRows(forever),
    ...indexRows(tagsOf),
    "MapTotal.get of totals": readTotal([small], (h, tag) => h.totals.total.get(tag), totalOf, { needsIndex }),
    "MapTotal.getMany of totals": readTotal(
      [several(small, 3)],
      (h, tags) => h.totals.total.getMany(tags),
      (m, tags) => tags.map((tag) => totalOf(m, tag)),
      { needsIndex }
    ),
    "MapTotal.entries of totals": readTotal([rangeOf(small)], (h, range) => h.totals.total.entries(range), totalsOf, {
      needsIndex
    }),
    "MapTotal.entries of all totals": readTotal([], (h) => h.totals.total.entries(), totalsOf, { needsIndex })
  }
})
