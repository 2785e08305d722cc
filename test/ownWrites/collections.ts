/**
 * Generators of random calls of each collection operation, for the read-your-writes test (`law.simulation.test.ts`).
 */
import { Effect, Option, Schema, Stream } from "effect"
import { DBytes, DCounter, DDoc, DList, DMap, DPriorityQueue, DQueue, DRef, DSet, DTopic, Tx } from "@weft/domain"
import type { Stamp } from "@weft/domain/Key"
import { giveUp } from "@weft/domain/test/collections/deadMessageLaws"
import type { Prng } from "../../packages/domain/testing/Prng.ts"
import { type Calls, duration, expiry, several, small, someOf, subject, type ValueSchema } from "./subject.ts"

const value = Schema.Int
const next = (n: number) => (n + 1) % 4
const bounds = (r: Prng) => ({ from: r.below(3), ...someOf(r, { until: r.between(2, 4) }) })
const range = (r: Prng) => someOf(r, { ...bounds(r), reverse: true, limit: r.between(1, 3), offset: 1 })
const page = (r: Prng) => ({ limit: r.between(1, 3), reverse: r.chance(0.5) })
const someBytes = (r: Prng) => Uint8Array.from(several(r))

const bytes = subject({
  name: "bytes",
  make: () => DBytes.make("bytes"),
  fills: ["append"],
  read: (h) => h.read(),
  rows: {
    DBytes: {
      size: (h) => h.size,
      read: (h, r) => h.read(bounds(r)),
      write: (h, r) => h.write(small(r), someBytes(r)),
      append: (h, r) => h.append(someBytes(r)),
      resize: (h, r) => h.resize(r.below(9))
    }
  }
})

const counter = subject({
  name: "a counter",
  make: () => DCounter.make("counter"),
  fills: ["add"],
  read: (h) => h.get,
  rows: {
    DCounter: {
      get: (h) => h.get,
      add: (h, r) => h.add(small(r) - 1),
      increment: (h) => h.increment,
      decrement: (h) => h.decrement,
      addAndGet: (h, r) => h.addAndGet(small(r) - 1),
      set: (h, r) => h.set(small(r)),
      reset: (h) => h.reset
    }
  }
})

const counters = subject({
  name: "counters by key",
  make: (r) => DCounter.byKey("counters", { key: value, ...expiry(r) }),
  fills: ["add"],
  read: (h) => h.entries(),
  rows: {
    ByKey: {
      get: (h, r) => h.get(small(r)),
      add: (h, r) => h.add(small(r), small(r) - 1, expiry(r)),
      addAndGet: (h, r) => h.addAndGet(small(r), small(r) - 1, expiry(r)),
      reset: (h, r) => h.reset(small(r)),
      entries: (h, r) => h.entries(range(r)),
      clear: (h) => h.clear
    }
  }
})

const list = subject({
  name: "a list",
  make: (_, schema = value) => DList.make("list", { value: schema }),
  fills: ["appendAll", "prepend"],
  read: (h) => Effect.all([h.values(), h.size]),
  rows: {
    DList: {
      get: (h, r) => h.get(small(r) - 1),
      set: (h, r) => h.set(small(r) - 1, small(r)),
      append: (h, r) => h.append(small(r)),
      appendAll: (h, r) => h.appendAll(several(r)),
      prepend: (h, r) => h.prepend(small(r)),
      prependAll: (h, r) => h.prependAll(several(r)),
      insert: (h, r) => h.insert(small(r), small(r)),
      remove: (h, r) => h.remove(small(r) - 1),
      indexOf: (h, r) => h.indexOf(small(r)),
      count: (h, r) => h.count(small(r)),
      removeValue: (h, r) => h.removeValue(small(r)),
      removeFirst: (h) => h.removeFirst,
      removeLast: (h) => h.removeLast,
      values: (h, r) => h.values(bounds(r)),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty,
      clear: (h) => h.clear
    }
  }
})

const ref = subject({
  name: "a ref",
  make: (r, schema = value) =>
    Object.assign(DRef.make("ref", { value: schema, initial: 0, ...expiry(r) }), { loaded: 0 }),
  fills: ["set", "compareAndSet"],
  prepare: (h) => Effect.map(h.getVersioned, ({ version }) => (h.loaded = version)),
  read: (h) => h.get,
  refuses: ["getVersioned"],
  rows: {
    DRef: {
      get: (h) => h.get,
      getVersioned: (h) => h.getVersioned,
      set: (h, r) => h.set(small(r), expiry(r)),
      getAndSet: (h, r) => h.getAndSet(small(r), expiry(r)),
      update: (h) => h.update(next),
      updateAndGet: (h) => h.updateAndGet(next),
      getAndUpdate: (h) => h.getAndUpdate(next),
      modify: (h) => h.modify((n) => [n, next(n)]),
      compareAndSet: (h, r) => h.compareAndSet(r.pick(["empty", 0, h.loaded, h.loaded] as const), small(r), expiry(r)),
      reset: (h) => h.reset
    }
  }
})

