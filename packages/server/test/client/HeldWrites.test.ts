/**
 * A write that takes several calls, such as `removeRange` or a bulk action on jobs, keeps its position in its client's
 * order. The client holds later writes to that collection until it ends.
 */
import { Array, Effect, Fiber, Option, Scheduler, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DMap, DSet } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import type { StoreError } from "@weft/domain/StoreError"
import * as Collections from "../../src/Collections.ts"
import * as Live from "../../src/Live.ts"
import { type SimulatedApi, withApi } from "../support/simulatedApi.ts"

const api = {
  map: DMap.indexed("map", {
    key: Schema.Int,
    value: Schema.Int,
    indexes: { value: { key: Schema.Int, of: (value) => [value] } }
  }),
  set: DSet.make("set", { value: Schema.Int }),
  jobs: DJobs.make("jobs", { value: Schema.Int }),
  locks: Lock.make("locks")
}
const { jobs, locks, map, set } = Collections.remote(api)

type Write<A = unknown> = Effect.Effect<A, StoreError, Collections.Remote>

/** More keys than one call of `removeRange` removes. */
const many = Array.range(0, 1024)

const together = (...writes: ReadonlyArray<Write>) => Effect.all(writes, { concurrency: "unbounded" })

const withClient = (
  test: (given: SimulatedApi & Effect.Success<ReturnType<SimulatedApi["connect"]>>) => Effect.fn.Return<void, unknown>
) =>
  withApi(api, function* (given) {
    yield* given.serve("server")
    const client = yield* given.connect("server", { timeout: 3000 })
    yield* client.use(set.size)
    yield* test({ ...given, ...client })
  })

const ofMap = { add: (keys: ReadonlyArray<number>) => map.setMany(keys.map((key) => [key, key])), keys: map.keys() }

describe.each([
  { name: "a map", ...ofMap, removeRange: map.removeRange },
  { name: "an index", ...ofMap, removeRange: map.by.value.removeRange },
  { name: "a set", add: set.addMany, keys: set.values(), removeRange: set.removeRange }
])("removeRange of $name", ({ add, keys, removeRange }) => {
  it("removes what its client has written before, and nothing that it writes afterwards", () =>
    withClient(function* ({ use }) {
      const [all, second] = [removeRange({ from: 0 }), removeRange({ equals: 2000 })]
      const results = yield* use(together(add(many), all, add([0, 1024, 2000]), second, add([3000])))
      expect([results[1], results[3], yield* use(keys)]).toEqual([many.length, 1, [0, 1024, 3000]])
    }))
})

it("removeRange as a mutation takes effect before later mutations", () =>
  withClient(function* ({ use }) {
    const { mutate } = yield* use(Live.client)
    yield* use(together(mutate(set.addMany(many)), mutate(set.removeRange({ from: 0 })), mutate(set.add(1024))))
    expect(yield* use(set.values())).toEqual([1024])
  }))

it("writes behind removeRange keep their order, also under a lock, and their timeout begins when it ends", () =>
  withClient(function* ({ host, network, sim, use }) {
    network.latencies.set(host.name, 200)
    const removals = Array.makeBy(10, (key) => map.removeRange({ equals: key }))
    yield* use(locks.write("/").withLock(together(...removals, ...Array.makeBy(10, (value) => map.set(0, value)))))
    expect(sim.elapsedMillis).toBeGreaterThan(3000)
    expect(yield* use(map.entries())).toEqual([[0, 9]])
  }))

it("a write that begins as removeRange ends blocks no later write, wherever its fiber yields", () =>
  withClient(function* ({ use }) {
    for (let steps = 3; steps < 30; steps++) {
      const write = Effect.provideService(map.setMany([[1, steps]]), Scheduler.MaxOpsBeforeYield, steps)
      yield* use(Effect.andThen(map.removeRange({ from: 0 }), write))
      const later = yield* use(Effect.timeoutOption(map.set(2, 2), 10_000))
      expect(Option.isSome(later), `with a yield every ${steps} steps`).toBe(true)
    }
  }))

it("writes behind removeRange keep their order, although the fiber of one yields when it is resumed", () =>
  withClient(function* ({ start, use }) {
    // As the scheduler of a handler does, if its time slice is over.
    const inner = yield* Scheduler.Scheduler
    let isSliceOver = false
    const scheduler: Scheduler.Scheduler = {
      executionMode: "async",
      makeDispatcher: () => inner.makeDispatcher(),
      shouldYield: (fiber) => isSliceOver && fiber.currentOpCount === 1
    }
    const writes: Array<Write> = [
      map.removeRange({ from: 0 }),
      Effect.provideService(map.set(0, 1), Scheduler.Scheduler, scheduler),
      map.set(0, 2)
    ]
    const fibers = yield* Effect.forEach(writes, start)
    isSliceOver = true
    yield* Fiber.joinAll(fibers)
    expect(yield* use(map.entries())).toEqual([[0, 2]])
  }))

it("removeRange delays no read and no other collection", () =>
  withClient(function* ({ host, network, start, use }) {
    network.latencies.set(host.name, 100)
    const removals = yield* start(together(map.removeRange({ from: 0 }), map.removeRange({ from: 0 })))
    yield* use(together(map.get(0), set.add(0)))
    expect(removals.pollUnsafe()).toBeUndefined()
  }))

it("an interrupted write behind removeRange is never sent, and an interrupted or invalid removal delays nothing", () =>
  withClient(function* ({ start, use }) {
    const first = yield* start(set.removeRange({ from: 0 }))
    const dropped = [yield* start(set.add(1)), yield* start(set.removeRange({ from: 0 }))]
    const invalid = yield* start(Effect.flip(set.removeRange({ from: 0.5, prefix: "a" } as {})))
    const last = yield* start(set.add(2))
    yield* Fiber.interruptAll([...dropped, first])
    yield* Effect.all([Fiber.join(invalid), Fiber.join(last)])
    expect(yield* use(set.values())).toEqual([2])
  }))

it("in an outage, a write does not wait for the timeout of each removal before it", () =>
  withClient(function* ({ network, sim, use }) {
    network.partition(() => true)
    const writes: Array<Write> = [...Array.replicate(set.removeRange({ from: 0 }), 10), set.add(0)]
    const errors = yield* use(Effect.forEach(writes, Effect.flip, { concurrency: "unbounded" }))
    expect(errors.at(-1)!.reason._tag).toBe("Unavailable")
    expect(sim.elapsedMillis).toBeLessThan(3 * 3000)
  }))

it.each(["cancelAll", "removeAll"] as const)("%s of jobs skips a later job that reuses an old id", (action) =>
  withClient(function* ({ use }) {
    yield* use(together(jobs.add(1, { id: "a" }), jobs[action]({ state: "waiting" }), jobs.add(2, { id: "a" })))
    expect(yield* use(jobs.list("waiting"))).toMatchObject([{ value: { value: 2 } }])
  })
)

it("a bulk action with onProgress delays no later write", () =>
  withClient(function* ({ start, use }) {
    yield* use(jobs.add(1))
    const removal = jobs.removeAll({ state: "waiting" }, { onProgress: () => Effect.sleep(5000) })
    const removed = yield* start(removal)
    yield* Effect.timeout(use(jobs.resume), 1000)
    expect(yield* Fiber.join(removed)).toBe(1)
  }))
