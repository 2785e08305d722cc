/** The subjects that have keys: maps with expiry, indexes or totals, a set, and counters by key. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { DCounter, DMap, DSet, Tx } from "../../../src/index.ts"
import type { Step } from "../collections/subjects/Subject.ts"
import type { Prng } from "../../../testing/Prng.ts"
import {
  drawBounds,
  drawLifetime,
  drawRange,
  inRange,
  numbers,
  type Subject,
  type Range,
  type Run,
  step
} from "./Subject.ts"

type Model = Map<number, { readonly value: number; readonly expiry: number }>
type Entry = readonly [key: number, value: number]
type Steps = Array<Step<Model>>

const show = JSON.stringify
const ints = { key: Schema.Int, value: Schema.Int }
const keyOf = ([key]: Entry) => key

const entriesOf = (m: Model, now: number, range: Range = {}): Array<Entry> =>
  inRange(
    [...m].flatMap(([key, { expiry, value }]): Array<Entry> => (expiry > now ? [[key, value]] : [])),
    keyOf,
    range
  )

const valueOf = (m: Model, now: number, key: number): Option.Option<number> => {
  const found = m.get(key)
  return found !== undefined && found.expiry > now ? Option.some(found.value) : Option.none()
}

const put = (m: Model, entries: ReadonlyArray<Entry>, expiry = Infinity): void => {
  for (const [key, value] of entries) m.set(key, { value, expiry })
}

const drop = (m: Model, entries: ReadonlyArray<Entry>): void => {
  for (const [key] of entries) m.delete(key)
}

/** Neighbours, so that new keys can use up the limit of a range. */
const drawEntries = (random: Prng, keys: number): Array<Entry> => {
  const { from, until } = drawBounds(random, keys)
  return numbers(until - from).flatMap((i): Array<Entry> => (random.chance(0.7) ? [[from + i, random.below(100)]] : []))
}

const everyOther = (random: Prng, keys: number) => numbers(keys / 2).map((i): Entry => [2 * i, random.below(100)])

const allPages = (page: (cursor: string | undefined) => Run<DMap.Page<Entry>>, afterFirst: Effect.Effect<void>) =>
  Effect.gen(function* () {
    let { entries, next } = yield* page(undefined)
    yield* afterFirst
    while (next !== undefined) {
      const more = yield* page(next)
      entries = [...entries, ...more.entries]
      next = more.next
    }
    return entries
  })

const mapReads = (map: DMap.DMap<number, number>, keys: number, random: Prng, pause: Effect.Effect<void>): Steps => {
  const [key, bounds] = [random.below(keys), random.pick([{}, drawBounds(random, keys)])]
  const some = numbers(5).map(() => random.below(keys))
  const pages = { ...bounds, reverse: random.chance(0.5) }
  const streamed = map.stream(bounds).pipe(
    Stream.mapEffect((entry, i) => (i === 0 ? Effect.as(pause, entry) : Effect.succeed(entry))),
    Stream.runCollect
  )
  const ranges = numbers(3).map(() => drawRange(random, keys))
  return [
    step(`get(${key})`, map.get(key), (m, now) => valueOf(m, now, key)),
    step(`getMany(${show(some)})`, map.getMany(some), (m, now) => some.map((each) => valueOf(m, now, each))),
    step("size", map.size, (m, now) => entriesOf(m, now).length),
    step(`stream(${show(bounds)})`, streamed, (m, now) => entriesOf(m, now, bounds)),
    step(
      `all pages of ${show(pages)}`,
      allPages((cursor) => map.page({ ...pages, limit: keys / 6, cursor }), pause),
      (m, now) => entriesOf(m, now, pages)
    ),
    ...ranges.map((range) =>
      step<Model>(`entries(${show(range)})`, map.entries(range), (m, now) => entriesOf(m, now, range))
    )
  ]
}

