/**
 * Timeouts, interruptions and closing must end within the grace period (`commitGracePeriod`) even if the store does not
 * respond (is `silent`), with the default settings. These are the special cases: `law.simulation.test.ts` checks the
 * rule for each operation. `stage.ts` has the simulated store and its faults.
 */
import { Effect, Fiber, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { Coordination, DCounter, DJobs, DQueue, Lock, Tx } from "@weft/domain"
import { Collections } from "@weft/server"
import * as ServerFunction from "@weft/server/ServerFunction"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import {
  unavailableError,
  onAllCalls,
  type Fault,
  millisOf,
  onStage,
  type Scenario,
  silent,
  type Stage
} from "./stage.ts"
import type { Step } from "./table.ts"

const value = Schema.Int
const visits = DCounter.make("visits")
const sleeping = {
  payload: { millis: value },
  success: Schema.Void,
  run: ({ millis }: { readonly millis: number }) => Effect.andThen(visits.increment, Effect.sleep(millis))
}
const shop = {
  visits,
  queue: DQueue.make("queue", { value }),
  jobs: DJobs.make("jobs", { value }),
  locks: Lock.make("locks"),
  tools: Coordination.make(),
  space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([value]) }),
  sleep: ServerFunction.make("sleep", sleeping),
  sleepLong: ServerFunction.make("sleepLong", { ...sleeping, timeout: "2 minutes" }),
  awaitVisit: ServerFunction.make("awaitVisit", {
    payload: {},
    success: Schema.Void,
    run: () => Effect.flatMap(visits.get, (count) => Tx.check(count > 0))
  })
}
const remote = Collections.remote(shop)
const second = Effect.sleep("1 second")
const noResponse: Fault = { response: "silence", outcome: "silence" }
const test = (title: string, play: (stage: Stage) => Scenario) => it(title, onStage(play, {}))

describe.each(["locally", "over RPC"])("%s", (way) => {
  // The calls of these tests differ only in the service that they need.
  const { jobs, locks, queue, space, tools } = way === "locally" ? shop : (remote as unknown as typeof shop)
  const openOn = (stage: Stage): Stage["local"] => (way === "locally" ? stage.local : Effect.orDie(stage.client(shop)))

  const service = Effect.gen(function* () {
    yield* locks.write("/a").scoped
    yield* Effect.forkScoped(tools.election("leader").lead(() => Effect.never))
    yield* Effect.replicateEffect(Effect.forkScoped(jobs.worker(() => Effect.void)), 20)
    return yield* Effect.never
  })

  test("stopping 20 workers, a leader and a lock, and then closing, takes one grace period", function* (stage) {
    const process = yield* openOn(stage)
    const fiber = yield* Effect.tap(process.fork(service), second)
    const end = Effect.andThen(Fiber.interrupt(fiber), process.close)
    expect(yield* stage.outage(silent, millisOf(end))).toBeLessThan(5_500)
  })

  const requests: Record<string, Step> = {
    "a lock": locks.request({ write: ["/a"] }, { timeout: 200 }).withLock(Effect.void),
    "a lock if it is free": locks.request({ write: ["/a"] }, { timeout: 200 }).withLockIfFree(Effect.void),
    "a permit": tools.semaphore("one", { permits: 1 }).take(1, { timeout: 200 }).withLock(Effect.void)
  }
  for (const [name, request] of Object.entries(requests))
    test(`a request for ${name} times out on a silent store, and leaves nothing queued`, function* (stage) {
      const [process, other] = [yield* openOn(stage), yield* stage.healthy]
      // The first request has no session yet.
      for (const fault of [silent, silent, noResponse]) {
        const fiber = yield* stage.outage(fault, Effect.tap(process.fork(Effect.flip(request)), Effect.sleep(5_500)))
        expect(fiber.pollUnsafe()).toMatchObject({ value: { reason: { _tag: "LockTimeout", wasWaiting: false } } })
        yield* Effect.sleep("4 seconds")
        expect(yield* other.run(Effect.all([shop.locks.status, Coordination.requests]))).toEqual([[], []])
        yield* process.run(request)
      }
    })

  const ofQueue = { put: queue.offer(1), count: shop.queue.size }
  const ofSpace = { put: space.out([1]), count: shop.space.count([any]) }
  const takes: Record<string, Record<"put" | "take" | "count", Step>> = {
    "take of an item": { ...ofQueue, take: queue.take },
    "take of a tuple": { ...ofSpace, take: space.take([any]) },
    takeIfPresent: { ...ofSpace, take: space.takeIfPresent([any]) },
    takeAll: { ...ofSpace, take: space.takeAll([any]) }
  }
  for (const [name, { count, put, take }] of Object.entries(takes))
    for (const closes of [false, true])
      test(`an interrupted ${name} is undone ${closes ? "while its process closes" : "after a long outage"}`, function* (stage) {
        const [process, other] = [yield* openOn(stage), yield* stage.healthy]
        yield* process.run(Effect.all([put, take, put]))
        const during = Effect.gen(function* () {
          expect(yield* millisOf(Effect.timeout(process.run(take), 200))).toBeLessThan(5_500)
          expect(yield* other.run(count)).toBe(0)
          if (closes) yield* Effect.forkScoped(process.close)
          yield* Effect.sleep(closes ? "1 second" : "70 seconds")
        })
        yield* Effect.andThen(stage.outage(noResponse, during), Effect.sleep("5 seconds"))
        expect(yield* other.run(count)).toBe(1)
      })
})

