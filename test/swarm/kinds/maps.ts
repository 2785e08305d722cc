/** The swarm's model of `DMap` (see `Kind.ts`), and the rows that maps with indexes share with it. */
import { Effect, Option, Stream } from "effect"
import { type Changes, DMap, type Key as Keys } from "@weft/domain"
import {
  type Argument,
  between,
  boundsOf,
  invalid,
  key,
  type Lifetime,
  lifetime,
  oneOf,
  pair,
  type Range,
  rangeOf,
  several,
  suffix,
  value,
  valueOrNull
} from "./arguments.ts"
import { fails, inKeyOrder, isFailure, kind, rowsFor, type Traits } from "./Kind.ts"
import { agree } from "./opacity.ts"
import { type Key, numberOf, type Value } from "./schemas.ts"
import * as Table from "./Table.ts"
import { compareAndSet, getVersioned, keepVersion, withVersion } from "./versions.ts"

export type AnyMap = DMap.DMap<Key, Value>

/** The reads of ranges, of a map or of one of its indexes. */
export const rangeRows = <Handle, I>(
  readsOf: (handle: Handle) => DMap.RangeReads<I, Key, Value>,
  bound: Argument<number, I>,
  index?: Table.Index
) => {
  const { read } = rowsFor<Handle, Table.Table>()
  const range = rangeOf(bound)
  const variant = index === undefined ? "" : " by index"
  const traits: Traits = { needsIndex: index !== undefined }
  /** Pages to the end and back, and reads the first page again up to its cursor. */
  const allPages = Effect.fnUntraced(function* (handle: Handle, { offset: _, ...range }: Range<I>, limit: number) {
    const page = (more: object) => readsOf(handle).page({ ...(range as Keys.Range<I>), limit, ...more })
    const pages = [yield* page({})]
    while (pages.at(-1)!.next !== undefined) pages.push(yield* page({ cursor: pages.at(-1)!.next }))
    const back = [pages.at(-1)!]
    while (back[0]!.previous !== undefined) back.unshift(yield* page({ cursor: back[0]!.previous }))
    const again = yield* page({ untilCursor: pages[0]!.next ?? "end" })
    return [pages, back, [again]].map((list) => list.flatMap(({ entries }) => entries))
  })
  return {
    [`RangeReads.entries${variant}`]: read(
      [range],
      (h, range) => readsOf(h).entries(range),
      (m, range) => Table.entries(m, range, index),
      traits
    ),
    [`RangeReads.keys${variant}`]: read(
      [range],
      (h, range) => readsOf(h).keys(range),
      (m, range) => Table.keys(m, range, index),
      traits
    ),
    [`RangeReads.values${variant}`]: read(
      [range],
      (h, range) => readsOf(h).values(range),
      (m, range) => Table.entries(m, range, index).map(([, value]) => value),
      traits
    ),
    [`RangeReads.first${variant}`]: read(
      [range],
      (h, range) => readsOf(h).first(range),
      (m, range) => Table.first(m, range, index),
      traits
    ),
    [`RangeReads.count${variant}`]: read(
      [range],
      (h, range) => readsOf(h).count(range),
      (m, range) => Table.keys(m, range, index).length,
      traits
    ),
    [`RangeReads.stream${variant}`]: read(
      [range],
      (h, range) => Stream.runCollect(readsOf(h).stream(range)),
      (m, range) => Table.entries(m, range, index),
      { ...traits, retriesInOutages: true }
    ),
    [`RangeReads.page${variant}`]: read(
      [between(1, 3), oneOf(false, true)],
      (h, limit, reverse) => Effect.map(readsOf(h).page({ limit, reverse }), ({ entries }) => entries),
      (m, limit, reverse) => Table.entries(m, { limit, reverse }, index),
      traits
    ),
    [`RangeReads.page${variant} to the end`]: read(
      [range, between(1, 6)],
      allPages,
      (m, { limit: _, offset: __, ...range }, limit) => {
        const all = Table.entries(m, range, index)
        return [all, all, all.slice(0, limit)]
      },
      { ...traits, runsOnly: "inTransaction" }
    )
  }
}

const { read, write } = rowsFor<AnyMap, Table.Table>()
const needsUniqueValues = true

