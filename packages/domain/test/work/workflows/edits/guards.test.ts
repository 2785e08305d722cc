/** One deploy for each condition of the guard that the random stories of this folder seldom need. */
import { assert } from "@effect/vitest"
import { Cause, Effect, Schedule, Schema } from "effect"
import { Activity, DurableClock, DurableDeferred, Workflow } from "effect/workflow"
import { added, patched, removed } from "../../../../src/work/workflows/WeftWorkflow.ts"
import { promiseOf, scenario, signal, sleep, step } from "../../../support/workflows/support.ts"
import {
  deployed,
  executeChild,
  failingStep,
  inOrder,
  inParallel,
  law,
  makeOutage,
  resumeWith,
  wait3s,
  type WorkflowCode
} from "../laws.ts"

type Does = (name: string) => WorkflowCode
type Deploys = Record<string, (does: Does) => readonly [old: WorkflowCode, next: WorkflowCode]>

const [go, early, never] = [signal("go"), signal("early"), signal("never")]
const race = (effect: WorkflowCode) =>
  DurableDeferred.raceAll({ name: "race", success: Schema.Any, error: Schema.Any, effects: [effect] })
const flaky = step(
  "flaky",
  Activity.CurrentAttempt.use((attempt) => (attempt === 1 ? Effect.fail("no") : Effect.void))
)
const backsOff = Activity.retry(flaky, { schedule: Schedule.spaced(100) })
const inCompensation = (undo: WorkflowCode) =>
  inOrder(
    Workflow.withCompensation(step("book", Effect.void), () => Effect.orDie(undo)),
    failingStep
  )

const harmless: Deploys = {
  "puts a promise before the old work, and a new step beside it": (does) => [
    inOrder(does("a"), go),
    inParallel(inOrder(promiseOf(2_000), does("a"), go), does("b"))
  ],
  "moves a received signal into a race, with a new step beside it": (does) => [
    inOrder(early, does("a"), go),
    inParallel(race(inOrder(early, does("a"), go)), does("b"))
  ],
  "adds a sleep before the old work, and a new step beside it": (does) => [
    inOrder(does("a"), go),
    inParallel(inOrder(added("nap"), sleep("nap", 500), does("a"), go), does("b"))
  ],
  "stores a sleep that was in memory": (does) => [
    inOrder(DurableClock.sleep({ name: "nap", duration: 100, inMemoryThreshold: "1 minute" }), does("a"), go),
    inOrder(sleep("nap", 100), does("a"), go)
  ],
  "adds a step that backs off": (does) => [inOrder(does("a"), go), inOrder(added("flaky"), backsOff, does("a"), go)],
  "removes a backoff": () => [inOrder(backsOff, go), inOrder(Activity.retry(flaky, { times: 1 }), go)],
  "names only the outer step as removed": (does) => [step("outer", inOrder(does("a"), go)), removed("outer")],
  "removes a deadline that has lost": () => [
    inOrder(Effect.raceFirst(early, sleep("limit", 1e8)), go),
    inOrder(early, go)
  ],
  "removes a signal that has lost": () => [
    inOrder(Effect.raceFirst(never, sleep("limit", 1_500)), go),
    inOrder(sleep("limit", 1_500), go)
  ],
  "takes the waits out of a race": (does) => [race(inOrder(does("a"), go)), inOrder(does("a"), go)]
}

const stalling: Deploys = {
  "renames a sleep in a compensation": () => [inCompensation(sleep("a", 1e8)), inCompensation(sleep("b", 1e8))],
  "removes a race that has begun": (does) => [race(inOrder(does("a"), go)), Effect.void],
  "gives up before an attempt that has succeeded": () => [inOrder(backsOff, go), inOrder(Effect.ignore(flaky), go)],
  "removes the step of a patch, and adds one before what follows": (does) => [
    inOrder(patched("a", { before: { step: "b" } }), does("a"), go, does("b")),
    go
  ],
  "adds a wait for a signal that has arrived": (does) => [inOrder(does("a"), go), inOrder(early, does("a"), go)],
  "removes a signal that came before its wait": () => [
    inOrder(sleep("nap", 4_000), early, go),
    inOrder(sleep("nap", 4_000), go)
  ],
  "removes a race that each replay runs": (does) => {
    const booked = Effect.asVoid(Workflow.withCompensation(does("a"), () => Effect.void))
    return [inOrder(race(booked), go), inOrder(booked, go)]
  }
}

for (const [deploys, stalls] of [
  [harmless, false],
  [stalling, true]
] as const)
  for (const [what, codesOf] of Object.entries(deploys))
    law(`a deploy that ${what} ${stalls ? "stalls" : "does not stall"}`, function* ({ does, log }) {
      const [old, next] = codesOf(does)
      const app = yield* deployed(old)
      yield* inOrder(app.send("early"), wait3s, app.deploy(inOrder(next, does("ship"))), app.send("go"))
      assert.deepStrictEqual([/is new to it/.test(yield* app.failure), log.includes("ship")], [stalls, !stalls])
    })

