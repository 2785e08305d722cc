/**
 * `stream` and `follow` of a map, on stores that truncate their log, limit their responses, or report changes late. A
 * "copy" is the local map that a follower builds from `follow`.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import * as Archive from "../../../src/admin/archive/Archive.ts"
import { Backend } from "../../../src/backend/Backend.ts"
import { denied, storeError } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { LimitExceeded, type StoreError } from "../../../src/backend/StoreError.ts"
import type { Followed } from "../../../src/data/collections/base/Changes.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { restoreMarker } from "../../../src/core/SystemKeys.ts"
import { fromCounter } from "../../../src/core/values/Value.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { archiveLaws } from "../../support/collections/archiveLaws.ts"
import { applyChange, followLaws, checkResumedFollowers } from "../../support/collections/followLaws.ts"
import * as FarStore from "../../support/FarStore.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { Sim } from "../../../testing/Sim.ts"

const map = DMap.make("map", { key: Schema.Int, value: Schema.Int })

it("after a gap, follow begins again with a snapshot", () =>
  Effect.gen(function* () {
    yield* map.set(0, 0)
    const copy = new Map<number, number>()
    let snapshots = 0
    const follower = yield* map.follow().pipe(
      Stream.tap((change) => {
        applyChange(copy, change)
        if (change._tag === "Snapshot") snapshots++
        // More commits than the store remembers.
        return snapshots === 1
          ? Effect.forEach(
              Array.from({ length: 100 }, (_, i) => i),
              (i) => map.set(i, i)
            )
          : Effect.void
      }),
      Stream.takeUntil(() => copy.get(99) === 99),
      Stream.runDrain,
      Effect.forkChild
    )
    yield* Fiber.join(follower)
    expect(snapshots).toBe(2)
    expect(copy).toEqual(new Map(yield* map.entries()))
  }).pipe(Effect.provide(Store.layer(MemoryBackend.layer({ limits: { recentCommits: 16 } }))), Effect.runPromise))

it("followers that lag behind the store's log get gaps", () =>
  Effect.gen(function* () {
    const gaps = yield* checkResumedFollowers("forgotten", isFullScale ? 10_000 : 300)
    expect(gaps).toBeGreaterThan(0)
  }).pipe(Effect.provide(Store.layer(MemoryBackend.layer({ limits: { recentCommits: 16 } }))), Effect.runPromise))

/** A store without old versions. Its change streams begin late. */
const withLateChanges = (options?: MemoryBackend.Options) =>
  Layer.effect(
    Backend,
    Effect.map(Backend, ({ capabilities, changes, commit, outcome, read }) =>
      Backend.of({
        capabilities,
        changes: (request) =>
          Stream.unwrap(Effect.as(Effect.repeat(Effect.yieldNow, { times: 300 }), changes(request))),
        commit: (requests) => Effect.andThen(Effect.yieldNow, commit(requests)),
        outcome,
        read: ({ keys, ranges }) => Effect.andThen(Effect.yieldNow, read({ keys, ranges }))
      })
    )
  ).pipe(Layer.provide(MemoryBackend.layer(options)))

/** A store that refuses responses of over 100 rows, as a server does if they exceed its frame size. */
const smallResponses = Layer.effect(
  Backend,
  Effect.map(Backend, ({ sync: _, ...backend }) =>
    Backend.of({
      ...backend,
      read: (request) =>
        Effect.filterOrFail(
          backend.read(request),
          ({ ranges }) => ranges.every(({ length }) => length <= 100),
          () => storeError(new LimitExceeded({ message: "too long", limit: "maxFrameBytes", max: 100, actual: 101 }))
        )
    })
  )
).pipe(Layer.provide(MemoryBackend.layer()))

