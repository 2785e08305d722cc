/** The guard beside parallel branches, races and cleanups, where unchanged code may come to its work in another order. */
import { assert } from "@effect/vitest"
import { Deferred, Effect, Schema } from "effect"
import { DurableDeferred, Workflow } from "effect/workflow"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import { executions, promiseOf, signal, sleep, step } from "../../../support/workflows/support.ts"
import { deployed, failingStep, inOrder, inParallel, law, makeOutage, wait3s, type WorkflowCode } from "../laws.ts"

const [go, later, never] = [signal("go"), signal("later"), signal("never")]
const bug = Effect.die("a bug")
const isPlain = { isPlain: true }

/** `first` ends `second`, unless that has ended by then. */
const ends = (first: WorkflowCode, second: WorkflowCode) =>
  Effect.ignore(inParallel(inOrder(first, Effect.fail("no")), second))

const fastBranches = {
  "a received signal": go,
  "a signal that came before its wait": inOrder(step("first", Effect.sleep(2_500)), go),
  "a finished step": step("first", Effect.sleep(2_500))
}

for (const [what, fast] of Object.entries(fastBranches))
  law(`in a restarted step, ${what} does not end a branch that had finished before`, function* ({ does, log }) {
    const slow = inOrder(Effect.sleep(2_000), does("charge"))
    const app = yield* deployed(step("outer", inOrder(ends(fast, slow), later, does("ship"))))
    yield* inOrder(app.send("go"), Effect.sleep("10 seconds"), app.send("later"), wait3s)
    assert.deepStrictEqual([yield* app.failure, log], ["", ["charge", "ship"]])
  })

law("in a restarted step, an outcome waits for a branch whose work a stop has cut off", function* ({ does, log }) {
  let isCut = true
  const charge = step(
    "charge",
    Effect.suspend(() => (isCut ? Effect.never : Effect.void))
  )
  const both = ends(step("first", Effect.sleep(1_500)), inOrder(Effect.sleep(1_000), charge))
  const app = yield* deployed(step("outer", inOrder(both, does("ship"))))
  yield* app.stop
  isCut = false
  yield* inOrder(app.restart, wait3s)
  assert.deepStrictEqual([yield* app.failure, log], ["", ["ship"]])
})

law("a time limit around nested steps does not delay their replay, or an added step", function* ({ does, log }) {
  const codeOf = (fee: WorkflowCode) =>
    step(
      "outer",
      Effect.timeout(inOrder(does("a"), fee, does("b"), step("c", Effect.sleep(5_000)), does("ship")), "1 hour")
    )
  const app = yield* deployed(codeOf(Effect.void))
  yield* inOrder(app.deploy(codeOf(inOrder(WeftWorkflow.added("fee"), does("fee")))), Effect.sleep("10 seconds"))
  assert.deepStrictEqual(log, ["a", "b", "fee", "ship"])
})

const cleanups: Record<string, (code: WorkflowCode, cleanup: Effect.Effect<unknown, never, any>) => WorkflowCode> = {
  "its own": (code, cleanup) => Effect.onError(code, () => cleanup),
  "another branch's": (code, cleanup) =>
    inParallel(
      Effect.onInterrupt(sleep("nap", 500), () => cleanup),
      inOrder(step("a", Effect.void), code)
    )
}

for (const [whose, guarded] of Object.entries(cleanups))
  law(`the cleanup after ${whose} bug does not hold back a later cleanup of the fixed code`, function* ({ does, log }) {
    const loser = Effect.ensuring(never, Effect.orDie(does("unlock")))
    const codeOf = (code: WorkflowCode) =>
      inOrder(guarded(code, Effect.orDie(does("alert"))), Effect.raceFirst(loser, sleep("limit", 500)), does("ship"))
    const app = yield* deployed(codeOf(bug), isPlain)
    yield* inOrder(app.deploy(codeOf(Effect.void)), app.resume, wait3s)
    assert.deepStrictEqual(log, ["alert", "unlock", "ship"])
  })

law("the cleanup after a fixed bug does not delay nested steps under a time limit", function* ({ does, log }) {
  const outer = step(
    "outer",
    Effect.timeout(inOrder(does("a"), does("b"), Effect.sleep(5_000), does("ship")), "1 hour")
  )
  const codeOf = (code: WorkflowCode) =>
    inOrder(
      Effect.onError(code, () => Effect.orDie(does("alert"))),
      outer
    )
  const app = yield* deployed(codeOf(bug), isPlain)
  yield* inOrder(app.deploy(codeOf(Effect.void)), app.resume, wait3s, app.restart, Effect.sleep("10 seconds"))
  assert.deepStrictEqual(log, ["alert", "a", "b", "ship"])
})

