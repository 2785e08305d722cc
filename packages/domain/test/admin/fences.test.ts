/**
 * `migrate` and `drop` fence off other processes, and `reset` does not, for every kind of collection. The fence is the
 * collection's revision, which each commit checks. `inOld` and `inNew` run effects in an old and a new process, in
 * simulated time. A successor is a new collection with the name of a dropped one.
 */
import { Deferred, Effect, Fiber, Option, Schedule, Schema, type Scope, Stream } from "effect"
import { describe, expect, it } from "vitest"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../src/backend/StoreError.ts"
import type { CommitRequest } from "../../src/core/commits/Commit.ts"
import * as Weft from "../../src/index.ts"
import { fails, gives } from "../support/collections/migrationLaws.ts"
import * as FarStore from "../support/FarStore.ts"
import { Sim } from "../../testing/Sim.ts"

const { DBytes, DCounter, DDoc, DJobs, DList, DMap, DPriorityQueue, DQueue, DRef, DSet, DTopic } = Weft
const { Archive, Backup, Migrations, Tx } = Weft

const key = Schema.String
const Old = Schema.Struct({ n: Schema.Int })
const New = Schema.Struct({ text: Schema.String })
const up = ({ n }: typeof Old.Type) => ({ text: `${n}` })
const [one, initial] = [{ n: 1 }, { text: "" }]
const olderValues = { value: Old }
const newerValues = { value: New, migrations: [Migrations.migration(Old, up)] }
const older = { key, ...olderValues }
const newer = { key, ...newerValues }

type Write = Effect.Effect<unknown, StoreError, Weft.Store>

/**
 * A test case for one kind of collection: an old process's handle, its writes, and the handle that migrates it. The
 * first write stores something.
 */
const kindOf = <C extends { readonly name: string }>(
  old: C,
  writes: (old: C) => Array<Write>,
  next?: { name: string }
) => ({
  // The cast is right: `Migrations` and `Archive` take a collection of any kind.
  old: old as unknown as Weft.DMap.DMap<string, unknown>,
  writes: writes(old),
  next: next as Weft.DMap.DMap<string, unknown> | undefined
})

const kinds = () => [
  kindOf(DMap.make("map", older), (c) => [c.set("a", one), c.removeMany(["a"]), c.clear], DMap.make("map", newer)),
  kindOf(DList.make("list", olderValues), (c) => [c.append(one), c.clear], DList.make("list", newerValues)),
  kindOf(DQueue.make("queue", olderValues), (c) => [c.offer(one), c.clear], DQueue.make("queue", newerValues)),
  kindOf(
    DPriorityQueue.make("urgent", olderValues),
    (c) => [c.offer(one, { priority: 1 }), c.clear],
    DPriorityQueue.make("urgent", newerValues)
  ),
  kindOf(
    DTopic.make("topic", olderValues),
    (c) => [c.publish(one), c.subscribe("mail")],
    DTopic.make("topic", newerValues)
  ),
  kindOf(
    DJobs.make("jobs", { value: Old }),
    (c) => [c.add(one), c.pause],
    DJobs.make("jobs", { value: New, migrations: newer.migrations })
  ),
  kindOf(
    DRef.make("ref", { ...olderValues, initial: one }),
    (c) => [c.set(one), c.reset],
    DRef.make("ref", { ...newerValues, initial })
  ),
  kindOf(
    DDoc.make("doc", { ...olderValues, initial: one }),
    (c) => [c.set({ n: 2 }), c.at("n").set(3)],
    DDoc.make("doc", { ...newerValues, initial })
  ),
  kindOf(DSet.make("set", { value: key }), (c) => [c.add("a"), c.add("b"), c.clear]),
  kindOf(DCounter.make("counter"), (c) => [c.add(1), c.reset]),
  kindOf(DBytes.make("bytes"), (c) => [c.append(Uint8Array.of(1)), c.resize(0)])
]