const mapWrites = (map: DMap.DMap<number, number>, keys: number, random: Prng): Steps => {
  const [key, value, bounds] = [random.below(keys), random.below(100), drawBounds(random, keys)]
  const [entries, refill] = [drawEntries(random, keys), drawEntries(random, keys)]
  // Outside a transaction, large ranges are removed in steps.
  const atomic = (effect: Run) => (keys > 1_024 ? Tx.transact(effect) : effect)
  return [
    step(`set(${key}, ${value})`, map.set(key, value), (m) => put(m, [[key, value]])),
    step(`setMany(${show(entries)})`, atomic(map.setMany(entries)), (m) => put(m, entries)),
    step(`remove(${key})`, map.remove(key), (m) => m.delete(key)),
    step(`removeRange(${show(bounds)})`, atomic(map.removeRange(bounds)), (m, now) =>
      drop(m, entriesOf(m, now, bounds))
    ),
    step(`takeFirst(${show(bounds)})`, map.takeFirst(bounds), (m, now) =>
      drop(m, entriesOf(m, now, { ...bounds, limit: 1 }))
    ),
    step(`clear, setMany(${show(refill)})`, Tx.transact(Effect.andThen(map.clear, map.setMany(refill))), (m) => {
      m.clear()
      put(m, refill)
    }),
    ...(random.chance(0.3) ? [step<Model>("clear", atomic(map.clear), (m) => m.clear())] : [])
  ]
}

/** Entries that expire, are renewed before that, or are evicted after it. */
const expiryWrites = (map: DMap.DMap<number, number>, keys: number, random: Prng): Steps => [
  step("evictExpired", map.evictExpired(), () => {}),
  ...numbers(4).map(() => {
    const [entries, { expiry, periods, timeToLive }] = [drawEntries(random, keys), drawLifetime(random)]
    return step<Model>(`setMany(${show(entries)}) for ${periods}`, map.setMany(entries, { timeToLive }), (m, now) =>
      put(m, entries, expiry(now))
    )
  })
]

const mapSubject = (map: DMap.DMap<number, number>, keys: number): Subject<Model> => ({
  name: map.name,
  empty: new Map(),
  fill: (random) => {
    const entries = everyOther(random, keys)
    return step("fill", Tx.transact(map.setMany(entries)), (m) => put(m, entries))
  },
  reads: (random, pause) => mapReads(map, keys, random, pause),
  writes: (random) => mapWrites(map, keys, random)
})

const keys = 60
const plain = DMap.make("plain", ints)

export const plainMap = mapSubject(plain, keys)

/** A read of enough keys that its transaction counts as long from the start. */
export const readOfManyKeys = step<Model>("getMany(all keys)", plain.getMany(numbers(keys)), (m, now) =>
  numbers(keys).map((key) => valueOf(m, now, key))
)

/** Its streams have several pages. */
export const largeMap = mapSubject(DMap.make("large", ints), 6_000)

const expiring = DMap.make("expiring", ints)

export const expiringMap: Subject<Model> = {
  ...mapSubject(expiring, keys),
  writes: (random) => [...mapWrites(expiring, keys, random), ...expiryWrites(expiring, keys, random)]
}

const groupOf = (value: number) => value % 7
const indexes = { value: { key: Schema.Int, of: (value: number) => [value] } }
const totals = { group: { key: Schema.Int, of: (value: number) => [groupOf(value)], sum: (value: number) => value } }

const indexReads = (index: DMap.MapIndex<number, number, number>, random: Prng, pause: Effect.Effect<void>): Steps => {
  const byValue = (m: Model, now: number, range: Range) => inRange(entriesOf(m, now), ([, value]) => value, range)
  const pages = allPages((cursor) => index.page({ limit: 10, cursor }), pause)
  return [
    step("all pages of the index", pages, (m, now) => byValue(m, now, {})),
    ...numbers(4).map(() => {
      const range = drawRange(random, 100)
      return step<Model>(`index(${show(range)})`, index.entries(range), (m, now) => byValue(m, now, range))
    })
  ]
}

const totalOf = (m: Model, now: number, group: number) => {
  const own = entriesOf(m, now).filter(([, value]) => groupOf(value) === group)
  return { count: own.length, sum: own.reduce((sum, [, value]) => sum + value, 0) }
}

const indexed = DMap.indexed("indexed", { ...ints, indexes })

