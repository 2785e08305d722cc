/** The faults that the random stories of this folder have found, and the guards that they seldom need. */
import { assert } from "@effect/vitest"
import { Effect, Schedule } from "effect"
import { Activity } from "effect/workflow"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import { executions, signal, sleep, step } from "../../../support/workflows/support.ts"
import { deployed, failingStep, inOrder, inParallel, law, makeOutage, wait3s, type WorkflowCode } from "../laws.ts"

type App = Effect.Success<ReturnType<typeof deployed>>

const go = signal("go")
const release = ({ call, id, workflow }: App, ...gone: Array<string>) =>
  call(WeftWorkflow.release(workflow, id, { gone }))

law("a signal does not end a branch before its step has come back to the work in it", function* ({ does, log }) {
  const branch = inOrder(Effect.sleep(2_000), does("charge"), signal("never"))
  const app = yield* deployed(step("outer", inOrder(Effect.raceFirst(branch, go), does("ship"))))
  yield* inOrder(wait3s, app.send("go"))
  assert.deepStrictEqual([yield* app.failure, log], ["", ["charge", "ship"]])
})

law("a removed sleep does not delay the replay of a step behind it", function* ({ does, log }) {
  const outer = step("outer", inOrder(does("charge"), go, does("ship")))
  const app = yield* deployed(inOrder(sleep("pause", 1_500), outer))
  yield* inOrder(app.deploy(inOrder(WeftWorkflow.removed("pause"), outer)), app.send("go"), wait3s)
  assert.deepStrictEqual(log, ["charge", "ship"])
})

law("a step counts as begun once a step inside it has, even without a stop or a pause", function* ({ does }) {
  const app = yield* deployed(step("charge", inOrder(does("card"), Effect.never)))
  assert.isDefined(yield* executions.entry(["Law", app.id], "awaited", "step charge/1"))
})

law("work that has moved into another step does not count once that has finished", function* ({ does, log }) {
  const app = yield* deployed(step("old", inOrder(does("card"), go)))
  const code = inOrder(step("new", does("card")), go, does("ship"))
  yield* inOrder(app.deploy(code), app.resume, wait3s, release(app, "old", "card", "go"), wait3s)
  yield* executions.journal.removeMany([["Law", app.id, "awaited", "step old/1"]])
  yield* executions.journal.removeMany([["Law", app.id, "started", "old/1"]])
  yield* app.send("go")
  assert.deepStrictEqual([yield* app.failure, log], ["", ["card", "ship"]])
})

law("the cleanup after a typed error holds back a step that is added before it", function* ({ does, log }) {
  const codeOf = (fee: WorkflowCode) =>
    Effect.ensuring(inOrder(fee, Effect.fail("no")), Effect.orDie(inOrder(does("unlock"), go)))
  const app = yield* deployed(codeOf(Effect.void))
  yield* inOrder(app.deploy(codeOf(does("fee"))), app.resume)
  assert.match(yield* app.failure, /"fee" is new.*"unlock"/)
  assert.deepStrictEqual(log, ["unlock"])
})

law("the cleanup after a typed error that has waited for a resume holds back nothing", function* ({ does, log }) {
  const { call, end } = makeOutage()
  const code = Effect.onError(inOrder(call, does("ship")), () => does("alert"))
  const app = yield* deployed(code, { halts: true })
  yield* inOrder(end, app.resume, wait3s)
  assert.deepStrictEqual(log, ["alert", "ship"])
})

law("the check passes a step behind a short sleep that a stop has not stored", function* () {
  const code = inOrder(sleep("pause", 200), step("slow", Effect.never), failingStep)
  const app = yield* deployed(Effect.andThen(go, code))
  yield* inOrder(app.send("go"), Effect.sleep(400), app.stop)
  const { counts } = yield* WeftWorkflow.check(
    app.workflow.toLayer(() => Effect.andThen(go, code) as Effect.Effect<void>)
  )
  assert.deepStrictEqual([counts.mayStall, counts.unknown], [0, 1])
})

law("a rename can be released although new work in another branch is held back first", function* ({ does, log }) {
  const app = yield* deployed(inOrder(does("charge"), go))
  yield* inOrder(app.deploy(inOrder(inParallel(does("mail"), does("pay")), go)), app.resume)
  assert.include(yield* app.failure, "--renamed charge --to NEW_NAME")
  yield* inOrder(
    app.call(WeftWorkflow.release(app.workflow, app.id, { renamed: { from: "charge", to: "pay" } })),
    wait3s
  )
  assert.deepStrictEqual((yield* executions.entry(["Law", app.id], "awaited", "step charge/1"))?.value, {
    renamedTo: "step pay/1"
  })
  assert.deepStrictEqual(log, ["charge"])
})

law("a resume repeats a step whose bug has hit the cleanup after a typed error", function* ({ does, log }) {
  const { call, end } = makeOutage(Effect.die("a bug"))
  const guarded = Effect.ensuring(Effect.fail("no"), Effect.orDie(step("unlock", call)))
  const app = yield* deployed(
    inOrder(
      Effect.catch(guarded, () => Effect.void),
      does("ship")
    ),
    { isPlain: true }
  )
  yield* inOrder(end, app.resume, wait3s)
  assert.deepStrictEqual(log, ["ship"])
})

law("the check names a compensation that is owed, and that the code lacks", function* ({ does, undone }) {
  const old = inOrder(undone(does("charge"), "refund"), undone(step("ship", go), "recall"))
  const app = yield* deployed(old)
  const check = (code: WorkflowCode) => WeftWorkflow.check(app.workflow.toLayer(() => code as Effect.Effect<void>))
  const { findings } = yield* check(inOrder(WeftWorkflow.removed("charge", "ship"), go))
  assert.match(findings[0]!.cause, /compensation of the step "charge"/)
  assert.notMatch((yield* check(old)).findings[0]!.cause, /compensation/)
})

law("a renamed step does not sleep its backoffs again", function* ({ does, log }) {
  const second = Activity.CurrentAttempt.use((attempt) => (attempt === 1 ? Effect.fail("no") : Effect.void))
  const codeOf = (name: string) =>
    inOrder(Activity.retry(step(name, second), { schedule: Schedule.spaced("10 minutes") }), go, does("ship"))
  const app = yield* deployed(codeOf("charge"))
  yield* inOrder(Effect.sleep("11 minutes"), app.deploy(codeOf("pay")), app.send("go"), wait3s)
  yield* inOrder(
    app.call(WeftWorkflow.release(app.workflow, app.id, { renamed: { from: "charge", to: "pay" } })),
    wait3s
  )
  assert.deepStrictEqual(log, ["ship"])
})
