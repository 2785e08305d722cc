/**
 * Tests the rules of `WeftWorkflow` that are the same on every store. `workflowLaws.ts` has the others. A step is an
 * activity, and a run is one replay by a worker. An execution stalls if its job is retried and no outcome is stored. A
 * failed execution waits until an operator resumes or interrupts it. In `scenario`, `halts` sets `SuspendOnFailure`,
 * and `escapes` turns `CaptureDefects` off.
 */
import { assert, describe, it as test } from "@effect/vitest"
import { Cause, Deferred, Effect, Exit, Layer, Logger, Metric, Option, Schedule, Schema, type Scope } from "effect"
import { PersistedQueue } from "effect/persistence"
import { SqlError } from "effect/sql"
import { TestClock } from "effect/testing"
import { Activity, DurableQueue, Workflow } from "effect/workflow"
import { limitExceeded, storeError } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as WeftPersistedQueue from "../../../src/effect/WeftPersistedQueue.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { Transact, type Transactor, withOptions } from "../../../src/work/workflows/WeftWorkflow.ts"
import { withoutSyncMethods } from "../../support/CollectionSuite.ts"
import {
  asTimePasses,
  executions,
  loggedStep,
  race,
  scenario,
  signal,
  sleep,
  step,
  transactional,
  waitUntil
} from "../../support/workflows/support.ts"

const counter = DCounter.make("counter")
const whenPositive = Effect.flatMap(counter.get, (n) => Effect.as(Tx.check(n > 0), "paid"))

const law = (name: string, body: () => Generator<Effect.Effect<any, any, Store | Scope.Scope>, void, never>) =>
  test.effect(name, () =>
    Effect.provide(Effect.scoped(Effect.gen(body)), Store.layer(withoutSyncMethods(MemoryBackend.layer())))
  )

describe("errors that stall an execution instead of failing it", () => {
  const sqlError = (reason: SqlError.SqlErrorReason) => new SqlError.SqlError({ reason })
  const withCode = (code: string) => ({ cause: Object.assign(new Error("from PostgreSQL"), { code }) })
  const failures = [
    ["an unavailable store", storeError(new StoreError.Unavailable({ message: "away" })), true],
    ["a value of newer code", storeError(new StoreError.Undecodable({ message: "newer", key: "k" })), true],
    ["a lost SQL connection", sqlError(new SqlError.ConnectionError(withCode("08006"))), true],
    ["a PostgreSQL that shuts down", sqlError(new SqlError.UnknownError(withCode("57P01"))), true],
    ["a division by zero in SQL", sqlError(new SqlError.UnknownError(withCode("22012"))), false],
    ["a value that is too large", limitExceeded("large", { limit: "valueBytes", max: 1, actual: 2 }), false],
    ["a duplicate", storeError(new StoreError.NotUnique({ message: "twice", index: "i", key: "k" })), false]
  ] as const
  for (const [what, error, stalls] of failures)
    law(`${what} ${stalls ? "stalls the execution" : "is the outcome of its step"}`, function* () {
      const log: Array<string> = []
      const left: Array<Effect.Effect<never, unknown>> = [Effect.die(error), Effect.fail(error)]
      const flaky = step(
        "flaky",
        Effect.suspend((): Effect.Effect<unknown, unknown> => left.shift() ?? Effect.succeed("done"))
      )
      const app = yield* scenario(() =>
        Effect.andThen(
          Workflow.withCompensation(Effect.void, () => loggedStep(log, "undo")),
          flaky
        )
      )
      yield* app.work
      const exit = yield* asTimePasses(Effect.exit(app.result))
      assert.deepStrictEqual([exit._tag, log], stalls ? ["Success", []] : ["Failure", ["undo"]])
    })

  law("an outage that another error wraps stalls the execution", function* () {
    const left = [Effect.die(new Error("Can't get the key", { cause: failures[0][1] }))]
    const app = yield* scenario(() =>
      step(
        "get",
        Effect.suspend(() => left.shift() ?? Effect.succeed("done"))
      )
    )
    yield* app.work
    assert.strictEqual(yield* asTimePasses(app.result), "done")
  })

  law("a defect that is not captured runs no compensation, until the execution is interrupted", function* () {
    const log: Array<string> = []
    const undoable = Workflow.withCompensation(loggedStep(log, "reserve"), () => loggedStep(log, "release"))
    const app = yield* scenario(() => Effect.andThen(undoable, Effect.die("a bug")), { escapes: true })
    const hasStalled = Effect.map(app.job, (job) => job?.failure !== undefined)
    yield* Effect.all([app.work, app.start, waitUntil("it stalls", hasStalled)])
    assert.deepStrictEqual(log, ["reserve"])
    yield* Effect.all([app.interrupt, app.reaches("ended")])
    assert.deepStrictEqual(log, ["reserve", "release"])
  })

  law("a step succeeds if its `Transact` function fails after the commit", function* () {
    const transact: Transactor = (body) => Effect.andThen(Tx.transact(body), Effect.die("can't release the connection"))
    const app = yield* scenario(() => step("add", Effect.as(counter.add(1), "added")).annotate(Transact, transact))
    yield* app.work
    assert.deepStrictEqual([yield* app.result, yield* counter.get], ["added", 1])
  })

  law("a shutdown runs no compensation, and the next worker continues", function* () {
    const log: Array<string> = []
    const [began, mayEnd] = [Deferred.makeUnsafe<void>(), Deferred.makeUnsafe<void>()]
    const slow = step("slow", Effect.andThen(Deferred.succeed(began, undefined), Deferred.await(mayEnd)))
    const undo = () => Effect.sync(() => void log.push("undo"))
    const app = yield* scenario(() => Effect.andThen(Workflow.withCompensation(loggedStep(log, "first"), undo), slow))
    const { stop } = yield* app.work
    yield* Effect.all([
      app.start,
      Deferred.await(began),
      stop,
      Deferred.succeed(mayEnd, undefined),
      app.work,
      app.result
    ])
    assert.deepStrictEqual(log, ["first"])
  })
})

