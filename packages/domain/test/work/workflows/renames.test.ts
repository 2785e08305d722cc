/**
 * Tests that a deploy which renames work never repeats it, and that unchanged code is never taken for such a deploy.
 * A deploy assigns other code to a variable, and replaces the worker.
 */
import { assert } from "@effect/vitest"
import { Effect, Layer, Schedule, Schema } from "effect"
import { Activity, DurableDeferred, DurableQueue, Workflow } from "effect/workflow"
import { PersistedQueue } from "effect/persistence"
import { unavailable } from "../../../src/backend/errors.ts"
import * as WeftPersistedQueue from "../../../src/effect/WeftPersistedQueue.ts"
import { added, Nondeterministic, patched, removed } from "../../../src/work/workflows/WeftWorkflow.ts"
import {
  executions,
  promiseOf,
  race,
  scenario,
  signal,
  sleep,
  step,
  transactional
} from "../../support/workflows/support.ts"
import {
  deployed,
  failingStep,
  inOrder,
  inParallel,
  law,
  makeOutage,
  resumeWith,
  wait3s,
  type WorkflowCode
} from "./laws.ts"

type Tools = Parameters<Parameters<typeof law>[1]>[0]

const raceNamed = (name: string, effect: WorkflowCode) =>
  DurableDeferred.raceAll({ name, success: Schema.Any, error: Schema.Any, effects: [effect, signal("never")] })

const go = signal("go")

/** Each has a piece of work whose name is given. */
const places: Record<string, (name: string, tools: Tools) => WorkflowCode> = {
  "a step": (name, { does }) => inOrder(does(name), go),
  "a transactional step": (name, { note }) => inOrder(transactional(name, note(name)), go),
  "a step with a compensation": (name, { does, undone }) => inOrder(undone(does(name), "refund"), go),
  "a step that has failed": (name, { note }) =>
    inOrder(Effect.ignore(step(name, inOrder(note(name), Effect.fail("timeout")))), go),
  "a step that has succeeded in its second attempt": (name, { note }) => {
    const second = Activity.CurrentAttempt.use((attempt) => (attempt === 1 ? Effect.fail("no") : note(name)))
    return inOrder(Activity.retry(step(name, second), { schedule: Schedule.spaced(100) }), go)
  },
  "a step in a parallel branch": (name, { does }) => inOrder(inParallel(step("other", Effect.void), does(name)), go),
  "a step in a loop": (name, { note }) =>
    inOrder(...[1, 2].map((i) => step(`${name}${i === 1 ? "" : i}`, i === 1 ? note(name) : Effect.void)), go),
  "a step that has lost a race": (name, { note }) =>
    inOrder(
      Effect.raceFirst(step(name, inOrder(note(name), Effect.never)), sleep("limit", 500)),
      go,
      step(`in ${name}`, Effect.void)
    ),
  "a step that waits inside": (name, { note }) => step(name, inOrder(note(name), go)),
  "a step inside a step that waits": (name, { does }) => step("outer", inOrder(does(name), go)),
  "a step in a branch of a step that waits": (name, { does }) =>
    step("outer", inParallel(inOrder(does(name), go), signal("go"))),
  "a step in a finished branch of a step that waits": (name, { does }) =>
    step("outer", inOrder(inParallel(does(name), Effect.void), go)),
  "a step after a signal in a step that waits": (name, { does }) =>
    step("outer", inOrder(step("first", Effect.void), sleep("pause", 100), does(name), go)),
  "a step that a slower fork has outlasted": (name, { does }) =>
    step("outer", inOrder(Effect.forkChild(step("slow", Effect.sleep(500))), Effect.sleep(100), does(name), go)),
  "a step inside a race that waits": (name, { does }) => raceNamed("race", inOrder(does(name), go)),
  "a step with a compensation inside a finished race": (name, { does, undone }) =>
    inOrder(raceNamed("race", Effect.as(undone(does(name), "refund"), 1)), go),
  "a finished race": (name, { note }) => inOrder(raceNamed(name, step(`in ${name}`, note(name))), go),
  "a step of a cleanup": (name, { does }) => Effect.onError(failingStep, () => Effect.orDie(inOrder(does(name), go))),
  "a step of a compensation": (name, { does }) =>
    inOrder(
      Workflow.withCompensation(step("book", Effect.void), () => Effect.orDie(inOrder(does(name), go))),
      failingStep
    )
}

