/** What each operation on collections and stores does inside a transaction. */
import { Effect, FileSystem, Option, Schema, Stream } from "effect"
import {
  Archive,
  Backup,
  Catalog,
  Changes,
  DBytes,
  DCounter,
  DDoc,
  DList,
  DMap,
  DPriorityQueue,
  DQueue,
  DRef,
  DSet,
  DTopic,
  Migrations,
  Move,
  Store,
  Tx,
  View
} from "@weft/domain"
import { versionedOf } from "@weft/domain/unstable"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { giveUp } from "@weft/domain/test/collections/deadMessageLaws"
import { type Row, rowsOf, type Subject, subject } from "./rows.ts"

const value = Schema.Int
const next = (n: number) => n + 1
const byValue = { key: value, of: (n: number) => [n] }

const bytes = subject(
  DBytes.make("bytes"),
  (h) => h.append(Uint8Array.of(1, 2)),
  (h) => h.read()
)
const counter = subject(
  DCounter.make("counter"),
  (h) => h.add(5),
  (h) => h.get
)
const counters = subject(
  DCounter.byKey("counters", { key: value }),
  (h) => h.add(1, 5),
  (h) => h.entries()
)
const list = subject(
  DList.make("list", { value }),
  (h) => h.appendAll([1, 2]),
  (h) => h.values()
)
const ref = subject(
  DRef.make("ref", { value, initial: 0 }),
  (h) => h.set(1),
  (h) => h.get
)
const set = subject(
  DSet.make("set", { value }),
  (h) => h.addMany([1, 2]),
  (h) => h.values()
)
const doc = subject(
  DDoc.make("doc", { value: Schema.Struct({ n: value }), initial: { n: 0 } }).at("n"),
  (h) => h.set(1),
  (h) => h.get
)
const queue = subject(
  DQueue.make("queue", { value, capacity: 4 }),
  (h) => h.offerAll([1, 2]),
  (h) => h.values()
)
const deliveries = DQueue.make("deliveries", { value })
const delivery = { open: Effect.andThen(deliveries.offer(1), deliveries.takeLeased) }
const priorities = subject(
  DPriorityQueue.make("priorities", { value }),
  (h) => h.offer(1),
  (h) => h.values()
)
const map = subject(
  DMap.make("map", { key: value, value }),
  (h) => h.set(1, 1),
  (h) => h.entries()
)
const scores = DMap.indexed("scores", {
  key: value,
  value,
  indexes: { n: byValue, id: { ...byValue, unique: true } },
  totals: { sum: byValue }
})
// The first read builds an index, which is preserved after a rollback.
const indexed = {
  open: Effect.as(Effect.all([scores.by.n.get(0), scores.by.id.get(0), scores.totals.sum.get(0)]), scores),
  fill: () => scores.set(1, 1)
}
const news = DTopic.make("news", { value })
// A message gets its position at its commit.
const topic = {
  seesOnlyCommits: true,
  ...subject(
    news,
    (h) => h.publish(1),
    (h) => Effect.all([h.values({ limit: 9 }), h.subscriptions])
  )
}
const subscription = {
  seesOnlyCommits: true,
  open: news.subscribe("reader"),
  fill: () => news.publish(1),
  read: () => news.subscriptions
}
const withDeadLetter = {
  open: Effect.tap(news.subscribe("reader"), news.publish(1)),
  fill: () => giveUp(news, "reader"),
  read: (h: DTopic.Subscription<number>) => h.deadLetters()
}
const viewed = DRef.make("viewed", { value, initial: 0 })
const view = { open: View.make(viewed.get), fill: () => viewed.set(1) }
const locations = { from: MemoryBackend.layer(), to: MemoryBackend.layer(), name: "new" }