const set = subject({
  name: "a set",
  make: (r) => DSet.make("set", { value, ...expiry(r) }),
  fills: ["add", "addMany"],
  read: (h) => Effect.all([h.values(), h.size]),
  rows: {
    DSet: {
      has: (h, r) => h.has(small(r)),
      add: (h, r) => h.add(small(r), expiry(r)),
      addMany: (h, r) => h.addMany(several(r), expiry(r)),
      remove: (h, r) => h.remove(small(r)),
      removeMany: (h, r) => h.removeMany(several(r)),
      values: (h, r) => h.values(range(r)),
      first: (h, r) => h.first(range(r)),
      takeFirst: (h, r) => h.takeFirst(range(r)),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty,
      clear: (h) => h.clear,
      removeRange: (h, r) => h.removeRange(bounds(r)),
      evictExpired: (h) => h.evictExpired()
    }
  }
})

const field = (r: Prng) => r.pick(["a", "b"] as const)

const leaves = (r: Prng) => (r.chance(0.3) ? {} : { [field(r)]: small(r) })

const doc = subject({
  name: "a document",
  make: (_, schema = value) =>
    DDoc.make("doc", {
      value: Schema.Record(Schema.String, Schema.Record(Schema.String, schema)),
      initial: { a: { a: 1 } }
    }),
  fills: ["set"],
  read: (h) => h.get,
  rows: {
    DDoc: {
      get: (h, r) => r.pick([h, h.at(field(r)), h.at(field(r)).at(field(r))]).get,
      set: (h, r) =>
        r.pick([
          h.set({ [field(r)]: leaves(r) }),
          h.at(field(r)).set(leaves(r)),
          h.at(field(r)).at(field(r)).set(small(r))
        ]),
      getAndSet: (h, r) => h.at(field(r)).getAndSet(leaves(r)),
      update: (h, r) => h.at(field(r)).update((part) => ({ ...part, b: next(part?.["b"] ?? 0) }))
    }
  }
})

const offer = (r: Prng) => someOf(r, { delay: duration(r), timeToLive: duration(r) })
const withPriority = (r: Prng) => ({ ...offer(r), priority: small(r) })
const queueOptions = (r: Prng, schema: ValueSchema = value) => ({
  value: schema,
  maxDeliveries: r.between(1, 2),
  ...someOf(r, { capacity: 5 }, 0.5)
})

const queueCalls: Calls<DQueue.DQueue<number>> = {
  offer: (h, r) => h.offer(r.below(99), offer(r)),
  offerIfRoom: (h, r) => h.offerIfRoom(r.below(99), offer(r)),
  offerAll: (h, r) => h.offerAll(several(r), offer(r)),
  poll: (h) => h.poll,
  pollUpTo: (h, r) => h.pollUpTo(small(r)),
  peek: (h) => h.peek,
  values: (h, r) => h.values(someOf(r, { limit: small(r) })),
  size: (h) => h.size,
  isEmpty: (h) => h.isEmpty,
  isFull: (h) => h.isFull,
  clear: (h) => h.clear,
  delayed: (h, r) => h.delayed(someOf(r, { limit: 1 })),
  deadLetters: (h) => h.deadLetters(),
  retryDelayed: (h) => h.retryDelayed(),
  retryDeadLetters: (h, r) => h.retryDeadLetters(r.between(1, 2)),
  removeDeadLetters: (h, r) => h.removeDeadLetters(r.between(1, 2)),
  take: (h) => h.take,
  takeN: (h, r) => h.takeN(small(r)),
  takeBetween: (h, r) => h.takeBetween(r.below(3), 3)
}

const anyQueue = {
  fills: ["offer", "offerAll"],
  outside: { fail: (h: DQueue.DQueue<number>) => h.process(Effect.fail) },
  read: (h: DQueue.DQueue<number>) => Effect.all([h.values(), h.delayed(), h.deadLetters(), h.size]),
  refuses: ["delayed"]
}