for (const [place, codeOf] of Object.entries(places))
  law(`a rename of ${place} stalls the execution, and a rollback lets it end`, function* (tools) {
    const app = yield* deployed(codeOf("charge", tools))
    yield* inOrder(app.deploy(codeOf("pay", tools)), app.send("go"))
    assert.match(yield* app.failure, /stalled.*"(in )?pay" is new.*not reached the (step|race) "charge".*patched/)
    assert.deepStrictEqual(tools.log, ["charge"])
    yield* inOrder(app.deploy(codeOf("charge", tools)), Effect.exit(app.result))
    assert.deepStrictEqual([...new Set(tools.log)], ["charge"])
  })

for (const [how, options] of Object.entries({
  "has ended": {},
  "still runs": {},
  "is not awaited": { discard: true },
  "is detached": { discard: true, detached: true }
}))
  law(`a rename of a child that ${how} starts no second one`, function* ({ does, log }) {
    const childNamed = (workflow: string) =>
      scenario(() => inOrder(does(workflow), how === "has ended" ? Effect.void : go), { workflow })
    const [first, second] = yield* Effect.all([childNamed("Charge"), childNamed("Pay")])
    const codeOf = ({ workflow }: typeof first) =>
      inOrder(step("first", Effect.void), workflow.execute({ key: "a" }, options as { discard: true }), go)
    const app = yield* Effect.andThen(inOrder(first.work, second.work), deployed(codeOf(first)))
    yield* inOrder(app.deploy(codeOf(second)), app.send("go"), app.resume)
    assert.match(yield* app.failure, /the child "Pay" is new.*the child "Charge"/)
    assert.deepStrictEqual(log, ["Charge"])
    yield* inOrder(app.deploy(inOrder(removed("Charge"), added("Pay"), codeOf(second))), app.resume, wait3s, wait3s)
    assert.deepStrictEqual(log, ["Charge", "Pay"])
  })

law("a rename of a durable queue adds no second item", function* ({ log, note }) {
  const queues = yield* Layer.build(Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore()))
  const [charges, payments] = ["charges", "payments"].map((name) =>
    DurableQueue.make({ name, payload: {}, idempotencyKey: () => "a" })
  )
  const codeOf = (queue: typeof charges) => Effect.provide(inOrder(DurableQueue.process(queue!, {}), go), queues)
  const app = yield* deployed(codeOf(charges))
  for (const queue of [charges!, payments!])
    yield* app.call(Effect.provide(Layer.build(DurableQueue.worker(queue, () => note(queue.name))), queues))
  yield* inOrder(wait3s, app.deploy(codeOf(payments)), app.send("go"))
  assert.match(yield* app.failure, /queue "payments" is new.*queue "charges"/)
  assert.deepStrictEqual(log, ["charges"])
})

law("a rename of a step that a shutdown has cut off stalls the execution", function* ({ log, slow }) {
  const app = yield* deployed(slow("charge"))
  yield* app.deploy(slow("pay"))
  assert.match(yield* app.failure, /"pay" is new.*"charge"/)
  assert.deepStrictEqual(log, ["charge begins"])
})

law("a renamed sleep does not start anew, and a removed one needs its marker", function* ({ does, log }) {
  const app = yield* deployed(inOrder(sleep("trial", 60_000), does("bill"), sleep("month", 10_000)))
  yield* inOrder(app.deploy(inOrder(sleep("free", 60_000), does("bill"))), app.resume)
  assert.match(yield* app.failure, /the sleep "free" is new.*the sleep "trial"/)
  const rest = inOrder(does("bill"), sleep("month", 10_000))
  yield* inOrder(app.deploy(rest), app.resume)
  assert.match(yield* app.failure, /the step "bill" is new.*the sleep "trial"/)
  yield* inOrder(app.deploy(inOrder(removed("trial"), rest)), app.resume, wait3s)
  assert.deepStrictEqual([yield* app.failure, log], ["", ["bill"]])
})

