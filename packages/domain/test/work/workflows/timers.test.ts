/** Tests that a workflow's function can't use timers, and that Weft's own calls still can. The helpers are in `laws.ts`. */
import { assert, describe, expect } from "@effect/vitest"
import { Clock, Effect, Fiber, Layer, Pool, RcMap, Schedule, Schema, SchemaGetter, Stream } from "effect"
import { PersistedQueue } from "effect/persistence"
import { Activity, DurableDeferred, DurableQueue, Workflow } from "effect/workflow"
import { storeError } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as View from "../../../src/data/collections/View.ts"
import { Archive, Backup, Migrations } from "../../../src/index.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import { stableText } from "../../support/stableText.ts"
import { promiseOf, scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import {
  executeChild,
  failingStep,
  inOrder,
  inParallel,
  law,
  makeOutage,
  millisOf,
  wait3s,
  type WorkflowCode
} from "./laws.ts"

const nineDays = sleep("until delivery", 9 * 86_400_000)

describe("a timer outside a step", () => {
  const inFork = (time: string) => new RegExp(`starts a timer of ${time} in a forked fiber.*such as a Pool`)
  const timers: Record<string, readonly [(work: WorkflowCode) => WorkflowCode, RegExp]> = {
    "a sleep": [(work) => Effect.delay(work, 1), /sleeps for 1ms outside a step, after the step "charge"/],
    "a timeout of a step": [
      (work) => Effect.timeout(work, "30 seconds"),
      /timeout of 30s outside a step, around the step "ship".*Put the timeout inside the step/
    ],
    "a timeout of a step, beside another step": [
      (work) => inParallel(step("other", Effect.void), Effect.timeout(work, "30 seconds")),
      /around the step "ship"\./
    ],
    "a timeout of a signal": [
      (work) => inOrder(Effect.timeoutOption(signal("never"), "1 day"), work),
      /timeout of 1d outside a step, around the signal "never".*Effect.raceFirst with DurableClock.sleep/
    ],
    "a timeout of a promise": [(work) => inOrder(Effect.timeout(promiseOf(10), "1 day"), work), inFork("1d")],
    "a sleep in a fork": [(work) => inOrder(Effect.forkChild(Effect.sleep("1 day")), work), inFork("1d")],
    "a sleep whose defect is caught": [(work) => inOrder(Effect.exit(Effect.sleep(1)), work), /sleeps for 1ms/],
    "a sleep in Tx.outside": [(work) => inOrder(Tx.outside(Effect.sleep(1)), work), /sleeps for 1ms/],
    "a backoff": [(work) => inOrder(Effect.retry(Effect.fail("no"), Schedule.spaced(10)), work), /sleeps for 10ms/],
    "a Pool": [
      (work) => inOrder(Pool.makeWithTTL({ acquire: Effect.void, min: 1, max: 2, timeToLive: "1 minute" }), work),
      inFork("1m")
    ],
    "an RcMap": [
      (work) =>
        Effect.flatMap(RcMap.make({ lookup: () => Effect.void, idleTimeToLive: "1 minute" }), (map) =>
          inOrder(Effect.scoped(RcMap.get(map, 1)), work)
        ),
      inFork("1m")
    ]
  }
  for (const [what, [around, refusal]] of Object.entries(timers))
    law(`${what} stops the execution, which continues after a deploy`, function* ({ does, log, undone }) {
      let code = around(does("ship"))
      const app = yield* scenario(() => inOrder(undone(does("charge"), "refund"), code))
      yield* Effect.all([app.work, app.start, wait3s])
      assert.match((yield* app.job)!.failure!, refusal)
      assert.deepStrictEqual([yield* app.state, log], ["failed", ["charge"]])
      code = does("ship")
      yield* Effect.all([app.resume, app.result])
      assert.deepStrictEqual(log, ["charge", "ship"])
    })

  law("the error says what to write instead", function* () {
    const app = yield* scenario(() => Effect.sleep(1))
    yield* Effect.all([app.work, app.start, wait3s])
    expect(stableText((yield* app.job)!.failure!)).toMatchSnapshot()
  })

  law("a backoff after a failed step names that step, and Activity.retry", function* () {
    const app = yield* scenario(() => Effect.retry(failingStep, Schedule.spaced(10)))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.match((yield* app.job)!.failure!, /after the step "fails" has failed.*Activity.retry/)
  })

  law("a sleep in a compensation names what that undoes", function* ({ does }) {
    const app = yield* scenario(() =>
      inOrder(
        Workflow.withCompensation(does("charge"), () => Effect.sleep(1)),
        failingStep
      )
    )
    yield* Effect.all([app.work, app.start, wait3s])
    assert.include((yield* app.job)!.failure, 'while it undoes the step "charge"')
  })

  law("a child under a timeout never starts", function* ({ does, log, undone }) {
    const child = yield* scenario(() => does("book"), { workflow: "Child" })
    const app = yield* scenario(() => Effect.timeout(undone(executeChild(child), "cancel"), "30 seconds"))
    yield* Effect.all([child.work, app.work, app.start, Effect.sleep("2 minutes")])
    assert.deepStrictEqual([yield* app.state, yield* child.state, log], ["failed", "none", []])
  })

  law("a compensation with a timeout runs after a deploy", function* ({ does, log }) {
    let refund: WorkflowCode = Effect.timeout(does("refund"), "30 seconds")
    const charge = Workflow.withCompensation(does("charge"), () => Effect.asVoid(Effect.orDie(refund)))
    const app = yield* scenario(() => inOrder(charge, failingStep))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.deepStrictEqual([yield* app.state, log], ["failed", ["charge"]])
    refund = does("refund")
    yield* Effect.all([app.resume, Effect.flip(app.result)])
    assert.deepStrictEqual(log, ["charge", "refund"])
  })

  law("a resume repeats a step whose own timeout has fired", function* ({ log, note }) {
    const bank = makeOutage(Effect.never)
    const charge = step("charge", Effect.timeout(inOrder(bank.call, note("charged")), "2 seconds"))
    const app = yield* scenario(() => charge, { halts: true })
    yield* Effect.all([app.work, app.start, wait3s, bank.end, app.resume, app.result])
    assert.deepStrictEqual(log, ["charged"])
  })
})

describe("a cancel", () => {
  const rental = (does: (name: string) => Effect.Effect<void, never, any>, use: WorkflowCode, release?: WorkflowCode) =>
    Effect.acquireUseRelease(
      does("take"),
      () => use,
      () => Effect.asVoid(Effect.orDie(release ?? does("return")))
    )

  law("runs the release around a refused sleep, and does not wait for that sleep", function* ({ does, log }) {
    const app = yield* scenario(() => rental(does, Effect.sleep("1 day")))
    yield* Effect.all([app.work, app.start, wait3s, app.interrupt])
    assert.isBelow(yield* millisOf(Effect.exit(app.result)), 3_000)
    assert.deepStrictEqual(log, ["take", "return"])
  })

  for (const [when, use] of Object.entries({ "has been refused": Effect.void, "is reached only then": nineDays }))
    for (const millis of [100, 30_000])
      law(`runs a release whose timeout of ${millis} ms ${when}`, function* ({ does, log }) {
        const app = yield* scenario(() => rental(does, use, Effect.timeout(does("return"), millis)))
        yield* Effect.all([app.work, app.start, wait3s, app.interrupt, Effect.exit(app.result)])
        assert.deepStrictEqual(log, ["take", "return"])
      })

  law("lets a timeout end a release that hangs", function* ({ does }) {
    const app = yield* scenario(() => rental(does, Effect.void, Effect.timeout(step("return", Effect.never), 5_000)))
    yield* Effect.all([app.work, app.start, wait3s, app.interrupt, Effect.sleep("20 seconds")])
    assert.strictEqual(yield* app.state, "ended")
  })

  law("runs the release behind a sleep that a deploy has added, however long", function* ({ does, log }) {
    let added: WorkflowCode = Effect.void
    const app = yield* scenario(() => inOrder(added, rental(does, nineDays)))
    yield* Effect.all([app.work, app.start, wait3s])
    added = Effect.sleep("1 day")
    yield* Effect.all([app.resume, wait3s, app.interrupt, Effect.exit(app.result)])
    assert.deepStrictEqual(log, ["take", "return"])
  })

  law("does not shorten a sleep in a release", function* ({ does, log }) {
    const app = yield* scenario(() => rental(does, Effect.void, Effect.delay(does("return"), "10 minutes")))
    yield* Effect.all([app.work, app.start, wait3s, app.interrupt])
    assert.isAtLeast(yield* millisOf(Effect.exit(app.result)), 600_000)
    assert.deepStrictEqual(log, ["take", "return"])
  })

  const check = step("check", Effect.sleep("20 seconds"))
  const before: Record<string, WorkflowCode> = {
    "a slow promise": promiseOf(10_000),
    "a slow promise beside a longer step": inParallel(promiseOf(10_000), check),
    "a durable sleep in a fork": Effect.flatMap(Effect.forkChild(sleep("cooling off", 10_000)), (fiber) =>
      inOrder(check, Fiber.join(fiber))
    )
  }
  for (const [what, first] of Object.entries(before))
    law(`runs the release that follows ${what}`, function* ({ does, log }) {
      const app = yield* scenario(() => inOrder(first, rental(does, nineDays)))
      yield* Effect.all([app.work, app.start, Effect.sleep("1 minute"), app.interrupt, Effect.exit(app.result)])
      assert.deepStrictEqual(log, ["take", "return"])
    })

  const slowly = (release: WorkflowCode) => inOrder(step("notify", Effect.void), sleep("backoff", 5_000), release)

  law("finishes a release that suspends, behind a promise beside a step", function* ({ does, log, slow }) {
    const rented = rental(does, inOrder(slow("drive"), nineDays), slowly(does("return")))
    const app = yield* scenario(() => inOrder(inParallel(promiseOf(10), step("quote", Effect.sleep(50))), rented))
    yield* Effect.all([app.work, app.start, wait3s, app.interrupt, Effect.exit(app.result)])
    assert.deepStrictEqual(log, ["take", "drive begins", "drive", "return"])
  })

  law("does not wait for a promise in the replays of its releases and compensations", function* ({ does }) {
    const charge = Workflow.withCompensation(does("charge"), () =>
      Effect.orDie(inOrder(does("refund"), sleep("refund backoff", 5_000)))
    )
    const app = yield* scenario(() => inOrder(charge, rental(does, promiseOf(86_400_000), slowly(does("return")))))
    yield* Effect.all([app.work, app.start, wait3s, app.interrupt])
    assert.isBelow(yield* millisOf(Effect.exit(app.result)), 20_000)
  })
})

describe("no refusal hits", () => {
  const slowly = SchemaGetter.transformEffect((text: string) => Effect.as(Effect.sleep(5), text))
  const Slow = Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: slowly, encode: slowly }))
  const Approval = DurableDeferred.make("approval", { success: Slow })
  const Child = Workflow.make("Child", { payload: { text: Slow }, success: Slow, idempotencyKey: () => "a" })
  const legal: Record<string, WorkflowCode> = {
    "a sleep of no time": Effect.sleep(0),
    "a timeout without end": Effect.timeout(step("a", Effect.void), Infinity),
    "a timer in a nested step": step("outer", step("inner", Effect.sleep(10))),
    "a timer in a step that uses the function's context": Effect.flatMap(Effect.context<never>(), (context) =>
      step("a", Effect.provideContext(Effect.sleep(10), context))
    ),
    "a codec that sleeps, in a step's result": Activity.make({
      name: "a",
      success: Slow,
      execute: Effect.succeed("a")
    }),
    "a codec that sleeps, in a signal": Effect.flatMap(DurableDeferred.token(Approval), (token) =>
      inOrder(DurableDeferred.succeed(Approval, { token, value: "yes" }), DurableDeferred.await(Approval))
    ),
    "a codec that sleeps, in a child": inOrder(
      Child.execute({ text: "a" }),
      Effect.flatMap(Child.executionId({ text: "a" }), (id) => Child.poll(id))
    )
  }
  for (const [what, code] of Object.entries(legal))
    law(what, function* () {
      const app = yield* scenario(() => inOrder(code, sleep("replay", 2_000)))
      yield* app.call(Layer.build(Child.toLayer(({ text }) => Effect.succeed(text))))
      yield* Effect.all([app.work, app.start, wait3s, wait3s])
      assert.strictEqual(yield* app.state, "ended")
    })

  law("a sleep in a cleanup that only a suspension runs", function* ({ log, note }) {
    const app = yield* scenario(() => Effect.onInterrupt(signal("go"), () => Effect.delay(note("closed"), 10)))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.deepStrictEqual([yield* app.state, log], ["suspended", ["closed"]])
  })

  law("background work of the store that has got the function's clock", function* () {
    let clock: Clock.Clock | undefined
    const keepClock = Effect.map(Clock.Clock, (it) => (clock = it))
    const app = yield* scenario(() => inOrder(keepClock, step("work", Effect.sleep(5_000))))
    yield* Effect.all([app.work, app.start, wait3s])
    yield* Effect.all([Effect.provideService(Effect.sleep(10), Clock.Clock, clock!), app.result])
  })

  law("the backoff of a DurableQueue whose offer fails once", function* () {
    const queue = DurableQueue.make({ name: "items", payload: { text: Slow }, idempotencyKey: () => "a" })
    const store = yield* Effect.provide(PersistedQueue.PersistedQueueStore, PersistedQueue.layerStoreMemory)
    const down = Effect.fail(new PersistedQueue.PersistedQueueError({ message: "down" }))
    let offers = 0
    const offer: typeof store.offer = (options) => Effect.suspend(() => (offers++ === 0 ? down : store.offer(options)))
    const flaky = Layer.succeed(PersistedQueue.PersistedQueueStore, { ...store, offer })
    const queues = yield* Layer.build(Layer.provide(PersistedQueue.layer, flaky))
    const app = yield* scenario(() => Effect.provideContext(DurableQueue.process(queue, { text: "a" }), queues))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.deepStrictEqual([yield* app.state, offers], ["suspended", 2])
  })

  const prices = DMap.make("prices", { key: Schema.String, value: Schema.Int })
  const away = storeError(new StoreError.Unavailable({ message: "The store is away" }))
  const reads: Record<string, readonly [WorkflowCode, outageMillis: number]> = {
    "a read": [prices.get("tea"), 0],
    "a transaction with a time limit": [Tx.transactWith({ timeout: "1 minute" })(prices.get("tea")), 0],
    "a stream of entries": [Stream.runDrain(prices.stream()), 500],
    "an export": [Stream.runDrain(Archive.export([prices])), 0],
    "a check of migrations": [Migrations.check([prices]), 0],
    "a backup": [Stream.runDrain(Backup.stream()), 0],
    "a stream of changes": [Stream.runHead(prices.changes({ from: 0 })), 500]
  }
  for (const [what, [read, outageMillis]] of Object.entries(reads))
    law(`${what} on a slow store, in an execution of an earlier release`, function* () {
      let awayUntil = 0
      const unlessAway = Effect.flatMap(Clock.currentTimeMillis, (now) =>
        now < awayUntil ? Effect.fail(away) : Effect.void
      )
      const server = MemoryBackend.make()
      const slow = remote(server, { there: Effect.delay(unlessAway, 20), back: Effect.sleep(20) })
      const changes: typeof slow.changes = (request) => Stream.tap(slow.changes(request), () => Effect.sleep(20))
      const far = yield* openProcess({ ...slow, changes })
      yield* (yield* openProcess(remote(server))).run(prices.set("tea", 3))
      awayUntil = (yield* Clock.currentTimeMillis) + outageMillis
      const app = yield* scenario(() => inOrder(far.run(read)))
      yield* Effect.all([app.startWithoutSeed, app.work, wait3s])
      assert.strictEqual(yield* app.state, "ended")
    })

  law("the wait of a view for its store, in an execution of an earlier release", function* () {
    const far = yield* openProcess(remote(MemoryBackend.make(), { there: Effect.sleep(20), back: Effect.sleep(20) }))
    const view = yield* far.run(View.make(prices.size, { maxAge: "1 second" }))
    const app = yield* scenario(() => View.current(view))
    yield* Effect.all([wait3s, app.startWithoutSeed, app.work, wait3s])
    assert.strictEqual(yield* app.state, "ended")
  })
})
