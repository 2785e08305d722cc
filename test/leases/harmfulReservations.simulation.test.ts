/** Cases in which a reservation would do harm. Each server has its own engine, and is 1 ms away from the store. */
import { Clock, Effect, Exit, Fiber, Schema, Scope } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DQueue, Store } from "@weft/domain"
import { Collections } from "@weft/server"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { withApi } from "../../packages/server/test/support/simulatedApi.ts"
import { type Handler, items } from "./kinds.ts"

describe("competing workers get all items of a store", () => {
  const api = { work: items.make({ value: Schema.String }) }
  /** The small items make the workers compete. Of the large ones, only a few fit into a request. */
  const values = Array.from({ length: 150 }, (_, i) => `${i} `.padEnd(i < 110 ? 0 : 12_000))

  it.each([
    ["remote", { requestBytes: 32_768 }],
    ["local", { requestBytes: 32_768 }],
    ["remote", { requestWrites: 30 }]
  ] as const)("%s, with the limit %o", (side, limits) =>
    withApi(
      api,
      function* ({ connect, local, serve }) {
        for (const value of values) yield* local(items.put(api.work, value))
        const handled = new Set<string>()
        const handler: Handler = ({ value }) => Effect.map(Effect.sleep(5), () => handled.add(value))
        const workOn = (handle: unknown) => items.worker(handle, handler, { concurrency: 16 })
        const stores = yield* Effect.forEach(["s0", "s1"], (server) => serve(server, 1))
        const workers = yield* Effect.forEach(stores, (store, i) =>
          side === "local"
            ? Effect.forkChild(Effect.provideService(workOn(api.work), Store, store))
            : Effect.flatMap(connect(`s${i}`), ({ start }) => start(workOn(Collections.remote(api).work)))
        )
        yield* Effect.sleep("5 seconds")
        yield* Fiber.interruptAll(workers)
        expect(handled.size).toBe(values.length)
      },
      { limits }
    )
  )
})

describe("a client waits without commits, while all matches are due to the takers of a stalled process", () => {
  const api = { work: StoreTupleSpace.make("work", { tuple: Schema.Tuple([Schema.String, Schema.Int]) }) }

  it.each([1, 4])("with %i slots", (concurrency) =>
    withApi(api, function* ({ connect, local, serve }) {
      let [commits, stallMillis] = [0, 0]
      yield* serve("busy", 1, (store) => ({
        ...store,
        commit: (requests) =>
          Effect.tap(
            store.commit(requests),
            Effect.sync(() => commits++)
          )
      }))
      const stalled = yield* serve("stalled", 1, (store) => ({
        ...store,
        commit: (requests) => Effect.delay(store.commit(requests), stallMillis)
      }))
      // The worker's own template then has more matches than tickets.
      for (const first of ["a", "a", any] as const) {
        yield* Effect.forkChild(Effect.provideService(api.work.take([first, any]), Store, stalled))
        yield* Effect.sleep(50)
      }
      stallMillis = 3000
      for (const number of [1, 2, 3]) yield* local(api.work.out(["a", number]))
      const handled: Array<number> = []
      const handler = ([, number]: readonly [string, number]) => Effect.sync(() => handled.push(number))
      const client = yield* connect("busy")
      const worker = yield* client.start(Collections.remote(api).work.worker([any, any], handler, { concurrency }))
      yield* Effect.sleep(500)
      const before = commits
      yield* Effect.sleep(500)
      // A few are heartbeats.
      expect(commits - before).toBeLessThan(5)
      yield* local(api.work.out(["b", 4]))
      yield* Effect.sleep(500)
      expect(handled).toEqual([4])
      yield* Fiber.interrupt(worker)
    })
  )
})

// The jobs of a reservation are found by their start time. If a running job had the same, it would be handed out again.
it("the takes of a worker have different start times, although its two servers read the same time", () => {
  const api = { work: DJobs.make("work", { value: Schema.String }) }
  return withApi(api, function* ({ connect, local, serve }) {
    const clock = yield* Clock.Clock
    const millis = clock.currentTimeMillisUnsafe()
    const stopped: Clock.Clock = Object.assign(Object.create(clock), {
      currentTimeMillisUnsafe: () => millis,
      currentTimeMillis: Effect.succeed(millis),
      sleep: clock.sleep.bind(clock)
    })
    const first = yield* Scope.fork(yield* Effect.scope)
    yield* Effect.provideService(Scope.provide(serve("first", 1), first), Clock.Clock, stopped)
    const client = yield* connect(["first", "second"])
    const worker = yield* client.start(Collections.remote(api).work.worker(() => Effect.never, { concurrency: 2 }))
    const run = (value: string) => Effect.andThen(Effect.delay(local(api.work.add(value)), 1000), Effect.sleep(200))
    yield* run("a")
    yield* Effect.provideService(serve("second", 1), Clock.Clock, stopped)
    yield* Scope.close(first, Exit.void)
    yield* run("b")
    const [a, b] = (yield* local(api.work.list("active"))).map(({ startedMillis }) => startedMillis!)
    expect([a, b].map((each) => Math.floor(each! - millis))).toEqual([0, 0])
    expect(a).not.toBe(b)
    yield* Fiber.interrupt(worker)
  })
})

it("workers that keep losing at the end of a short queue don't hold up its producers", () => {
  const api = { work: DQueue.make("work", { value: Schema.Int, capacity: 8 }) }
  return withApi(api, function* ({ serve }) {
    const stores = yield* Effect.forEach(["s0", "s1", "s2", "s3"], (server) => serve(server, 1))
    const start = (i: number, loop: Effect.Effect<unknown, unknown, Store>) =>
      Effect.forkChild(Effect.provideService(loop, Store, stores[i]!))
    let offers = 0
    const offer = Effect.suspend(() => Effect.andThen(api.work.offer(offers++), Effect.sleep(offers % 6)))
    const worker = api.work.worker((item) => Effect.sleep(2 + ((item * 7) % 11)), { concurrency: 8 })
    const fibers = yield* Effect.all([
      ...[0, 1].map((i) => start(i, worker)),
      ...[2, 2, 3, 3].map((i) => start(i, Effect.forever(offer)))
    ])
    yield* Effect.andThen(Effect.sleep(700), Fiber.interruptAll(fibers))
    // In simulated time. If acknowledgements wait for takes, there are about 150.
    expect(offers).toBeGreaterThan(210)
  })
})