law("an execution does not wait again for a renamed signal that it has received", function* () {
  const app = yield* deployed(inOrder(signal("approved"), go))
  yield* inOrder(app.send("approved"), wait3s, app.deploy(inOrder(signal("accepted"), go)), app.send("go"))
  assert.match(yield* app.failure, /the signal "accepted" is new.*the signal "approved"/)
})

law("a deadline does not win against a branch that is held back", function* ({ does, log }) {
  const codeOf = (name: string) =>
    inOrder(
      Effect.raceFirst(inOrder(does(name), go, does("ship")), inOrder(sleep("limit", 20_000), Effect.fail("late")))
    )
  const app = yield* deployed(codeOf("charge"))
  yield* inOrder(app.deploy(codeOf("pay")), app.send("go"), Effect.sleep("1 minute"))
  yield* inOrder(app.deploy(codeOf("charge")), app.result)
  assert.deepStrictEqual(log, ["charge", "ship"])
})

law("a step in flight finishes before the execution stalls", function* ({ does, log, slow }) {
  const codeOf = (name: string) => inParallel(inOrder(does(name), go), slow("other"))
  const app = yield* deployed(codeOf("charge"))
  yield* inOrder(app.deploy(codeOf("pay")), Effect.sleep("10 seconds"))
  assert.match(yield* app.failure, /"pay" is new/)
  assert.deepStrictEqual(log, ["charge", "other begins", "other begins", "other"])
})

for (const [where, join] of Object.entries({ before: inOrder, beside: inParallel }))
  law(`a resume does not hide a rename ${where} the failed step`, function* ({ does, log }) {
    const { call, end } = makeOutage(inOrder(Effect.sleep(500), Effect.fail("down")))
    const codeOf = (name: string) => inOrder(join(does(name), step("ship", call)), go)
    const app = yield* deployed(codeOf("charge"), { halts: true })
    yield* inOrder(end, app.deploy(codeOf("pay")), app.resume, wait3s, app.send("go"))
    assert.match(yield* app.failure, /"pay" is new.*"charge"/)
    assert.deepStrictEqual(log, ["charge"])
  })

law("a typo in a patch runs no step retroactively", function* ({ does, log }) {
  const codeOf = (before: string) =>
    inOrder(
      Effect.flatMap(patched("pay", { before: { step: before } }), (isNew) => does(isNew ? "pay" : "charge")),
      go,
      does("ship")
    )
  const app = yield* deployed(inOrder(does("charge"), go))
  yield* inOrder(app.deploy(codeOf("chrage")), app.send("go"))
  assert.match(yield* app.failure, /"pay" is new.*"charge"/)
  yield* inOrder(app.deploy(codeOf("charge")), app.result)
  assert.deepStrictEqual(log, ["charge", "ship"])
})

law("a removal and an insertion stall until they have their markers", function* ({ does, log }) {
  const app = yield* deployed(inOrder(does("old"), does("charge"), go))
  const code = inOrder(does("new"), does("charge"), go, does("ship"))
  yield* inOrder(app.deploy(inOrder(removed("old"), code)), app.send("go"))
  assert.match(yield* app.failure, /"new" is new.*reached the step "charge"\..*--gone charge --gone go /)
  yield* inOrder(app.deploy(inOrder(added("new"), code)), app.resume)
  assert.match(yield* app.failure, /"ship" is new.*reached the step "old"\./)
  yield* inOrder(app.deploy(inOrder(removed("old"), code)), app.result)
  assert.deepStrictEqual(log, ["old", "charge", "new", "ship"])
})

const deploysWithoutMarker: Record<string, (tools: Tools) => readonly [WorkflowCode, WorkflowCode]> = {
  "swaps two finished steps": ({ does }) => [inOrder(does("a"), does("b")), inOrder(does("b"), does("a"))],
  "makes two steps parallel": ({ does }) => [inOrder(does("a"), does("b")), inParallel(does("b"), does("a"))],
  "renames a step in a finished step": ({ does }) => [step("outer", does("a")), step("outer", does("b"))],
  "renames a step in a finished race": ({ does }) => [race(does("a"), go), race(does("b"), go)],
  "removes a patch with its step": ({ does }) => [
    inOrder(patched("a", { before: { step: "b" } }), does("a"), does("b")),
    does("b")
  ],
  "gives up before a failed attempt": () => {
    const tried = (times: number) => Effect.ignore(Activity.retry(failingStep, { times }))
    return [tried(2), tried(1)]
  }
}

