/** How much a worker prefetches, and for how long. `test/leases/prefetch` has whole workers. */
import { Context, Effect } from "effect"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { hasPrefetcher, Prefetch, type Prefetchable, revokePrefetched } from "../../../src/data/leases/Prefetch.ts"
import type { Capacity } from "../../../src/data/leases/workerLifecycle.ts"
import { mayPrefetchJob } from "../../../src/work/jobs/stored/prefetchRules.ts"
import * as Sim from "../../../testing/Sim.ts"

interface Work extends Prefetchable {
  readonly n: number
}

const workOf = (n: number, isLost = false): Work => ({ n, session: { isLost: () => isLost }, mayPrefetch: true })
const numbersOf = (work: ReadonlyArray<Work>) => work.map(({ n }) => n)
const notify = () => {}

const setUp = (capacity: Partial<Capacity> = {}) => {
  const sim = Sim.make({ taskDuration: 0 })
  const context = Effect.runSync(sim.provide(Effect.context<never>()))
  const prefetch = Prefetch.make<Work>({ concurrency: 1, prefetch: 384, ...capacity }, context, notify)!
  /** No timer fires meanwhile. */
  const pass = (millis: number) => void (sim.elapsedMillis += millis)
  /** Runs rounds of handlers, and returns the window. */
  const run = (rounds: number, millis = 0.001, handlers = 1) => {
    for (let round = 0; round < rounds; round++) {
      for (let i = 0; i < handlers; i++) prefetch.noteStart()
      pass(millis)
      for (let i = 0; i < handlers; i++) prefetch.noteEnd(workOf(0))
      pass(1)
    }
    return prefetch.window
  }
  const hold = (numbers: ReadonlyArray<number>, takeMillis = 0) => {
    const take = prefetch.begin()
    pass(takeMillis)
    prefetch.add(
      take,
      numbers.map((n) => workOf(n))
    )
  }
  /** Returns how much work runs before the window opens. */
  const streak = () => {
    let ends = 1
    while (run(1) === 0) ends++
    return ends
  }
  return { hold, pass, prefetch, run, sim, streak }
}

it("is off with `prefetch: 0`, with 128 handlers, and under a TestClock", async () => {
  const isOn = (capacity: Capacity, context = Context.empty()) => Prefetch.make(capacity, context, notify) !== undefined
  const underTestClock = await Effect.runPromise(Effect.provide(Effect.context<never>(), TestClock.layer()))
  expect(isOn({ concurrency: 127, prefetch: 1 })).toBe(true)
  expect(isOn({ concurrency: 128, prefetch: 384 })).toBe(false)
  expect(isOn({ concurrency: 1, prefetch: 0 })).toBe(false)
  expect(isOn({ concurrency: 1, prefetch: 384 }, underTestClock)).toBe(false)
})

it("the window grows with the streak, up to `prefetch`", () => {
  const { run } = setUp({ prefetch: 100 })
  expect([run(31), run(1), run(32), run(63), run(1)]).toEqual([0, 32, 64, 64, 100])
})

it("the window has 8 ms of work, and none of work that takes 5 ms", () => {
  expect([setUp().run(32, 2), setUp().run(32, 4.5), setUp().run(32, 5)]).toEqual([4, 1, 0])
})

it("a window must be worth a round of the handlers", () => {
  expect([4, 3].map((prefetch) => setUp({ concurrency: 4, prefetch }).run(8, 1, 4))).toEqual([4, 0])
})

it("many slow handlers that end together don't look short", () => {
  const { run } = setUp({ concurrency: 32 * 3 })
  expect([run(1, 6, 96), run(1, 6, 96)]).toEqual([0, 0])
})

it("work that must not be prefetched ends a streak", () => {
  const { prefetch, run, streak } = setUp()
  run(40)
  prefetch.noteStart()
  prefetch.noteEnd({ ...workOf(0), mayPrefetch: false })
  expect(streak()).toBe(32)
})

it("the window stays closed while a yield takes 5 ms, and opens when that is over", async () => {
  const { pass, prefetch, run, sim } = setUp()
  const afterYields = async (rounds: number, millis: number) => {
    for (let round = 0; round < rounds; round++) {
      // This takes 1 ms, too.
      run(1)
      pass(millis - 1)
      await sim.run(Effect.yieldNow)
    }
    return prefetch.window
  }
  expect([await afterYields(64, 6), await afterYields(32, 4)]).toEqual([0, 96])
})

it("one late yield keeps the window closed for a few rounds", async () => {
  const { pass, prefetch, run, sim } = setUp()
  for (let round = 0; round < 32; round++) {
    run(1)
    pass(round === 29 ? 20 : 0)
    await sim.run(Effect.yieldNow)
  }
  expect(prefetch.window).toBe(0)
})

it("many handlers need a second round, by which the lag is known", () => {
  const { run } = setUp({ concurrency: 40 })
  expect([run(1, 1, 40), run(1, 1, 40)]).toEqual([0, 80])
})