describe("a failed execution", () => {
  law("retries its last step on resume, but not a failure that it has handled", function* () {
    const log: Array<string> = []
    let isRepaired = false
    const tries = (name: string) =>
      step(
        name,
        Effect.suspend(() => {
          log.push(name)
          return isRepaired ? Effect.succeed(name) : Effect.fail("declined")
        })
      )
    const invoice = Activity.retry(tries("invoice"), { schedule: Schedule.recurs(1) })
    const app = yield* scenario(() => Effect.catch(Activity.retry(tries("card"), { times: 1 }), () => invoice), {
      halts: true
    })
    yield* Effect.all([app.work, app.start, app.reaches("failed"), app.send("a signal resumes nothing")])
    assert.strictEqual(yield* app.state, "failed")
    assert.match(
      (yield* app.job)!.failure!,
      /waits to be resumed or interrupted. The step "invoice" has failed.*declined/
    )
    isRepaired = true
    yield* app.resume
    assert.deepStrictEqual([yield* app.result, log], ["invoice", ["card", "card", "invoice", "invoice", "invoice"]])
  })

  law("runs its compensations when it is interrupted", function* () {
    const log: Array<string> = []
    const undoable = Workflow.withCompensation(loggedStep(log, "reserve"), () => loggedStep(log, "release"))
    const app = yield* scenario(() => Effect.andThen(undoable, step("pay", Effect.fail("no"))), { halts: true })
    yield* Effect.all([app.work, app.start, app.reaches("failed"), app.interrupt, app.reaches("ended")])
    assert.deepStrictEqual(log, ["reserve", "release"])
  })

  law("can be resumed if the failed step is in its finalizer", function* () {
    const left = [Effect.fail("no mail")]
    const mail = step(
      "mail",
      Effect.suspend((): Effect.Effect<unknown, string> => left.shift() ?? Effect.void)
    )
    const app = yield* scenario(() => Workflow.addFinalizer(() => Effect.orDie(mail)), { halts: true })
    yield* Effect.all([app.work, app.start, app.reaches("failed")])
    assert.match((yield* app.job)!.failure!, /no mail/)
    yield* Effect.all([app.resume, app.result])
  })

  law("keeps its payload if its job is removed and it is started again", function* () {
    const app = yield* scenario(() => signal("go"))
    const payload = Effect.map(
      executions.journal.get(["Law", app.id, "start", ""]),
      Option.map(({ value }) => value)
    )
    const workflow = withOptions(app.workflow, { onOtherPayload: "ignore" })
    const startWith = (key: string) =>
      app.engine.execute(workflow, { executionId: app.id, payload: { key }, discard: true })
    yield* Effect.all([startWith("first"), executions.queue("Law").remove(app.id), startWith("second")])
    assert.deepStrictEqual([yield* payload, (yield* app.job)?.state], [Option.some({ key: "first" }), "waiting"])
  })

  law("that has reached maxJournalEntries can be resumed with a higher limit", function* () {
    const log: Array<string> = []
    const body = () => Effect.forEach(["a", "b", "c", "d"], (name) => loggedStep(log, name), { discard: true })
    const app = yield* scenario(body, { maxJournalEntries: 3 })
    const { stop } = yield* app.work
    yield* Effect.all([app.start, app.reaches("failed"), stop])
    assert.match((yield* app.job)!.failure!, /maxJournalEntries is 3/)
    assert.deepStrictEqual(log, ["a", "b"])
    yield* Effect.all([(yield* scenario(body)).work, app.resume, app.result])
    assert.deepStrictEqual(log, ["a", "b", "c", "d"])
  })
})

