/**
 * One collection of each kind, and a call of each operation that can share a request. Each call is one request, and keys
 * are few, so neighbours in a group often meet. Reads go to a second set of collections, which no call changes.
 */
import { Array, Effect, Option, Record, Schema, Stream } from "effect"
import { Changes, DBytes, DCounter, DDoc, DJobs, DList, DMap, DQueue, DRef, DSet, DTopic } from "@weft/domain"
import type { Prng } from "@weft/domain/testing/Prng"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Collections from "../../../src/Collections.ts"

const { Int } = Schema
const local = { partitionBy: "local" } as const

const kindsNamed = (name: (kind: string) => string) => ({
  map: DMap.indexed(name("map"), {
    key: Int,
    value: Int,
    indexes: { value: { key: Int, unique: "perPartition", of: (value) => [value] } },
    ...local
  }),
  set: DSet.make(name("set"), { value: Int, ...local }),
  counter: DCounter.make(name("counter"), local),
  counters: DCounter.byKey(name("counters"), { key: Int, ...local }),
  ref: DRef.make(name("ref"), { value: Int, initial: 0, ...local }),
  doc: DDoc.make(name("doc"), { value: Schema.Struct({ a: Int, b: Int }), initial: { a: 0, b: 0 }, ...local }),
  bytes: DBytes.make(name("bytes"), local),
  list: DList.make(name("list"), { value: Int, ...local }),
  queue: DQueue.make(name("queue"), { value: Int, ...local }),
  ring: DQueue.make(name("ring"), { value: Int, capacity: 5, strategy: "sliding", ...local }),
  topic: DTopic.make(name("topic"), { value: Int, ...local }),
  jobs: DJobs.make(name("jobs"), { value: Int }),
  space: StoreTupleSpace.make(name("space"), { tuple: Schema.Tuple([Schema.String, Int]) })
})

const [written, fixed] = [kindsNamed((kind) => kind), kindsNamed((kind) => `fixed ${kind}`)]

/** Interrupted takes get only these items, so the other calls have one right result. */
export const spareItems = Array.range(1000, 1059)
const spare = DQueue.make("spare", { value: Int, ...local })

type Fixed = { [Kind in keyof typeof fixed as `fixed ${Kind}`]: (typeof fixed)[Kind] }

export const everyKind = { ...written, ...(Record.mapKeys(fixed, (kind) => `fixed ${kind}`) as Fixed), spare }

const remote = Collections.remote(everyKind)

const fill = (h: typeof written) =>
  Effect.gen(function* () {
    const some = Array.range(0, 19)
    yield* Effect.forEach(some, (n) => h.map.set(n, -n - 1))
    yield* Effect.all([h.set.addMany(some), h.list.appendAll(some), h.queue.offerAll(some), h.topic.publishAll(some)])
    yield* Effect.all([h.counter.add(7), h.counters.add(1, 7), h.bytes.append(Uint8Array.from(some))])
    yield* h.topic.subscribe("first", { from: "start" })
    yield* Effect.forEach(some, (n) => Effect.all([h.jobs.add(n, { id: `${n}` }), h.space.out([`${n % 3}`, n])]))
  })

export const fillEveryKind = Effect.all([
  fill(written),
  fill(fixed),
  Effect.forEach(spareItems, (n) => spare.offer(n)),
  Effect.forEach(spareItems, (n) => written.space.out(["spare", n]))
])

type Work = Effect.Effect<unknown, unknown, Collections.Remote>

/** `n` is the call's index in the plan, and `k` one of few keys. */
type Payload = (given: { readonly n: number; readonly k: number; readonly prng: Prng }) => object | Work

const none = () => ({})
const key: Payload = ({ k }) => ({ key: k })
const entry: Payload = ({ k, n }) => ({ key: k, value: n })
const value: Payload = ({ k }) => ({ value: k })
const values: Payload = ({ k, n }) => ({ values: [k, n] })
const range: Payload = ({ k }) => ({ range: { from: k, until: k + 9 } })
const firstOfRange: Payload = (given) => ({ ...range(given), limit: 2 })
const addition: Payload = ({ k, n }) => ({ key: k, delta: n })
const job: Payload = ({ k }) => ({ id: `${k}` })
const clearing = { clear: none, clearFirst: () => ({ limit: 2 }) }
const deadLetters = (fields: () => object) => ({ retryDeadLetters: fields, removeDeadLetters: fields })
const retryDelayed = () => ({ limit: 5 })
const named = () => ({ name: "first" })
const other: Payload = ({ k }) => ({ name: `${k % 2}` })
const template = (k: number) => [`${k % 3}`, any] as const
const queueWrites = {
  offer: ({ n }) => ({ value: n }),
  offerIfRoom: ({ n }) => ({ value: n }),
  offerAll: values,
  takeBetween: () => ({ min: 1, max: 1 }),
  pollUpTo: ({ k }) => ({ max: 1 + (k % 2) }),
  retryDelayed,
  ...clearing,
  ...deadLetters(none)
} satisfies Record<string, Payload>

