/** Expired items don't fill a queue or a tuple space, although the process that added them has ended. */
import { Array, type Duration, Effect, Logger, Schema, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { DPriorityQueue, DQueue, type Store, Tx } from "@weft/domain"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "@weft/domain/test/FarStore"
import * as Sim from "@weft/domain/testing/Sim"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"

type Step<A = unknown> = Effect.Effect<A, unknown, Store>

const value = Schema.Int
const queueOf = (strategy: "suspend" | "dropping" | "sliding", capacity = 3) =>
  DQueue.make("queue", { value, capacity, strategy })
const [suspend, dropping, sliding] = [queueOf("suspend"), queueOf("dropping"), queueOf("sliding")]
const ranked = DPriorityQueue.make("ranked", { value, capacity: 3, strategy: "dropping" })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([value]), maxTuples: 3, redeliverAfter: "1 day" })

const brief = { timeToLive: "10 minutes" } as const

/** Runs a step in a process that ends with it. */
type InProcess = <A>(step: Step<A>) => Effect.Effect<A, unknown>

const simulate = <A>(program: (inProcess: InProcess) => Effect.Effect<A, unknown>) => {
  const server = MemoryBackend.make()
  const inProcess: InProcess = (step) =>
    Effect.scoped(
      Effect.flatMap(FarStore.openProcess(FarStore.remote(server), { reportInterval: 0 }), ({ run }) => run(step))
    )
  const limited = Effect.timeout(program(inProcess), "1 day")
  return Sim.make({ idleIterations: 1 }).run(Effect.provide(limited, Logger.layer([])))
}

const afterRestart = <A>(fill: Step, later: Step<A>, pause: Duration.Input = "1 hour") =>
  simulate((inProcess) => Effect.andThen(inProcess(fill), Effect.delay(inProcess(later), pause)))

describe.each<readonly [string, fill: Step, living: ReadonlyArray<number>]>([
  ["at the front", Effect.all([suspend.offerAll([1, 2], brief), suspend.offer(3)]), [3]],
  ["behind a living item", Effect.all([suspend.offer(3), suspend.offerAll([1, 2], brief)]), [3]],
  ["and delayed", Effect.all([suspend.offer(3), suspend.offerAll([1, 2], { ...brief, delay: "1 day" })]), [3]]
])("if two items are expired %s", (_, fill, living) => {
  it.each(Object.entries({ suspend, dropping, sliding }))(
    "a queue with %s accepts two, and drops nothing",
    async (_, queue) => {
      const offers = Tx.transact(Effect.all([queue.offer(4), queue.offer(5), queue.offerIfRoom(6), queue.values()]))
      expect(await afterRestart(fill, offers)).toEqual([true, true, false, [...living, 4, 5]])
    }
  )

  it("isFull is false, and an offer that follows succeeds", async () => {
    const steps = Effect.all([dropping.isFull, dropping.offerAll([4, 5, 6]), dropping.isFull])
    expect(await afterRestart(fill, steps)).toEqual([false, [6], true])
  })
})

it("concurrent offers all find expired items behind a living one", async () => {
  const fill = Effect.all([dropping.offer(1), dropping.offerAll([2, 3], brief)])
  const offers = Effect.all([dropping.offer(4), dropping.offer(5)], { concurrency: 2 })
  expect(await afterRestart(fill, offers)).toEqual([true, true])
})

it("size is right after one look", async () => {
  const sizes = Effect.andThen(dropping.size, Effect.delay(dropping.size, "1 second"))
  expect(await afterRestart(dropping.offerAll([1, 2, 3], brief), sizes)).toBe(0)
})

it("a live query of the size sees items expire", async () => {
  const untilEmpty = Stream.runCollect(Stream.takeUntil(Tx.live(dropping.size), (size) => size === 0))
  expect(await afterRestart(dropping.offerAll([1, 2, 3], brief), untilEmpty, "1 minute")).toEqual([3, 0])
})

