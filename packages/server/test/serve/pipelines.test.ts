/**
 * `Pipelines`: the calls of a pipeline commit in order, even if a call fails and its client resends it while later
 * calls still run. Before a call commits, a check refuses it if it would overtake an earlier call.
 */
import { assert, it } from "@effect/vitest"
import { Cause, Effect, Fiber, identity, Latch, Layer, Scheduler, Schema } from "effect"
import { ServerClient } from "effect/rpc/Rpc"
import { TestClock } from "effect/testing"
import { DCounter, DRef, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { hasCode, unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { administrator, Caller } from "../../src/auth/Caller.ts"
import { inOrder, type PipelinedCall } from "../../src/serve/calls/PipelinedCall.ts"
import { Pipelines } from "../../src/serve/calls/Pipelines.ts"

/**
 * Returns a function that starts call `number` of one pipeline. The call's order is checked when `ready` has ended.
 * With `isAfterEarlier`, the check also waits for the earlier calls. Without `ready`, the call counts as having a
 * stored result, and is not checked.
 */
const pipelineOf = (pipeline: string) => {
  const [pipelines, client] = [new Pipelines(), new ServerClient(1)]
  return (number: number, ready?: Effect.Effect<unknown, unknown>, isAfterEarlier = false) =>
    pipelines
      .call(client, { pipeline, number, previous: number - 1, followsUnknown: false }, (pipelined) => {
        if (ready === undefined) return Effect.void
        const checked = pipelined.checked(Store, Effect.void, { store: Store, takes: false, isFunction: false })
        return Effect.andThen(ready, isAfterEarlier ? pipelined.afterEarlier(checked) : checked)
      })
      .pipe(Effect.match({ onSuccess: () => "ran", onFailure: () => "refused" }), (call) =>
        // `withServices` provides what the check needs.
        Effect.forkChild(call as Effect.Effect<string>, { startImmediately: true })
      )
}

const outage = Effect.fail(unavailable("the store does not answer"))

it.effect("call 2 is refused after call 1 has failed, although a retry of call 1 has arrived", () =>
  Effect.gen(function* () {
    const [call, first, second] = [pipelineOf("arrived"), Latch.makeUnsafe(), Latch.makeUnsafe()]
    const failing = yield* call(1, Effect.andThen(first.await, outage))
    const behind = yield* call(2, second.await)
    yield* Effect.andThen(first.open, Fiber.join(failing))
    yield* call(1, Effect.never)
    yield* second.open
    assert.strictEqual(yield* Fiber.join(behind), "refused")
  }).pipe(withServices)
)

it.effect("after calls 1 and 2 have failed, a retry of call 1 does not let call 3 overtake call 2", () =>
  Effect.gen(function* () {
    const call = pipelineOf("passes")
    for (const number of [1, 2]) yield* Fiber.join(yield* call(number, outage))
    assert.strictEqual(yield* Fiber.join(yield* call(1, Effect.void)), "ran")
    assert.strictEqual(yield* Fiber.join(yield* call(3, Effect.void)), "refused")
    for (const number of [2, 3]) assert.strictEqual(yield* Fiber.join(yield* call(number, Effect.void)), "ran")
  }).pipe(withServices)
)

it.effect("after a retry of call 1, call 3 still waits for the running call 2, and is refused with it", () =>
  Effect.gen(function* () {
    const [call, second] = [pipelineOf("hides"), Latch.makeUnsafe()]
    yield* Fiber.join(yield* call(1, outage))
    yield* call(2, second.await)
    assert.strictEqual(yield* Fiber.join(yield* call(1, Effect.void, true)), "ran")
    const third = yield* call(3, Effect.void, true)
    yield* second.open
    assert.strictEqual(yield* Fiber.join(third), "refused")
  }).pipe(withServices)
)

it.effect("call 3 is refused after call 1 has failed, although call 2 has returned a stored result", () =>
  Effect.gen(function* () {
    const call = pipelineOf("stored")
    yield* Fiber.join(yield* call(1, outage))
    assert.strictEqual(yield* Fiber.join(yield* call(2)), "ran")
    assert.strictEqual(yield* Fiber.join(yield* call(3, Effect.void)), "refused")
  }).pipe(withServices)
)

it.effect.each(["before", "after"])(
  "a call that ends %s the failure of an earlier call lets no later call overtake that one",
  (when) =>
    Effect.gen(function* () {
      const [call, first] = [pipelineOf("gap"), Latch.makeUnsafe()]
      const failing = yield* call(1, Effect.andThen(first.await, outage))
      const fail = Effect.andThen(first.open, Fiber.join(failing))
      if (when === "after") yield* fail
      yield* Fiber.join(yield* call(2, Effect.fail("a lock is lost")))
      const open = yield* call(3, first.await, true)
      yield* Fiber.interrupt(yield* call(4, Effect.never))
      yield* fail
      assert.strictEqual(yield* Fiber.join(open), "refused")
      assert.strictEqual(yield* Fiber.join(yield* call(5, Effect.void)), "refused")
    }).pipe(withServices)
)

it.effect("a call runs if its client has given up the failed calls, although a function still waits", () =>
  Effect.gen(function* () {
    const [pipelines, client, first] = [new Pipelines(), new ServerClient(1), Latch.makeUnsafe()]
    const call = (number: number, run: Parameters<Pipelines["call"]>[2]) =>
      pipelines.call(client, { pipeline: "a", number, previous: number - 1, followsUnknown: false }, run)
    const start = (run: Effect.Effect<unknown, unknown, any>) => Effect.forkChild(run, { startImmediately: true })
    const failing = yield* start(call(1, () => Effect.andThen(first.await, outage)))
    yield* start(
      call(2, (waiter) =>
        Effect.andThen(
          Effect.sync(() => waiter.noteWait()),
          Effect.never
        )
      )
    )
    yield* Effect.andThen(first.open, Fiber.await(failing))
    yield* call(3, counted)
    assert.strictEqual(yield* runs.get, 1)
  }).pipe(withServices)
)

it.effect("a call that arrives behind a failure is refused without running", () =>
  Effect.gen(function* () {
    const [pipelines, client] = [new Pipelines(), new ServerClient(1)]
    const call = (number: number, work: Effect.Effect<unknown, unknown>) =>
      pipelines.call(client, { pipeline: "a", number, previous: number - 1, followsUnknown: false }, (pipelined) =>
        inOrder(pipelined, { store: Store, takes: false, isFunction: false }, work, identity)
      )
    let hasRun = false
    yield* Effect.ignore(call(1, outage))
    const refusal = yield* Effect.flip(
      call(
        2,
        Effect.sync(() => (hasRun = true))
      )
    )
    assert.deepStrictEqual([hasCode(refusal, "StoreLost"), hasRun], [true, false])
  }).pipe(withServices)
)

it.effect.each([1, 3])(
  "the call behind %i interrupted calls is refused after the call before them has failed",
  (count) =>
    Effect.gen(function* () {
      const [call, first] = [pipelineOf("interrupted"), Latch.makeUnsafe()]
      yield* call(1, Effect.andThen(first.await, outage))
      for (let i = 0; i < count; i++) (yield* call(2 + i, Effect.never)).interruptUnsafe()
      // Its check follows the failure in the same task.
      const behind = yield* call(2 + count, first.await)
      first.openUnsafe()
      assert.strictEqual(yield* Fiber.join(behind), "refused")
    }).pipe(withServices)
)

it.effect("a call does not wait for an interrupted one, once the call before that has written the entry", () =>
  Effect.gen(function* () {
    const [pipelines, client] = [new Pipelines(), new ServerClient(1)]
    const call = (number: number, run: (call: PipelinedCall) => Effect.Effect<void>) => {
      const called = pipelines.call(
        client,
        { pipeline: "passed", number, previous: number - 1, followsUnknown: false },
        run
      )
      return Effect.forkChild(called as Effect.Effect<void>, { startImmediately: true })
    }
    const committed = Latch.makeUnsafe()
    yield* call(1, (first) =>
      Effect.andThen(
        Effect.sync(() => first.noteWrite()),
        committed.await
      )
    )
    const second = yield* call(2, () => Effect.never)
    const third = yield* call(3, (own) => own.untilEarlierWrite())
    second.interruptUnsafe()
    yield* TestClock.adjust(1)
    const hasPassed = third.pollUnsafe() !== undefined
    yield* committed.open
    assert.isTrue(hasPassed)
  })
)

it.effect(
  "the calls that wait for each other's writes of the entry all continue in one iteration of the event loop",
  () =>
    Effect.gen(function* () {
      const [pipelines, client, begin] = [new Pipelines(), new ServerClient(1), Latch.makeUnsafe()]
      let writes = 0
      for (let previous = 0; previous < 64; previous++) {
        const order = { pipeline: "line", number: previous + 1, previous, followsUnknown: false }
        const called = pipelines.call(client, order, (call) =>
          Effect.flatMap(previous === 0 ? begin.await : call.untilEarlierWrite(), () => {
            call.noteWrite()
            writes++
            return Effect.never
          })
        )
        yield* Effect.forkChild(called as Effect.Effect<never>, { startImmediately: true })
      }
      begin.openUnsafe()
      yield* Effect.yieldNow
      assert.strictEqual(writes, 64)
    })
)

it.effect("a call that is interrupted as it arrives holds up no later call, wherever its fiber has yielded", () =>
  Effect.gen(function* () {
    for (let steps = 1; steps < 10; steps++) {
      const [pipelines, client] = [new Pipelines(), new ServerClient(1)]
      const call = (number: number, work: Effect.Effect<void>) =>
        pipelines.call(client, { pipeline: "a", number, previous: number - 1, followsUnknown: false }, (pipelined) =>
          pipelined.afterEarlier(work)
        ) as Effect.Effect<void>
      Effect.runForkWith(Scheduler.MaxOpsBeforeYield.context(steps))(call(1, Effect.never)).interruptUnsafe()
      yield* Effect.replicateEffect(Effect.yieldNow, 20)
      const later = yield* Effect.forkChild(call(2, Effect.void), { startImmediately: true })
      assert.isDefined(later.pollUnsafe(), `with a yield every ${steps} steps`)
    }
  })
)

it.effect("if a whole burst fails, only the first failure is reported to the later calls", () =>
  Effect.gen(function* () {
    const [pipelines, client, lost] = [new Pipelines(), new ServerClient(1), Latch.makeUnsafe()]
    let reports = 0
    const call = (previous: number) =>
      pipelines.call(
        client,
        { pipeline: "burst", number: previous + 1, previous, followsUnknown: false },
        (pipelined) => {
          const report = pipelined.refuseDownTo.bind(pipelined)
          pipelined.refuseDownTo = (...args) => {
            reports++
            report(...args)
          }
          return Effect.andThen(lost.await, outage)
        }
      ) as Effect.Effect<never, unknown>
    const burst = Array.from({ length: 100 }, (_, previous) => Effect.ignore(call(previous)))
    const calls = yield* Effect.forEach(burst, (each) => Effect.forkChild(each, { startImmediately: true }))
    yield* Effect.andThen(lost.open, Fiber.joinAll(calls))
    assert.strictEqual(reports, 1)
  })
)

it.effect("the server remembers only a bounded number of pipelines whose failed calls are never resent", () =>
  Effect.gen(function* () {
    const [pipelines, client] = [new Pipelines(), new ServerClient(1)]
    const call = (pipeline: number, number: number, run: Parameters<Pipelines["call"]>[2]) =>
      Effect.isSuccess(
        pipelines.call(client, { pipeline: `${pipeline}`, number, previous: number - 1, followsUnknown: false }, run)
      )
    for (let pipeline = 0; pipeline <= 20_000; pipeline++) yield* call(pipeline, 1, () => outage)
    assert.deepStrictEqual([yield* call(0, 2, counted), yield* call(20_000, 2, counted)], [true, false])
  }).pipe(withServices)
)

const runs = DCounter.make("runs")

const counted = (call: PipelinedCall) =>
  inOrder(call, { store: Store, takes: false, isFunction: false }, runs.add(1), identity)

/** Runs a call on a server of its own, so only the store knows of the other calls. */
const onNewServer = <A>(number: number, run: (call: PipelinedCall) => Effect.Effect<A, unknown, any>) =>
  new Pipelines().call(new ServerClient(1), { pipeline: "a", number, previous: 0, followsUnknown: true }, run)

const withServices = (test: Effect.Effect<void, unknown, any>) =>
  // The calls need no other services.
  test.pipe(Effect.provideService(Caller, administrator), Effect.provide(Store.layerMemory)) as Effect.Effect<
    void,
    unknown
  >

it.effect("a pipeline that is in use for hours still refuses each delayed earlier call with Overtaken", () =>
  Effect.gen(function* () {
    for (let number = 2; number <= 20; number += 2) {
      yield* onNewServer(number, counted)
      yield* TestClock.adjust("35 minutes")
      assert.isTrue(hasCode(yield* Effect.flip(onNewServer(number - 1, counted)), "Overtaken"))
    }
    assert.strictEqual(yield* runs.get, 10)
  }).pipe(withServices)
)

it.effect("a transaction that runs after its call has ended dies, and commits nothing", () =>
  Effect.gen(function* () {
    const ended = yield* onNewServer(1, Effect.succeed)
    assert.include(Cause.pretty(yield* Effect.flip(Effect.sandbox(counted(ended)))), "broken an invariant")
    assert.strictEqual(yield* runs.get, 0)
  }).pipe(withServices)
)

/** Runs 16 calls of one pipeline on a store without synchronous methods. Returns how often `work` has run. */
const runBurst = (reach: "host" | "network", isFunction: boolean, work: Effect.Effect<unknown, unknown, Store>) => {
  const [pipelines, client] = [new Pipelines(), new ServerClient(1)]
  const { capabilities, sync: _, ...rest } = MemoryBackend.make()
  const backend = Layer.succeed(Backend, { ...rest, capabilities: { ...capabilities, reach } })
  let attempts = 0
  const attempt = Effect.andThen(
    Effect.sync(() => attempts++),
    work
  )
  const calls = Array.from({ length: 16 }, (_, previous) =>
    pipelines.call(client, { pipeline: "burst", number: previous + 1, previous, followsUnknown: false }, (call) =>
      inOrder(call, { store: Store, takes: false, isFunction }, attempt, identity)
    )
  )
  return (Effect.all(calls, { concurrency: "unbounded" }) as Effect.Effect<unknown, unknown, Store>).pipe(
    Effect.provide(Store.layer(backend)),
    withServices,
    Effect.map(() => attempts)
  )
}

it.live("on a file store, calls that change the same key take one attempt each", () =>
  Effect.gen(function* () {
    const increment = DRef.make("hot", { value: Schema.Int, initial: 0 }).update((n) => n + 1)
    assert.strictEqual(yield* runBurst("host", false, increment), 16)
  })
)

it.live.each([
  { name: "functions on a file", reach: "host", isFunction: true },
  { name: "calls over a network", reach: "network", isFunction: false }
] as const)("$name all begin before the first has ended", ({ isFunction, reach }) => {
  const allHaveBegun = Latch.makeUnsafe()
  let begun = 0
  return runBurst(
    reach,
    isFunction,
    Effect.suspend(() => (++begun < 16 ? allHaveBegun.await : allHaveBegun.open))
  )
})
