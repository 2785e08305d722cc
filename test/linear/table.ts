/** How the cost of each operation on a collection or a tuple space grows. `complete.test.ts` compares the rows with the API. */
import { Effect, Latch, Option, Schema, Stream } from "effect"
import {
  DBytes,
  DCounter,
  DDoc,
  DJobs,
  DList,
  DMap,
  DPriorityQueue,
  DQueue,
  DRef,
  DSet,
  DTopic,
  Tx
} from "@weft/domain"
import { StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import { giveUp } from "@weft/domain/test/collections/deadMessageLaws"
import {
  counted,
  key,
  type Row,
  rowsOf,
  type Share,
  type Step,
  suspendingValue,
  take,
  type Value,
  value
} from "./rows.ts"

type Numbers = ReadonlyArray<number>

const next = counted((n: number) => n + 1)
const handler = counted(() => Effect.void)
/** Runs a worker until its handler has the first item. The handler holds that, so the worker takes no other. */
const untilFirst = (start: (handler: () => Effect.Effect<never>, options: { grace: 0 }) => Step): Step =>
  Effect.flatMap(Latch.make(), (hasItem) =>
    Effect.raceFirst(
      hasItem.await,
      start(() => Effect.andThen(hasItem.open, Effect.never), { grace: 0 })
    )
  )
const pairs = (numbers: Numbers, plus = 0) => numbers.map((n) => [n, n + plus] as const)
const bounds = ({ own }: Share) => ({ from: own[0]!, until: own.at(-1)! + 1 })
const each = (all: Numbers, step: (n: number) => Step): Step => Effect.forEach(all, step)
const inOneCommit = (all: Numbers, step: (n: number) => Step): Step => Tx.transact(each(all, step))
const thenExpire = (step: Step): Step => Effect.andThen(step, Effect.sleep(2))
const briefly = { timeToLive: 1 }

/** Each `fill` makes at least n changes. */
const changes = (h: { changes: (options: { from: number }) => Stream.Stream<unknown, unknown, any> }, { n }: Share) =>
  take(h.changes({ from: 0 }), n)

type Fill = (all: ReadonlyArray<number>) => Step

const rangeRows = (reads: DMap.RangeReads<number, number, number>, fill: Fill, variant: string) =>
  rowsOf(
    reads,
    (_, all) => fill(all),
    variant
  )("RangeReads", {
    constant: {
      page: (h, { one }) => h.page({ from: one, limit: 2 }),
      first: (h) => h.first(),
      "stream with a limit": (h) => Stream.runDrain(h.stream({ limit: 2 }))
    },
    linear: {
      entries: (h) => h.entries(),
      keys: (h) => h.keys(),
      values: (h) => h.values(),
      count: (h) => h.count(),
      stream: (h) => Stream.runDrain(h.stream())
    }
  })

const mapRows = (map: DMap.DMap<number, number>, variant: string, first: Step = Effect.void) => {
  const fill: Fill = (all) => Effect.andThen(first, map.setMany(pairs(all)))
  return [...rangeRows(map, fill, variant), ...ownMapRows(map, fill, variant)]
}

const ownMapRows = (map: DMap.DMap<number, number>, fill: Fill, variant: string) =>
  rowsOf(
    map,
    (_, all) => fill(all),
    variant
  )("DMap", {
    constant: {
      get: (h, { one }) => h.get(one),
      has: (h, { one }) => h.has(one),
      getVersioned: (h, { one }) => h.getVersioned(one),
      set: (h, { n, one }) => h.set(one, n + one),
      getAndSet: (h, { n, one }) => h.getAndSet(one, n + one),
      getOrSet: (h, { n, one }) => h.getOrSet(n + one, () => next(n + one)),
      compareAndSet: (h, { n, one }) => h.compareAndSet(n + one, "empty", n + one),
      remove: (h, { one }) => h.remove(one),
      update: (h, { n, one }) => h.update(one, (old) => next(old + n)),
      modify: (h, { n, one }) => h.modify(one, (old) => next(old + n)),
      modifyAt: (h, { n, one }) =>
        h.modifyAt(
          one,
          Option.map((old) => next(old + n))
        ),
      takeFirst: (h) => h.takeFirst(),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty
    },
    linear: {
      getMany: (h, { own }) => h.getMany(own),
      setMany: (h, { n, own }) => h.setMany(pairs(own, n)),
      "setMany of new keys": (h, { n, own }) => h.setMany(pairs(own.map((each) => n + each))),
      removeMany: (h, { own }) => h.removeMany(own),
      results: (h) => h.results(),
      clear: (h) => h.clear,
      removeRange: (h, share) => h.removeRange(bounds(share)),
      follow: (h) => take(h.follow(), 1),
      changes
    }
  })

const plainMapRows = (value: Value, variant: string) => mapRows(DMap.make("map", { key, value }), variant)

const byValue = { key, of: counted((n: number) => [n]) }
const byParity = { key, of: counted((n: number) => [n % 2]) }

const indexRows = (): ReadonlyArray<Row> => {
  const indexes = { value: byValue, parity: byParity, unique: { ...byValue, unique: true } } as const
  const totals = { sum: { ...byValue, sum: next } }
  const map = DMap.indexed("map", { key, value, indexes, totals })
  const expiring = DMap.indexed("map", { key, value, indexes })
  const plain = DMap.make("map", { key, value })
  const built = Effect.all([map.by.value.get(0), map.by.parity.get(0), map.by.unique.get(0), map.totals.sum.get(0)])
  const fill: Fill = (all) => Effect.andThen(built, map.setMany(pairs(all)))
  const filled = rowsOf(map, (_, all) => fill(all))
  const expired = rowsOf(expiring, (h, all) => thenExpire(h.setMany(pairs(all), briefly)))
  return [
    ...mapRows(map, "with indexes", built),
    ...expired("DMap", {
      linear: {
        evictExpired: (h, { own }) => h.evictExpired(own.length),
        "takeFirst behind expired entries": (h) => h.takeFirst()
      }
    }),
    ...expired("RangeReads", { linear: { "first behind expired entries": (h) => h.first() } }),
    ...rangeRows(map.by.value, fill, "of an index"),
    ...filled("RangeReads", {
      constant: { "page among equal index keys": (h) => h.by.parity.page({ limit: 2 }) },
      linear: { "entries of an index with an offset": (h, { n }) => h.by.value.entries({ offset: n - 2, limit: 2 }) }
    }),
    ...filled("MapIndex", {
      constant: { get: (h, { one }) => h.by.value.get(one) },
      linear: {
        "get of many entries": (h) => h.by.parity.get(0),
        results: (h) => h.by.value.results(),
        removeRange: (h, share) => h.by.value.removeRange(bounds(share)),
        follow: (h) => take(h.by.value.follow(), 1)
      }
    }),
    ...filled("UniqueIndex", { constant: { get: (h, { one }) => h.by.unique.get(one) } }),
    ...filled("MapTotal", {
      constant: { get: (h, { one }) => h.totals.sum.get(one) },
      linear: { getMany: (h, { own }) => h.totals.sum.getMany(own), entries: (h) => h.totals.sum.entries() }
    }),
    ...filled("DMap", { linear: { dropUnusedIndexes: () => DMap.dropUnusedIndexes(plain) } }),
    ...rowsOf(plain, (h, all) => h.setMany(pairs(all)))("MapIndex", { linear: { "get that builds": () => built } })
  ]
}

const listRows = (value: Value, variant: string) =>
  rowsOf(
    DList.make("list", { value }),
    (h, all) => h.appendAll(all),
    variant
  )("DList", {
    constant: {
      get: (h, { one }) => h.get(one),
      set: (h, { one }) => h.set(one, 7),
      append: (h) => h.append(7),
      prepend: (h) => h.prepend(7),
      removeFirst: (h) => h.removeFirst,
      removeLast: (h) => h.removeLast,
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty
    },
    linear: {
      appendAll: (h, { own }) => h.appendAll(own),
      prependAll: (h, { own }) => h.prependAll(own),
      insert: (h, { one }) => h.insert(one, 7),
      remove: (h, { one }) => h.remove(one),
      indexOf: (h) => h.indexOf(-1),
      count: (h) => h.count(1),
      removeValue: (h, { one }) => h.removeValue(one),
      values: (h) => h.values(),
      clear: (h) => h.clear,
      changes
    }
  })

const queueRows = (value: Value, variant: string): ReadonlyArray<Row> => {
  const queue = DQueue.make("queue", { value, maxDeliveries: 1 })
  const offerAll = (h: DQueue.DQueue<number>, all: Numbers) => h.offerAll(all)
  const offers = (owner: string, handle: DQueue.DQueue<number>, kind = "") =>
    rowsOf(
      handle,
      offerAll,
      `${kind} ${variant}`.trim()
    )(owner, {
      constant: { offer: (h) => h.offer(7), offerIfRoom: (h) => h.offerIfRoom(7) },
      linear: { offerAll: (h, { own }) => h.offerAll(own) }
    })
  const backingOff = DQueue.make("queue", { value, redeliverAfter: "1 hour" })
  const fail = Effect.ignore(queue.process(() => Effect.fail("no")))
  return [
    ...offers("DQueue", queue),
    ...offers("DQueue", DQueue.make("queue", { value, capacity: 1e6 }), "with a capacity"),
    ...offers("DPriorityQueue", DPriorityQueue.make("queue", { value })),
    ...rowsOf(queue, offerAll, variant)("Delivery", { constant: { done: (h) => h.process((_, { done }) => done) } }),
    ...rowsOf(
      queue,
      offerAll,
      variant
    )("DQueue", {
      constant: {
        take: (h) => h.take,
        poll: (h) => h.poll,
        peek: (h) => h.peek,
        size: (h) => h.size,
        isEmpty: (h) => h.isEmpty,
        isFull: (h) => h.isFull,
        worker: (h) => untilFirst(h.worker),
        process: (h) => h.process(handler),
        takeLeased: (h) => Effect.scoped(Effect.flatMap(h.takeLeased, ({ done }) => done))
      },
      linear: {
        "offerAll that slides": (_, { n, own }) =>
          DQueue.make("queue", { value, capacity: n, strategy: "sliding" }).offerAll(own),
        takeN: (h, { own }) => h.takeN(own.length),
        takeBetween: (h, { own }) => h.takeBetween(1, own.length),
        pollUpTo: (h, { own }) => h.pollUpTo(own.length),
        values: (h, { n }) => h.values({ limit: n }),
        stream: (h, { own }) => take(h.stream, own.length),
        clear: (h) => h.clear,
        changes
      }
    }),
    ...rowsOf(
      queue,
      (h, all) => thenExpire(h.offerAll(all, briefly)),
      variant
    )("DQueue", {
      linear: { "poll behind expired items": (h) => h.poll }
    }),
    ...rowsOf(
      queue,
      (h, all) => h.offerAll(all, { delay: "1 hour" }),
      variant
    )("DQueue", {
      linear: { delayed: (h, { n }) => h.delayed({ limit: n }) }
    }),
    ...rowsOf(
      backingOff,
      (h, all) =>
        Effect.andThen(
          h.offerAll(all),
          each(all, () => Effect.scoped(h.takeLeased))
        ),
      variant
    )("DQueue", { linear: { retryDelayed: (h) => h.retryDelayed() } }),
    ...rowsOf(
      queue,
      (h, all) =>
        Effect.andThen(
          h.offerAll(all),
          each(all, () => fail)
        ),
      variant
    )("DQueue", {
      linear: {
        deadLetters: (h, { n }) => h.deadLetters({ limit: n }),
        retryDeadLetters: (h, { own }) => h.retryDeadLetters(own.length),
        removeDeadLetters: (h, { own }) => h.removeDeadLetters(own.length)
      }
    })
  ]
}

const topicRows = (value: Value, variant: string): ReadonlyArray<Row> => {
  const topic = DTopic.make("topic", { value })
  const reader = topic.subscribe("reader", { from: "start" })
  const filled = rowsOf(topic, (h, all) => Effect.andThen(reader, h.publishAll(all)), variant)
  return [
    ...filled("DTopic", {
      constant: { publish: (h) => h.publish(7), subscribe: (h, { one }) => h.subscribe(`${one}`) },
      linear: {
        publishAll: (h, { own }) => h.publishAll(own),
        messages: (h, { n }) => take(h.messages({ from: "start" }), n),
        values: (h, { n }) => h.values({ limit: n }),
        trim: (h, { n }) => h.trim({ last: n / 2 })
      }
    }),
    ...rowsOf(
      topic,
      (h, all) => inOneCommit(all, (n) => h.subscribe(`${n}`)),
      variant
    )("DTopic", {
      linear: { subscriptions: (h) => h.subscriptions }
    }),
    ...filled("Subscription", {
      constant: {
        take: () => Effect.flatMap(reader, (h) => Tx.transact(h.take)),
        process: () => Effect.flatMap(reader, (h) => h.process(handler)),
        worker: () => Effect.flatMap(reader, (h) => untilFirst(h.worker)),
        remove: () => Effect.flatMap(reader, (h) => h.remove)
      },
      linear: { seek: (_, { n }) => Effect.flatMap(reader, (h) => h.seek({ last: n / 2 })) }
    }),
    ...rowsOf(
      topic,
      (h, all) => Effect.all([reader, h.publishAll(all), each(all, () => giveUp(h, "reader"))]),
      variant
    )("Subscription", {
      linear: {
        deadLetters: (_, { n }) => Effect.flatMap(reader, (h) => h.deadLetters({ limit: n })),
        retryDeadLetters: (_, { own }) => Effect.flatMap(reader, (h) => h.retryDeadLetters(own.length)),
        removeDeadLetters: (_, { own }) => Effect.flatMap(reader, (h) => h.removeDeadLetters(own.length))
      }
    })
  ]
}

const refRows = (value: Value, variant: string) =>
  rowsOf(
    DRef.make("ref", { value, initial: -1 }),
    (h, all) => each(all, (n) => h.set(n)),
    variant
  )("DRef", {
    constant: {
      get: (h) => h.get,
      getVersioned: (h) => h.getVersioned,
      set: (h) => h.set(7),
      getAndSet: (h) => h.getAndSet(7),
      update: (h) => h.update(next),
      updateAndGet: (h) => h.updateAndGet(next),
      getAndUpdate: (h) => h.getAndUpdate(next),
      modify: (h) => h.modify((n) => [n, next(n)]),
      compareAndSet: (h) => Effect.flatMap(h.getVersioned, ({ version }) => h.compareAndSet(version, 7)),
      reset: (h) => h.reset
    },
    linear: { changes }
  })

const doc = DDoc.make("doc", { value: Schema.Record(Schema.String, value), initial: {} })
const docRows = rowsOf(doc, (h, all) => h.set(Object.fromEntries(pairs(all))))("DDoc", {
  constant: {
    "get of a leaf": (h, { one }) => h.at(`${one}`).get,
    "set of a leaf": (h, { one }) => h.at(`${one}`).set(7)
  },
  linear: {
    get: (h) => h.get,
    set: (h, { own }) => h.set(Object.fromEntries(pairs(own, 1))),
    getAndSet: (h, { own }) => h.getAndSet(Object.fromEntries(pairs(own, 1))),
    update: (h, { own }) => h.update((old) => ({ ...old, ...Object.fromEntries(pairs(own, 1)) })),
    changes
  }
})

const set = DSet.make("set", { value: key })
const setRows = [
  ...rowsOf(set, (h, all) => h.addMany(all))("DSet", {
    constant: {
      has: (h, { one }) => h.has(one),
      add: (h, { n, one }) => h.add(n + one),
      remove: (h, { one }) => h.remove(one),
      first: (h) => h.first(),
      takeFirst: (h) => h.takeFirst(),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty
    },
    linear: {
      addMany: (h, { n, own }) => h.addMany(own.map((each) => n + each)),
      removeMany: (h, { own }) => h.removeMany(own),
      values: (h) => h.values(),
      clear: (h) => h.clear,
      removeRange: (h, share) => h.removeRange(bounds(share)),
      follow: (h) => take(h.follow(), 1),
      changes
    }
  }),
  ...rowsOf(set, (h, all) => thenExpire(h.addMany(all, briefly)))("DSet", {
    linear: { evictExpired: (h, { own }) => h.evictExpired(own.length) }
  })
]

const counterRows = [
  ...rowsOf(DCounter.make("counter"), (h, all) => each(all, () => h.increment))("DCounter", {
    constant: {
      get: (h) => h.get,
      add: (h) => h.add(2),
      increment: (h) => h.increment,
      decrement: (h) => h.decrement,
      addAndGet: (h) => h.addAndGet(2),
      set: (h) => h.set(2),
      reset: (h) => h.reset
    },
    linear: { changes }
  }),
  ...rowsOf(DCounter.byKey("counters", { key }), (h, all) => inOneCommit(all, (n) => h.add(n, 1)))("ByKey", {
    constant: {
      get: (h, { one }) => h.get(one),
      add: (h, { one }) => h.add(one, 2),
      addAndGet: (h, { one }) => h.addAndGet(one, 2),
      reset: (h, { one }) => h.reset(one)
    },
    linear: { entries: (h) => h.entries(), clear: (h) => h.clear }
  })
]

/** Sixteen units fill one block. */
const unitBytes = 1024
const bytes = (units: number) => new Uint8Array(units * unitBytes).fill(7)
const bytesRows = rowsOf(DBytes.make("bytes"), (h, all) => h.append(bytes(all.length)))("DBytes", {
  constant: { size: (h) => h.size, "read of a part": (h) => h.read({ from: 1, until: 2 }) },
  linear: {
    read: (h) => h.read(),
    write: (h, { own }) => h.write(own[0]! * unitBytes, bytes(own.length)),
    append: (h, { own }) => h.append(bytes(own.length)),
    resize: (h) => h.resize(1),
    changes: (h, { n }) => take(h.changes({ from: 0 }), n / 16)
  }
})

const jobs = DJobs.make("jobs", { value })
const addJobs = (numbers: Numbers, plus = 0) => jobs.addMany(numbers.map((n) => ({ value: n, id: `job ${n + plus}` })))
const waitingJobs = rowsOf(jobs, (_, all) => addJobs(all))
const jobRows = [
  ...waitingJobs("DJobs", {
    constant: {
      add: (h) => h.add(7),
      submit: (h, { one }) => h.submit(7, { id: `job ${one}` }),
      get: (h, { one }) => h.get(`job ${one}`),
      cancel: (h, { one }) => h.cancel(`job ${one}`),
      remove: (h, { one }) => h.remove(`job ${one}`),
      counts: (h) => h.counts,
      process: (h) => h.process(handler)
    },
    linear: { addMany: (_, { n, own }) => addJobs(own, n), list: (h, { n }) => h.list("waiting", { limit: n }) }
  }),
  ...waitingJobs("BulkActions", {
    linear: { cancelAll: (h) => h.cancelAll("waiting"), removeAll: (h) => h.removeAll("waiting") }
  })
]

const definition = {
  tuple: Schema.Tuple([Schema.String, value]),
  predicates: { isNegative: counted((n: number) => n < 0) },
  maxDeliveries: 2,
  redeliverAfter: 0
}
const [space, target] = [StoreTupleSpace.make("space", definition), StoreTupleSpace.make("target", definition)]
const anyNumber = ["n", TupleSpace.any] as const
const negative = ["n", TupleSpace.where("isNegative")] as const
/** The first use of a template builds its index. */
const fillSpace = (_: unknown, all: Numbers): Step =>
  Effect.andThen(
    Effect.all([space.readIfPresent(anyNumber), space.readIfPresent(["n", 0])]),
    inOneCommit(all, (n) => space.out(["n", n]))
  )
const returnOne = Effect.scoped(space.takeLeased(anyNumber))
const tupleRows = [
  ...rowsOf(space, fillSpace)("TupleSpace", {
    constant: {
      out: (h) => h.out(["n", 7]),
      take: (h) => h.take(anyNumber),
      "take by a value": (h, { one }) => h.take(["n", one]),
      read: (h, { one }) => h.read(["n", one]),
      takeIfPresent: (h) => h.takeIfPresent(anyNumber),
      readIfPresent: (h) => h.readIfPresent(anyNumber),
      worker: (h) => untilFirst((...rest) => h.worker(anyNumber, ...rest)),
      process: (h) => h.process(anyNumber, handler),
      takeLeased: () => returnOne,
      interests: (h) => h.interests
    },
    linear: {
      "takeIfPresent without a match": (h) => h.takeIfPresent(negative),
      "take that waits": (h) => Effect.all([h.take(negative), Effect.delay(h.out(["n", -1]), 100)], { concurrency: 2 }),
      "read that builds an index": (h, { one }) => h.read([TupleSpace.any, one]),
      takeAll: (h) => h.takeAll(anyNumber),
      readAll: (h) => h.readAll(anyNumber),
      count: (h) => h.count(anyNumber),
      collect: (h) => h.collect(anyNumber, target),
      copyCollect: (h) => h.copyCollect(anyNumber, target),
      notify: (h, { n, own }) =>
        Effect.all(
          [
            take(h.notify(anyNumber), Math.min(n, 500)),
            Effect.delay(
              inOneCommit(own, (n) => h.out(["n", n])),
              100
            )
          ],
          { concurrency: 2 }
        )
    }
  }),
  ...rowsOf(StoreTupleSpace.make("space", { ...definition, redeliverAfter: "1 hour" }), (h, all) =>
    Effect.andThen(
      inOneCommit(all, (n) => h.out(["n", n])),
      each(all, () => Effect.scoped(h.takeLeased(anyNumber)))
    )
  )("TupleSpace", { linear: { retryDelayed: (h) => h.retryDelayed() } }),
  ...rowsOf(space, (h, all) =>
    Effect.andThen(
      fillSpace(h, all),
      each(all, () => returnOne)
    )
  )("TupleSpace", {
    linear: {
      deadLetters: (h, { n }) => h.deadLetters({ limit: n }),
      retryDeadLetters: (h, { own }) => h.retryDeadLetters(own.length),
      removeDeadLetters: (h, { own }) => h.removeDeadLetters(own.length)
    }
  }),
  ...rowsOf(space, fillSpace)("Leased", {
    constant: { done: (h) => Effect.scoped(Effect.flatMap(h.takeLeased(anyNumber), ({ done }) => done)) }
  })
]

const withValue = (value: Value, variant: string): ReadonlyArray<Row> =>
  [plainMapRows, listRows, queueRows, topicRows, refRows].flatMap((rows) => rows(value, variant))

export const table: ReadonlyArray<Row> = [
  ...withValue(value, ""),
  ...withValue(suspendingValue, "with a Schema that suspends").filter(({ growth }) => growth === "linear"),
  ...indexRows(),
  ...docRows,
  ...setRows,
  ...counterRows,
  ...bytesRows,
  ...jobRows,
  ...tupleRows
]