describe("compensations", () => {
  const undo = <R>(self: Effect.Effect<unknown, unknown, R>) =>
    Workflow.withCompensation(Effect.void, () => Effect.asVoid(Effect.orDie(self)))
  const tries = (log: Array<string>, name: string, works: () => boolean) =>
    step(
      name,
      Effect.suspend(() => {
        log.push(name)
        return works() ? Effect.void : Effect.fail(`no ${name}`)
      })
    )

  const cases = [
    ["a failure", {}, step("check", Effect.fail("refused"))],
    ["a failure, if defects are not captured", { escapes: true }, step("check", Effect.fail("refused"))],
    ["an interrupt", {}, signal("never")],
    ["an interrupt, with SuspendOnFailure", { halts: true }, signal("never")]
  ] as const
  for (const [what, options, last] of cases)
    law(`after ${what}, a failing compensation halts the execution, and a resume retries only it`, function* () {
      const log: Array<string> = []
      let isRepaired = false
      const refund = tries(log, "refund", () => isRepaired)
      const card = Activity.retry(
        tries(log, "card", () => isRepaired),
        { times: 0 }
      )
      const body = Effect.all([
        undo(loggedStep(log, "release")),
        undo(Effect.mapError(Activity.retry(refund, { times: 1 }), (text) => `wrapped: ${text}`)),
        undo(Effect.catch(card, () => loggedStep(log, "voucher"))),
        last
      ])
      const app = yield* scenario(() => body, options)
      yield* Effect.all([app.work, app.start])
      if (what.startsWith("an interrupt")) yield* Effect.all([app.reaches("suspended"), app.interrupt])
      yield* app.reaches("failed")
      assert.match((yield* app.job)!.failure!, /A compensation is not done. The step "refund" .* no refund/)
      assert.deepStrictEqual(log.splice(0), ["card", "voucher", "refund", "refund", "release"])
      isRepaired = true
      const exit = yield* Effect.andThen(app.resume, Effect.exit(app.result))
      assert.deepStrictEqual(log, ["refund"])
      assert.isTrue(what.startsWith("an interrupt") ? Exit.hasInterrupts(exit) : Exit.hasFails(exit))
      assert.isFalse(Exit.hasDies(exit))
    })

  law("a resume after a defect in a compensation does not retry the failed step", function* () {
    const log: Array<string> = []
    const left = [Effect.die("a bug")]
    const throws = undo(Effect.suspend(() => left.shift() ?? Effect.void))
    const pay = tries(log, "pay", () => false)
    const app = yield* scenario(() => Effect.andThen(throws, pay))
    yield* Effect.all([app.work, app.start, app.reaches("failed"), app.resume])
    assert.strictEqual(yield* Effect.flip(app.result), "no pay")
    assert.deepStrictEqual(log, ["pay"])
  })

  for (const mended of ["goes on", "returns"])
    law(`once compensation has begun, the execution fails even if fixed code ${mended}`, function* () {
      const log: Array<string> = []
      let rest: Effect.Effect<unknown, unknown, any> = Effect.die("a bug")
      const app = yield* scenario(() =>
        Effect.all([
          undo(Effect.andThen(signal("back"), loggedStep(log, "release"))),
          undo(loggedStep(log, "refund")),
          rest
        ])
      )
      yield* Effect.all([app.work, app.start, app.reaches("suspended")])
      rest = mended === "returns" ? Effect.void : loggedStep(log, "ship")
      const exit = yield* Effect.andThen(app.send("back"), Effect.exit(app.result))
      assert.deepStrictEqual([Exit.hasDies(exit), log], [true, ["refund", "release"]])
    })

  law("a workflow body that interrupts itself is retried, and not compensated", function* () {
    const log: Array<string> = []
    const left = [Effect.interrupt]
    const app = yield* scenario(() =>
      Effect.andThen(undo(loggedStep(log, "refund")), left.shift() ?? Effect.succeed("sent"))
    )
    yield* app.work
    assert.deepStrictEqual([yield* asTimePasses(app.result), log], ["sent", []])
  })

  law("an interrupt during a short sleep starts no further step, which would go uncompensated", function* () {
    const log: Array<string> = []
    const refund = () => Effect.orDie(Effect.andThen(signal("back"), loggedStep(log, "refund")))
    const charge = Workflow.withCompensation(loggedStep(log, "charge"), refund)
    const began = Deferred.makeUnsafe<void>()
    const app = yield* scenario(() =>
      Effect.all([Deferred.succeed(began, undefined), sleep("nap", 500), charge, signal("never")])
    )
    yield* Effect.all([app.work, app.start, Deferred.await(began), TestClock.adjust(100), app.interrupt])
    yield* Effect.all([app.send("back"), asTimePasses(Effect.exit(app.result))])
    assert.deepStrictEqual(log, [])
  })
})

