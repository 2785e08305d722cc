/** `stream` and `follow` on stores that forget, or that report changes late. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { LimitExceeded, make as storeError } from "../../src/backend/StoreError.ts"
import * as Archive from "../../src/admin/archive/Archive.ts"
import * as DMap from "../../src/collections/map/DMap.ts"
import { Store } from "../../src/transaction/Store.ts"
import { archiveLaws } from "../../testing/collections/archiveLaws.ts"
import { applyChange, followLaws, checkResumedFollowers } from "../../testing/collections/followLaws.ts"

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

it("followers that lag behind what the store remembers get gaps", () =>
  Effect.gen(function* () {
    const gaps = yield* checkResumedFollowers("forgotten", process.env["WEFT_SCALE"] === "full" ? 10_000 : 300)
    expect(gaps).toBeGreaterThan(0)
  }).pipe(Effect.provide(Store.layer(MemoryBackend.layer({ limits: { recentCommits: 16 } }))), Effect.runPromise))

/** A store without old versions. Its change streams begin late. */
const late = (options?: MemoryBackend.Options) =>
  Layer.effect(
    Backend,
    Effect.map(Backend, ({ capabilities, changes, commit, outcome, read }) =>
      Backend.of({
        capabilities: { ...capabilities, history: false },
        changes: (request) =>
          Stream.unwrap(Effect.as(Effect.repeat(Effect.yieldNow, { times: 300 }), changes(request))),
        commit: (requests) => Effect.andThen(Effect.yieldNow, commit(requests)),
        outcome,
        read: ({ keys, ranges }) => Effect.andThen(Effect.yieldNow, read({ keys, ranges }))
      })
    )
  ).pipe(Layer.provide(MemoryBackend.layer(options)))

/** A served store returns no more than one message can have. Its items may be large. */
const brief = Layer.effect(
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

it("a large collection is streamed, exported, imported and cleared from a store with short answers", () =>
  Effect.gen(function* () {
    const entries = Array.from({ length: 1_200 }, (_, i) => [i, i] as const)
    yield* map.setMany(entries)
    expect(yield* Stream.runCollect(map.stream())).toEqual(entries)
    const lines = yield* Stream.runCollect(Archive.export([map]))
    yield* Stream.runDrain(Archive.import([map], Stream.fromArray(lines), { replace: true }))
    expect(yield* map.size).toBe(entries.length)
    yield* map.clear
    expect(yield* map.size).toBe(0)
  }).pipe(Effect.provide(Store.layer(brief)), Effect.runPromise))

for (const { name, run } of [followLaws[0]!, archiveLaws.at(-1)!]) {
  it(`without old versions, ${name}`, () => run.pipe(Effect.provide(Store.layer(late())), Effect.runPromise))
}

it("a stream fails if the store has forgotten changes since its first page, although it knows the last ones", () =>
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
    const failure = yield* Effect.match(reading, { onFailure: ({ message }) => message, onSuccess: () => "" })
    expect([...seen]).toEqual([0])
    expect(failure).toContain("has forgotten what this range contained")
  }).pipe(Effect.provide(Store.layer(late({ limits: { recentCommits: 4 } }))), Effect.runPromise))
