/**
 * Tests that a compensation which fails neither stops the others nor goes unreported. The helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect, Schedule, Schema } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { executeChild, failingStep, inOrder, inParallel, law, logInto, makeOutage, type WorkflowCode } from "./laws.ts"

const book = (name: string, cancel: WorkflowCode) =>
  Workflow.withCompensation(step(name, Effect.void), () => Effect.orDie(cancel))

/** The room is cancelled first, and the card is refunded last. */
const trip = (cancelRoom: WorkflowCode, cancelCar: WorkflowCode, refund: WorkflowCode) =>
  scenario(() => inOrder(book("charge", refund), book("car", cancelCar), book("room", cancelRoom), failingStep))

const busyOnce = step(
  "call",
  Activity.CurrentAttempt.use((n) => (n === 1 ? Effect.fail("busy") : Effect.void))
)

for (const how of ["at once", "after a backoff", "by a child"] as const)
  law(`after a failed compensation, the next one ends ${how}, and the rest run`, function* ({ does, log, note }) {
    const outage = makeOutage()
    const child = yield* scenario(() => Effect.void, { workflow: "Child" })
    const wait = {
      "at once": Effect.void,
      "after a backoff": Activity.retry(busyOnce, { schedule: Schedule.spaced("2 seconds") }),
      "by a child": executeChild(child)
    }[how]
    const cancelRoom = step("cancel room", inOrder(note("room"), outage.call))
    const app = yield* trip(cancelRoom, inOrder(wait, does("car")), does("refund"))
    yield* Effect.all([child.work, app.work, app.start, Effect.sleep(10_000)])
    assert.deepStrictEqual([yield* app.state, log], ["failed", ["room", "car", "refund"]])
    assert.include((yield* app.job)!.failure, 'The step "cancel room" has failed')
    yield* Effect.all([outage.end, app.resume])
    assert.strictEqual(yield* Effect.flip(app.result), "no")
    assert.deepStrictEqual(log, ["room", "car", "refund", "room"])
  })

const sleeps = Array.from({ length: 20 }, (_, i) => sleep(`day ${i}`, 86_400_000))
const endless: Record<string, WorkflowCode> = {
  "a signal": signal("returned"),
  "a signal after a sleep": inOrder(sleep("nap", 2_000), signal("returned")),
  "a signal with a time limit": Effect.raceFirst(signal("returned"), sleeps[0]!),
  "a signal beside many sleeps": inParallel(...sleeps, signal("returned")),
  "a signal inside a step": step("ask", signal("returned")),
  data: transactional("returned", Effect.flatMap(DSet.make("cars", { value: Schema.String }).has("mine"), Tx.check))
}
for (const [what, wait] of Object.entries(endless))
  law(`a failed compensation is reported if the next one waits for ${what}`, function* ({ does }) {
    const app = yield* trip(step("cancel room", Effect.fail("refused")), wait, does("refund"))
    yield* Effect.all([app.work, app.start, Effect.sleep(10_000)])
    assert.strictEqual(yield* app.state, "failed")
    assert.include((yield* app.job)!.failure, 'The step "cancel room" has failed')
  })

law("a failed compensation is logged while the next one waits for a child", function* ({ does }) {
  const lines: Array<string> = []
  const child = yield* scenario(() => signal("returned"), { workflow: "Child" })
  const app = yield* trip(step("cancel room", Effect.fail("refused")), executeChild(child), does("refund"))
  yield* Effect.all([child.work, Effect.provide(app.work, logInto(lines)), app.start, Effect.sleep(10_000)])
  assert.include(lines.join(), 'The step "cancel room" has failed')
})

law("a failed compensation is reported if the next finalizer suspends the execution itself", function* () {
  const suspends = Workflow.addFinalizer(() => Effect.flatMap(WorkflowInstance, Workflow.suspend))
  const app = yield* scenario(() =>
    inOrder(suspends, book("room", step("cancel room", Effect.fail("refused"))), failingStep)
  )
  yield* Effect.all([app.work, app.start, Effect.sleep(10_000)])
  assert.strictEqual(yield* app.state, "failed")
})
