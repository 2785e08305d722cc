/** A child that is started with `discard` outlives the success of its parent. The helpers are in `laws.ts`. */
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import { Workflow } from "effect/workflow"
import { childSignal } from "../../../src/work/workflows/stored/entries.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import {
  executions,
  loggedStep,
  scenario,
  signal,
  sleep,
  step,
  transactional,
  workflowNamed
} from "../../support/workflows/support.ts"
import { failingStep, inOrder, inParallel, law, wait3s, type WorkflowCode } from "./laws.ts"

/** The receipt waits for a signal, and then logs "mail". `finish` returns whether that happens. */
const makeReceipt = Effect.fnUntraced(function* (log: Array<string>) {
  const child = yield* scenario(() => inOrder(signal("paid"), loggedStep(log, "mail")), { workflow: "Receipt" })
  const stopping = WeftWorkflow.withOptions(child.workflow, { onParentSuccess: "stop" })
  yield* child.work
  return {
    id: child.id,
    start: child.workflow.execute({ key: "a" }, { discard: true }),
    startUntilSuccess: stopping.execute({ key: "a" }, { discard: true }),
    await: child.workflow.execute({ key: "a" }),
    finish: Effect.map(inOrder(wait3s, child.send("paid"), wait3s), () => log.includes("mail"))
  }
})
type Receipt = Effect.Success<ReturnType<typeof makeReceipt>>

const nap = sleep("nap", 10_000)
const parents: Record<string, readonly [outlives: boolean, (receipt: Receipt) => WorkflowCode]> = {
  "succeeds at once": [true, ({ start }) => start],
  "succeeds after a replay": [true, ({ start }) => inOrder(start, nap)],
  "starts it in a step": [true, ({ start }) => inOrder(step("start", start), nap)],
  "starts it in a transactional step": [true, ({ start }) => inOrder(transactional("start", start), nap)],
  "starts it in the winner of a race": [true, ({ start }) => inOrder(Effect.raceFirst(start, signal("never")), nap)],
  "gives up a wait for it": [true, (it) => inOrder(it.start, Effect.raceFirst(it.await, nap))],
  "has awaited it first": [true, (it) => Effect.flatMap(Effect.forkChild(it.await), () => inOrder(nap, it.start))],
  "starts it again after a lost race": [true, (it) => inOrder(Effect.raceFirst(it.await, nap), it.start)],
  "starts it in a fork that still waits": [true, (it) => inOrder(Effect.forkChild(inOrder(it.start, it.await)), nap)],
  "only awaits it in a fork": [false, (it) => inOrder(Effect.forkChild(it.await), nap)],
  "starts it in the loser of a race": [false, ({ start }) => Effect.raceFirst(inOrder(start, signal("never")), nap)],
  "starts it in the loser of a race in a finalizer": [
    false,
    ({ start }) => Workflow.addFinalizer(() => Effect.ignore(Effect.raceFirst(inOrder(start, signal("never")), nap)))
  ],
  fails: [false, ({ start }) => inParallel(start, inOrder(nap, failingStep))],
  'has set onParentSuccess: "stop"': [false, (it) => inOrder(it.startUntilSuccess, nap)]
}
for (const [what, [outlives, body]] of Object.entries(parents))
  law(`a child ${outlives ? "continues" : "stops"} if its parent ${what}`, function* ({ log }) {
    const receipt = yield* makeReceipt(log)
    const parent = yield* scenario(() => body(receipt))
    yield* inOrder(parent.work, Effect.exit(parent.result))
    assert.strictEqual(yield* receipt.finish, outlives)
  })

law("a child stops if its parent is interrupted", function* ({ log }) {
  const receipt = yield* makeReceipt(log)
  const parent = yield* scenario(() => inOrder(receipt.start, nap))
  yield* inOrder(parent.work, parent.start, wait3s, parent.interrupt)
  assert.isFalse(yield* receipt.finish)
})

law("a child stops if a compensation has started it", function* ({ log }) {
  const receipt = yield* makeReceipt(log)
  const parent = yield* scenario(() =>
    inOrder(
      Workflow.withCompensation(Effect.void, () => Effect.asVoid(receipt.start)),
      failingStep
    )
  )
  yield* inOrder(parent.work, Effect.flip(parent.result))
  assert.deepStrictEqual(
    [yield* executions.journal.has(["Receipt", receipt.id, "start", ""]), yield* receipt.finish],
    [true, false]
  )
})

for (const outlives of [true, false])
  law(`a deploy of the option does not change a child that ${outlives ? "continues" : "stops"}`, function* ({ log }) {
    const receipt = yield* makeReceipt(log)
    const starts = [receipt.start, receipt.startUntilSuccess]
    const parent = yield* scenario(() => inOrder(starts[outlives ? 0 : 1]!, nap))
    yield* inOrder(parent.work, parent.start, wait3s)
    // The entry of a child that stops is the one that each release has stored.
    const entry = yield* executions.entry(["Law", parent.id], "owned", childSignal(["Receipt", receipt.id]))
    assert.deepStrictEqual(entry?.value, {
      state: "running",
      child: ["Receipt", receipt.id],
      ...(outlives && { outlives })
    })
    starts.reverse()
    yield* parent.result
    assert.strictEqual(yield* receipt.finish, outlives)
  })

law("the outcome of a child does not reach a new execution with the key of its parent", function* ({ log }) {
  const receipt = yield* makeReceipt(log)
  let body: WorkflowCode = receipt.start
  const parent = yield* scenario(() => body)
  yield* inOrder(parent.work, parent.result, parent.call(WeftWorkflow.remove(parent.workflow, parent.id)))
  body = signal("never")
  yield* parent.start
  assert.isTrue(yield* receipt.finish)
  assert.isEmpty(yield* executions.journal.keys({ prefix: ["Law", parent.id, "signal"] }))
})

law("the deletion of a parent leaves nothing of a child that is gone", function* ({ log }) {
  const receipt = yield* makeReceipt(log)
  const parent = yield* scenario(() => inOrder(receipt.start, receipt.await))
  yield* inOrder(parent.work, parent.start, receipt.finish)
  yield* parent.call(WeftWorkflow.remove(workflowNamed("Receipt"), receipt.id))
  yield* parent.call(WeftWorkflow.remove(parent.workflow, parent.id))
  assert.strictEqual(yield* executions.journal.size, 0)
})