describe("transactional steps that wait for data (Tx.check)", () => {
  const takes = transactional("take", Effect.tap(whenPositive, counter.add(-1)))
  const isTaken = Effect.map(counter.get, (left) => left === 0)

  law("one unit of stock wakes only one of many waiting executions", function* () {
    let runs = 0
    const app = yield* scenario(
      () => {
        runs++
        return takes
      },
      { concurrency: 4 }
    )
    const has = (delayed: number) =>
      waitUntil(
        `${delayed} wait`,
        Effect.map(executions.queue("Law").counts, (all) => all.delayed === delayed && all.waiting + all.active === 0)
      )
    yield* app.work
    for (let i = 0; i < 20; i++) yield* app.call(app.workflow.execute({ key: `${i}` }, { discard: true }))
    yield* Effect.all([has(20), counter.add(1), has(19), counter.add(2), has(17)])
    assert.deepStrictEqual([runs, yield* counter.get], [23, 0])
  })

  law("at most `concurrency` waiting steps are retried at a time", function* () {
    let [trying, most] = [0, 0]
    const slow = Effect.acquireUseRelease(
      Effect.sync(() => (most = Math.max(most, ++trying))),
      () => Effect.replicateEffect(Effect.yieldNow, 10),
      () => Effect.sync(() => trying--)
    )
    const app = yield* scenario(() => transactional("slow", Effect.tap(whenPositive, slow)), { concurrency: 2 })
    const all = (discard: boolean) =>
      Effect.forEach("abcdefgh", (key) => app.call(app.workflow.execute({ key }, { discard })))
    const allWait = Effect.map(executions.queue("Law").counts, ({ delayed }) => delayed === 8)
    yield* Effect.all([app.work, all(true), waitUntil("all wait", allWait), counter.add(1), all(false)])
    assert.strictEqual(most, 2)
  })

  law("a step that commits before a timer wins the race, even if the replay comes later", function* () {
    const other = Deferred.makeUnsafe<void>()
    const limit = Effect.as(sleep("limit", 1_200), "limit")
    const app = yield* scenario((key) => (key === "a" ? race(limit, takes) : Deferred.await(other)), { concurrency: 1 })
    const isBusy = Effect.map(executions.queue("Law").counts, ({ active }) => active === 1)
    yield* Effect.all([app.work, app.start, app.reaches("suspended")])
    yield* Effect.all([app.call(app.workflow.execute({ key: "b" }, { discard: true })), waitUntil("b runs", isBusy)])
    yield* Effect.all([counter.add(1), waitUntil("it is taken", isTaken), TestClock.adjust(1_300)])
    yield* Deferred.succeed(other, undefined)
    assert.strictEqual(yield* app.result, "paid")
  })

  for (const first of ["signal", "interrupt", "limit", "pause"] as const)
    law(`a waiting step writes nothing after a ${first}, even before the next replay`, function* () {
      const other = Deferred.makeUnsafe<void>()
      let tries = 0
      const counted = transactional(
        "take",
        Effect.all([whenPositive, counter.add(-1), Effect.sync(() => tries++)], { discard: true })
      )
      const sides = race(counted, signal("go"), sleep("limit", 1_200))
      const app = yield* scenario((key) => (key === "a" ? sides : Deferred.await(other)), { concurrency: 1 })
      const queue = executions.queue("Law")
      const isBusy = Effect.map(queue.counts, ({ active }) => active === 1)
      yield* Effect.all([app.work, app.start, app.reaches("suspended")])
      yield* Effect.all([app.call(app.workflow.execute({ key: "b" }, { discard: true })), waitUntil("b runs", isBusy)])
      yield* { signal: app.send("go"), interrupt: app.interrupt, limit: TestClock.adjust(1_200), pause: queue.pause }[
        first
      ]
      const hasTried = Effect.map(app.job, (job) => tries > 0 && job?.state === "waiting")
      yield* Effect.all([counter.add(1), waitUntil("it has tried", hasTried), Deferred.succeed(other, undefined)])
      if (first !== "pause") yield* Effect.exit(app.result)
      assert.strictEqual(yield* counter.get, 1)
    })

  law("a step that fails after its wait fails the execution, and writes nothing", function* () {
    const app = yield* scenario(() =>
      transactional("pay", Effect.all([whenPositive, counter.add(5), Effect.fail("no")]))
    )
    yield* Effect.all([app.work, app.start, app.reaches("suspended"), counter.add(1)])
    assert.deepStrictEqual([yield* asTimePasses(Effect.flip(app.result)), yield* counter.get], ["no", 1])
  })
})