test("in a known outage, an interrupted lock holder ends immediately, and is released later", function* (stage) {
  const process = yield* stage.local
  const holder = yield* Effect.tap(process.fork(Effect.andThen(shop.locks.write("/a").scoped, Effect.never)), second)
  const release = Effect.all([process.fork(shop.queue.take), Effect.sleep(2_000), millisOf(Fiber.interrupt(holder))])
  const [, , millis] = yield* stage.outage({ ...onAllCalls(unavailableError), commit: "silence" }, release)
  expect(millis).toBe(0)
  expect(yield* Effect.andThen(second, process.run(shop.locks.status))).toEqual([])
})

test("an interrupted caller releases five locks within one grace period on a slow store", function* (stage) {
  const process = yield* stage.local
  const holdAll = Effect.forEach(["/a", "/b", "/c", "/d", "/e"], (path) => shop.locks.write(path).scoped)
  const holder = yield* Effect.tap(process.fork(Effect.andThen(holdAll, Effect.never)), second)
  expect(yield* stage.outage({ commit: 2_000 }, millisOf(Fiber.interrupt(holder)))).toBeLessThan(5_500)
})

test("once the store has responded, an interrupted caller waits for its commit again", function* (stage) {
  const process = yield* stage.local
  const visit = process.run(Tx.transactWith(visits.increment, { timeout: 200 }))
  yield* visit
  expect(yield* stage.outage(noResponse, Effect.flip(visit))).toMatchObject({ reason: { _tag: "CommitUnknown" } })
  yield* Effect.sleep(100)
  yield* stage.outage({ response: 2_000 }, visit)
})

test("a lock's timeout starts at the call, and a free lock is granted even with timeout 0", function* (stage) {
  const [process, other] = [yield* stage.local, yield* stage.healthy]
  const request = (timeout: number) =>
    process.run(shop.locks.request({ write: ["/a"] }, { timeout }).withLock(Effect.void))
  yield* stage.outage({ commit: 300 }, request(0))
  yield* Effect.andThen(other.fork(shop.locks.write("/a").withLock(Effect.never)), second)
  const waiting = yield* stage.outage(
    silent,
    Effect.tap(Effect.forkScoped(millisOf(request(3_000))), Effect.sleep(2_000))
  )
  expect(yield* Fiber.join(waiting)).toBeCloseTo(3_000, -3)
})

describe("the body of a server function", () => {
  test("has a time limit, which `timeout` overrides, so later mutations are not blocked", function* (stage) {
    const page = yield* stage.client(shop)
    const { live } = yield* page.run(Collections.Remote)
    const hung = yield* page.fork(Effect.flip(live.mutate(remote.sleep({ millis: 3_600_000 }))))
    yield* Effect.andThen(second, page.run(live.mutate(remote.sleepLong({ millis: 25_000 }))))
    expect(yield* Fiber.join(hung)).toMatchObject({ reason: { _tag: "LimitExceeded", limit: "maxBodyMillis" } })
    expect(yield* page.run(remote.visits.get)).toBe(1)
  })

  for (const [name, fault] of Object.entries({ data: {}, "a silent store": silent }))
    test(`may exceed its time limit while it waits for ${name}`, function* (stage) {
      const process = yield* stage.local
      const call = yield* stage.outage(fault, Effect.tap(process.fork(shop.awaitVisit({})), Effect.sleep("1 minute")))
      yield* Effect.andThen(process.run(visits.increment), Fiber.join(call))
    })
})