describe.each(["in memory", "far away"])("%s", (where) => {
  const setUp = Effect.suspend(() => {
    const memory = MemoryBackend.make()
    const start = Effect.map(
      FarStore.openProcess(where === "in memory" ? memory : FarStore.remote(memory)),
      ({ run }) => run
    )
    return Effect.map(Effect.all([start, start]), ([inOld, inNew]) => ({ inOld, inNew, start }))
  })
  const simulate = (
    name: string,
    test: (given: Effect.Success<typeof setUp>) => Effect.Effect<void, unknown, Scope.Scope>
  ) => it(name, () => new Sim({ seed: 1 }).run(Effect.orDie(Effect.scoped(Effect.flatMap(setUp, test)))))

  simulate(
    "after reset the store is empty, and every process can write again, even with another Schema",
    Effect.fnUntraced(function* ({ inNew, inOld, start }) {
      const all = kinds()
      const exported = (run: typeof inOld) =>
        Effect.map(
          run(Stream.runCollect(Archive.export(all.map(({ old }) => old)))),
          (lines) => lines.slice(1, -1).length
        )
      const writeAll = (run: typeof inOld) => Effect.forEach(all, ({ writes }) => run(writes[0]!))
      yield* writeAll(inOld)
      const once = yield* exported(inOld)
      const large = DMap.make("large", older)
      yield* inOld(large.setMany(Array.from({ length: 1200 }, (_, i) => [`${i}`, one] as const)))
      for (const run of [inOld, inNew, inOld]) {
        yield* inNew(Migrations.reset())
        yield* gives(inNew(Weft.Catalog.list), [])
        yield* gives(inOld(large.entries()), [])
        yield* writeAll(run)
        yield* gives(exported(yield* start), once)
      }
      yield* inNew(Migrations.reset())
      yield* inNew(DQueue.make("map", { value: New }).offer(initial))
      yield* fails(inOld(all[0]!.writes[0]!), "SchemaMismatch")
    })
  )

  // In memory a reset takes no time.
  if (where === "far away")
    simulate(
      "a reset that is interrupted at any time leaves no collection half empty, and the next one finishes it",
      Effect.fnUntraced(function* ({ start }) {
        const large = DMap.make("large", older)
        const entries = Array.from({ length: 1100 }, (_, i) => [`${i}`, one] as const)
        const seen = new Set<unknown>()
        for (let millis = 1; !seen.has(0); millis += 2) {
          const [first, second] = [yield* start, yield* start]
          yield* first(Effect.all([large.setMany(entries), ...kinds().map(({ writes }) => writes[0]!)]))
          yield* Effect.timeoutOption(first(Migrations.reset()), millis)
          const count = Effect.map(large.keys(), ({ length }) => length)
          seen.add(yield* Effect.catch(second(count), ({ message }) => Effect.succeed(/run it again/.test(message))))
          yield* second(Migrations.reset())
          yield* gives(first(Effect.all([Weft.Catalog.list, count])), [[], 0])
        }
        expect([...seen]).toEqual([entries.length, true, 0])
      })
    )

  simulate(
    "indexes, workers and latches of another process start from scratch after a reset",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const indexes = { n: { key: Schema.Int, of: ({ n }: typeof one) => [n], unique: true } }
      const [map, jobs] = [DMap.indexed("map", { ...older, indexes }), DJobs.make("jobs", { value: key, result: key })]
      const latch = Weft.Coordination.latch("ready", { count: 1 })
      yield* Effect.forkScoped(inOld(jobs.worker(Effect.succeed)))
      for (const [i, run] of [inOld, inOld, inNew, inOld].entries()) {
        yield* run(map.set(`${i}`, one))
        for (const reader of [inOld, inNew])
          yield* gives(
            Effect.map(reader(map.by.n.entries()), ({ length }) => length),
            1
          )
        yield* gives(run(Effect.flatMap(jobs.add(`${i}`, { id: "same" }), jobs.awaitResult)), `${i}`)
        yield* gives(run(latch.count), 1)
        yield* run(latch.countDown())
        yield* inNew(Migrations.reset())
        yield* Effect.sleep("1 minute")
      }
    })
  )

  simulate(
    "a release that has never written is fenced off, unless it has the migration itself",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      // Each value in cents would also be a value in dollars.
      const Dollars = Schema.Struct({ price: Schema.Finite })
      const Cents = Schema.Struct({ price: Schema.Int })
      const migrations = [Migrations.migration(Dollars, ({ price }) => ({ price: Math.round(price * 100) }))]
      const Latest = Schema.Struct({ ...Cents.fields, note: Schema.optionalKey(key) })
      const latest = DMap.make("prices", { key, value: Latest, migrations })
      yield* inOld(DMap.make("prices", { key, value: Dollars }).set("tea", { price: 1.5 }))
      yield* inNew(Migrations.migrate(latest))
      yield* fails(inOld(DMap.make("prices", { key, value: Cents }).set("jam", { price: 2 })), "SchemaMismatch")
      yield* inOld(DMap.make("prices", { key, value: Cents, migrations }).set("jam", { price: 200 }))
      yield* gives(inNew(latest.values()), [{ price: 200 }, { price: 150 }])
    })
  )

  simulate(
    "a release with a migration of its own is still fenced off by a higher version",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const Dollars = Schema.Struct({ price: Schema.Finite })
      const WholeDollars = Schema.Struct({ price: Schema.Int })
      const Cents = WholeDollars.annotate({ storedVersion: 2 })
      const times = (factor: number) => [
        Migrations.migration(Dollars, ({ price }) => ({ price: Math.round(price * factor) }))
      ]
      const rounded = DMap.make("prices", { key, value: WholeDollars, migrations: times(1) })
      yield* inOld(DMap.make("prices", { key, value: Dollars }).set("tea", { price: 1.5 }))
      yield* inNew(Migrations.migrate(DMap.make("prices", { key, value: Cents, migrations: times(100) })))
      yield* fails(inOld(rounded.set("jam", { price: 2 })), "SchemaMismatch")
    })
  )

  simulate(
    "after migrate, no write of an old process takes effect",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      // Each round starts with a different write, so no write relies on an earlier one to notice the fence.
      for (const first of [0, 1]) {
        for (const { next, old, writes } of kinds()) {
          if (next === undefined) continue
          yield* inOld(writes[0]!)
          yield* inNew(Migrations.migrate(next))
          // A write of a part reads the document first.
          if (old.name === "doc" && first === 1) yield* inOld(fails(writes[1]!, "Undecodable", /newer/))
          else for (const write of writes.slice(first)) yield* inOld(fails(write, "SchemaMismatch", /has converted/))
          yield* inNew(Migrations.drop(old.name))
        }
      }
    })
  )

  simulate(
    "after drop, an old process can't change the successor, even if the Schema is the same",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const successors = kinds()
      for (const [i, { old, writes }] of kinds().entries()) {
        const {
          old: successor,
          writes: [store]
        } = successors[i]!
        const content = inNew(Stream.runCollect(Archive.export([successor])))
        yield* inOld(writes[0]!)
        yield* inNew(Effect.andThen(Migrations.drop(old.name), store!))
        const before = yield* content
        for (const write of writes.toReversed()) yield* inOld(fails(write, "SchemaMismatch"))
        yield* gives(content, before)
      }
    })
  )

  simulate(
    "after drop, an old process fails to read the keys and counters of the successor",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const set = () => DSet.make("name", { value: key })
      const map = () => DMap.make("name", older)
      const [counter, bytes] = [() => DCounter.make("name"), () => DBytes.make("name")]
      const [list, queue] = [() => DList.make("name", olderValues), () => DQueue.make("name", olderValues)]
      const jobs = () => DJobs.make("name", { value: Old })
      /** For each kind of collection: a write, and then reads. Each operation has its own handle. */
      const uses = (): ReadonlyArray<readonly [Write, ...ReadonlyArray<Write>]> => [
        [
          set().add("b"),
          set().has("a"),
          set().values(),
          set().first(),
          set().size,
          set().isEmpty,
          set().add("a"),
          Stream.runHead(set().follow())
        ],
        [map().set("b", one), Stream.runCollect(map().stream()), map().keys()],
        [counter().add(1), counter().get],
        [bytes().append(Uint8Array.of(1)), bytes().size, bytes().read()],
        [list().append(one), list().size],
        [queue().offer(one), queue().size],
        [jobs().add(one), jobs().counts]
      ]
      const successor = DMap.make("name", { key, value: New })
      // A process that has opened an unused name notices the successor's Schema. Otherwise it notices only the
      // revision.
      for (const isFree of [true, false])
        for (const [write, ...reads] of uses())
          for (const read of reads) {
            if (!isFree) yield* inNew(write)
            yield* inOld(read)
            // A drop needs something to remove.
            if (isFree) yield* inNew(Effect.ignore(successor.set("a", initial)))
            yield* inNew(Effect.andThen(Migrations.drop("name"), successor.set("a", initial)))
            yield* inOld(fails(read, "SchemaMismatch", /was dropped/))
            yield* inNew(Migrations.drop("name"))
          }
    })
  )

  simulate(
    "a handle opened on an unused name fails once a collection of another kind has that name",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      // The name is new in the first round. In the second, the other collection reuses a dropped Schema. In the third,
      // it has a new Schema.
      for (const value of [New, New, key] as const) {
        const [writer, reader] = [DMap.make("name", older), DMap.make("name", older)]
        const other = DQueue.make("name", { value: value as Schema.Codec<unknown> })
        const item = value === key ? "a" : initial
        yield* inOld(Effect.all([writer.size, reader.size]))
        yield* inNew(other.offer(item))
        yield* inOld(fails(writer.clear, "SchemaMismatch", /another kind/))
        yield* inOld(fails(reader.isEmpty, "SchemaMismatch", /another kind/))
        yield* inNew(gives(other.values(), [item]))
        yield* inNew(Migrations.drop("name"))
      }
    })
  )

  simulate(
    "a process that calls drop can use its handles, even if another process dropped the collection first",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const map = DMap.make("name", older)
      yield* inOld(map.set("a", one))
      yield* inNew(Migrations.drop("name"))
      yield* inOld(Effect.andThen(Migrations.drop("name"), map.set("a", one)))
    })
  )

  simulate(
    "expired items of a successor are evicted by a process that has also used the dropped collection",
    Effect.fnUntraced(function* ({ inOld }) {
      const next = DQueue.make("name", { value: New, timeToLive: "1 second" })
      yield* inOld(DMap.make("name", { ...older, timeToLive: "1 hour" }).set("a", one))
      yield* inOld(Effect.andThen(Migrations.drop("name"), next.offer(initial)))
      yield* inOld(gives(Effect.delay(next.size, "1 minute"), 0))
    })
  )

  simulate(
    "a read-only process records its migration in the store, even if it started before any old value existed",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const value = Schema.Struct({ n: Schema.Number, unit: Schema.optionalKey(key) })
      const toCents = Migrations.migration(Old, ({ n }) => ({ n: n * 100, unit: "cent" }))
      const reader = DMap.make("name", { key, value, migrations: [toCents] })
      yield* inNew(reader.get("a"))
      yield* inOld(DMap.make("name", older).set("a", one))
      yield* inNew(gives(reader.values(), [{ n: 100, unit: "cent" }]))
      yield* inNew(fails(DMap.make("name", { key, value }).get("a"), "SchemaMismatch", /has a migration/))
    })
  )

  simulate(
    "after drop, the streams of an old process fail before they show the successor",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const old = DSet.make("name", { value: key })
      yield* inOld(old.add("a"))
      const streams: ReadonlyArray<Stream.Stream<unknown, StoreError, Weft.Store>> = [old.follow(), old.changes()]
      const running = yield* Effect.forEach(streams, (stream) =>
        Effect.forkChild(inOld(fails(Stream.runDrain(stream), "SchemaMismatch", /dropped/)))
      )
      yield* Effect.sleep("1 second")
      yield* inNew(Effect.andThen(Migrations.drop("name"), DMap.make("name", older).set("b", one)))
      yield* Fiber.joinAll(running)
    })
  )

  simulate(
    "after migrate, an old process reads through its reverse migration, also if it starts with an index",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const migrations = [Migrations.migrationBack(New, ({ text }) => ({ n: Number(text) }))]
      const indexes = { n: { key: Schema.Int, of: ({ n }: typeof one) => [n] } }
      const running = DMap.make("map", { ...older, migrations })
      yield* inOld(running.set("a", one))
      yield* inNew(Migrations.migrate(DMap.make("map", newer)))
      const starting = DMap.indexed("map", { ...older, migrations, indexes })
      for (const map of [running, starting]) yield* inOld(gives(Effect.all([map.size, map.values()]), [1, [one]]))
      yield* inOld(fails(starting.by.n.get(1), "SchemaMismatch"))
    })
  )

  simulate(
    "a fence survives a restore, and a fence after a restore is never mistaken for an earlier one",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const backUp = inNew(Stream.runCollect(Backup.stream()))
      const restore = (chunks: ReadonlyArray<Uint8Array>) =>
        inNew(Backup.restore(Stream.fromIterable(chunks), { replace: true }))
      const [old, current] = [DMap.make("map", older), DMap.make("map", newer)]
      yield* inOld(old.set("a", one))
      const before = yield* backUp
      yield* inNew(Migrations.migrate(DMap.make("map", newer)))
      yield* Effect.flatMap(backUp, restore)
      yield* inOld(Effect.andThen(fails(old.set("b", one), "SchemaMismatch"), current.set("b", initial)))
      yield* restore(before)
      // A fenced write fails without calling the store, so the process learns of the restore only by a read.
      yield* inOld(Effect.andThen(old.size, old.set("b", one)))
      yield* inNew(Migrations.drop("map"))
      yield* inOld(fails(current.set("c", initial), "SchemaMismatch", /was dropped/))
    })
  )

  simulate(
    "a transaction that began before the fence commits nothing, also in other collections",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const [map, count] = [DMap.make("map", older), DCounter.make("count")]
      yield* inOld(Effect.repeat(map.set("a", one), { times: 1 }))
      const [hasWritten, isMigrated] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
      const body = Effect.all([
        count.increment,
        Tx.transact(map.set("b", one)),
        Deferred.succeed(hasWritten, undefined),
        Deferred.await(isMigrated)
      ])
      const running = yield* Effect.forkChild(inOld(fails(Tx.transact(body), "SchemaMismatch")))
      yield* Deferred.await(hasWritten)
      yield* inNew(Migrations.migrate(DMap.make("map", newer)))
      yield* Effect.andThen(Deferred.succeed(isMigrated, undefined), Fiber.join(running))
      yield* inNew(gives(Effect.all([count.get, DMap.make("map", newer).keys()]), [0, ["a"]]))
    })
  )

  simulate(
    "migrate fences off an old Schema that has only read, but not a Schema that needs no migration",
    Effect.fnUntraced(function* ({ inNew, inOld, start }) {
      const Wider = Schema.Struct({ ...Old.fields, note: Schema.optionalKey(Schema.String) })
      const Widest = Schema.Struct({ ...New.fields, note: Schema.optionalKey(Schema.String) })
      const migrations = [Migrations.migration(Wider, up)]
      const [reader, current] = [
        DMap.make("map", { key, value: Wider }),
        DMap.make("map", { key, value: New, migrations })
      ]
      const inCurrent = yield* start
      yield* inOld(Effect.andThen(DMap.make("map", older).set("a", one), reader.size))
      yield* inCurrent(Effect.repeat(current.set("b", initial), { times: 1 }))
      yield* inNew(Migrations.migrate(DMap.make("map", { key, value: Widest, migrations })))
      yield* inOld(fails(reader.set("c", one), "SchemaMismatch"))
      // The new revision does not use up a retry of the caller's Schedule.
      yield* inCurrent(Tx.transactWith({ retry: Schedule.recurs(0) })(current.set("c", initial)))
    })
  )

  simulate(
    "after migrate, an old process finishes its running handlers, and its workers fail",
    Effect.fnUntraced(function* ({ inNew, inOld }) {
      const [queue, jobs] = [DQueue.make("queue", olderValues), DJobs.make("jobs", { value: Old })]
      const [nextQueue, nextJobs] = [
        DQueue.make("queue", newerValues),
        DJobs.make("jobs", { value: New, migrations: newer.migrations })
      ]
      yield* inOld(Effect.all([queue.offer(one), jobs.add(one), jobs.add(one)]))
      const isMigrated = yield* Deferred.make<void>()
      const handler = () => Deferred.await(isMigrated)
      const handling = yield* Effect.forkChild(inOld(queue.process(handler)))
      // The worker meets the fence when it takes the second job.
      const working = yield* Effect.forkChild(inOld(fails(jobs.worker(handler), "SchemaMismatch")))
      yield* Effect.sleep("1 second")
      yield* inNew(Effect.all([Migrations.migrate(nextQueue), Migrations.migrate(nextJobs)]))
      yield* Deferred.succeed(isMigrated, undefined)
      yield* Fiber.joinAll([handling, working])
      yield* inNew(gives(nextQueue.poll, Option.none()))
      // No job stays leased to a process that can't end it.
      yield* inNew(
        gives(
          Effect.map(nextJobs.counts, ({ active }) => active),
          0
        )
      )
    })
  )
})

