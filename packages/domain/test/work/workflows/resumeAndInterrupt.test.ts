/**
 * Tests `resume` and `interrupt` of workflows. A resume continues a failed execution, and reruns only the steps
 * (activities) that failed or were compensated. If it can't tell which, the operator must name them with
 * `weft workflow resume --step`. An interrupt cancels an execution, and runs its compensations. `halts` sets
 * `SuspendOnFailure`: a failure then waits for a resume instead of compensating. The helpers are in `laws.ts`.
 */
import { assert, describe } from "@effect/vitest"
import { Cause, Deferred, Effect, Schema } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { race, scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import {
  inOrder,
  executeChild,
  wait3s,
  inParallel,
  failingStep,
  law,
  makeOutage,
  type WorkflowCode,
  resumeWith
} from "./laws.ts"

/** A step that fails `failures` times, each with a new error object. */
const flaky = (log: Array<string>, name: string, failures = 1) =>
  step(
    name,
    Effect.suspend(() => (log.push(name) && failures-- > 0 ? Effect.fail({ down: name }) : Effect.void))
  )

const startParentAndChild = Effect.fnUntraced(function* (
  body: () => WorkflowCode,
  options?: { readonly keep: number }
) {
  const child = yield* scenario(body, { ...options, workflow: "Child" })
  const parent = yield* scenario(() => executeChild(child), { ...options, halts: true })
  yield* Effect.all([parent.work, child.work, parent.start, wait3s])
  return { child, parent }
})

describe("resuming the parent of a failed child", () => {
  law("resets a signal that the child has sent to itself", function* ({ log, undone }) {
    const booking = DurableDeferred.make("booking", { success: Schema.Any, error: Schema.Any })
    let bookings = 0
    const book = step(
      "book",
      Effect.sync(() => ++bookings)
    )
    const ship = flaky(log, "ship")
    const { parent } = yield* startParentAndChild(() =>
      Effect.andThen(
        DurableDeferred.into(undone(book, "cancel"), booking),
        Effect.tap(DurableDeferred.await(booking), ship)
      )
    )
    yield* Effect.all([parent.resume, wait3s])
    assert.strictEqual(yield* parent.result, 2)
  })

  law("reruns only the child's failed and compensated steps, and keeps its signals", function* ({ does, log, undone }) {
    const ship = flaky(log, "ship", 2)
    const reserve = undone(step("outer", does("reserve")), "release")
    const { child, parent } = yield* startParentAndChild(() =>
      inOrder(undone(signal("before"), "thank"), reserve, does("charge"), ship, signal("after"))
    )
    yield* Effect.all([
      child.send("before"),
      wait3s,
      child.send("after"),
      parent.resume,
      wait3s,
      parent.resume,
      parent.result
    ])
    const again = ["release", "thank", "reserve", "ship"]
    assert.deepStrictEqual(log, ["reserve", "charge", "ship", ...again, ...again])
  })

  law(
    "keeps a failed step's idempotency key, and gives new keys to a compensated step and its compensation",
    function* ({ log }) {
      const keys: Record<string, Set<string>> = { reserve: new Set(), release: new Set(), ship: new Set() }
      const noted = (name: string) => Effect.map(Activity.idempotencyKey("key"), (key) => void keys[name]!.add(key))
      const reserve = Workflow.withCompensation(step("reserve", noted("reserve")), () =>
        Effect.orDie(step("release", noted("release")))
      )
      const ship = step("ship", inOrder(noted("ship"), flaky(log, "call", 2).execute))
      const { parent } = yield* startParentAndChild(() => inOrder(reserve, ship))
      yield* Effect.all([parent.resume, wait3s, parent.resume, parent.result])
      assert.deepStrictEqual(
        Object.values(keys).map(({ size }) => size),
        [3, 2, 1]
      )
    }
  )

  law("requires --step if a compensation has run that belongs to no step", function* ({ does, log, undone }) {
    const ship = flaky(log, "ship")
    const { child, parent } = yield* startParentAndChild(() =>
      inOrder(does("charge"), undone(Effect.void, "cancel"), does("book"), ship)
    )
    yield* Effect.all([parent.resume, wait3s, Effect.flip(Effect.sandbox(child.resume))])
    assert.match((yield* child.job)!.failure!, /which of its steps are undone, after the step "cancel"/)
    yield* Effect.all([resumeWith(child, "book"), parent.result])
    assert.deepStrictEqual(log, ["charge", "book", "ship", "cancel", "book", "ship"])
  })

  const unanswered: Record<string, (book: (rest: WorkflowCode) => WorkflowCode, outage: WorkflowCode) => WorkflowCode> =
    {
      failed: (book, outage) => book(outage),
      "failed in each attempt": (book, outage) => Activity.retry(book(outage), { times: 1 }),
      "was cut off": (book, outage) =>
        inParallel(book(Effect.catch(outage, () => signal("never"))), step("check", Effect.delay(outage, 100)))
    }
  for (const [how, code] of Object.entries(unanswered))
    for (const [choice, keyCount] of [
      ["book", 2],
      ["none", 1]
    ] as const)
      law(`asks about a step that ${how} if such a compensation has run: ${choice}`, function* ({ does, undone }) {
        const [keys, outage] = [new Set<string>(), makeOutage()]
        const noteKey = Effect.map(Activity.idempotencyKey("key"), (key) => keys.add(key))
        const book = (rest: WorkflowCode) => step("book", inOrder(noteKey, rest))
        const { child, parent } = yield* startParentAndChild(() =>
          inOrder(undone(does("hold"), "free"), undone(Effect.void, "cancel"), code(book, outage.call))
        )
        yield* Effect.all([outage.end, parent.resume, wait3s])
        const failure = (yield* child.job)!.failure!
        assert.match(failure, /after the step "cancel".*new idempotency key.*book/)
        assert.notMatch(failure, /hold|free/)
        yield* Effect.all([resumeWith(child, choice), parent.result])
        assert.strictEqual(keys.size, keyCount)
      })

  for (const hasBooked of [true, false])
    law(`asks after a step in onInterrupt only if it has done other work: ${hasBooked}`, function* ({ does, log }) {
      const booking = inOrder(hasBooked ? does("book") : Effect.void, signal("confirmed"))
      const child = yield* scenario(() => Effect.onInterrupt(booking, () => does("cancel")), { workflow: "Child" })
      const app = yield* scenario(() => inOrder(race(executeChild(child), sleep("limit", 2_000)), executeChild(child)))
      yield* Effect.all([app.work, child.work, app.start, wait3s, wait3s, child.send("confirmed"), wait3s])
      assert.strictEqual(yield* child.state, hasBooked ? "failed" : "ended")
      if (hasBooked) yield* Effect.all([resumeWith(child, "book", "cancel"), app.result])
      assert.deepStrictEqual(log, hasBooked ? ["book", "cancel", "book"] : ["cancel"])
    })

  law("does not ask about a failed step if such a compensation has done no work", function* ({ log }) {
    const idle = Workflow.withCompensation(Effect.void, () => sleep("pause", 10))
    const charge = flaky(log, "charge")
    const { parent } = yield* startParentAndChild(() => inOrder(idle, charge))
    yield* Effect.all([parent.resume, parent.result])
    assert.deepStrictEqual(log, ["charge", "charge"])
  })

  law("requires --step if the failed step is known for only one side of a race", function* ({ does }) {
    let card: WorkflowCode = Effect.fail("declined")
    const charge = Effect.suspend(() => step("charge", card))
    const wrapped = Effect.catch(charge, () => inOrder(does("alert"), Effect.fail("no payment")))
    const child = yield* scenario(() => race(wrapped, inOrder(sleep("pause", 500), failingStep)), { workflow: "Child" })
    const app = yield* scenario(() => executeChild(child), { halts: true })
    yield* Effect.all([app.work, child.work, app.start, wait3s, app.resume, wait3s])
    assert.match((yield* child.job)!.failure!, /--step.*charge/)
    card = Effect.void
    yield* Effect.all([resumeWith(child, "charge"), app.result])
  })

  law("fails if the child has expired, and does not rerun it", function* ({ does, log }) {
    const { parent } = yield* startParentAndChild(() => inOrder(does("charge"), failingStep), { keep: 5_000 })
    yield* Effect.all([Effect.sleep("20 seconds"), parent.resume, wait3s])
    assert.match((yield* parent.job)!.failure!, /has expired/)
    assert.deepStrictEqual(log, ["charge"])
  })
})

describe("a resume", () => {
  const forms: Record<string, (charge: WorkflowCode, other: WorkflowCode) => WorkflowCode> = {
    "is rethrown after a refund": (charge, other) => Effect.tapError(charge, () => other),
    "is rethrown after a finalizer": (charge, other) => Effect.ensuring(charge, Effect.orDie(other)),
    "is rethrown after a race": (charge, other) =>
      Effect.tapError(charge, () => inOrder(race(other), sleep("nap", 1_500))),
    "interrupts a branch that has a finalizer": (charge, other) =>
      inParallel(
        charge,
        Effect.onError(signal("go"), () => Effect.orDie(other))
      ),
    "interrupts a step that has a finalizer": (charge, other) =>
      inParallel(
        inOrder(sleep("nap", 500), charge),
        step(
          "outer",
          step(
            "inner",
            Effect.onError(signal("go"), () => Effect.orDie(other))
          )
        )
      ),
    "reaches another branch through a Deferred": (charge, other) =>
      Effect.flatMap(Deferred.make<void, unknown>(), (charged) =>
        inParallel(
          inOrder(Deferred.into(Effect.asVoid(charge), charged), Effect.never),
          Effect.tapError(Deferred.await(charged), () => other)
        ).pipe(Effect.raceFirst(Effect.catch(Deferred.await(charged), () => Effect.never)))
      ),
    "is wrapped in another error": (charge, other) =>
      Effect.mapError(
        Effect.tapError(charge, () => other),
        (cause) => new Cause.UnknownError(cause)
      ),
    "is collected by Effect.validate": (charge, other) => Effect.validate([charge, other], (each) => each),
    "is replaced after onError": (charge, other) =>
      Effect.mapError(
        Effect.onError(charge, () => Effect.orDie(other)),
        () => "no"
      )
  }
  for (const [how, form] of Object.entries(forms))
    law(`requires --step to rerun a step whose error ${how}`, function* ({ does, log }) {
      const charge = flaky(log, "charge")
      const app = yield* scenario(() => inOrder(form(charge, does("other")), does("ship")), { halts: true })
      yield* Effect.all([app.work, app.start, wait3s])
      assert.match(Cause.pretty(yield* Effect.flip(Effect.sandbox(app.resume))), /not resumed.*--step charge\n/s)
      assert.match((yield* app.job)!.failure!, /only if you name it.*--step charge\)/)
      assert.deepStrictEqual(log, ["charge", "other"])
      yield* Effect.all([app.send("go"), resumeWith(app, "charge"), app.result])
      assert.deepStrictEqual(log, ["charge", "other", "charge", "ship"])
    })

  law("reruns a failed step without --step if only a sleep has run since the failure", function* ({ log }) {
    const charge = Effect.tapError(flaky(log, "charge"), () => sleep("nap", 1_500))
    const app = yield* scenario(() => charge, { halts: true })
    yield* Effect.all([app.work, app.start, wait3s, app.resume, app.result])
    assert.deepStrictEqual(log, ["charge", "charge"])
  })

  law("reruns only the last attempt of a retry that has several steps", function* ({ log, note }) {
    const compute = flaky(log, "compute", 2)
    const attempt = Effect.flatMap(step("rent", Activity.CurrentAttempt), (machine) =>
      inOrder(compute, note(`on ${machine}`))
    )
    const app = yield* scenario(() => Activity.retry(attempt, { times: 1 }), { halts: true })
    yield* Effect.all([app.work, app.start, wait3s, app.resume, app.result])
    assert.deepStrictEqual(log, ["compute", "compute", "compute", "on 2"])
  })

  for (const where of ["function", "step", "child"] as const)
    law(`requires --step if another step has run since the failure, in a ${where}`, function* ({ does, log }) {
      const body = Effect.catch(flaky(log, "card"), () => inOrder(does("invoice"), Effect.fail("no")))
      const child = yield* scenario(() => body, { workflow: "Child" })
      const app = yield* scenario(
        () => ({ function: body, step: step("outer", body), child: executeChild(child) })[where],
        {
          halts: true
        }
      )
      const halted = where === "child" ? child : app
      yield* Effect.all([app.work, child.work, app.start, wait3s, Effect.exit(app.resume), wait3s])
      assert.match((yield* halted.job)!.failure!, /--step .*card/)
      assert.deepStrictEqual(log, ["card", "invoice"])
      yield* Effect.all([resumeWith(halted, "card"), app.result])
      assert.deepStrictEqual(log, ["card", "invoice", "card"])
    })

  for (const how of ["alone", "in a step", "with a compensation"] as const)
    law(`reruns all steps that have failed concurrently, each ${how}`, function* ({ log, undone }) {
      const parts = [1, 2, 3].map((i) => {
        const late = step(`${i}`, Effect.delay(flaky(log, `${i}`).execute, 100 * i))
        return { alone: late, "in a step": step(`outer ${i}`, late), "with a compensation": undone(late, "undo") }[how]
      })
      const app = yield* scenario(() => inParallel(...parts), { halts: true })
      yield* Effect.all([app.work, app.start, wait3s, app.resume, wait3s])
      assert.deepStrictEqual([yield* app.state, log.join("")], ["ended", "123123"])
    })

  law("is not needed for an error that the workflow body handles", function* ({ does }) {
    const app = yield* scenario(() => Effect.catch(failingStep, () => does("invoice")), { halts: true })
    yield* Effect.all([app.work, app.result])
  })
})

