/**
 * `DCounter.byKey`: the round trips of an addition, and the error of `addAndGet` if its result is lost. In simulated
 * time, where a round trip takes 2 ms.
 */
import { Array, Duration, Effect, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import { closedError, unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"

it.each([undefined, "1 hour"] as const)(
  "4 processes add to 10 counters by key with one attempt and one round trip each (time to live: %s)",
  (timeToLive) =>
    Effect.gen(function* () {
      const views = DCounter.byKey("views", { key: Schema.Int, timeToLive })
      const open = farStore()
      const processes = yield* Effect.forEach(Array.range(1, 4), () => open({ hasCache: true }))
      const inAll = (times: number, add: (key: number) => Effect.Effect<unknown, unknown, Store>) => {
        const work = Effect.forEach(Array.range(1, times), (n) => add(n % 10))
        return Effect.forEach(processes, ({ store }) => Effect.provideService(work, Store, store), { concurrency: 4 })
      }
      const conflicts = () =>
        processes.reduce((sum, { stats }) => sum + stats.localConflicts + stats.foreignConflicts, 0)
      // The first additions register the collection, and set the expiry times.
      yield* inAll(20, (key) => views.add(key, 1))
      const before = conflicts()
      const inTransaction = (key: number, delta: number) => Tx.transact(views.add(key, delta))
      for (const add of [views.add, views.addAndGet, inTransaction]) {
        const [time] = yield* Effect.timed(inAll(100, (key) => add(key, 1)))
        expect(Duration.toMillis(time) / 2).toBeLessThan(115)
      }
      expect(conflicts()).toBe(before)
      const stored = yield* Effect.provideService(views.entries(), Store, processes[0]!.store)
      expect(stored).toEqual(Array.makeBy(10, (key) => [key, 128]))
    }).pipe(Effect.scoped, (program) => new Sim({ taskDuration: 0.001 }).run(program))
)

it.each([
  ["has truncated its log", Stream.succeed({ _tag: "Gap", from: 0, to: 9, reason: "trimmed" } as const)],
  ["is closed", Stream.fail(closedError())],
  ["stays out of reach", Stream.fail(unavailable("No connection"))]
])("`addAndGet` fails with mayHaveTakenEffect if its result is lost and the store %s", (_, feed) =>
  Effect.gen(function* () {
    const views = DCounter.byKey("views", { key: Schema.Int })
    const far = FarStore.remote(MemoryBackend.make())
    const { run } = yield* FarStore.openProcess({
      ...far,
      commit: (requests) =>
        Effect.map(far.commit(requests), (all) => all.map((each) => ({ ...each, sums: undefined }))),
      changes: () => feed
    })
    const error = yield* run(Effect.flip(Effect.timeout(views.addAndGet(1, 5), "1 minute")))
    expect(error).toMatchObject({ isRetryable: false, mayHaveTakenEffect: true })
    expect(yield* run(views.get(1))).toBe(5)
  }).pipe(Effect.scoped, (program) => new Sim().run(program))
)