it("a large collection is streamed, exported, imported and cleared on a store with small responses", () =>
  Effect.gen(function* () {
    const entries = Array.from({ length: 1_200 }, (_, i) => [i, i] as const)
    yield* map.setMany(entries)
    expect(yield* Stream.runCollect(map.stream())).toEqual(entries)
    expect(yield* Tx.transact(Stream.runCollect(map.stream()))).toEqual(entries)
    const lines = yield* Stream.runCollect(Archive.export([map]))
    yield* Stream.runDrain(Archive.import([map], Stream.fromArray(lines), { replace: true }))
    expect(yield* map.size).toBe(entries.length)
    yield* map.clear
    expect(yield* map.size).toBe(0)
  }).pipe(Effect.provide(Store.layer(smallResponses)), Effect.runPromise))

for (const { name, run } of [followLaws[0]!, archiveLaws.at(-1)!]) {
  it(`without old versions, ${name}`, () => run.pipe(Effect.provide(Store.layer(withLateChanges())), Effect.runPromise))
}

it("`stream` fails if the log is truncated past its snapshot, even if later changes arrive", () =>
  Effect.gen(function* () {
    yield* map.setMany(Array.from({ length: 2_000 }, (_, i) => [i, 0] as const))
    const seen = new Set<number>()
    const reading = Stream.runForEach(map.stream(), ([key, value]) =>
      Effect.gen(function* () {
        seen.add(value)
        if (key > 0) return
        for (let i = 1; i <= 10; i++) yield* map.set(1_990 + i - 1, i)
        yield* Effect.repeat(Effect.yieldNow, { times: 1_000 })
        yield* map.set(1_999, 11)
        yield* Effect.repeat(Effect.yieldNow, { times: 1_000 })
      })
    )
    const failure = yield* Effect.match(reading, { onFailure: ({ reason }) => reason, onSuccess: () => undefined })
    expect([...seen]).toEqual([0])
    expect(failure).toMatchObject({ _tag: "Unavailable", code: "SnapshotLost" })
  }).pipe(Effect.provide(Store.layer(withLateChanges({ limits: { recentCommits: 4 } }))), Effect.runPromise))

it("a snapshot that outlasts the store's log is read once, and a slow consumer misses no change", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make({ limits: { recentCommits: 16 } })
    const { run: write } = yield* FarStore.openProcess(server)
    const { run: read } = yield* FarStore.openProcess(FarStore.remote(server, { there: Effect.sleep(100) }))
    const count = 4_000
    yield* write(map.setMany(Array.from({ length: count }, (_, i) => [2 * i, 0] as const)))
    const random = Prng.make(Prng.chooseSeed())
    const change = (i: number) =>
      random.chance(0.3) ? Effect.asVoid(map.remove(random.below(2 * count))) : map.set(random.below(2 * count), i)
    const changes = Effect.forEach(Array.from({ length: 2_000 }), (_, i) => Effect.delay(change(i), 1))
    yield* Effect.forkScoped(write(Effect.andThen(changes, map.set(-1, 0))))
    const copy = new Map<number, number>()
    let snapshots = 0
    const follower = map.follow().pipe(
      Stream.tap((element) => {
        applyChange(copy, element)
        if (element._tag !== "Snapshot") return Effect.void
        expect([...copy.keys()]).toEqual([...copy.keys()].sort((a, b) => a - b))
        snapshots++
        return Effect.sleep(300)
      }),
      Stream.takeUntil(() => copy.has(-1)),
      Stream.runDrain
    )
    yield* read(follower)
    expect(snapshots, `WEFT_SEED=${random.seed}`).toBe(1)
    expect(copy, `WEFT_SEED=${random.seed}`).toEqual(new Map(yield* write(map.entries())))
  }).pipe(Effect.scoped, (program) => new Sim().run(program)))