const queue = subject<DQueue.DQueue<number> & { delivery?: DQueue.Delivery<number> }>({
  ...anyQueue,
  name: "a queue",
  make: (r, schema) => {
    const strategy = r.pick(["dropping", "sliding"] as const)
    return DQueue.make("queue", { ...queueOptions(r, schema), ...(r.chance(0.5) && { capacity: 5, strategy }) })
  },
  prepare: (h) => Effect.map(h.takeLeased, (delivery) => void (h.delivery = delivery)),
  rows: { DQueue: queueCalls, Delivery: { done: (h) => h.delivery?.done ?? Effect.void } }
})

const priorities = subject<DPriorityQueue.DPriorityQueue<number>>({
  ...anyQueue,
  name: "a priority queue",
  make: (r, schema) => DPriorityQueue.make("priorities", queueOptions(r, schema)),
  rows: {
    DQueue: queueCalls,
    DPriorityQueue: {
      offer: (h, r) => h.offer(r.below(99), withPriority(r)),
      offerIfRoom: (h, r) => h.offerIfRoom(r.below(99), withPriority(r)),
      offerAll: (h, r) => h.offerAll(several(r), withPriority(r))
    }
  }
})

/** `loaded` has the version of each key before the transaction. */
type LoadedMap = DMap.DMap<number, number> & { loaded?: ReadonlyArray<number> }

const mapCalls = (options: typeof expiry): Calls<LoadedMap> => ({
  get: (h, r) => h.get(small(r)),
  getMany: (h, r) => h.getMany(several(r)),
  has: (h, r) => h.has(small(r)),
  getVersioned: (h, r) => h.getVersioned(small(r)),
  set: (h, r) => h.set(small(r), small(r), options(r)),
  getAndSet: (h, r) => h.getAndSet(small(r), small(r), options(r)),
  setMany: (h, r) =>
    h.setMany(
      several(r).map((key) => [key, small(r)] as const),
      options(r)
    ),
  getOrSet: (h, r) => h.getOrSet(small(r), () => 1, options(r)),
  compareAndSet: (h, r) => {
    const key = small(r)
    return h.compareAndSet(key, r.chance(0.3) ? "empty" : (h.loaded?.[key] ?? 0), small(r), options(r))
  },
  remove: (h, r) => h.remove(small(r)),
  removeMany: (h, r) => h.removeMany(several(r)),
  update: (h, r) => h.update(small(r), next, options(r)),
  modify: (h, r) => h.modify(small(r), next, options(r)),
  modifyAt: (h, r) => h.modifyAt(small(r), r.chance(0.5) ? Option.map(next) : Option.filter((n) => n > 1), options(r)),
  results: (h, r) => h.results(range(r)),
  takeFirst: (h, r) => h.takeFirst(range(r)),
  size: (h) => h.size,
  isEmpty: (h) => h.isEmpty,
  clear: (h) => h.clear,
  removeRange: (h, r) => h.removeRange(bounds(r)),
  evictExpired: (h) => h.evictExpired()
})

const rangeCalls = <H>(readsOf: (handle: H, r: Prng) => DMap.RangeReads<number, number, number>): Calls<H> => ({
  entries: (h, r) => readsOf(h, r).entries(range(r)),
  values: (h, r) => readsOf(h, r).values(range(r)),
  keys: (h, r) => readsOf(h, r).keys(range(r)),
  first: (h, r) => readsOf(h, r).first(range(r)),
  count: (h, r) => readsOf(h, r).count(range(r)),
  page: (h, r) => readsOf(h, r).page(page(r)),
  stream: (h, r) => Stream.runCollect(readsOf(h, r).stream(range(r)))
})

const anyMap = {
  fills: ["set", "setMany", "compareAndSet"],
  prepare: Effect.fnUntraced(function* (h: LoadedMap) {
    const found = yield* Effect.forEach([0, 1, 2, 3], (key) => h.getVersioned(key))
    h.loaded = found.map((each) => Option.getOrUndefined(each)?.version ?? 0)
  }),
  refuses: ["getVersioned"]
}

const map = subject<LoadedMap>({
  ...anyMap,
  name: "a map",
  make: (r, schema = value) => DMap.make("map", { key: value, value: schema, ...expiry(r) }),
  read: (h) => Effect.all([h.entries(), h.size]),
  rows: { DMap: mapCalls(expiry), RangeReads: rangeCalls((h) => h) }
})

const byValue = { key: value, of: (n: number) => [n, next(n)] }
const unique = { key: value, of: (n: number) => (n < 2 ? [n] : []), unique: true } as const
const makeIndexed = (_: Prng, schema: ValueSchema = value) =>
  DMap.indexed("indexed", { key: value, value: schema, indexes: { n: byValue, id: unique } })