law("a fixed compensation need not come to the cleanup after its bug", function* ({ does, log }) {
  const undo = (code: WorkflowCode) =>
    inOrder(
      Effect.onError(code, () => Effect.orDie(does("alert"))),
      does("refund")
    )
  const codeOf = (code: WorkflowCode) =>
    inOrder(
      Workflow.withCompensation(does("charge"), () => Effect.orDie(undo(code))),
      failingStep
    )
  const app = yield* deployed(codeOf(bug), isPlain)
  yield* inOrder(app.deploy(codeOf(Effect.void)), app.resume, wait3s)
  assert.deepStrictEqual(log, ["charge", "alert", "refund"])
})

law("a rename in the cleanup after a caught defect stalls", function* ({ does, log }) {
  const codeOf = (name: string) =>
    inOrder(
      Effect.catchDefect(
        Effect.onError(bug, () => Effect.orDie(does(name))),
        () => Effect.void
      ),
      go
    )
  const app = yield* deployed(codeOf("refund"), isPlain)
  yield* inOrder(app.deploy(codeOf("repay")), app.resume)
  assert.match(yield* app.failure, /"repay" is new.*"refund"/)
  assert.deepStrictEqual(log, ["refund"])
})

law("a rollback continues a compensation after a bug has interrupted a finished step", function* ({ does, log }) {
  const charged = Workflow.withCompensation(does("charge"), () => Effect.orDie(inOrder(go, does("refund"))))
  const codeOf = (code: WorkflowCode) =>
    inOrder(
      Effect.onError(inParallel(does("book"), code), () => Effect.orDie(never)),
      charged,
      failingStep
    )
  const app = yield* deployed(codeOf(Effect.void), isPlain)
  yield* inOrder(app.deploy(codeOf(bug)), app.send("go"), wait3s, app.deploy(codeOf(Effect.void)), app.resume, wait3s)
  assert.deepStrictEqual(log, ["book", "charge", "refund"])
})

const race = (name: string, effect: WorkflowCode = promiseOf(100)) =>
  DurableDeferred.raceAll({ name, success: Schema.Any, error: Schema.Any, effects: [Effect.as(effect, name)] })

for (const cure of ["rollback", "release"])
  law(`a renamed race without waits stalls, and keeps its winner after a ${cure}`, function* ({ does, log }) {
    const codeOf = (name: string) => Effect.flatMap(race(name), (winner) => inOrder(go, does(winner)))
    const app = yield* deployed(codeOf("quote"))
    yield* inOrder(app.deploy(codeOf("offer")), app.send("go"))
    assert.match(yield* app.failure, /race "offer" is new.*race "quote"/)
    const renamed = { from: "quote", to: "offer" }
    if (cure === "release") yield* app.call(WeftWorkflow.release(app.workflow, app.id, { renamed }))
    else yield* inOrder(app.deploy(codeOf("quote")), app.resume)
    yield* wait3s
    assert.deepStrictEqual(log, ["quote"])
  })

law("a new race stores its winner once the branch beside it has come to the old work", function* ({ does }) {
  const old = inOrder(promiseOf(500), does("charge"), go)
  const app = yield* deployed(old)
  yield* inOrder(app.deploy(inParallel(old, race("quote"))), app.resume)
  assert.strictEqual(yield* app.failure, "")
  yield* inOrder(app.deploy(inParallel(old, race("offer"))), app.resume)
  assert.match(yield* app.failure, /race "offer" is new.*race "quote"/)
})

law("a bug that interrupts a whole step does not hide a rename in its branches", function* ({ does, log }) {
  const { call, end } = makeOutage(inOrder(Effect.sleep(500), bug))
  const codeOf = (name: string) =>
    inParallel(step("outer", inParallel(inOrder(does(name), go), later)), step("card", call))
  const app = yield* deployed(codeOf("charge"), isPlain)
  yield* inOrder(end, app.deploy(codeOf("pay")), app.resume, wait3s)
  assert.match(yield* app.failure, /"pay" is new.*"charge"/)
  assert.deepStrictEqual(log, ["charge"])
})

law("a stall that ends the branches of a step does not hide a rename in them", function* ({ does, log }) {
  const unreadable = DurableDeferred.await(DurableDeferred.make("later", { success: Schema.Int }))
  const codeOf = (name: string, other: WorkflowCode) =>
    step("outer", inParallel(inOrder(does(name), Effect.sleep(5_000), go), other))
  const app = yield* deployed(codeOf("charge", unreadable))
  yield* inOrder(app.send("later"), Effect.sleep(100), app.deploy(codeOf("pay", later)), app.resume, wait3s)
  assert.match(yield* app.failure, /"pay" is new.*"charge"/)
  assert.deepStrictEqual(log, ["charge"])
})

