/**
 * Tests durable sleeps (timers) inside workflow steps (activities). A sleep of up to an hour does not rerun a
 * non-transactional step while its worker lives. A step with a compensation finishes before it is compensated, however
 * long it sleeps. An interrupt cancels the execution. A worker is full if all its concurrency slots are busy. The
 * helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect, Exit, Option, Schedule } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import * as Lock from "../../../src/data/locks/Lock.ts"
import * as inspect from "../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, race, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import {
  inOrder,
  executeChild,
  wait3s,
  inParallel,
  type WorkflowCode,
  failingStep,
  law,
  logInto,
  millisOf
} from "./laws.ts"

const hour = 3_600_000
const nap = sleep("nap", 61_000)
const queue = executions.queue("Law")

const confirm = step(
  "confirm",
  Activity.CurrentAttempt.use((n) => (n < 4 ? Effect.fail("pending") : Effect.void))
)

const waits: Record<string, readonly [WorkflowCode, transfers: number]> = {
  "backs off for more than a minute": [Activity.retry(confirm, { schedule: Schedule.exponential("32 seconds") }), 1],
  "sleeps for an hour": [sleep("nap", hour), 1],
  "sleeps in a nested step": [step("inner", nap), 1],
  "waits for a signal with a time limit": [Effect.raceFirst(signal("go"), nap), 1],
  "sleeps twice for more than an hour": [inOrder(sleep("first", hour + 1), sleep("second", hour + 1)), 3]
}
for (const [what, [wait, transfers]] of Object.entries(waits))
  law(`a step that ${what} runs ${transfers === 1 ? "once" : "again, with one warning"}`, function* ({ log, note }) {
    const warnings: Array<string> = []
    const app = yield* scenario(() => step("pay", inOrder(note("transfer"), wait)))
    yield* Effect.all([Effect.provide(app.work, logInto(warnings)), app.result])
    assert.deepStrictEqual([log.length, warnings.length], [transfers, transfers === 1 ? 0 : 1])
    for (const warning of warnings) assert.match(warning, /suspends inside the step "pay".*repeat its calls/)
  })

/** Starts `code`. While it sleeps, another execution takes the worker's only slot for 100 seconds. */
const inFullWorker = Effect.fnUntraced(function* (code: WorkflowCode, options?: Parameters<typeof scenario>[1]) {
  const app = yield* scenario((key) => (key === "a" ? code : step("slow", Effect.sleep(100_000))), {
    concurrency: 1,
    ...options
  })
  yield* Effect.all([
    app.work,
    app.start,
    wait3s,
    app.call(app.workflow.execute({ key: "b" }, { discard: true })),
    wait3s
  ])
  yield* app.work
  return app
})

for (const [what, limits] of Object.entries({
  "no limit": {},
  maxActive: { maxActive: 5 },
  "a rate limit": { rateLimit: { max: 100, per: 1_000 } }
}))
  law(`with ${what}, a sleeping step frees its slot, and continues in the same worker`, function* ({ log, note }) {
    const app = yield* inFullWorker(step("pay", inOrder(note("transfer"), nap, note("done"))), limits)
    yield* Effect.sleep(90_000)
    assert.deepStrictEqual(log, ["transfer"])
    yield* app.result
    assert.deepStrictEqual(log, ["transfer", "done"])
  })

for (const seconds of [10, 70])
  law(
    `an interrupt after ${seconds} s cancels a sleeping step promptly, even if its worker is full`,
    function* ({ does, log, note, undone }) {
      const pay = step("pay", inOrder(note("transfer"), nap, sleep("long", hour)))
      const app = yield* inFullWorker(inOrder(undone(does("book"), "cancel"), pay), { maxActive: 5 })
      yield* Effect.all([Effect.sleep(seconds * 1_000), app.interrupt, Effect.sleep("5 seconds")])
      assert.deepStrictEqual([yield* app.state, log], ["ended", ["book", "transfer", "cancel"]])
    }
  )

law("an interrupt in a full worker does not rerun an uninterruptible sleeping step", function* ({ does, log, note }) {
  const pay = Effect.uninterruptible(step("pay", inOrder(note("transfer"), nap)))
  const app = yield* inFullWorker(inParallel(pay, Effect.ensuring(signal("go"), does("cleanup"))))
  yield* Effect.all([app.interrupt, Effect.exit(app.result)])
  assert.deepStrictEqual(log, ["transfer", "cleanup"])
})

law("pausing the queue delays a sleeping step, and does not rerun it", function* ({ log, note }) {
  const app = yield* scenario(() => step("pay", inOrder(note("transfer"), nap, note("done"))))
  yield* Effect.all([app.work, app.start, wait3s, queue.pause, Effect.sleep(70_000)])
  assert.deepStrictEqual(log, ["transfer"])
  yield* Effect.all([queue.resume, app.result])
  assert.deepStrictEqual(log, ["transfer", "done"])
})