/** The payload of each write, or the call of a handle that makes it. */
const writes: Record<keyof typeof written, Record<string, Payload>> = {
  map: {
    set: entry,
    getOrSet: entry,
    getAndSet: entry,
    setMany: ({ k, n }) => ({ entries: [[k, n]] }),
    compareAndSet: (given) => ({ ...entry(given), expected: "empty" }),
    replace: (given) => ({ ...entry(given), version: 1 }),
    compareAndRemove: ({ k }) => ({ key: k, version: 1 }),
    remove: key,
    removeMany: ({ k }) => ({ keys: [k, k + 1] }),
    removeFirst: firstOfRange,
    "removeFirst.value": firstOfRange,
    takeFirst: ({ k }) => ({ range: { reverse: k % 4 === 0 } }),
    evictExpired: none,
    ...clearing
  },
  set: {
    add: value,
    addMany: values,
    remove: value,
    removeMany: values,
    removeFirst: firstOfRange,
    takeFirst: none,
    evictExpired: none,
    ...clearing
  },
  counter: { add: ({ n }) => ({ delta: n }), addAndGet: ({ n }) => ({ delta: n }), set: value, reset: none },
  counters: { add: addition, addAndGet: addition, reset: key, ...clearing },
  ref: {
    set: value,
    getAndSet: value,
    compareAndSet: ({ n }) => ({ value: n, expected: "empty" }),
    replace: ({ n }) => ({ value: n, version: 1 }),
    reset: none
  },
  doc: {
    set: ({ k, n }) => ({ path: [k % 2 ? "a" : "b"], value: n }),
    getAndSet: ({ k, n }) => ({ path: [k % 2 ? "a" : "b"], value: n }),
    replace: ({ n }) => ({ path: ["a"], value: n, before: { value: 0 } })
  },
  bytes: {
    write: ({ k, n }) => ({ offset: k, bytes: Uint8Array.of(n) }),
    append: ({ n }) => ({ bytes: Uint8Array.of(n) }),
    resize: ({ k }) => ({ size: k }),
    cutOff: ({ k }) => ({ size: k, limit: 1 })
  },
  list: {
    set: ({ k, n }) => ({ index: k, value: n }),
    appendAll: values,
    prependAll: values,
    insert: ({ k, n }) => ({ index: k, value: n }),
    remove: ({ k }) => ({ index: k }),
    removeValue: value,
    ...clearing
  },
  queue: queueWrites,
  ring: queueWrites,
  topic: {
    publishAll: values,
    subscribe: other,
    seek: () => ({ ...named(), to: "start" }),
    unsubscribe: other,
    unsubscribeStep: (given) => ({ ...other(given), limit: 1 }),
    trim: ({ k }) => ({ to: { last: 9 + k } }),
    trimFirst: ({ k }) => Effect.asVoid(call("topic.trimFirst", { to: { last: 9 + k }, limit: 1 })),
    ...deadLetters(named)
  },
  jobs: {
    add: ({ k, n }) => ({ id: `${k}`, value: n }),
    change: ({ k }) => ({ id: `${k}`, to: { priority: k } }),
    // The event of a replaced schedule depends on whether a millisecond has passed.
    repeat: ({ n }) => ({ id: `every ${n}`, times: 86_400_000, value: n }),
    cancel: job,
    remove: job,
    retry: job,
    pause: none,
    resume: none,
    hold: () => ({ millis: 0 }),
    setLimits: ({ k }) => ({ maxActive: k + 1 })
  },
  space: {
    out: ({ k, n }) => ({ tuple: [`${k % 3}`, n] }),
    take: ({ k }) => remote.space.takeIfPresent(template(k)),
    retryDelayed,
    ...deadLetters(none)
  }
}

const rangeReads = Object.fromEntries(
  ["entries", "results", "keys", "first", "count", "page"].flatMap((name) => [
    [name, name === "page" ? () => ({ range: { limit: 3 } }) : range],
    [`${name}.value`, () => ({ range: { from: -9, limit: 3 } })]
  ])
)
const sizes = { size: none, isEmpty: none }
const fixedSpace = remote["fixed space"]