describe("an interrupt", () => {
  const errors = { "a failed SQL login": "28P01", "a statement timeout": "57014", "a lost connection": "08006" }
  for (const [what, code] of Object.entries(errors))
    for (const where of ["a step", "a step with a compensation", "a finalizer"] as const)
      law(
        `waits only for a compensable step or finalizer with a transient error: ${what} in ${where}`,
        function* ({ does, log, undone }) {
          const read = step("read", Effect.die(Object.assign(new Error(what), { code, severity: "ERROR" })))
          const parts = {
            "a step": read,
            "a step with a compensation": undone(read, "unread"),
            "a finalizer": Effect.ensuring(signal("never"), Effect.orDie(read))
          }
          const app = yield* scenario(() => inOrder(undone(does("charge"), "refund"), parts[where]))
          yield* Effect.all([app.work, app.start, wait3s])
          assert.deepStrictEqual(log, ["charge"])
          yield* Effect.all([app.interrupt, wait3s])
          // A lost connection is transient, so the interrupt waits: a compensable step may have taken effect, and a
          // finalizer must run.
          const waits = code === "08006" && where !== "a step"
          assert.deepStrictEqual(
            [(yield* app.state) === "ended", log],
            waits ? [false, ["charge"]] : [true, ["charge", "refund"]]
          )
        }
      )
})
