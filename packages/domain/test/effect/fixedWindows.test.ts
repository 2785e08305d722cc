/**
 * The fixed-window algorithm of `WeftRateLimiter`: its counts, its round trips, and the removal of its cells. In
 * simulated time, where a round trip takes 2 ms.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { RateLimiterStore } from "effect/persistence/RateLimiter"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { prefixEnd } from "../../src/core/keys/Key.ts"
import { encodePart } from "../../src/core/keys/KeyCodec.ts"
import * as WeftRateLimiter from "../../src/effect/WeftRateLimiter.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as FarStore from "../support/FarStore.ts"
import { Sim } from "../../testing/Sim.ts"
import { farStore, openWatched } from "../stm/verify/support/farStore.ts"

/** Returns a function that takes tokens from a window of a minute, and returns the count. */
const takerOf = Effect.fnUntraced(function* (store: Store["Service"], limit: number) {
  const layer = Layer.provide(WeftRateLimiter.layerStore({ name: "limits" }), Layer.succeed(Store, store))
  const { fixedWindow } = Context.get(yield* Layer.build(layer), RateLimiterStore)
  const refillRate = Duration.millis(60_000 / limit)
  return (tokens: number) => Effect.map(fixedWindow({ key: "api", tokens, limit, refillRate }), ([count]) => count)
})

const limiterOf = (store: Store["Service"], limit: number, tokens = 1) =>
  Effect.map(takerOf(store, limit), (take) => take(tokens))

const upTo = (count: number) => Array.from({ length: count }, (_, i) => i + 1)

it("with 8 processes on one key, a token costs one round trip, a refusal writes nothing, and no cell is left", () =>
  Effect.gen(function* () {
    const open = farStore()
    const processes = yield* Effect.forEach(upTo(8), () => open({ hasCache: true }))
    const takes = yield* Effect.forEach(processes, ({ store }) => limiterOf(store, 416))
    for (const take of [...takes, ...takes]) yield* take
    const inAll = (times: number) =>
      Effect.forEach(takes, (take) => Effect.replicateEffect(take, times), { concurrency: "unbounded" })
    const start = yield* Clock.currentTimeMillis
    const counts = yield* inAll(50)
    expect(((yield* Clock.currentTimeMillis) - start) / 2).toBeLessThan(55)
    expect(counts.flat().sort((a, b) => a - b)).toEqual(upTo(416).slice(16))
    yield* inAll(1)
    const commits = () => processes.reduce((sum, { stats }) => sum + stats.commits, 0)
    const before = commits()
    expect(new Set((yield* inAll(10)).flat())).toEqual(new Set([417]))
    expect(commits()).toBe(before)
    yield* Effect.sleep("2 minutes")
    const name = encodePart("limits/windows")
    const { ranges } = yield* processes[0]!.engine.backend.read({
      keys: [],
      ranges: [{ start: name, end: prefixEnd(name) }]
    })
    expect(ranges[0]!.filter(({ key }) => key.includes("api"))).toEqual([])
  }).pipe(Effect.scoped, (program) => new Sim({ taskDuration: 0.001 }).run(program)))

it("a token from a window that the process has seen costs one commit with one addition, even without a cache", () =>
  Effect.gen(function* () {
    const { calls, store } = yield* openWatched(MemoryBackend.make())
    const take = yield* limiterOf(store, 10)
    yield* Effect.andThen(take, Effect.sleep(10))
    yield* take
    calls.length = 0
    expect([yield* take, yield* take]).toEqual([3, 4])
    expect(calls).toEqual(["Add", "Add"])
  }).pipe(Effect.scoped, (program) => new Sim().run(program)))

it("counts stay correct after another process has replaced the window that a process last saw", () =>
  Effect.gen(function* () {
    const open = farStore()
    const take = yield* limiterOf((yield* open()).store, 10)
    const takeSeven = yield* limiterOf((yield* open()).store, 10, 7)
    expect(yield* Effect.all([take, take, takeSeven, take, take])).toEqual([1, 2, 9, 10, 11])
    yield* Effect.sleep("61 seconds")
    expect(yield* Effect.all([takeSeven, take])).toEqual([7, 8])
    const takeHalf = yield* limiterOf((yield* open()).store, 10, 0.5)
    expect(yield* Effect.all([takeHalf, take, takeHalf, take])).toEqual([8.5, 9.5, 10, 11])
  }).pipe(Effect.scoped, (program) => new Sim().run(program)))

it("taking a token does not wait for a fiber that keeps rewriting the window", () =>
  Effect.gen(function* () {
    const { store } = yield* farStore()({ hasCache: true })
    const take = yield* takerOf(store, 1000)
    yield* Effect.forkScoped(Effect.replicateEffect(take(2), 200))
    const [time] = yield* Effect.delay(Effect.timed(take(1)), 21)
    expect(Duration.toMillis(time) / 2).toBeLessThan(3)
  }).pipe(Effect.scoped, (program) => new Sim({ taskDuration: 0.001 }).run(program)))

it("lost replies let no more tokens pass than the limit", () =>
  Effect.gen(function* () {
    const { open } = FarStore.make(() => false, 3)
    const takes = yield* Effect.forEach(upTo(3), () => Effect.flatMap(open(), (store) => limiterOf(store, 40)))
    const counts = yield* Effect.forEach(takes, (take) => Effect.replicateEffect(take, 30), {
      concurrency: "unbounded"
    })
    expect(counts.flat().filter((count) => count <= 40)).toHaveLength(40)
  }).pipe(Effect.scoped, (program) => new Sim().run(program)))

it("if a commit's reply lacks the counter's sum, the returned count includes another process's tokens", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    const takeSeven = yield* limiterOf((yield* FarStore.openProcess(FarStore.remote(server))).store, 10, 7)
    const commit: typeof server.commit = Effect.fnUntraced(function* (requests) {
      const replies = yield* server.commit(requests)
      if (replies.some((reply) => "sums" in reply) && requests[0]!.writes.length === 1) yield* Effect.orDie(takeSeven)
      return replies.map((reply) => ("sums" in reply ? { ...reply, sums: undefined } : reply))
    })
    const take = yield* limiterOf((yield* FarStore.openProcess(FarStore.remote({ ...server, commit }))).store, 10)
    expect([yield* take, yield* take]).toEqual([1, 9])
  }).pipe(Effect.scoped, (program) => new Sim().run(program)))