it("the fence adds no read to a blind write, and only one short key to its commit", () =>
  new Sim({ seed: 1 }).run(
    Effect.gen(function* () {
      const far = FarStore.remote(MemoryBackend.make())
      const calls: Array<CommitRequest["reads"] | "read"> = []
      const { run } = yield* FarStore.openProcess({
        ...far,
        read: (request) => {
          calls.push("read")
          return far.read(request)
        },
        commit: (requests) => {
          calls.push(requests[0]!.reads)
          return far.commit(requests)
        }
      })
      const hits = DCounter.make("hits")
      yield* run(Effect.repeat(hits.increment, { times: 1 }))
      calls.length = 0
      yield* run(Tx.transact(Effect.repeat(hits.increment, { times: 2 })))
      expect(calls).toEqual([[{ key: " hits\0", version: 0 }]])
    }).pipe(Effect.scoped, Effect.orDie)
  ))

it("the fence adds no round trip to `get`, `has` or `keys`", () =>
  new Sim({ seed: 1 }).run(
    Effect.gen(function* () {
      const far = FarStore.remote(MemoryBackend.make())
      const keyCounts: Array<number> = []
      const { run } = yield* FarStore.openProcess({
        ...far,
        read: (request) => {
          keyCounts.push(request.keys.length)
          return far.read(request)
        }
      })
      const map = DMap.make("map", older)
      yield* run(Effect.repeat(map.set("a", one), { times: 1 }))
      keyCounts.length = 0
      yield* run(Effect.all([map.get("b"), map.has("c"), map.keys()]))
      expect(keyCounts).toEqual([2, 2, 1])
    }).pipe(Effect.scoped, Effect.orDie)
  ))