const reads: Partial<typeof writes> = {
  map: {
    get: key,
    has: key,
    getVersioned: key,
    getMany: ({ k }) => ({ keys: [k, 99] }),
    "get.value": ({ k }) => ({ key: -k }),
    ...rangeReads,
    ...sizes
  },
  set: { has: value, values: range, first: range, ...sizes },
  counter: { get: none },
  counters: { get: key, entries: none },
  ref: { get: none, getVersioned: none },
  doc: { get: () => ({ path: ["a"] }) },
  bytes: { size: none, read: ({ k }) => ({ from: k }) },
  list: { get: ({ k }) => ({ index: k }), indexOf: value, count: value, values: none, size: none },
  queue: { peek: none, values: none, isFull: none, delayed: none, deadLetters: none, ...sizes },
  topic: { subscriptions: none, values: ({ k }) => ({ limit: k + 1 }), deadLetters: named },
  jobs: {
    controls: none,
    counts: none,
    schedules: none,
    get: job,
    failures: job,
    groupCounts: () => ({ group: "a" }),
    list: () => ({ filter: "waiting", limit: 2 }),
    oldestAgeMillis: () => Effect.map(remote["fixed jobs"].oldestAgeMillis, Number.isFinite),
    childrenOf: () => ({ queue: "fixed jobs", id: "1" })
  },
  space: {
    readIfPresent: ({ k }) => fixedSpace.read(template(k)),
    readAll: ({ k }) => fixedSpace.readAll(template(k)),
    count: ({ k }) => fixedSpace.count(template(k)),
    interests: none,
    deadLetters: none
  }
}

const call = (tag: string, payload: object): Work => Effect.flatMap(Collections.Remote, (it) => it.call(tag, payload))

const rowsOf = (prefix: string, table: Partial<typeof writes>) =>
  Object.entries(table).map(([kind, operations]) =>
    Object.entries(operations).map(([name, payloadOf]) => {
      const tag = `${prefix}${kind}.${name}`
      const draw = (n: number, prng: Prng): Work => {
        const payload = payloadOf({ n, k: prng.between(0, prng.pick([3, 30])), prng })
        return Effect.isEffect(payload) ? (payload as Work) : call(tag, payload)
      }
      return { tag, draw }
    })
  )

/** The calls of each member. */
export const callsOfEveryKind = [...rowsOf("", writes), ...rowsOf("fixed ", reads)]

/** Takes that may be interrupted. They return what they have got. */
export const spareTakes: ReadonlyArray<Effect.Effect<ReadonlyArray<number>, unknown, Collections.Remote>> = [
  remote.spare.pollUpTo(2),
  Effect.map(remote.space.takeIfPresent(["spare", any]), (found) => Option.toArray(found).map(([, n]) => -n))
]

export const spareItemsLeft = Effect.zipWith(spare.values(), written.space.readAll(["spare", any]), (items, tuples) =>
  items.concat(tuples.map(([, n]) => -n))
)

const { bytes, counter, counters, doc, jobs, list, map, queue, ref, ring, set, space, topic } = written

export const contentsOfEveryKind = Effect.all({
  map: map.entries(),
  set: set.values(),
  counter: counter.get,
  counters: counters.entries(),
  ref: ref.get,
  doc: doc.get,
  bytes: bytes.read(),
  list: list.values(),
  queue: queue.values(),
  ring: ring.values(),
  topic: topic.values({ limit: 1000 }),
  subscriptions: topic.subscriptions,
  jobs: Effect.map(jobs.list("waiting", { limit: 100 }), (all) => all.map(({ id, value }) => [id, value])),
  space: Effect.map(space.readAll([any, any]), (all) => all.filter(([name]) => name !== "spare"))
})

/** Leaves out what depends on the commit of a change, as its version does. A queue's keys are versions, too. */
const withoutCommit = (change: object): string =>
  JSON.stringify(change, (name, part) =>
    /^(version|index|origin|isLocal|stamp|position|\w*Millis)$/.test(name) ? undefined : part
  )

const streams: Record<string, Stream.Stream<object, unknown, any>> = {
  ...Record.map({ bytes, counter, doc, list, map, queue, ref, ring, set }, (each) => each.changes()),
  jobs: jobs.events(),
  space: Stream.filter(space.notify([any, any]), (notice) => !JSON.stringify(notice).includes("spare"))
}

/** Begins to record all changes. A commit shows its changes by key and not by call, so equal ones are numbered. */
export const recordChanges = Effect.gen(function* () {
  const seen: Array<string> = []
  for (const [name, stream] of Object.entries(streams)) {
    const note = (change: object) => Effect.sync(() => seen.push(`${name} ${withoutCommit(change)}`))
    yield* Effect.forkScoped(
      Stream.runForEach(yield* Changes.listen(stream as Stream.Stream<object, never, any>), note)
    )
  }
  return () => seen.toSorted().map((text, index, all) => `${text} #${index - all.indexOf(text) + 1}`)
})
