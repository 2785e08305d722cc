/** The swarm's reference model of collections whose entries have keys and may expire: maps, sets, refs and counters. */
import type { Lifetime, Range } from "./arguments.ts"
import type { Expiry, Model } from "./Kind.ts"

export type Table<V = string> = Record<number, { readonly value: V; readonly expiry: Expiry | undefined }>

export type Entry<V = string> = readonly [key: number, value: V]

export const get = <V>({ data, isAlive }: Model<Table<V>>, key: number): V | undefined => {
  const entry = data[key]
  return entry !== undefined && isAlive(key, entry.expiry) ? entry.value : undefined
}

export const has = <V>(model: Model<Table<V>>, key: number): boolean => get(model, key) !== undefined

export const set = <V>(model: Model<Table<V>>, key: number, value: V, { timeToLive }: Lifetime = {}): void => {
  model.data[key] = { value, expiry: model.expiryAfter(timeToLive) }
}

export const getAndSet = <V>(model: Model<Table<V>>, key: number, value: V, lifetime?: Lifetime): V | undefined => {
  const old = get(model, key)
  set(model, key, value, lifetime)
  return old
}

/** Like `set`, but keeps the expiry time unless there is a new one. */
export const replace = <V>(model: Model<Table<V>>, key: number, value: V, lifetime: Lifetime = {}): void => {
  if (lifetime.timeToLive !== undefined || !has(model, key)) set(model, key, value, lifetime)
  else model.data[key] = { value, expiry: model.data[key]!.expiry }
}

/** Appends to a value, which is empty if it is absent. Returns the old one. */
export const append = (model: Model<Table>, key: number, suffix: string, lifetime?: Lifetime): string => {
  const old = get(model, key) ?? ""
  replace(model, key, old + suffix, lifetime)
  return old
}

export const remove = <V>(model: Model<Table<V>>, key: number): V | undefined => {
  const old = get(model, key)
  if (old !== undefined) delete model.data[key]
  return old
}

export const removeMany = <V>(model: Model<Table<V>>, keys: ReadonlyArray<number>): number =>
  keys.filter((key) => remove(model, key) !== undefined).length

export const clear = <V>(model: Model<Table<V>>): void => {
  model.data = {}
}

/** Returns the items of a range, by their positions. Asks `isPresent` only until the range is full. */
export const select = <A>(items: ReadonlyArray<Entry<A>>, range: Range, isPresent: (item: A) => boolean): Array<A> => {
  const { after = -1, from = 0, limit = Infinity, offset = 0, through = Infinity, until = Infinity } = range
  const within = items
    .filter(([at]) => at === (range.equals ?? at) && at >= from && at > after && at <= through && at < until)
    .sort(([a], [b]) => a - b)
  const found: Array<A> = []
  for (const [, item] of range.reverse === true ? within.reverse() : within)
    if (limit > 0 && found.length < offset + limit && isPresent(item)) found.push(item)
  return found.slice(offset)
}

/** Returns the index keys of a value. */
export type Index<V = string> = (value: V) => ReadonlyArray<number>

/** Returns a range of the keys, or of an index. */
export const entries = <V>(model: Model<Table<V>>, range: Range = {}, index?: Index<V>): Array<Entry<V>> => {
  const positioned = Object.entries(model.data).flatMap(([key, { value }]) =>
    (index?.(value) ?? [Number(key)]).map((at): Entry<Entry<V>> => [at, [Number(key), value]])
  )
  return select(positioned, range, ([key]) => has(model, key))
}

export const keys = <V>(model: Model<Table<V>>, range?: Range, index?: Index<V>): Array<number> =>
  entries(model, range, index).map(([key]) => key)

export const first = <V>(model: Model<Table<V>>, range?: Range, index?: Index<V>): Entry<V> | undefined =>
  entries(model, { ...range, limit: Math.min(1, range?.limit ?? 1) }, index)[0]

export const takeFirst = <V>(model: Model<Table<V>>, range: Range): Entry<V> | undefined => {
  const entry = first(model, range)
  if (entry !== undefined) remove(model, entry[0])
  return entry
}
