/**
 * `PipelinedCall.ts`: a client's calls of one function commit in their order, so a slow call holds up the later calls.
 * The later calls must keep their order, rerun rarely, and delay nothing else. The servers have their default limits.
 */
import { Array, Effect, Fiber, Option, Scheduler, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, DMap } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import { type Pipeline, PipelinedCall } from "../../src/serve/calls/PipelinedCall.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { type SimulatedApi, withApi } from "../support/simulatedApi.ts"

const orders = DMap.make("orders", { key: Schema.Int, value: Schema.Int })

let runs = 0

/** Takes `millis`, and increments one key. */
const place = ServerFunction.make("place", {
  payload: { key: Schema.Int, millis: Schema.Int },
  success: Schema.Void,
  run: Effect.fnUntraced(function* ({ key, millis }) {
    runs++
    const count = Option.getOrElse(yield* orders.get(key), () => 0)
    yield* Effect.sleep(millis)
    yield* orders.set(key, count + 1)
  })
})

const api = { orders, place, jobs: DJobs.make("jobs", { value: Schema.Int }) }
const remote = Collections.remote(api)

type Payload = Parameters<typeof place>[0]

/** Starts a call every `gapMillis`. Returns the tags of the errors. */
const errorsOf = Effect.fnUntraced(function* (
  { start }: Effect.Success<ReturnType<SimulatedApi["connect"]>>,
  gapMillis: number,
  payloads: ReadonlyArray<Payload>
) {
  runs = 0
  const calls = yield* Effect.forEach(payloads, (payload) =>
    Effect.tap(start(Effect.result(remote.place(payload))), Effect.sleep(gapMillis))
  )
  return Array.getFailures(yield* Fiber.joinAll(calls)).map(({ reason }) => reason._tag)
})

/** Calls of 200 ms with different keys, but the one at index 10 is slow. */
const withSlowCall = (count: number, slowMillis: number) =>
  Array.makeBy(count, (key) => ({ key, millis: key === 10 ? slowMillis : 200 }))

/** Expects that the first `count` keys were written in their order. */
const expectOrder = Effect.fnUntraced(function* (local: SimulatedApi["local"], count: number) {
  const stored = yield* local(Effect.forEach(Array.range(0, count - 1), (key) => orders.getVersioned(key)))
  const versions = Array.getSomes(stored).map(({ version }) => version)
  expect(versions).toEqual(versions.toSorted((a, b) => a - b))
})

it.each([
  ["on a store in memory", undefined, 50],
  ["on a store 10 ms away", 10, 50],
  ["if they don't fill their lane", undefined, 150]
])("the calls behind a slow call rerun concurrently, and only once, %s", (_, storeMillis, gapMillis) =>
  withApi(api, function* ({ connect, local, serve, sim }) {
    yield* serve("server", storeMillis)
    expect(yield* errorsOf(yield* connect("server"), gapMillis, withSlowCall(70, 1400))).toEqual([])
    // They have caught up with the last call.
    expect(sim.elapsedMillis).toBeLessThan(70 * gapMillis + 500)
    expect(runs).toBeLessThan(70 + 20)
    yield* expectOrder(local, 70)
  })
)

it("a call of 19 seconds makes no later call fail, and delays no call of another client", () =>
  withApi(api, function* ({ connect, serve }) {
    yield* serve("server")
    const [slow, other] = [yield* connect("server"), yield* connect("server")]
    const errors = yield* Effect.forkChild(errorsOf(slow, 100, withSlowCall(60, 19_000)))
    yield* Effect.sleep(5000)
    // They take 200 ms if all run concurrently.
    const burst = Effect.forEach(Array.range(100, 107), (key) => remote.place({ key, millis: 200 }), { concurrency: 8 })
    yield* Effect.timeout(other.use(burst), 350)
    expect(yield* Fiber.join(errors)).toEqual([])
    // The calls that are held up still count against the limit of their own pipeline.
    expect(runs).toBeLessThan(60 + 40)
  }))