law("a sleeping step does not delay a shutdown, and keeps its wake-up time", function* ({ log, note }) {
  const app = yield* scenario(() => step("pay", inOrder(note("transfer"), nap)), { grace: undefined })
  const { stop } = yield* Effect.provide(app.work, logInto(log))
  yield* Effect.all([app.start, Effect.sleep(40_000)])
  assert.isBelow(yield* millisOf(stop), 1_000)
  assert.closeTo(yield* millisOf(Effect.andThen(app.work, app.result)), 21_000, 1_000)
  assert.deepStrictEqual(log, ["transfer", "transfer"])
})

law("a sleep of more than a minute is refused under a lock, and in a transaction", function* ({ log }) {
  let code: WorkflowCode = step("pay", Lock.write("/a").withLock(nap))
  const app = yield* scenario(() => code)
  yield* Effect.all([Effect.provide(app.work, logInto(log)), app.start, wait3s])
  assert.include((yield* app.job)?.failure, "which has taken")
  assert.notInclude(log.join(), "suspends inside")
  code = transactional("pay", nap)
  assert.include(String(yield* Effect.exit(Effect.andThen(app.resume, app.result))), "can't wait for the sleep")
})

const inspected = inspect.of(executions, "Law")
const soon = sleep("soon", 2_000)

const cancellations: Record<string, (booking: WorkflowCode) => WorkflowCode> = {
  "a concurrent failure": (booking) => inParallel(booking, inOrder(soon, failingStep)),
  "a deadline": (booking) => inOrder(Effect.raceFirst(booking, soon), failingStep),
  "an interrupt": (booking) => inOrder(booking, signal("never"))
}
for (const [what, around] of Object.entries(cancellations))
  for (const millis of [61_000, hour + 1])
    law(`after ${what}, a compensable step finishes its sleep of ${millis} ms`, function* ({ log, note, undone }) {
      const book = step("book", inOrder(note("book"), step("poll", sleep("nap", millis)), note("booked")))
      const app = yield* scenario(() => around(undone(book, "cancel")))
      yield* inOrder(app.work, app.start, wait3s, what === "an interrupt" ? app.interrupt : Effect.void, wait3s)
      const { state, waitsFor } = Option.getOrThrow(yield* app.call(WeftWorkflow.get(app.workflow, app.id)))
      assert.strictEqual(state, millis > hour ? "suspended" : "running")
      assert.deepStrictEqual(waitsFor?.[0], { kind: "step", name: "book" })
      yield* Effect.exit(app.result)
      assert.deepStrictEqual(log, [...(millis > hour ? ["book", "book"] : []), "book", "booked", "cancel"])
    })

for (const [what, around] of Object.entries(cancellations))
  law(`after ${what}, a retry around a sleeping step starts no further attempt`, function* ({ log, note, undone }) {
    const book = step("book", inOrder(note("book"), nap, note("refused"), Effect.fail("full")))
    const app = yield* scenario(() => around(undone(Activity.retry(book, { times: 3 }), "cancel")))
    yield* inOrder(
      app.work,
      app.start,
      wait3s,
      what === "an interrupt" ? app.interrupt : Effect.void,
      Effect.exit(app.result)
    )
    assert.deepStrictEqual(log, ["book", "refused"])
  })

for (const [what, around] of Object.entries(cancellations))
  law(
    `after ${what}, a compensable step finishes when its wait for a signal times out`,
    function* ({ log, note, undone }) {
      const book = step("book", inOrder(Effect.raceFirst(signal("confirmed"), nap), note("booked")))
      const app = yield* scenario(() => around(undone(book, "cancel")))
      yield* inOrder(
        app.work,
        app.start,
        wait3s,
        what === "an interrupt" ? app.interrupt : Effect.void,
        Effect.sleep(70_000)
      )
      assert.deepStrictEqual([yield* app.state, log], ["ended", ["booked", "cancel"]])
    }
  )

const slowly = step("book", Effect.sleep(50_000))
const limited = Effect.raceFirst(signal("go"), sleep("limit", hour))
/**
 * Cases in which the last step has a compensation. An interrupt that is in time compensates that step. If it is too
 * late, the execution succeeds.
 */
const lastSteps: Record<
  string,
  readonly [book: WorkflowCode, around: (booking: WorkflowCode) => WorkflowCode, isUndone: boolean]