for (const [what, codesOf] of Object.entries(deploysWithoutMarker))
  law(`a deploy that ${what} needs no marker`, function* (tools) {
    const [old, next] = codesOf(tools)
    const app = yield* deployed(inOrder(old, go))
    const before = [...tools.log]
    yield* inOrder(app.deploy(inOrder(next, go, tools.does("ship"))), app.send("go"))
    assert.deepStrictEqual([yield* app.failure, tools.log], ["", [...before, "ship"]])
  })

law("new work waits for a branch that a promise keeps from its finished step", function* ({ does, log }) {
  const app = yield* deployed(inParallel(inOrder(promiseOf(2_500), does("late")), inOrder(go, does("ship"))))
  yield* inOrder(wait3s, app.send("go"), wait3s)
  assert.deepStrictEqual([yield* app.failure, log], ["", ["late", "ship"]])
})

law("a resume may leave the steps of a fallback behind", function* ({ does, log }) {
  const { call, end } = makeOutage()
  const paid = Effect.catch(step("card", call), () => inOrder(does("invoice"), failingStep))
  const app = yield* deployed(inOrder(paid, does("ship"), go, does("mail")), { halts: true })
  yield* inOrder(end, resumeWith(app, "card"), wait3s, app.send("go"), app.result)
  assert.deepStrictEqual(log, ["invoice", "ship", "mail"])
})

law("a step that a resume repeats may run other nested steps", function* ({ does, log }) {
  const { call, end } = makeOutage()
  const code = Effect.matchEffect(call, {
    onFailure: () => inOrder(does("a"), Effect.sleep(100), Effect.fail("no")),
    onSuccess: () => does("b")
  })
  const app = yield* deployed(step("outer", code), { halts: true })
  yield* inOrder(end, app.resume, app.result)
  assert.deepStrictEqual(log, ["a", "b"])
})

law("a crash that has lost the event of a nested step does not stall its outer step", function* ({ does, log }) {
  const { call, end } = makeOutage(inOrder(does("inner"), Effect.never))
  const app = yield* deployed(inOrder(step("outer", call), go, does("ship")))
  yield* app.stop
  const keys = yield* executions.journal.keys({ prefix: ["Law", app.id] })
  yield* executions.journal.removeMany(keys.filter(([, , kind, name]) => kind === "events" || name.includes("outer")))
  yield* inOrder(end, app.work, wait3s, app.send("go"), app.result)
  assert.deepStrictEqual(log, ["inner", "ship"])
})

for (const detached of [true, false])
  law(`a child that a finished transactional step has started does not count, detached: ${detached}`, function* () {
    const { workflow } = yield* scenario(() => go, { workflow: "Child" })
    const starts = transactional("starts", workflow.execute({ key: "a" }, { discard: true, detached }))
    const app = yield* deployed(inOrder(starts, go, step("ship", Effect.void)))
    // Earlier releases don't record where work has begun.
    yield* executions.journal.removeMany(yield* executions.journal.keys({ prefix: ["Law", app.id, "awaited"] }))
    yield* inOrder(app.send("go"), app.result)
  })

law("an interrupt ends an execution that has stalled at a rename", function* ({ does, log, undone }) {
  const codeOf = (name: string) => inOrder(undone(does("book"), "cancel"), does(name), go)
  const app = yield* deployed(codeOf("charge"))
  yield* inOrder(app.deploy(codeOf("pay")), app.send("go"), wait3s, app.interrupt, Effect.exit(app.result))
  assert.deepStrictEqual(log, ["book", "charge", "cancel"])
})

law("a rename in a handler of an interrupt stalls the execution", function* ({ does, log }) {
  const codeOf = (name: string) => Effect.onInterrupt(signal("never"), () => Effect.orDie(inOrder(does(name), go)))
  const app = yield* deployed(codeOf("refund"))
  yield* inOrder(app.interrupt, wait3s, app.deploy(codeOf("repay")), app.send("go"))
  assert.match(yield* app.failure, /"repay" is new.*"refund"/)
  assert.deepStrictEqual(log, ["refund"])
})