describe("races", () => {
  const endless = step("endless", Effect.never)

  law("a signal, a sleep, data and a child each win against a step that still runs", function* () {
    const child = yield* scenario(() => signal("go"), { workflow: "Child" })
    const sides = {
      signal: signal("go"),
      sleep: Effect.as(sleep("nap", 1_300), "woke"),
      data: transactional("pay", whenPositive),
      child: child.workflow.execute({ key: "a" })
    }
    const all = yield* Effect.forEach(Object.entries(sides), ([workflow, side]) =>
      scenario(() => race(side, endless), { workflow })
    )
    for (const app of [...all, child]) yield* app.work
    for (const app of all) yield* app.start
    yield* child.reaches("suspended")
    yield* Effect.all([all[0]!.send("go"), counter.add(1), child.send("go", "born")])
    assert.deepStrictEqual(yield* asTimePasses(Effect.forEach(all, (app) => app.result)), [
      "go",
      "woke",
      "paid",
      "born"
    ])
  })

  law("signals and a sleep don't interrupt a parallel step, and take effect in time order", function* () {
    const log: Array<string> = []
    const mayEnd = Deferred.makeUnsafe<void>()
    const slow = step(
      "slow",
      Effect.andThen(
        Effect.sync(() => log.push("slow")),
        Deferred.await(mayEnd)
      )
    )
    const first = Effect.tap(race(signal("late"), signal("early")), (name) => loggedStep(log, String(name)))
    const nap = Effect.andThen(sleep("nap", 1_500), loggedStep(log, "woke"))
    const app = yield* scenario(() => Effect.all([first, nap, slow], { concurrency: 3, discard: true }))
    const has = (count: number, stepMillis?: number) =>
      waitUntil(
        `${count} steps have run`,
        Effect.sync(() => log.length >= count),
        stepMillis
      )
    yield* Effect.all([app.work, app.start, has(1)])
    yield* Tx.transact(Effect.all([app.send("early"), TestClock.adjust(1), app.send("late")]))
    yield* Effect.all([has(2), has(3, 100), Deferred.succeed(mayEnd, undefined), app.result])
    assert.deepStrictEqual(log, ["slow", "early", "woke"])
  })

  law("a signal wins against a branch that has no step", function* () {
    const began = Deferred.makeUnsafe<void>()
    const app = yield* scenario(() =>
      race(signal("go"), Effect.andThen(Deferred.succeed(began, undefined), Effect.never))
    )
    yield* Effect.all([app.work, app.start, Deferred.await(began), TestClock.adjust(100), app.send("go")])
    assert.strictEqual(yield* app.result, "go")
  })

  law("the earlier of two signals wins, if both came before the race", function* () {
    const app = yield* scenario(() => race(signal("approved"), signal("rejected")))
    yield* Effect.all([app.send("rejected"), TestClock.adjust(1), app.send("approved"), app.work])
    assert.strictEqual(yield* app.result, "rejected")
  })

  law("a child that ends before a timer wins, even if the replay awaits it later", function* () {
    const child = yield* scenario(() => Effect.succeed("born"), { workflow: "Child" })
    const later = Effect.andThen(Effect.replicateEffect(Effect.yieldNow, 50), child.workflow.execute({ key: "a" }))
    const app = yield* scenario(() => race(sleep("limit", 1_200), later))
    const { stop } = yield* app.work
    yield* Effect.all([
      app.start,
      app.reaches("suspended"),
      stop,
      child.work,
      child.result,
      TestClock.adjust(1_300),
      app.work
    ])
    assert.strictEqual(yield* app.result, "born")
  })

  law("a step that waits for data writes nothing once its time limit has ended", function* () {
    const takes = transactional("pay", Effect.tap(whenPositive, counter.add(-1)))
    const app = yield* scenario(() => race(takes, Effect.as(sleep("limit", 1_200), "limit")))
    const { stop } = yield* app.work
    yield* Effect.all([app.start, app.reaches("suspended"), stop, TestClock.adjust(1_300), counter.add(1), app.work])
    assert.deepStrictEqual([yield* app.result, yield* counter.get], ["limit", 1])
  })

  law("a signal that arrives while the execution is suspending is not lost", function* () {
    const [began, mayEnd] = [Deferred.makeUnsafe<void>(), Deferred.makeUnsafe<void>()]
    const unwind = Effect.andThen(Deferred.succeed(began, undefined), Deferred.await(mayEnd))
    const app = yield* scenario(() =>
      Effect.andThen(
        Effect.addFinalizer(() => unwind),
        signal("go")
      )
    )
    yield* Effect.all([app.work, app.start, Deferred.await(began), app.send("go"), Deferred.succeed(mayEnd, undefined)])
    assert.strictEqual(yield* app.result, "go")
  })
})

