/**
 * Ready-made objects that all nodes of a Raft cluster share: counter, dict, list, set, queue and priority queue.
 * `Locks.ts` has locks.
 *
 * ```ts
 * const { objects } = yield* Replicated.make({
 *   ...nodeOptions,
 *   objects: { visits: Objects.counter, users: Objects.dict(Schema.String, User) }
 * })
 * yield* objects.users.set({ key: "ada", value: ada })
 * ```
 *
 * Their commands have the names that the Python library PySyncObj uses in its module `batteries`.
 */
import * as Equal from "effect/Equal"
import * as Option from "effect/Option"
import * as Order from "effect/Order"
import * as Schema from "effect/Schema"
import { checkOptionNames } from "./core/knownOptions.ts"
import type { Codec, Commands, Definition, SnapshotCodec } from "./replicated/Definition.ts"
import { PersistentMap } from "./replicated/PersistentMap.ts"
import { inChunks } from "./replicated/snapshots.ts"
import { withoutChecks } from "./replicated/withoutChecks.ts"
import { define, type Options } from "./Replicated.ts"

/** There is no such element. Nothing was changed. */
export class NotFound extends Schema.TaggedError<NotFound>()("NotFound", {}) {
  override get message(): string {
    return "there is no such element. Nothing was changed"
  }
}

const numberCommand = { payload: Schema.Number, success: Schema.Number }

/** The usual order of numbers, and of strings by their UTF-16 code units. */
const ascending = <A>(a: A, b: A): -1 | 0 | 1 => (a < b ? -1 : a > b ? 1 : 0)

/**
 * Returns `"descending"` if `order` sorts numbers or strings from high to low. Nodes compare the declarations of their
 * objects, to notice different code. An order is a function, which can't be compared. But its direction can be found by
 * trying two samples, and goes into the declaration as a setting.
 */
const directionOf = <A>(item: Codec<A>, order: Order.Order<A>): string | undefined => {
  const samples: ReadonlyArray<unknown> = { Number: [1, 2], String: ["a", "b"] }[item.ast._tag as string] ?? []
  const [low, high] = samples.filter(Schema.is(withoutChecks(item)))
  return low !== undefined && high !== undefined && order(low, high) > 0 ? "descending" : undefined
}

/** A number. Each command returns the new value. */
export const counter = define({
  state: Schema.Number,
  initial: 0,
  commands: { set: numberCommand, add: numberCommand, sub: numberCommand, inc: { success: Schema.Number } },
  apply: {
    set: (self, value) => (self.state = value),
    add: (self, by) => (self.state += by),
    sub: (self, by) => (self.state -= by),
    inc: (self) => (self.state += 1)
  }
})

const mapOf = <K, V>(key: Codec<K>, value: Codec<V>): SnapshotCodec<PersistentMap<K, V>> =>
  inChunks(Schema.Tuple([key, value]), (map, entries) => map.withAll(entries))

const arrayOf = <A>(item: Codec<A>): SnapshotCodec<ReadonlyArray<A>> =>
  inChunks<ReadonlyArray<A>, A>(item, (before, items) => {
    // Copying a long array for each chunk would take seconds. So the array is extended in place while it is being
    // restored.
    const all = isIncomplete(before) ? before : [...before]
    for (const item of items) all.push(item)
    return all
  })

/** Whether an array is still being restored from a snapshot. A complete state is always frozen. */
const isIncomplete = <A>(array: ReadonlyArray<A>): array is Array<A> => !Object.isFrozen(array)

/**
 * Like `define`, but users see the state as a `ReadonlyMap`. `PersistentMap` is not exported, so their type
 * declarations could not name it.
 */
const defineMap: <K, V, const C extends Commands>(
  options: Options<PersistentMap<K, V>, C>
) => Definition<ReadonlyMap<K, V>, C> = define

/** A map, in key insertion order. */
export const dict = <K, V>(key: Codec<K>, value: Codec<V>) => {
  const entry = Schema.Struct({ key, value })
  const entries = Schema.Array(Schema.Tuple([key, value]))
  return defineMap({
    state: mapOf(key, value),
    initial: PersistentMap.from<K, V>([]),
    trusted: true,
    commands: {
      /** Replaces the whole map. */
      reset: { payload: entries },
      set: { payload: entry },
      /** Returns the current value, or stores this one and returns it. */
      setdefault: { payload: entry, success: value },
      update: { payload: entries },
      /** Removes a key and returns its value. */
      pop: { payload: key, success: Schema.Option(value) },
      clear: {}
    },
    apply: {
      reset: (self, entries) => void (self.state = PersistentMap.from(entries)),
      set: (self, { key, value }) => void (self.state = self.state.with(key, value)),
      setdefault: (self, { key, value }) => {
        if (!self.state.has(key)) self.state = self.state.with(key, value)
        return self.state.get(key)!
      },
      update: (self, entries) => void (self.state = self.state.withAll(entries)),
      pop: (self, key) => {
        const value = self.state.has(key) ? Option.some(self.state.get(key)!) : Option.none()
        self.state = self.state.without(key)
        return value
      },
      clear: (self) => void (self.state = PersistentMap.from([]))
    }
  })
}