> = {
  sleeps: [step("book", nap), (booking) => booking, true],
  "gets a signal": [step("book", limited), (booking) => booking, true],
  "misses its deadline": [slowly, (booking) => Effect.raceFirst(booking, sleep("deadline", 30_000)), true],
  "meets its deadline": [slowly, (booking) => race(booking, nap), false],
  "follows a sleep and a signal": [slowly, (booking) => inOrder(soon, signal("early"), booking), false]
}
for (const [what, [book, around, isUndone]] of Object.entries(lastSteps))
  law(`an interrupt is ${isUndone ? "in time" : "too late"} for a last step that ${what}`, function* ({ log, undone }) {
    const app = yield* scenario(() => around(undone(book, "cancel")))
    yield* inOrder(app.work, app.start, app.send("early"), wait3s, app.interrupt, wait3s, app.send("go"))
    const exit = yield* Effect.exit(app.result)
    assert.deepStrictEqual([Exit.isFailure(exit), log], [isUndone, isUndone ? ["cancel"] : []])
  })

for (const how of ["interruptUnsafe", "force"])
  law(`${how} does not wait for a sleeping step, and reports it as uncompensated`, function* ({ undone }) {
    const app = yield* scenario(() => undone(step("book", nap), "cancel"))
    const end =
      how === "force" ? inspect.stop(inspected, app.id, "abort") : app.engine.interruptUnsafe(app.workflow, app.id)
    yield* inOrder(app.work, app.start, wait3s, app.interrupt, wait3s, end, Effect.sleep("20 seconds"))
    assert.deepInclude(yield* inspect.show(inspected, app.id), { state: "ended", owed: ['the step "book"'] })
  })

for (const [what, wait] of Object.entries<WorkflowCode>({
  "waits for a signal": signal("never"),
  "suspends itself": WorkflowInstance.use(Workflow.suspend),
  "illegally sleeps under a lock": Lock.write("/a").withLock(nap)
}))
  law(`an interrupt stops a compensable step that ${what}, and reports it as not undone`, function* (tools) {
    const { does, log, undone } = tools
    const app = yield* scenario(() => inOrder(undone(does("charge"), "refund"), undone(step("book", wait), "cancel")))
    yield* inOrder(app.work, app.start, wait3s, app.interrupt, wait3s)
    assert.include((yield* app.job)?.failure, `can't undo the step "book"`)
    assert.deepStrictEqual(log, ["charge", "refund"])
  })

law("an interrupt ends an execution with a duplicate step name and a sleeping step", function* ({ does, log, undone }) {
  const app = yield* scenario(() =>
    inParallel(undone(step("book", nap), "cancel"), inOrder(does("twice"), does("twice")))
  )
  yield* inOrder(app.work, app.start, wait3s, app.interrupt)
  yield* Effect.sleep(70_000)
  assert.deepStrictEqual([yield* app.state, log], ["ended", ["twice", "cancel"]])
})

law("a step that finishes after an interrupt does not restart its cancelled child", function* ({ does, log, undone }) {
  const child = yield* scenario(() => inOrder(undone(does("pack"), "unpack"), signal("never")), { workflow: "Child" })
  const book = step("book", Effect.raceFirst(executeChild(child), nap))
  const app = yield* scenario(() => inOrder(undone(book, "cancel"), signal("never")))
  yield* inOrder(app.work, child.work, app.start, wait3s, app.interrupt, Effect.sleep(70_000))
  assert.deepStrictEqual([yield* app.state, log], ["ended", ["pack", "unpack", "cancel"]])
  assert.strictEqual((yield* executions.entry(["Child", child.id], "generation"))?.value, undefined)
})

law("the history shows an interrupted step, but not one that never began", function* ({ does, slow }) {
  const app = yield* scenario(() => inParallel(step("poll", nap), inOrder(slow("mail"), does("ship"))))
  yield* inOrder(app.work, app.start, wait3s, app.interrupt, Effect.exit(app.result))
  const steps = (yield* inspect.show(inspected, app.id))!.timeline.filter(({ kind }) => kind === "step")
  assert.sameMembers(
    steps.map(({ name, outcome }) => `${name} ${outcome}`),
    ["mail success", "poll interrupted"]
  )
})

for (const isInside of [true, false])
  law(
    `a cancel ${isInside ? "can't undo a step that waits for a signal" : "undoes a step that has ended before a wait for a signal"}`,
    function* ({ log, note, undone }) {
      const [book, confirmed] = [note("book"), signal("confirmed")]
      const code = isInside
        ? undone(step("book", inOrder(book, confirmed)), "cancel")
        : inOrder(undone(step("book", book), "cancel"), confirmed)
      const app = yield* scenario(() => code)
      yield* Effect.all([app.work, app.start, wait3s, app.interrupt, wait3s])
      assert.deepStrictEqual([yield* app.state, log.includes("cancel")], isInside ? ["failed", false] : ["ended", true])
    }
  )