const rangeRows = <H>(of: Subject<H>, readsOf: (handle: H) => DMap.RangeReads<number, number, number>) =>
  rowsOf("RangeReads", of, {
    joins: {
      entries: (h) => readsOf(h).entries(),
      values: (h) => readsOf(h).values(),
      keys: (h) => readsOf(h).keys(),
      first: (h) => readsOf(h).first(),
      count: (h) => readsOf(h).count(),
      page: (h) => readsOf(h).page({ limit: 9 }),
      stream: (h) => readsOf(h).stream()
    }
  })

export const collectionRows: ReadonlyArray<Row> = [
  ...rowsOf("DBytes", bytes, {
    joins: {
      size: (h) => h.size,
      read: (h) => h.read(),
      write: (h) => h.write(1, Uint8Array.of(7)),
      append: (h) => h.append(Uint8Array.of(7)),
      resize: (h) => h.resize(1)
    },
    isRefused: { changes: (h) => h.changes() }
  }),
  ...rowsOf("DCounter", counter, {
    joins: {
      get: (h) => h.get,
      add: (h) => h.add(2),
      increment: (h) => h.increment,
      decrement: (h) => h.decrement,
      addAndGet: (h) => h.addAndGet(2),
      set: (h) => h.set(2),
      reset: (h) => h.reset
    },
    isRefused: { changes: (h) => h.changes() }
  }),
  ...rowsOf("ByKey", counters, {
    joins: {
      get: (h) => h.get(1),
      add: (h) => h.add(1, 2),
      addAndGet: (h) => h.addAndGet(1, 2),
      reset: (h) => h.reset(1),
      entries: (h) => h.entries(),
      clear: (h) => h.clear
    }
  }),
  ...rowsOf("DList", list, {
    joins: {
      get: (h) => h.get(0),
      set: (h) => h.set(0, 7),
      append: (h) => h.append(7),
      appendAll: (h) => h.appendAll([7]),
      prepend: (h) => h.prepend(7),
      prependAll: (h) => h.prependAll([7]),
      insert: (h) => h.insert(1, 7),
      remove: (h) => h.remove(0),
      indexOf: (h) => h.indexOf(2),
      count: (h) => h.count(2),
      removeValue: (h) => h.removeValue(2),
      removeFirst: (h) => h.removeFirst,
      removeLast: (h) => h.removeLast,
      values: (h) => h.values(),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty,
      clear: (h) => h.clear
    },
    isRefused: { changes: (h) => h.changes() }
  }),
  ...rowsOf("DRef", ref, {
    joins: {
      get: (h) => h.get,
      set: (h) => h.set(7),
      getAndSet: (h) => h.getAndSet(7),
      update: (h) => h.update(next),
      updateAndGet: (h) => h.updateAndGet(next),
      getAndUpdate: (h) => h.getAndUpdate(next),
      modify: (h) => h.modify((n) => [n, 7]),
      compareAndSet: (h) => Effect.andThen(h.reset, h.compareAndSet("empty", 7)),
      reset: (h) => h.reset
    },
    isRefused: { changes: (h) => h.changes() }
  }),
  // A value gets its version at its commit.
  ...rowsOf("DRef", { ...ref, seesOnlyCommits: true }, { joins: { getVersioned: (h) => h.getVersioned } }),
  ...rowsOf("DMap", { ...map, seesOnlyCommits: true }, { joins: { getVersioned: (h) => h.getVersioned(1) } }),
  ...rowsOf("DSet", set, {
    joins: {
      has: (h) => h.has(1),
      add: (h) => h.add(7),
      addMany: (h) => h.addMany([1, 7]),
      remove: (h) => h.remove(1),
      removeMany: (h) => h.removeMany([1]),
      values: (h) => h.values(),
      first: (h) => h.first(),
      takeFirst: (h) => h.takeFirst(),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty,
      clear: (h) => h.clear,
      removeRange: (h) => h.removeRange({ until: 2 }),
      evictExpired: (h) => h.evictExpired()
    },
    isRefused: { changes: (h) => h.changes(), follow: (h) => h.follow() }
  }),
  ...rowsOf("DDoc", doc, {
    joins: { get: (h) => h.get, set: (h) => h.set(7), getAndSet: (h) => h.getAndSet(7), update: (h) => h.update(next) },
    isRefused: { changes: (h) => h.changes() }
  }),
  ...rowsOf("DQueue", queue, {
    joins: {
      offer: (h) => h.offer(7),
      offerIfRoom: (h) => h.offerIfRoom(7),
      offerAll: (h) => h.offerAll([7]),
      poll: (h) => h.poll,
      pollUpTo: (h) => h.pollUpTo(2),
      peek: (h) => h.peek,
      values: (h) => h.values(),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty,
      isFull: (h) => h.isFull,
      clear: (h) => h.clear,
      delayed: (h) => h.delayed(),
      deadLetters: (h) => h.deadLetters(),
      retryDelayed: (h) => h.retryDelayed(),
      retryDeadLetters: (h) => h.retryDeadLetters(),
      removeDeadLetters: (h) => h.removeDeadLetters()
    },
    waits: {
      take: (h) => h.take,
      takeN: (h) => h.takeN(2),
      takeBetween: (h) => h.takeBetween(1, 2)
    },
    isRefused: {
      changes: (h) => h.changes(),
      worker: (h) => h.worker(Effect.succeed),
      process: (h) => h.process(Effect.succeed),
      stream: (h) => h.stream,
      takeLeased: (h) => h.takeLeased
    }
  }),
  ...rowsOf("Delivery", delivery, { joins: { done: (h) => h.done } }),
  ...rowsOf("DPriorityQueue", priorities, {
    joins: { offer: (h) => h.offer(7), offerIfRoom: (h) => h.offerIfRoom(7), offerAll: (h) => h.offerAll([7]) }
  }),
  ...rowsOf("DMap", map, {
    joins: {
      get: (h) => h.get(1),
      getMany: (h) => h.getMany([1]),
      has: (h) => h.has(1),
      set: (h) => h.set(2, 7),
      getAndSet: (h) => h.getAndSet(1, 7),
      setMany: (h) => h.setMany([[2, 7]]),
      getOrSet: (h) => h.getOrSet(1, () => 7),
      compareAndSet: (h) => h.compareAndSet(2, "empty", 7),
      remove: (h) => h.remove(1),
      removeMany: (h) => h.removeMany([1]),
      update: (h) => h.update(1, next),
      modify: (h) => h.modify(1, next),
      modifyAt: (h) => h.modifyAt(1, Option.map(next)),
      results: (h) => h.results(),
      takeFirst: (h) => h.takeFirst(),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty,
      clear: (h) => h.clear,
      removeRange: (h) => h.removeRange({ until: 2 }),
      evictExpired: (h) => h.evictExpired()
    },
    isRefused: {
      changes: (h) => h.changes(),
      follow: (h) => h.follow(),
      dropUnusedIndexes: (h) => DMap.dropUnusedIndexes(h)
    }
  }),
  ...rangeRows(map, (h) => h),
  ...rangeRows(indexed, (h) => h.by.n),
  ...rowsOf("MapIndex", indexed, {
    joins: {
      get: (h) => h.by.n.get(1),
      removeRange: (h) => h.by.n.removeRange({ from: 0 }),
      results: (h) => h.by.n.results()
    },
    isRefused: { follow: (h) => h.by.n.follow() }
  }),
  ...rowsOf("UniqueIndex", indexed, { joins: { get: (h) => h.by.id.get(1) } }),
  ...rowsOf("MapTotal", indexed, {
    joins: {
      get: (h) => h.totals.sum.get(1),
      getMany: (h) => h.totals.sum.getMany([1]),
      entries: (h) => h.totals.sum.entries()
    }
  }),
  ...rowsOf("DTopic", topic, {
    joins: {
      publish: (h) => h.publish(7),
      publishAll: (h) => h.publishAll([7]),
      subscribe: (h) => Effect.asVoid(h.subscribe("new")),
      subscriptions: (h) => h.subscriptions,
      values: (h) => h.values({ limit: 9 }),
      trim: (h) => h.trim({ last: 0 })
    },
    isRefused: { messages: (h) => h.messages() }
  }),
  ...rowsOf("Subscription", subscription, {
    joins: { seek: (h) => h.seek("start"), remove: (h) => h.remove },
    waits: { take: (h) => Tx.transact(h.take), process: (h) => h.process(Effect.succeed) },
    isRefused: { worker: (h) => h.worker(Effect.succeed) }
  }),
  ...rowsOf("Subscription", withDeadLetter, {
    joins: {
      deadLetters: (h) => h.deadLetters(),
      retryDeadLetters: (h) => h.retryDeadLetters(),
      removeDeadLetters: (h) => h.removeDeadLetters()
    }
  }),
  ...rowsOf("View", view, { joins: { get: (h) => h.get }, isRefused: { make: () => View.make(viewed.get) } }),
  ...rowsOf("StoreStatics", map, {
    joins: { snapshot: (h) => Store.snapshot({ h }) },
    isRefused: { changes: () => Store.changes(), runLocked: (h) => Store.runLocked(h.size) }
  }),
  ...rowsOf("Tx", ref, {
    joins: {
      transact: (h) => Tx.transact(h.update(next)),
      fn: (h) =>
        Tx.fn("named")(function* () {
          yield* h.update(next)
        })(),
      orElse: (h) => Tx.transact(Tx.orElse(Tx.retry, () => h.update(next))),
      onCommit: (h) => Tx.transact(Tx.onCommit(Effect.orDie(h.update(next)))),
      attempt: () => Tx.transact(Effect.asVoid(Tx.attempt))
    },
    waits: {
      check: (h) => Tx.transact(Effect.flatMap(h.get, (n) => Tx.check(n > 0))),
      retry: (h) => Tx.transact(Effect.flatMap(h.get, (n) => (n > 0 ? Effect.void : Tx.retry))),
      transactWith: (h) =>
        Tx.transactWith(
          Effect.flatMap(h.get, (n) => Tx.check(n > 0)),
          { timeout: "1 hour" }
        )
    },
    isRefused: { explain: (h) => Tx.explain(h.get), live: (h) => Tx.live(h.get), versioned: (h) => Tx.versioned(h.get) }
  }),
  ...rowsOf("unstable", ref, { isRefused: { versionedOf: (h) => versionedOf(Store, "read", h.get) } }),
  ...rowsOf("Changes", ref, { isRefused: { listen: (h) => Changes.listen(h.changes()) } }),
  ...rowsOf("Catalog", map, {
    joins: {
      names: () => Catalog.names,
      list: () => Effect.map(Catalog.list, ({ length }) => length),
      get: (h) => Effect.map(Catalog.get(h.name), Option.isSome)
    }
  }),
  ...rowsOf("Archive", map, {
    isRefused: { export: (h) => Archive.export([h]), import: (h) => Archive.import([h], Stream.empty) }
  }),
  ...rowsOf("Backup", map, {
    isRefused: {
      stream: () => Backup.stream(),
      toFile: () => Effect.provide(Backup.toFile("backup"), FileSystem.layerNoop({})),
      restore: () => Backup.restore(Stream.empty),
      raiseEpoch: () => Backup.raiseEpoch()
    }
  }),
  ...rowsOf("Migrations", map, {
    isRefused: {
      check: (h) => Migrations.check([h]),
      layerCheck: (h) => Effect.provide(Effect.void, Migrations.layerCheck([h])),
      drop: (h) => Migrations.drop(h),
      migrate: (h) => Migrations.migrate(h),
      removeUnreadable: (h) => Migrations.removeUnreadable(h),
      reset: () => Migrations.reset()
    }
  }),
  ...rowsOf("Move", map, { isRefused: { run: () => Move.run(locations), cancel: () => Move.cancel(locations) } })
]