export const indexedMap: Subject<Model> = {
  ...mapSubject(indexed, keys),
  reads: (random, pause) => [...mapReads(indexed, keys, random, pause), ...indexReads(indexed.by.value, random, pause)],
  writes: (random) => [...mapWrites(indexed, keys, random), ...expiryWrites(indexed, keys, random)]
}

const totalsSubject = (
  name: string,
  writer: (declared: DMap.DMap<number, number>, random: Prng) => typeof declared
) => {
  const map = DMap.indexed(name, { ...ints, indexes, totals })
  const subject: Subject<Model> = {
    ...mapSubject(map, keys),
    reads: (random, pause) => {
      const [group, range] = [random.below(7), drawRange(random, 7)]
      const all = (m: Model, now: number) => numbers(7).map((each) => [each, totalOf(m, now, each)] as const)
      return [
        ...indexReads(map.by.value, random, pause),
        step("entries", map.entries(), entriesOf),
        step(`total(${group})`, map.totals.group.get(group), (m, now) => totalOf(m, now, group)),
        step(`totals(${show(range)})`, map.totals.group.entries(range), (m, now) =>
          inRange(
            all(m, now).filter(([, { count }]) => count > 0),
            ([each]) => each,
            range
          )
        )
      ]
    },
    writes: (random) => mapWrites(writer(map, random), keys, random)
  }
  return subject
}

export const mapWithTotals = totalsSubject("totals", (declared) => declared)

const undeclared = DMap.make("behind", ints)

/** Half of its writers declare neither its index nor its total, so readers find both behind. */
export const mapWithIndexBehind = totalsSubject("behind", (declared, random) => random.pick([declared, undeclared]))

const set = DSet.make("set", { value: Schema.Int })

export const setSubject: Subject<Model> = {
  name: set.name,
  empty: new Map(),
  fill: (random) => {
    const entries = everyOther(random, keys)
    return step("fill", set.addMany(entries.map(keyOf)), (m) => put(m, entries))
  },
  reads: (random) => {
    const [key, range] = [random.below(keys), drawRange(random, keys)]
    return [
      step(`has(${key})`, set.has(key), (m, now) => Option.isSome(valueOf(m, now, key))),
      step(`values(${show(range)})`, set.values(range), (m, now) => entriesOf(m, now, range).map(keyOf)),
      step("size", set.size, (m, now) => entriesOf(m, now).length)
    ]
  },
  writes: (random) => {
    const [entries, bounds] = [drawEntries(random, keys), drawBounds(random, keys)]
    const [values, { expiry, periods, timeToLive }] = [entries.map(keyOf), drawLifetime(random)]
    return [
      step(`addMany(${show(values)})`, set.addMany(values), (m) => put(m, entries)),
      step(`addMany(${show(values)}) for ${periods}`, set.addMany(values, { timeToLive }), (m, now) =>
        put(m, entries, expiry(now))
      ),
      step(`removeRange(${show(bounds)})`, set.removeRange(bounds), (m, now) => drop(m, entriesOf(m, now, bounds))),
      step("takeFirst", set.takeFirst(), (m, now) => drop(m, entriesOf(m, now, { limit: 1 })))
    ]
  }
}

const counters = DCounter.byKey("counters", { key: Schema.Int })

const addTo = (key: number, delta: number) =>
  step<Model>(`add(${key}, ${delta})`, counters.add(key, delta), (m) =>
    put(m, [[key, (m.get(key)?.value ?? 0) + delta]])
  )

export const countersSubject: Subject<Model> = {
  name: counters.name,
  empty: new Map(),
  fill: () => addTo(0, 1),
  reads: (random) => {
    const [key, range] = [random.below(6), drawRange(random, 6)]
    return [
      step(`get(${key})`, counters.get(key), (m) => m.get(key)?.value ?? 0),
      step(`entries(${show(range)})`, counters.entries(range), (m, now) => entriesOf(m, now, range))
    ]
  },
  writes: (random) => {
    const key = random.below(6)
    return [
      ...numbers(6).map((each) => addTo(each, random.between(1, 9))),
      step(`reset(${key})`, counters.reset(key), (m) => m.delete(key)),
      step("clear", counters.clear, (m) => m.clear())
    ]
  }
}