/** A set of distinct elements, in insertion order. Its state is a map whose keys are the elements. */
export const set = <A>(item: Codec<A>) => {
  const items = Schema.Array(item)
  const from = (items: ReadonlyArray<A>) => PersistentMap.from(items.map((item) => [item, true] as const))
  return defineMap({
    state: mapOf(item, Schema.Literal(true)),
    initial: from([]),
    trusted: true,
    commands: {
      reset: { payload: items },
      add: { payload: item },
      /** Removes an element, or fails if it is not there. */
      remove: { payload: item, error: NotFound },
      /** Removes an element if it is there. */
      discard: { payload: item },
      /** Removes the oldest element and returns it. */
      pop: { success: item, error: NotFound },
      update: { payload: items },
      clear: {}
    },
    apply: {
      reset: (self, items) => void (self.state = from(items)),
      add: (self, item) => void (self.state = self.state.with(item, true)),
      remove: (self, item) => {
        if (!self.state.has(item)) return self.fail(new NotFound())
        self.state = self.state.without(item)
      },
      discard: (self, item) => void (self.state = self.state.without(item)),
      pop: (self) => {
        for (const item of self.state.keys()) {
          self.state = self.state.without(item)
          return item
        }
        return self.fail(new NotFound())
      },
      update: (self, items) => void (self.state = self.state.withAll(from(items))),
      clear: (self) => void (self.state = from([]))
    }
  })
}

/**
 * An array. A negative index counts from the end. `order` is for `sort`: by default, numbers and strings.
 *
 * Cost: each command copies the references to all elements.
 */
export const list = <A>(item: Codec<A>, order: Order.Order<A> = ascending) => {
  const items = Schema.Array(item)
  const indexAndValue = Schema.Struct({ index: Schema.Int, value: item })
  const hasIndex = (self: { readonly state: ReadonlyArray<A> }, index: number) =>
    index < self.state.length && index >= -self.state.length
  return define({
    state: arrayOf(item),
    initial: [],
    trusted: true,
    settings: { order: directionOf(item, order) },
    commands: {
      reset: { payload: items },
      set: { payload: indexAndValue, error: NotFound },
      append: { payload: item },
      extend: { payload: items },
      /** Inserts a value before an index. */
      insert: { payload: indexAndValue },
      /** Removes the first element that equals the value. */
      remove: { payload: item, error: NotFound },
      /** Removes an element and returns it. Default: the last one. */
      pop: { payload: Schema.UndefinedOr(Schema.Int), success: item, error: NotFound },
      sort: { payload: Schema.Struct({ reverse: Schema.Boolean }) }
    },
    apply: {
      reset: (self, items) => void (self.state = items),
      set: (self, { index, value }) => {
        if (!hasIndex(self, index)) return self.fail(new NotFound())
        self.state = self.state.with(index, value)
      },
      append: (self, value) => void (self.state = [...self.state, value]),
      extend: (self, items) => void (self.state = [...self.state, ...items]),
      insert: (self, { index, value }) => void (self.state = self.state.toSpliced(index, 0, value)),
      remove: (self, value) => {
        const index = self.state.findIndex((item) => Equal.equals(item, value))
        if (index < 0) return self.fail(new NotFound())
        self.state = self.state.toSpliced(index, 1)
      },
      pop: (self, index = -1) => {
        if (!hasIndex(self, index)) return self.fail(new NotFound())
        const item = self.state.at(index)!
        self.state = self.state.toSpliced(index, 1)
        return item
      },
      sort: (self, { reverse }) => void (self.state = self.state.toSorted(reverse ? Order.flip(order) : order))
    }
  })
}

/** A FIFO queue of at most `maxSize` elements. Default: unbounded. */
export const queue = <A>(item: Codec<A>, options: { readonly maxSize?: number | undefined } = {}) => {
  checkOptionNames("Objects.queue", options, { maxSize: true })
  const { maxSize = Infinity } = options
  return defineMap({
    state: mapOf(Schema.Number, item),
    initial: PersistentMap.from<number, A>([]),
    trusted: true,
    settings: { maxSize },
    commands: {
      /** Returns false if the queue is full. */
      put: { payload: item, success: Schema.Boolean },
      get: { success: Schema.Option(item) }
    },
    apply: {
      put: (self, item) => {
        const fits = self.state.size < maxSize
        if (fits) self.state = self.state.with(self.number, item)
        return fits
      },
      get: (self) => {
        for (const [number, item] of self.state) {
          self.state = self.state.without(number)
          return Option.some(item)
        }
        return Option.none()
      }
    }
  })
}

/**
 * Returns the smallest element first, or the oldest among equals. `order`: by default, that of numbers and strings.
 *
 * Cost: each command copies the references to all elements.
 */
export const priorityQueue = <A>(
  item: Codec<A>,
  options: { readonly maxSize?: number | undefined; readonly order?: Order.Order<A> | undefined } = {}
) => {
  checkOptionNames("Objects.priorityQueue", options, { maxSize: true, order: true })
  const { maxSize = Infinity, order = ascending } = options
  return define({
    state: arrayOf(item),
    initial: [],
    trusted: true,
    settings: { maxSize, order: directionOf(item, order) },
    commands: {
      /** Returns false if the queue is full. */
      put: { payload: item, success: Schema.Boolean },
      get: { success: Schema.Option(item) }
    },
    apply: {
      put: (self, item) => {
        const fits = self.state.length < maxSize
        if (fits) self.state = self.state.toSpliced(insertionIndex(item, self.state, order), 0, item)
        return fits
      },
      get: (self) => {
        const first = Option.fromIterable(self.state)
        self.state = self.state.slice(1)
        return first
      }
    }
  })
}

/** The index after all elements that are not larger. */
const insertionIndex = <A>(item: A, sorted: ReadonlyArray<A>, order: Order.Order<A>): number => {
  let from = 0
  let to = sorted.length
  while (from < to) {
    const middle = (from + to) >> 1
    if (order(sorted[middle]!, item) <= 0) from = middle + 1
    else to = middle
  }
  return from
}