law("a patch whose `before` an earlier iteration has started does not skip its step", function* ({ does, log }) {
  const month = (i: number) =>
    inOrder(
      Effect.when(does(`approve ${i}`), patched(`approve ${i}`, { before: { sleep: "limit" } })),
      Effect.raceFirst(signal(`paid ${i}`), sleep("limit", 600_000))
    )
  const app = yield* deployed(inOrder(month(1), month(2)))
  yield* app.send("paid 1")
  assert.include(yield* app.failure, "names the sleep limit, which also comes before the new step")
  assert.deepStrictEqual(log, ["approve 1"])
})

for (const options of [{ halts: true }, { escapes: true }])
  law(`a bug's cleanup does not stall the fixed code, with ${JSON.stringify(options)}`, function* ({ does, log }) {
    const { call, end } = makeOutage(Effect.die("bug"))
    const cleanup = Effect.orDie(inParallel(does("alert"), step("outer", does("inner"))))
    const app = yield* deployed(
      Effect.onError(inOrder(does("charge"), call, does("ship")), () => cleanup),
      options
    )
    yield* inOrder(end, app.resume, app.result)
    assert.deepStrictEqual(log, ["charge", "alert", "inner", "ship"])
  })

law("after a resume that repeats no step, fixed code may handle a failure differently", function* ({ does, log }) {
  const codeOf = (name: string, mail: WorkflowCode) => inOrder(does(name), mail, does("ship"))
  const app = yield* deployed(
    codeOf(
      "charge",
      Effect.tapError(failingStep, () => does("alert"))
    ),
    { halts: true }
  )
  yield* inOrder(app.deploy(codeOf("pay", Effect.ignore(failingStep))), resumeWith(app, "none"))
  assert.match(yield* app.failure, /"pay" is new.*"charge"/)
  yield* inOrder(app.deploy(codeOf("charge", Effect.ignore(failingStep))), app.result)
  assert.deepStrictEqual(log, ["charge", "alert", "ship"])
})

law("a step inside a step that has lost its race does not count", function* ({ does, log }) {
  const lost = Effect.raceFirst(step("outer", inOrder(does("inner"), Effect.never)), sleep("limit", 500))
  const app = yield* deployed(inOrder(lost, go, does("ship")))
  yield* inOrder(app.send("go"), app.result)
  assert.deepStrictEqual(log, ["inner", "ship"])
})

const lostBranches: Record<string, (branch: WorkflowCode, rival: WorkflowCode) => WorkflowCode> = {
  "has lost a race": Effect.raceFirst,
  "a failure has interrupted": (branch, rival) => Effect.ignore(inParallel(branch, inOrder(rival, Effect.fail("no")))),
  "has lost a race within its own step": (branch, rival) =>
    Effect.raceFirst(inOrder(Effect.sleep(100), step("middle", branch)), rival)
}

for (const [how, join] of Object.entries(lostBranches))
  law(`a step that restarts need not reach the work of a branch that ${how}`, function* ({ does, log }) {
    const branch = inOrder(Effect.sleep(500), does("late"), Effect.never)
    const app = yield* deployed(
      step("outer", inOrder(join(branch, step("rival", Effect.sleep(1_000))), go, does("ship")))
    )
    yield* inOrder(Effect.sleep("1 minute"), app.send("go"), Effect.sleep("1 minute"))
    assert.deepStrictEqual([yield* app.failure, log], ["", ["late", "ship"]])
  })

/** Runs `first` only the first time. */
const firstThen = (first: WorkflowCode, later: WorkflowCode = Effect.void): WorkflowCode => {
  let count = 0
  return Effect.suspend(() => (count++ === 0 ? first : later))
}

/** A step that may take another path when it restarts. */
const varying = (name: string, code: WorkflowCode) => step(name, code).annotate(Nondeterministic, true)

const restarts: Record<string, () => WorkflowCode> = {
  "a suspension": () => go,
  "an outage": () => firstThen(Effect.fail(unavailable("down")))
}