it("if the commit of a slow call conflicts, the calls behind it rerun concurrently, and none fails", () =>
  withApi(api, function* ({ connect, local, serve }) {
    yield* serve("server", 10)
    const client = yield* connect("server")
    yield* client.use(remote.orders.size)
    // The server has no time to learn of this write before it sends the commit of the slow call.
    yield* Effect.forkChild(Effect.delay(local(orders.set(10, 5)), 10 * 50 + 1400 + 15))
    expect(yield* errorsOf(client, 50, withSlowCall(100, 1400))).toEqual([])
    expect(yield* local(orders.get(10))).toEqual(Option.some(6))
  }))

it("the calls that queue behind a slow one keep their order, and hold up no other write of their client", () =>
  withApi(api, function* ({ connect, local, serve }) {
    yield* serve("server")
    const client = yield* connect("server")
    const errors = yield* Effect.forkChild(errorsOf(client, 20, withSlowCall(60, 8000)))
    for (let i = 0; i < 8; i++)
      yield* client.use(remote.orders.set(-1, i)).pipe(Effect.timeout(1500), Effect.delay(500))
    expect(yield* Fiber.join(errors)).toEqual([])
    yield* expectOrder(local, 60)
  }))

it("a burst of conflicting slow calls is shed with Overloaded, although some always wait for earlier calls", () =>
  withApi(api, function* ({ connect, serve }) {
    yield* serve("server", 10)
    const errors = yield* errorsOf(yield* connect("server"), 0, Array.replicate({ key: 0, millis: 2000 }, 40))
    // The calls that were admitted run until their client gives up.
    expect(errors.filter((tag) => tag === "Overloaded").length).toBeGreaterThanOrEqual(20)
  }))

it("slow calls that conflict with each other are still refused before they time out", () =>
  withApi(api, function* ({ connect, serve }) {
    yield* serve("server")
    const errors = yield* errorsOf(yield* connect("server"), 500, Array.replicate({ key: 0, millis: 1200 }, 60))
    expect(new Set(errors)).toEqual(new Set(["Overloaded"]))
    // They don't all run again for each commit.
    expect(runs).toBeLessThan(5 * (60 - errors.length) + 10)
  }))

it.each([
  { count: 4, hasNoCache: true },
  { count: 4, hasNoCache: false },
  { count: 150, hasNoCache: false }
])("$count concurrent adds enqueue jobs in call order, although only some need a read (%o)", ({ count, hasNoCache }) =>
  withApi(
    api,
    function* ({ connect, serve }) {
      yield* serve("server", 10)
      const { use } = yield* connect("server")
      yield* use(remote.jobs.add(-1))
      const optionsOf = (i: number) => (i % 3 === 0 ? { id: `${i}`, group: { key: `${i}`, concurrency: 9 } } : {})
      const add = (i: number) =>
        i === 2 ? Effect.asVoid(remote.jobs.addMany([{ value: i }])) : Effect.asVoid(remote.jobs.add(i, optionsOf(i)))
      yield* use(Effect.all(Array.makeBy(count, add), { concurrency: "unbounded" }))
      const waiting = yield* use(remote.jobs.list("waiting", { limit: 200 }))
      expect(waiting.map(({ value }) => Option.getOrThrow(value))).toEqual(Array.range(-1, count - 1))
    },
    { hasNoCache }
  )
)

it("a call is woken although the call before it has ended while its fiber yielded", async () => {
  for (let steps = 0; steps < 10; steps++) {
    const counts = { arrivals: 0, successes: 0, open: 0, highest: 0 }
    const pipeline: Pipeline = {
      ...counts,
      last: undefined,
      failed: undefined,
      waiting: undefined,
      jobTimes: undefined,
      followsBurst: false
    }
    const [first, second] = [1, 2].map(
      (number) => new PipelinedCall({ pipeline: "p", number, previous: 0, followsUnknown: false }, pipeline, undefined)
    )
    // Each further step moves the fiber's first yield to an earlier point of its wait.
    let wait = second!.afterEarlier(Effect.void) as Effect.Effect<void>
    for (let i = 0; i < steps; i++) wait = Effect.andThen(Effect.void, wait)
    const fiber = Effect.runForkWith(Scheduler.MaxOpsBeforeYield.context(8))(wait)
    first!.end()
    await Effect.runPromise(Effect.repeat(Effect.yieldNow, { times: 10 }))
    expect(fiber.pollUnsafe(), `after ${steps} steps`).toBeDefined()
  }
})