describe("steps", () => {
  law("a sleep of up to a second needs no replay", function* () {
    let runs = 0
    const app = yield* scenario(() => {
      runs++
      return Effect.andThen(sleep("short", 1_000), sleep("long", 1_200))
    })
    yield* Effect.all([app.work, asTimePasses(app.result)])
    assert.deepStrictEqual([runs, (yield* Effect.clockWith((clock) => clock.currentTimeMillis)) >= 2_200], [2, true])
  })

  const buggy = step(
    "buggy",
    Effect.sync(function readsTheBasket() {
      throw new TypeError("no basket")
    })
  )

  law("a defect is logged with its step and its stack", function* () {
    const lines: Array<string> = []
    const logs = Logger.layer([
      Logger.make(({ cause, message }) => void lines.push(`${String(message)} ${Cause.pretty(cause)}`))
    ])
    const app = yield* scenario(() => buggy)
    yield* Effect.all([Effect.provide(app.work, logs), Effect.exit(app.result)])
    yield* waitUntil(
      "the end is logged",
      Effect.sync(() => lines.length === 2)
    )
    assert.match(lines.join("\n"), /step "buggy".*readsTheBasket.*defect.*no basket/s)
  })

  law("a defect that halts an execution is stored with its step and its stack", function* () {
    const app = yield* scenario(() => buggy, { halts: true })
    yield* Effect.all([app.work, app.start, app.reaches("failed")])
    assert.match(JSON.stringify(yield* executions.queue("Law").failures(app.id)), /step \\"buggy.*readsTheBasket/)
  })

  law("a transactional step commits nothing if the execution's job is cancelled meanwhile", function* () {
    const [began, mayEnd] = [Deferred.makeUnsafe<void>(), Deferred.makeUnsafe<void>()]
    const waits = Effect.andThen(Deferred.succeed(began, undefined), Deferred.await(mayEnd))
    const app = yield* scenario(() => transactional("add", Effect.andThen(waits, counter.add(1))))
    yield* Effect.all([app.work, app.start, Deferred.await(began), executions.queue("Law").cancel(app.id)])
    yield* Effect.all([Deferred.succeed(mayEnd, undefined), app.reaches("failed")])
    assert.strictEqual(yield* counter.get, 0)
    yield* Effect.all([app.resume, app.result])
    assert.strictEqual(yield* counter.get, 1)
  })

  law("`interrupt` waits for the running step, and `interruptUnsafe` does not", function* () {
    const log: Array<string> = []
    const mayEnd = Deferred.makeUnsafe<void>()
    const slow = step("slow", Effect.andThen(counter.add(1), Deferred.await(mayEnd)))
    const body = () =>
      Effect.andThen(
        Workflow.withCompensation(slow, () => loggedStep(log, "undo")),
        loggedStep(log, "next")
      )
    const [safe, unsafe] = [yield* scenario(body), yield* scenario(body, { workflow: "Unsafe" })]
    yield* Effect.all([safe.work, unsafe.work, safe.start, unsafe.start])
    yield* waitUntil(
      "both run",
      Effect.map(counter.get, (n) => n === 2)
    )
    yield* Effect.all([safe.interrupt, unsafe.engine.interruptUnsafe(unsafe.workflow, unsafe.id)])
    assert.isTrue(Exit.hasInterrupts(yield* asTimePasses(Effect.exit(unsafe.result))))
    yield* Deferred.succeed(mayEnd, undefined)
    assert.isTrue(Exit.hasInterrupts(yield* Effect.exit(safe.result)))
    assert.deepStrictEqual([log, yield* safe.job, yield* unsafe.job], [["undo"], undefined, undefined])
  })

  law("a DurableQueue hands work to a worker", function* () {
    const squares = DurableQueue.make({
      name: "squares",
      payload: { n: Schema.Int },
      success: Schema.Int,
      idempotencyKey: ({ n }) => `${n}`
    })
    const queues = yield* Layer.build(Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore()))
    const app = yield* scenario(() => Effect.provideContext(DurableQueue.process(squares, { n: 7 }), queues))
    const worker = DurableQueue.makeWorker(squares, ({ n }) => Effect.succeed(n * n))
    yield* Effect.all([app.work, Effect.forkScoped(app.call(Effect.provideContext(worker, queues)))])
    assert.strictEqual(yield* app.result, 49)
  })

  law("an execution that ends records the metric weft_workflow_millis", function* () {
    const app = yield* scenario(() => Effect.fail("no"), { workflow: "Measured" })
    yield* Effect.all([app.work, Effect.flip(app.result)])
    const isMeasured = ({ attributes, id }: Metric.Metric.Snapshot) =>
      id === "weft_workflow_millis" && attributes?.["workflow"] === "Measured" && attributes["ending"] === "failure"
    yield* waitUntil(
      "the metric is there",
      Effect.map(Metric.snapshot, (all) => all.some(isMeasured))
    )
  })
})
