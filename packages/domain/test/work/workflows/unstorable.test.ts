/** Tests that an interrupt does not repeat a step whose outcome can't be stored, and still compensates the others. */
import { assert } from "@effect/vitest"
import { Effect, Schema } from "effect"
import { Activity } from "effect/workflow"
import { scenario, signal, step } from "../../support/workflows/support.ts"
import { inOrder, inParallel, law as anyLaw, wait3s, type WorkflowCode } from "./laws.ts"

const valueBytes = 20_000
const large = "x".repeat(valueBytes)
const law: typeof anyLaw = (name, body) => anyLaw(name, body, { valueBytes })

const unstorable: Record<string, (ran: WorkflowCode) => WorkflowCode> = {
  "a result that is too large": (ran) => step("render", Effect.as(ran, large)),
  "an error that is too large": (ran) => step("render", Effect.andThen(ran, Effect.fail(large))),
  "a result that does not match its Schema": (ran) =>
    Activity.make({ name: "render", success: Schema.Int, execute: Effect.orDie(Effect.as(ran, 0.5)) })
}

for (const [what, render] of Object.entries(unstorable))
  law(`an interrupt skips a step with ${what}`, function* ({ does, log, note, undone }) {
    const app = yield* scenario(() => inOrder(undone(does("charge"), "refund"), render(note("render"))))
    yield* inOrder(app.work, app.start, wait3s)
    assert.include((yield* app.job)?.failure, `The step "render" has run, but its result can't be stored`)
    yield* inOrder(app.interrupt, Effect.exit(app.result))
    assert.deepStrictEqual(log, ["charge", "render", "refund"])
  })

for (const isNested of [false, true])
  law(`its own compensation is left to an operator, nested: ${isNested}`, function* ({ does, log, note, undone }) {
    const render = step("render", Effect.as(note("render"), large))
    const code = undone(isNested ? step("outer", Effect.asVoid(render)) : render, "delete")
    const app = yield* scenario(() => inOrder(undone(does("charge"), "refund"), code))
    yield* inOrder(app.work, app.start, wait3s, app.interrupt, wait3s, app.interrupt, wait3s)
    assert.include((yield* app.job)?.failure, `It can't undo the step "${isNested ? "outer" : "render"}"`)
    assert.deepStrictEqual(log, ["charge", "render", "refund"])
  })

law("parallel steps finish, and a resume repeats only the refused one", function* ({ log, note, slow }) {
  let result = large
  const render = Effect.map(note("render"), () => result)
  const app = yield* scenario(() => inOrder(inParallel(step("render", render), slow("mail")), signal("go")))
  yield* inOrder(app.work, app.start, wait3s, wait3s)
  result = "small"
  yield* inOrder(app.resume, app.send("go"), app.result)
  assert.deepStrictEqual(log, ["render", "mail begins", "mail", "render"])
})