law("a nested step may lose its race before it begins", function* ({ does, log }) {
  yield* deployed(step("outer", inOrder(Effect.raceFirst(does("a"), Effect.void), does("ship"))))
  assert.deepStrictEqual(log, ["ship"])
})

law("a rename in the cleanup after a defect stalls beside another new cleanup", function* ({ does, log }) {
  const interrupted = Effect.raceFirst(Effect.ensuring(Effect.never, Effect.orDie(does("unlock"))), Effect.void)
  const caught = (name: string) =>
    Effect.catchDefect(
      Effect.onError(bug, () => Effect.orDie(does(name))),
      () => Effect.void
    )
  const app = yield* deployed(inOrder(caught("refund"), promiseOf(60_000)), isPlain)
  yield* inOrder(app.deploy(inParallel(interrupted, caught("repay"))), wait3s)
  assert.notInclude(log, "repay")
  assert.match(yield* app.failure, /"repay" is new.*"refund"/)
})

law("while an outcome waits for a slow branch, the step that this branch needs starts", function* ({ does, log }) {
  const code = Effect.flatMap(Deferred.make<void>(), (ready) =>
    inParallel(
      inOrder(step("first", Effect.sleep(1_000)), later, does("ship")),
      inOrder(Deferred.await(ready), does("charge")),
      step("open", inOrder(Deferred.succeed(ready, undefined), go))
    )
  )
  const app = yield* deployed(step("outer", code))
  yield* inOrder(app.restart, app.send("later"), wait3s)
  assert.deepStrictEqual(log, ["charge", "ship"])
})

law("a nested step that a deploy has removed stalls at once", function* ({ does }) {
  const codeOf = (first: WorkflowCode) => step("outer", inOrder(first, does("b"), go, does("ship")))
  const app = yield* deployed(codeOf(does("a")))
  yield* inOrder(app.deploy(codeOf(Effect.void)), app.send("go"))
  assert.match(yield* app.failure, /"ship" is new.*"a"/)
})

law("a race that is marked as added may end before old work", function* ({ does, log }) {
  const app = yield* deployed(inOrder(does("charge"), go))
  const code = inOrder(
    WeftWorkflow.added("quote"),
    Effect.flatMap(race("quote"), (it) => inOrder(does("charge"), go, does(it)))
  )
  yield* inOrder(app.deploy(code), app.send("go"), wait3s)
  assert.deepStrictEqual(log, ["charge", "quote"])
})

law("a race that each replay runs is not held back, and adds nothing to the journal", function* ({ does, undone }) {
  const app = yield* deployed(inOrder(race("quote", undone(does("book"), "cancel")), does("charge"), go))
  const before = yield* executions.journal.entries()
  yield* inOrder(app.restart, app.resume, wait3s)
  assert.deepStrictEqual(yield* executions.journal.entries(), before)
})

law("a race keeps its winner if a deploy takes it out of another", function* ({ does, log }) {
  const code = Effect.flatMap(race("quote"), (winner) => inOrder(go, does(winner)))
  const app = yield* deployed(race("outer", code))
  yield* inOrder(app.deploy(code), app.send("go"), wait3s)
  assert.deepStrictEqual(log, ["quote"])
})

law("a renamed race stalls although its loser has come to a step", function* ({ does }) {
  const codeOf = (name: string) => inOrder(race(name, Effect.raceFirst(does("a"), Effect.void)), go)
  const app = yield* deployed(codeOf("quote"))
  yield* inOrder(app.deploy(codeOf("offer")), app.resume)
  assert.match(yield* app.failure, /race "offer" is new/)
})

law("steps in the function or in a compensation need no record of their place", function* ({ does, undone }) {
  const app = yield* deployed(
    inOrder(
      Workflow.withCompensation(does("book"), () => Effect.orDie(go)),
      undone(does("charge"), "refund"),
      failingStep
    )
  )
  for (const name of ["charge", "refund"])
    assert.isUndefined(yield* executions.entry(["Law", app.id], "awaited", `step ${name}/1`))
})

law("a removed step does not make its branch wait for a step beside it", function* ({ does, log }) {
  const slow = step("slow", Effect.sleep("1 minute"))
  const app = yield* deployed(inParallel(inOrder(does("a"), does("b")), slow))
  const next = inParallel(inOrder(WeftWorkflow.removed("a"), does("b"), does("ship")), slow)
  yield* inOrder(app.deploy(next), wait3s)
  assert.deepStrictEqual(log, ["a", "b", "ship"])
})