for (const [after, pause] of Object.entries(restarts))
  law(`a step may choose other nested steps after ${after}`, function* ({ does, log }) {
    const choice = firstThen(raceNamed("race", Effect.as(does("a"), 1)), does("b"))
    const app = yield* deployed(varying("outer", inOrder(firstThen(does("c")), choice, pause(), does("mail"))))
    yield* inOrder(Effect.sleep("1 minute"), app.send("go"), app.result)
    assert.deepStrictEqual(log, ["c", "a", "b", "mail"])
  })

const laterWaits: Record<string, WorkflowCode> = {
  "a signal": go,
  "a signal with a deadline": Effect.raceFirst(go, sleep("limit", 7_200_000)),
  "a step that waits": step("middle", go)
}

for (const [what, wait] of Object.entries(laterWaits))
  law(`in a new process, a step may skip a nested step before ${what}`, function* ({ does, log }) {
    const app = yield* deployed(varying("outer", inOrder(firstThen(does("create")), wait, inParallel(does("mail")))))
    yield* inOrder(Effect.sleep("1 minute"), app.restart, app.send("go"), app.result)
    assert.deepStrictEqual(log, ["create", "mail"])
  })

for (const isNewProcess of [true, false])
  law(
    `a step that makes another choice stalls until it is annotated, new process: ${isNewProcess}`,
    function* ({ does, log }) {
      const code = inOrder(firstThen(does("a"), does("b")), go)
      const app = yield* deployed(step("outer", code))
      yield* inOrder(Effect.sleep("1 minute"), isNewProcess ? app.restart : Effect.void, app.send("go"))
      assert.match(yield* app.failure, /"b" is new.*the step "a".*"outer" may take another path.*Nondeterministic/)
      yield* inOrder(app.deploy(varying("outer", code)), app.result)
      assert.deepStrictEqual(log, ["a", "b"])
    }
  )

law("the annotation of a step does not hide a rename in the step inside it, or before it", function* ({ does, log }) {
  const codeOf = (first: string, inner: string) =>
    inOrder(does(first), varying("outer", step("middle", inOrder(does(inner), go))))
  const app = yield* deployed(codeOf("book", "charge"))
  yield* inOrder(app.deploy(codeOf("book", "pay")), app.send("go"))
  assert.match(yield* app.failure, /"pay" is new.*"charge"/)
  yield* inOrder(app.deploy(inOrder(added("reserve"), codeOf("reserve", "pay"))), app.resume)
  assert.match(yield* app.failure, /"pay" is new.*"book"/)
  assert.deepStrictEqual(log, ["book", "charge", "reserve"])
})

law("a new process keeps to the path that a step has changed to", function* ({ does, log }) {
  const rest = inOrder(does("b"), signal("next"), does("mail"))
  const app = yield* deployed(varying("outer", firstThen(inOrder(does("a"), go), rest)))
  yield* inOrder(app.send("go"), Effect.sleep("1 minute"), app.restart)
  yield* executions.journal.removeMany(yield* executions.journal.keys({ prefix: ["Law", app.id, "events"] }))
  yield* inOrder(app.send("next"), app.result)
  assert.deepStrictEqual(log, ["a", "b", "mail"])
})

law("a nested step that its step has come back to counts again", function* ({ does, log }) {
  const codeOf = (name: string) => step("outer", inParallel(inOrder(Effect.sleep(500), does(name)), rest))
  const rest = inOrder(go, does("ship"), signal("next"))
  const app = yield* deployed(codeOf("charge"))
  yield* inOrder(Effect.sleep("1 minute"), app.send("go"), Effect.sleep("1 minute"))
  yield* inOrder(app.deploy(codeOf("pay")), app.send("next"), Effect.sleep("1 minute"))
  assert.deepStrictEqual(log, ["charge", "ship"])
})

const besideLaterWork: Record<string, (work: WorkflowCode, later: WorkflowCode) => WorkflowCode> = {
  "a fork": (work, later) => inOrder(Effect.forkChild(work), Effect.sleep(200), later),
  "a fork that begins late": (work, later) => inOrder(Effect.forkChild(inOrder(Effect.sleep(500), work)), later),
  "a branch beside a nested step": (work, later) => inParallel(work, step("middle", later))
}