export const mapRows = (life: Argument<Lifetime>) => ({
  ...rangeRows((h: AnyMap) => h, key),
  contents: read([], (h) => h.entries(), Table.entries),
  entriesWithin: read([boundsOf(key)], (h, bounds) => h.entries(bounds), Table.entries),
  "DMap.get": read([key], (h, key) => h.get(key), Table.get),
  "DMap.getMany": read(
    [several(key)],
    (h, keys) => h.getMany(keys),
    (m, keys) => keys.map((key) => Table.get(m, key))
  ),
  "DMap.has": read([key], (h, key) => h.has(key), Table.has),
  "DMap.results": read([rangeOf(key)], (h, range) => h.results(range), Table.entries),
  "DMap.size": read(
    [],
    (h) => h.size,
    (m) => Table.keys(m).length
  ),
  "DMap.size and count": read(
    [],
    (h) => agree(h.size, h.count()),
    (m) => Table.keys(m).length,
    { runsOnly: "inTransaction" }
  ),
  "DMap.isEmpty": read(
    [],
    (h) => h.isEmpty,
    (m) => Table.first(m) === undefined
  ),
  "DMap.getVersioned": read(
    [key],
    (h, key) => keepVersion(h, numberOf(key), Effect.map(h.getVersioned(key), Option.getOrUndefined)),
    getVersioned,
    { needsUniqueValues }
  ),
  "DMap.getVersioned for the expiry": read(
    [key],
    (h, key) =>
      Effect.map(
        h.getVersioned(key),
        Option.map(({ expiresAtMillis }) => expiresAtMillis !== undefined)
      ),
    (m, key) => {
      const found = getVersioned(m, key)
      return found === undefined || isFailure(found) ? found : m.data[key]!.expiry !== undefined
    },
    { needsUniqueValues }
  ),
  "DMap.compareAndSet": write(
    [key, value, life],
    (h, key, value, life) => withVersion(h, numberOf(key), (version) => h.compareAndSet(key, version, value, life)),
    compareAndSet,
    { needsUniqueValues }
  ),
  "DMap.set": write([key, valueOrNull, life], (h, ...args) => h.set(...args), Table.set),
  "DMap.getAndSet": write([key, valueOrNull, life], (h, ...args) => h.getAndSet(...args), Table.getAndSet),
  "DMap.setMany": write(
    [several(pair(key, valueOrNull)), life],
    (h, ...args) => h.setMany(...args),
    (m, entries, life) => entries.forEach(([key, value]) => Table.set(m, key, value, life))
  ),
  "DMap.setMany with an invalid value": write(
    [pair(key, value), key],
    (h, entry, key) => h.setMany([entry, [key, invalid]]),
    () => fails("InvalidInput"),
    { needsStore: true }
  ),
  "DMap.getOrSet": write(
    [key, valueOrNull, life],
    (h, key, value, life) => h.getOrSet(key, () => value, life),
    (m, key, value, life) => {
      const old = Table.get(m, key)
      if (old === undefined) Table.set(m, key, value, life)
      return old ?? value
    }
  ),
  "DMap.update": write(
    [key, suffix, life],
    (h, ...args) => h.update(...args),
    (m, key, suffix, life) => (Table.has(m, key) ? void Table.append(m, key, suffix, life) : fails("KeyNotFound"))
  ),
  "DMap.modify": write(
    [key, suffix, life],
    (h, ...args) => h.modify(...args),
    (m, key, suffix, life) => (Table.has(m, key) ? Table.append(m, key, suffix, life) : undefined)
  ),
  "DMap.modifyAt": write(
    [key, suffix, life],
    (h, key, append, life) => h.modifyAt(key, (old) => Option.some(append(Option.getOrUndefined(old))), life),
    (m, ...args) => void Table.append(m, ...args)
  ),
  "DMap.modifyAt to none": write(
    [key],
    (h, key) => h.modifyAt(key, Option.none),
    (m, key) => void Table.remove(m, key)
  ),
  "DMap.remove": write([key], (h, key) => h.remove(key), Table.remove),
  "DMap.removeMany": write([several(key)], (h, keys) => h.removeMany(keys), Table.removeMany),
  "DMap.removeRange": write(
    [boundsOf(key)],
    (h, bounds) => h.removeRange(bounds),
    (m, bounds) => Table.removeMany(m, Table.keys(m, bounds)),
    { needsStore: true }
  ),
  "DMap.takeFirst": write([rangeOf(key)], (h, range) => h.takeFirst(range), Table.takeFirst),
  "DMap.clear": write([], (h) => h.clear, Table.clear),
  // The count depends on what the cleanup has already removed.
  "DMap.evictExpired": write(
    [oneOf(1, 256)],
    (h, limit) => Effect.asVoid(h.evictExpired(limit)),
    () => {}
  )
})

export const anyMap = {
  empty: {},
  staples: ["DMap.set", "DMap.setMany", "DMap.modifyAt"],
  followers: {
    contents: (h: AnyMap) => h.follow(),
    entriesWithin: (h: AnyMap, bounds: Keys.Bounds<Key>) => h.follow(bounds)
  },
  changes: (h: AnyMap, options: Changes.Options) => h.changes(options),
  contentsOf: inKeyOrder
}

const mapWith = (timeToLive?: number) =>
  kind<AnyMap, Table.Table>({
    ...anyMap,
    timeToLive,
    declare: ({ key, name, use, values }) => use(DMap.make(name, { key, ...values, timeToLive })),
    rows: mapRows(lifetime)
  })

export const map = mapWith()
export const expiringMap = mapWith(100)