it("a priority queue finds expired items behind one of a higher priority", async () => {
  const fill = Effect.all([ranked.offerAll([1, 2], brief), ranked.offer(3, { priority: -1 })])
  expect(await afterRestart(fill, ranked.offerAll([4, 5, 6]))).toEqual([6])
})

it("a queue whose capacity was lowered removes as many expired items as it must", async () => {
  const fill = Effect.all([queueOf("dropping", 9).offerAll([1, 2, 3, 4, 5], brief), queueOf("dropping", 9).offer(6)])
  expect(await afterRestart(fill, Effect.all([dropping.isFull, dropping.offerAll([7, 8, 9])]))).toEqual([false, [9]])
})

it("a waiting offer gets the capacity of an item that expires during its wait", async () => {
  const fill = Effect.all([suspend.offerAll([1, 2]), suspend.offer(3, brief)])
  expect(await afterRestart(fill, Effect.timeout(suspend.offer(4), "10 minutes"), "1 minute")).toBe(true)
})

it("between two deep searches, an offer finds an expired item at the front at once, and one behind it later", async () => {
  const soon = { timeToLive: "5 seconds" } as const
  const results = await simulate((inOther) =>
    inOther(
      Effect.gen(function* () {
        const refill = (fill: Step) =>
          Effect.andThen(inOther(Effect.andThen(suspend.clear, fill)), Effect.sleep("10 seconds"))
        const refused = yield* Effect.andThen(suspend.offerAll([1, 2, 3]), suspend.offerIfRoom(4))
        yield* Effect.delay(refill(Effect.all([suspend.offer(1, soon), suspend.offerAll([2, 3])])), "1 second")
        const atFront = yield* suspend.offerIfRoom(4)
        yield* Effect.delay(refill(Effect.all([suspend.offerAll([1, 2]), suspend.offer(3, soon)])), "1 second")
        return [refused, atFront, yield* Effect.timeout(suspend.offer(4), "1 minute")]
      })
    )
  )
  expect(results).toEqual([false, true, true])
})

it("an expired item beyond the reach of a deep search is removed in the background", async () => {
  const large = queueOf("dropping", 101)
  const fill = Effect.all([large.offerAll(Array.range(1, 100)), large.offer(0, brief)])
  expect(await afterRestart(fill, Effect.all([large.offer(1), Effect.delay(large.offer(1), "1 second")]))).toEqual([
    false,
    true
  ])
})

it("a refused offer and a polled size read few items of a queue in which nothing expires", async () => {
  const large = queueOf("dropping", 200)
  const server = MemoryBackend.make()
  let items = 0
  const read: typeof server.read = (request) =>
    Effect.tap(server.read(request), ({ ranges }) =>
      Effect.sync(() => (items += ranges.flat().filter(({ key }) => key.startsWith(encode(["queue", true]))).length))
    )
  const program = Effect.gen(function* () {
    const { run } = yield* FarStore.openProcess(FarStore.uncached({ ...server, read }), { reportInterval: 0 })
    yield* run(large.offerAll(Array.range(1, 200)))
    yield* run(Effect.replicateEffect(large.size, 20))
    const bySize = items
    expect(yield* run(large.offer(0))).toBe(false)
    return [bySize, items - bySize]
  })
  const [bySize, byOffer] = await Sim.make({ idleIterations: 1 }).run(Effect.scoped(program))
  expect(bySize).toBe(1)
  expect(byOffer).toBeLessThan(40)
})

it("a space accepts tuples in the place of expired ones, also of one in its backoff", async () => {
  const fill = Effect.all([
    space.out([1]),
    space.out([2], brief),
    space.out([3], brief),
    Effect.flip(space.process([3], Effect.fail))
  ])
  const later = Tx.transact(
    Effect.all([space.out([4]), space.out([5]), Effect.flip(space.out([6])), space.readAll([any])])
  )
  expect((await afterRestart(fill, later)).slice(2)).toMatchObject([
    { reason: { limit: "maxTuples" } },
    [[1], [4], [5]]
  ])
})