for (const [where, join] of Object.entries(besideLaterWork))
  law(`later work of a step does not hide a rename in ${where}`, function* ({ does, log }) {
    const later = inOrder(sleep("pause", 1_000), go, step("ship", Effect.sleep(1_000)))
    const app = yield* deployed(step("outer", join(does("charge"), later)))
    yield* inOrder(Effect.sleep("1 minute"), app.deploy(step("outer", join(does("pay"), later))), app.send("go"))
    yield* Effect.sleep("1 minute")
    assert.deepStrictEqual(log, ["charge"])
  })

law("an added nested step does not hide a rename behind it", function* ({ does, log }) {
  const app = yield* deployed(step("outer", inOrder(does("charge"), go)))
  const checks = ["check", "approve"].map((name) => inOrder(added(name), does(name)))
  yield* app.deploy(step("outer", inOrder(...checks, does("pay"), go)))
  yield* inOrder(app.send("go"), Effect.sleep("10 minutes"))
  assert.deepStrictEqual(log, ["charge", "check", "approve"])
})

law("work beside a step that has skipped a nested step in a new process goes on", function* ({ does, log }) {
  const outer = varying("outer", inOrder(firstThen(does("create")), go, does("mail"), signal("never")))
  const app = yield* deployed(inParallel(outer, inOrder(signal("next"), does("ship"))))
  yield* inOrder(Effect.sleep("1 minute"), app.restart, app.send("go"), Effect.sleep("1 minute"))
  yield* inOrder(app.send("next"), Effect.sleep("1 minute"))
  assert.deepStrictEqual(log, ["create", "mail", "ship"])
})

law("a race that has started a child inside a finished step does not count", function* ({ does, log }) {
  const { workflow } = yield* scenario(() => go, { workflow: "Child" })
  const starts = raceNamed("race", workflow.execute({ key: "a" }, { discard: true }))
  const app = yield* deployed(inOrder(step("outer", starts), go, does("ship")))
  yield* inOrder(app.restart, app.send("go"))
  assert.deepStrictEqual([yield* app.failure, log], ["", ["ship"]])
})

law("nor does a race without waits, beside which a compensation was registered", function* ({ does, log, undone }) {
  const racing = step("outer", race(Effect.as(Effect.sleep(500), 1)))
  const app = yield* deployed(inOrder(inParallel(racing, undone(does("book"), "cancel")), go, does("ship")))
  yield* inOrder(app.restart, app.send("go"))
  assert.deepStrictEqual([yield* app.failure, log], ["", ["book", "ship"]])
})

law("a shutdown does not hide a rename in a branch of a step", function* ({ does, log }) {
  const codeOf = (name: string) => step("outer", inParallel(inOrder(does(name), Effect.never), Effect.never))
  const app = yield* deployed(codeOf("charge"))
  yield* inOrder(app.deploy(codeOf("pay")), Effect.sleep("1 minute"))
  assert.deepStrictEqual(log, ["charge"])
})

law("a child that starts again need not reach the work of its interrupt", function* ({ does, log }) {
  const alert = yield* scenario(() => does("alert"), { workflow: "Alert" })
  const handler = () => Effect.orDie(alert.workflow.execute({ key: "a" }))
  const child = yield* scenario(() => inOrder(Effect.onInterrupt(go, handler), does("ship")), { workflow: "Child" })
  const start = child.workflow.execute({ key: "a" })
  yield* inOrder(alert.work, child.work)
  const app = yield* deployed(inOrder(Effect.raceFirst(start, sleep("limit", 2_000)), start))
  yield* inOrder(wait3s, child.send("go"), app.result)
  assert.deepStrictEqual(log, ["alert", "ship"])
})

law("a nested step that waits for a signal gets it while other work is held back", function* ({ does, log }) {
  const codeOf = (name: string) => inParallel(does(name), step("outer", inOrder(go, does("inner"))))
  const app = yield* deployed(codeOf("charge"))
  yield* inOrder(app.deploy(inOrder(added("inner"), codeOf("pay"))), app.send("go"))
  assert.match(yield* app.failure, /"pay" is new/)
  assert.deepStrictEqual(log, ["charge", "inner"])
})