it("follow emits Evicted at an entry's expiry time, even in a process without write permission", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    let refusals = 0
    const commit = () => {
      refusals++
      return Effect.fail(denied("This user may only read"))
    }
    const { run: read } = yield* FarStore.openProcess({ ...FarStore.remote(server), commit })
    /** Writes in a process that ends at once, and so evicts nothing. */
    const write = <A>(self: Effect.Effect<A, StoreError, Store>) =>
      Effect.scoped(Effect.flatMap(FarStore.openProcess(server), ({ run }) => run(self)))
    yield* write(Effect.forEach([1, 2, 3], (key) => map.set(key, 0, { timeToLive: key * 1_000 })))
    const copy = new Map<number, number>()
    const tags: Array<string> = []
    const handle = (element: Followed<number, number>) => {
      applyChange(copy, element)
      return tags.push(element._tag)
    }
    yield* Effect.forkScoped(read(Stream.runForEach(map.follow(), (element) => Effect.succeed(handle(element)))))
    const keysAfter = (millis: number) => Effect.map(Effect.sleep(millis), () => [...copy.keys()].sort())
    expect(yield* keysAfter(500)).toEqual([1, 2, 3])
    yield* write(map.set(2, 1, { timeToLive: "1 hour" }))
    expect(yield* keysAfter(1_000)).toEqual([2, 3])
    expect(yield* keysAfter(2_000)).toEqual([2])
    // The copy has already evicted both entries. So entry 1 is reported as Added, and the removal of 3 is not reported.
    yield* write(Effect.andThen(map.set(1, 5), map.remove(3)))
    expect(yield* keysAfter(60_000)).toEqual([1, 2])
    expect(tags).toEqual(["Snapshot", "Updated", "Evicted", "Evicted", "Added"])
    expect(refusals).toBeLessThan(10)
  }).pipe(Effect.scoped, (program) => new Sim().run(program)))

it.each([0, 10, 200])("a slow follower evicts no entry whose renewal is queued behind %i other changes", (count) =>
  Effect.gen(function* () {
    yield* map.set(0, 0, { timeToLive: "1 second" })
    const tags: Array<string> = []
    const handle = ({ _tag }: Followed<number, number>) =>
      tags.push(_tag) === 1 ? Effect.sleep("2 seconds") : Effect.void
    yield* Effect.forkScoped(Stream.runForEach(map.follow(), handle))
    yield* Effect.sleep(500)
    for (let key = 1; key <= count; key++) yield* map.set(key, 0)
    yield* map.set(0, 1, { timeToLive: "1 hour" })
    yield* Effect.sleep("3 seconds")
    expect(tags).toEqual(["Snapshot", ...Array<string>(count).fill("Added"), "Updated"])
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory), (program) => new Sim().run(program))
)

it("follow shows an entry again that has become readable", () =>
  Effect.gen(function* () {
    const older = DMap.make("roles", { key: Schema.Int, value: Schema.Literals(["read"]) })
    const newer = DMap.make("roles", { key: Schema.Int, value: Schema.Literals(["read", "audit"]) })
    yield* older.set(1, "read")
    const next = yield* Stream.toPull(older.follow())
    yield* next
    yield* newer.set(1, "audit")
    expect(yield* next).toMatchObject([{ _tag: "Unreadable", key: 1, isPresent: true }])
    yield* newer.set(1, "read")
    expect(yield* next).toMatchObject([{ _tag: "Added", key: 1, value: "read" }])
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory), Effect.runPromise))

it("follow waits for the end of a restore, and then continues with a snapshot", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    const { run } = yield* FarStore.openProcess(server)
    const { run: read } = yield* FarStore.openProcess(FarStore.remote(server))
    const { version } = yield* run(Tx.versioned(map.set(1, 1)))
    const elements = yield* Effect.forkScoped(read(Stream.runCollect(Stream.take(map.follow(), 2))))
    yield* Effect.sleep(100)
    yield* run(Operation.make(Store, "mark", (tx) => tx.set(restoreMarker, fromCounter(1))))
    yield* server.raiseEpoch!(version)
    yield* Effect.sleep("1 minute")
    yield* run(Operation.make(Store, "unmark", (tx) => tx.delete(restoreMarker)))
    expect(yield* Fiber.join(elements)).toMatchObject([{ _tag: "Snapshot" }, { _tag: "Snapshot", entries: [[1, 1]] }])
  }).pipe(Effect.scoped, (program) => new Sim().run(program)))