it("each give-back doubles the streak up to 2,048, and 512 prefetched starts halve it", () => {
  const { hold, prefetch, streak } = setUp()
  const afterGiveBack = () => {
    // The second one finds the window closed, and counts for nothing.
    prefetch.giveBack()
    prefetch.giveBack()
    return streak()
  }
  const afterStarts = () => {
    hold(Array(512).fill(0))
    while (prefetch.shift() !== undefined);
    prefetch.endStreak()
    return streak()
  }
  expect([streak(), ...Array.from({ length: 7 }, afterGiveBack)]).toEqual([32, 64, 128, 256, 512, 1_024, 2_048, 2_048])
  expect(Array.from({ length: 7 }, afterStarts)).toEqual([1_024, 512, 256, 128, 64, 32, 32])
  expect(afterGiveBack()).toBe(64)
})

it("a take is for at least a third of the window, and at most 128", () => {
  const { hold, prefetch, run } = setUp({ prefetch: 30 })
  expect([prefetch.wanted(), run(32), prefetch.wanted(), prefetch.wanted(21), prefetch.wanted(22)]).toEqual([
    0, 30, 31, 10, 0
  ])
  prefetch.noteStart()
  hold([1, 2])
  expect(prefetch.wanted()).toBe(28)
  const large = setUp({ prefetch: 900 })
  expect([large.run(1_024), large.prefetch.wanted(), large.prefetch.wanted(773)]).toEqual([900, 128, 128])
})

it("a take also replaces what the handlers finish during its round trip, but stays within `prefetch`", () => {
  const wantedAfter = (takeMillis: number, prefetch: number) => {
    const stage = setUp({ prefetch })
    stage.run(32)
    stage.hold(Array(20).fill(0), takeMillis)
    return stage.prefetch.wanted()
  }
  // The window is 32, and one handler is free.
  expect([wantedAfter(0, 384), wantedAfter(2.1, 384), wantedAfter(30, 384), wantedAfter(30, 40)]).toEqual([
    13, 21, 33, 21
  ])
})

it("work is held for 20 ms after its response, unless that has taken twice as long as the one before", () => {
  const startsAfter = (takeMillis: number, millis: number) => {
    const { hold, pass, prefetch } = setUp()
    hold([], 3)
    hold([1], takeMillis)
    pass(millis)
    return prefetch.shift() !== undefined
  }
  expect([startsAfter(3, 19), startsAfter(3, 21), startsAfter(16, 9), startsAfter(16, 11)]).toEqual([
    true,
    false,
    true,
    false
  ])
})

it("a timer gives work back when its own take expires, each time", async () => {
  const { hold, pass, prefetch, sim } = setUp()
  const heldAfter = (millis: number) => sim.run(Effect.map(Effect.sleep(millis), () => prefetch.size))
  hold([1])
  pass(10)
  hold([2, 3])
  prefetch.shift()
  expect([await heldAfter(19), await heldAfter(2)]).toEqual([2, 0])
  hold([4])
  expect([await heldAfter(21), numbersOf(prefetch.surplus)]).toEqual([0, [2, 3, 4]])
})

it("a timer that finds nothing held leaves the window open, and `close` ends it", async () => {
  const { hold, prefetch, run, sim } = setUp()
  run(32)
  hold([1])
  prefetch.shift()
  await sim.run(Effect.sleep(30))
  expect(prefetch.window).toBe(32)
  hold([2])
  prefetch.close()
  expect([sim.timers, numbersOf(prefetch.surplus)]).toEqual([0, [2]])
})

it("a take in flight is given back with the work before it", () => {
  const { hold, prefetch } = setUp()
  hold([1])
  const take = prefetch.begin()
  prefetch.giveBack()
  prefetch.add(take, [workOf(2)])
  expect([prefetch.shift(), numbersOf(prefetch.surplus)]).toEqual([undefined, [1, 2]])
})

it("work of a lost session does not start", () => {
  const { prefetch } = setUp()
  prefetch.add(prefetch.begin(), [workOf(1, true)])
  expect([prefetch.shift(), numbersOf(prefetch.surplus)]).toEqual([undefined, [1]])
})

it("only its own collection and store revoke work, until it is closed", () => {
  const [{ hold, prefetch }, store] = [setUp(), {}]
  prefetch.register(store, "a")
  hold([1])
  const heldAfter = (owner: object, name: string) =>
    Effect.runSync(Effect.map(revokePrefetched(owner, name), () => prefetch.size))
  expect([heldAfter(store, "b"), heldAfter({}, "a"), heldAfter(store, "a")]).toEqual([1, 1, 0])
  prefetch.close()
  expect(hasPrefetcher(store, "a")).toBe(false)
})

it.each(["maxAttempts", "scheduled", "crashes", "group", "startBy", "valueBytes", "cancel", "priority"])(
  "a job with %s is not prefetched",
  (field) => expect([{}, { [field]: 1 }].map((more) => mayPrefetchJob({ priority: 0, ...more }))).toEqual([true, false])
)