const indexed = subject<ReturnType<typeof makeIndexed>>({
  ...anyMap,
  name: "a map with indexes",
  make: makeIndexed,
  read: (h) => Effect.all([h.entries(), h.size, h.by.n.entries(), h.by.id.entries()]),
  rows: {
    DMap: mapCalls(expiry),
    RangeReads: rangeCalls((h, r) => r.pick([h, h.by.n, h.by.n, h.by.id])),
    MapIndex: {
      get: (h, r) => h.by.n.get(small(r)),
      removeRange: (h, r) => h.by.n.removeRange(bounds(r)),
      results: (h, r) => h.by.n.results(range(r))
    },
    UniqueIndex: { get: (h, r) => h.by.id.get(r.below(2)) }
  }
})

const makeTotals = (_: Prng, schema: ValueSchema = value) =>
  DMap.indexed("totals", {
    key: value,
    value: schema,
    indexes: {},
    totals: { n: { ...byValue, sum: (n: number) => n } }
  })

const totals = subject<ReturnType<typeof makeTotals>>({
  ...anyMap,
  name: "a map with totals",
  make: makeTotals,
  read: (h) => Effect.all([h.entries(), h.totals.n.entries()]),
  rows: {
    DMap: mapCalls(() => ({})),
    MapTotal: {
      get: (h, r) => h.totals.n.get(small(r)),
      getMany: (h, r) => h.totals.n.getMany(several(r)),
      entries: (h, r) => h.totals.n.entries(range(r))
    }
  }
})

/** `position` is the position of a message that was published before the transaction. */
type Topic = DTopic.DTopic<number> & { position?: Stamp }

const target = (h: Topic, r: Prng) => (r.chance(0.3) && h.position) || { last: r.below(6) }
const start = (h: Topic, r: Prng) => (r.chance(0.2) ? "start" : target(h, r))
/** Creates no subscription if its use is refused. */
const withReader = <A, E, R>(h: Topic, r: Prng, use: (reader: DTopic.Subscription<number>) => Effect.Effect<A, E, R>) =>
  Tx.transact(Effect.flatMap(h.subscribe(field(r), { from: "start" }), use))

const deadValues = ({ deadLetters }: DTopic.Subscription<number>) =>
  Effect.map(deadLetters(), (all) => all.map(({ value }) => value))

const topic = subject<Topic>({
  name: "a topic",
  make: (r, schema = value) => DTopic.make("topic", { value: schema, ...expiry(r) }),
  fills: ["publish", "publishAll"],
  prepare: (h) =>
    Stream.runForEach(Stream.take(h.messages({ from: { last: 2 } }), 1), ({ position }) =>
      Effect.sync(() => (h.position = position))
    ).pipe(
      Effect.andThen(h.subscribe("a")),
      Effect.andThen(h.publishAll([-2, -3])),
      Effect.andThen(Effect.replicateEffect(giveUp(h, "a"), 2))
    ),
  read: Effect.fnUntraced(function* (h) {
    const readers = yield* Effect.forEach(yield* h.subscriptions, (name) => h.subscribe(name))
    yield* h.publish(-1)
    const dead = yield* Effect.forEach(readers, deadValues)
    return [dead, yield* h.values({ limit: 99 }), yield* Effect.forEach(readers, ({ take }) => Tx.transact(take))]
  }),
  refuses: ["subscribe", "trim", "seek", "take", "process"],
  rows: {
    DTopic: {
      publish: (h, r) => h.publish(r.below(99)),
      publishAll: (h, r) => h.publishAll(several(r)),
      subscribe: (h, r) =>
        Effect.asVoid(h.subscribe(r.pick(["a", "b", "c", "d"]), someOf(r, { from: start(h, r) }, 0.6))),
      subscriptions: (h) => h.subscriptions,
      values: (h, r) => h.values({ limit: r.below(9) }),
      trim: (h, r) => h.trim(target(h, r))
    },
    Subscription: {
      seek: (h, r) => {
        const to = start(h, r)
        return withReader(h, r, ({ seek }) => seek(to))
      },
      remove: (h, r) => withReader(h, r, ({ remove }) => remove),
      deadLetters: (h, r) => withReader(h, r, deadValues),
      retryDeadLetters: (h, r) => withReader(h, r, ({ retryDeadLetters }) => retryDeadLetters(1)),
      removeDeadLetters: (h, r) => withReader(h, r, ({ removeDeadLetters }) => removeDeadLetters(1)),
      take: (h, r) => withReader(h, r, ({ take }) => take),
      process: (h, r) => withReader(h, r, ({ process }) => process(Effect.succeed))
    }
  }
})

export const collections = [
  bytes,
  counter,
  counters,
  list,
  ref,
  set,
  doc,
  queue,
  priorities,
  map,
  indexed,
  totals,
  topic
]