const bugs: Record<string, (bug: WorkflowCode, cleanup: Effect.Effect<unknown, never, any>) => WorkflowCode> = {
  "in another branch": (bug, cleanup) =>
    inParallel(
      Effect.onInterrupt(go, () => cleanup),
      inOrder(step("a", Effect.void), bug)
    ),
  "beside a typed error": (bug, cleanup) =>
    Effect.onError(
      Effect.catchCause(bug, (cause) => Effect.failCause(Cause.combine(cause, Cause.fail("no")))),
      () => cleanup
    )
}

for (const [where, codeOf] of Object.entries(bugs))
  law(`fixed code need not come to the cleanup after a bug ${where}`, function* ({ does, log }) {
    const { call, end } = makeOutage(Effect.die("a bug"))
    const app = yield* deployed(inOrder(codeOf(call, Effect.orDie(does("alert"))), does("ship")), { isPlain: true })
    yield* inOrder(end, app.send("go"), app.resume, wait3s)
    assert.deepStrictEqual(log, ["alert", "ship"])
  })

law("a resume does not hide a rename of later work", function* ({ does }) {
  const { call, end } = makeOutage()
  const codeOf = (name: string) => inOrder(step("card", call), does(name), go)
  const app = yield* deployed(codeOf("charge"), { halts: true })
  yield* inOrder(end, app.resume, wait3s, app.deploy(codeOf("pay")), app.resume)
  assert.match(yield* app.failure, /"pay" is new.*"charge"/)
})

law("a fix may remove the step that a resume would repeat", function* ({ does, log }) {
  const app = yield* deployed(failingStep, { halts: true })
  yield* inOrder(app.deploy(does("ship")), app.resume, wait3s)
  assert.deepStrictEqual(log, ["ship"])
})

law("the step that a resume repeats is not new, but one before it is", function* ({ does, log }) {
  const { call, end } = makeOutage()
  const code = Effect.tapError(step("card", call), () => does("alert"))
  const app = yield* deployed(code, { halts: true })
  yield* inOrder(end, app.deploy(inOrder(does("fee"), code)), resumeWith(app, "card"))
  assert.match(yield* app.failure, /"fee" is new.*"alert"/)
  assert.deepStrictEqual(log, ["alert"])
})

law("a deadline does not end a function whose other branch is held back", function* ({ does }) {
  const codeOf = (name: string) => Effect.raceFirst(inOrder(does(name), go), sleep("limit", 20_000))
  const app = yield* deployed(codeOf("charge"))
  yield* inOrder(app.deploy(codeOf("pay")), Effect.sleep("1 minute"))
  assert.match(yield* app.failure, /"pay" is new/)
})

law("with CaptureDefects, a defect ends an execution whatever it has passed over", function* ({ does }) {
  const app = yield* deployed(inOrder(does("charge"), go))
  yield* inOrder(app.deploy(Effect.die("a bug")), app.resume, wait3s)
  assert.isUndefined(yield* app.job)
})

law("a child that has stopped at a lost race need not stay in the code", function* ({ does, log }) {
  const child = yield* scenario(() => never, { workflow: "Child" })
  const limit = sleep("limit", 1_500)
  const app = yield* Effect.andThen(child.work, deployed(inOrder(Effect.raceFirst(executeChild(child), limit), go)))
  yield* inOrder(app.deploy(inOrder(limit, go, does("ship"))), app.send("go"), wait3s)
  assert.deepStrictEqual(log, ["ship"])
})

law("a resume does not hide a rename beside a failed step with nested work", function* ({ does, log }) {
  const { call, end } = makeOutage(inOrder(Effect.sleep(1_000), Effect.fail("down")))
  const codeOf = (name: string) =>
    inOrder(inParallel(step("ship", inOrder(does("pack"), call)), inOrder(sleep("nap", 300), does(name))), go)
  const app = yield* deployed(codeOf("charge"), { halts: true })
  yield* inOrder(end, app.deploy(codeOf("pay")), app.resume)
  assert.match(yield* app.failure, /"pay" is new.*"charge"/)
  assert.deepStrictEqual(log, ["pack", "charge"])
})

law("a broken rule is reported before work that is held back", function* ({ does }) {
  const app = yield* deployed(inOrder(does("a"), does("b"), go))
  yield* inOrder(app.deploy(inOrder(does("a"), inParallel(does("new"), does("a")))), app.resume)
  assert.include(yield* app.failure, "twice")
})

law("an interrupted execution ends although its handler has lost a step", function* ({ does }) {
  const codeOf = (refund: WorkflowCode) => Effect.onInterrupt(never, () => Effect.orDie(inOrder(refund, go)))
  const app = yield* deployed(codeOf(does("refund")))
  yield* inOrder(app.interrupt, wait3s, app.deploy(codeOf(Effect.void)), app.send("go"), wait3s)
  assert.isUndefined(yield* app.job)
})
