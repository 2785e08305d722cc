/**
 * Tests `WeftWorkflow.patched` with several patches, nested work and unusual names. As in Temporal, `patched` guards a
 * step (an activity) that a deploy adds. Its option `before` names the work that follows the new step. If that work has
 * started, `patched` returns false, and the new step is skipped. Otherwise `patched` returns true, and the patch is
 * taken. After a rollback, old code that lacks a taken patch must stall before that work: its run fails and is retried,
 * as after a nondeterminism error in Temporal. The helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import { Activity, Workflow } from "effect/workflow"
import type { Next } from "../../../src/work/workflows/operations/patches.ts"
import { patched } from "../../../src/work/workflows/WeftWorkflow.ts"
import { loggedStep, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { inOrder, wait3s, type WorkflowCode, failingStep, law } from "./laws.ts"

const patchedStep = (log: Array<string>, name: string, before: Next): WorkflowCode =>
  Effect.asVoid(Effect.when(loggedStep(log, name), patched(name, { before })))

/**
 * Runs one execution with each version of the code in turn, until it waits. Version 0 starts it, and version N comes
 * with the signal "go N". Returns the execution's failure message, or else its state.
 */
const runReleases = Effect.fnUntraced(function* (...codes: ReadonlyArray<WorkflowCode>) {
  let current = 0
  const app = yield* scenario(() => codes[current]!)
  yield* app.work
  for (; current < codes.length; current++)
    yield* Effect.all([current === 0 ? app.start : app.send(`go ${current}`), wait3s, wait3s])
  current--
  return (yield* app.job)?.failure ?? (yield* app.state)
})

const [go1, go2] = [signal("go 1"), signal("go 2")]
const beforePay = (name: string) => patched(name, { before: { step: "pay" } })

for (const [what, earlier] of [
  ["guards another step", patched("other", { before: { step: "other" } })],
  ["is inside a completed step", step("outer", beforePay("inner"))],
  ["has become a plain step", inOrder(beforePay("plain"), step("plain", Effect.void))]
] as const)
  law(`old code stalls on a missing patch, even if an earlier patch ${what}`, function* ({ does, log }) {
    const plain = what.includes("plain") ? step("plain", Effect.void) : Effect.void
    const failure = yield* runReleases(inOrder(earlier, beforePay("verdict"), go1), inOrder(plain, go1, does("pay")))
    assert.include(failure, 'without the patch "verdict"')
    assert.deepStrictEqual(log, [])
  })

law("old code that lacks a patch taken inside a step stalls, even in a deeper nested step", function* ({ does }) {
  const old = inOrder(go1, step("inner", does("pay")))
  assert.include(
    yield* runReleases(step("outer", inOrder(beforePay("check"), old)), step("outer", old)),
    "without the patch"
  )
})

law("a replay that skips a completed inner step does not stall on the patch inside it", function* ({ does }) {
  const code = step("outer", inOrder(step("inner", beforePay("check")), go1, does("pay")))
  assert.strictEqual(yield* runReleases(code, code), "ended")
})

const inCompensation = (undo: WorkflowCode) =>
  inOrder(
    Workflow.withCompensation(step("book", Effect.void), () => Effect.orDie(undo)),
    failingStep
  )

law("old code that lacks a patch taken inside a compensation stalls in that compensation", function* ({ does, log }) {
  const old = inOrder(go1, does("pay"))
  assert.include(
    yield* runReleases(inCompensation(inOrder(beforePay("check"), old)), inCompensation(old)),
    "without the patch"
  )
  assert.deepStrictEqual(log, [])
})

law("in a compensation, `patched` is false if the next step, sleep or race has started", function* ({ does, log }) {
  const old = inOrder(does("pay"), sleep("nap", 10), Activity.raceAll("offers", [step("offer", Effect.void)]), go1)
  const next = inOrder(
    ...[{ step: "pay" }, { sleep: "nap" }, { race: "offers" }].map((next, i) => patchedStep(log, `${i}`, next)),
    old
  )
  assert.strictEqual(yield* runReleases(inCompensation(old), inCompensation(next)), "ended")
  assert.deepStrictEqual(log, ["pay"])
})

law("`patched` is false before a signal that arrived early and was then consumed", function* ({ log }) {
  let code = inOrder(signal("early"), go1)
  const app = yield* scenario(() => code)
  yield* Effect.all([app.start, app.send("early"), app.work, wait3s])
  code = inOrder(patchedStep(log, "a", { signal: "early" }), code)
  yield* Effect.all([app.send("go 1"), app.result])
  assert.deepStrictEqual(log, [])
})

law("`patched` is false if any one of the steps in `before` has started", function* ({ does, log }) {
  const old = inOrder(does("pay"), go1)
  yield* runReleases(old, inOrder(patchedStep(log, "a", { step: ["other", "pay"] }), old))
  assert.deepStrictEqual(log, ["pay"])
})

for (const [what, isTaken] of [
  ["taken", true],
  ["skipped", false]
] as const)
  law(`patched() is false before the step of an older patch that was already ${what}`, function* ({ log }) {
    const first = inOrder(patched("a", { before: isTaken ? { step: "pay" } : { signal: "go 1" } }), go1, go2)
    yield* runReleases(go1, first, inOrder(patchedStep(log, "b", { step: ["other", "a"] }), first))
    assert.deepStrictEqual(log, [])
  })

law("old code stalls at the step that `before` first named, even if a deploy changes `before`", function* ({ does }) {
  const [old, other] = [inOrder(go1, go2, does("pay")), patched("check", { before: { step: "other" } })]
  assert.include(yield* runReleases(inOrder(beforePay("check"), old), inOrder(other, old), old), "without the patch")
})

law("a patch taken before a skipped patch that it names is an error, even if checked twice", function* ({ log }) {
  const b = patched("b", { before: { step: "a" } })
  assert.include(
    yield* runReleases(go1, inOrder(b, b, patchedStep(log, "a", { signal: "go 1" }), go1)),
    "Let that one also name"
  )
})

law("`before` matches child workflows by key, even with slashes in their names and keys", function* ({ log }) {
  const [mail, bill] = [
    yield* scenario(() => Effect.void, { workflow: "shop/Mail" }),
    yield* scenario(() => Effect.void, { workflow: "Bill" })
  ]
  yield* Effect.all([mail.work, bill.work])
  const old = inOrder(mail.workflow.execute({ key: "first" }), bill.workflow.execute({ key: "Bill/7" }), go1)
  const next = inOrder(patchedStep(log, "a", { child: "first" }), patchedStep(log, "b", { child: "Bill/7" }), old)
  assert.strictEqual(yield* runReleases(old, next), "ended")
  assert.deepStrictEqual(log, [])
})

law("`patched` fails if any key in `before` is ambiguous, because an earlier child has it too", function* () {
  const child = yield* scenario(() => Effect.void, { workflow: "Child" })
  yield* child.work
  const code = inOrder(
    child.workflow.execute({ key: "A17" }),
    patched("check", { before: { step: "pay", child: "A17" } })
  )
  assert.include(yield* runReleases(code), '"NAME/A17"')
})

law("`patched` is false if the child in `before` was started without being awaited", function* ({ log }) {
  const child = yield* scenario(() => Effect.void, { workflow: "Child" })
  const old = inOrder(transactional("starts", child.workflow.execute({ key: "a" }, { discard: true })), go1, go2)
  yield* runReleases(old, inOrder(patchedStep(log, "a", { child: "a" }), old))
  assert.deepStrictEqual(log, [])
})

law("old code stalls at a short sleep inside a step, if a taken patch names that sleep", function* ({ does, log }) {
  const old = inOrder(go1, step("outer", inOrder(sleep("nap", 10), does("pay"))))
  assert.include(
    yield* runReleases(inOrder(patched("check", { before: { sleep: "nap" } }), old), old),
    "without the patch"
  )
  assert.deepStrictEqual(log, [])
})

law("`patched` is false if the step in `before` got a signal and its worker then shut down", function* ({ log }) {
  let code: WorkflowCode = step("outer", inOrder(signal("inner"), Effect.never))
  const app = yield* scenario(() => code)
  yield* Effect.all([app.start, app.send("inner")])
  const { stop } = yield* app.work
  yield* Effect.all([wait3s, stop])
  code = inOrder(patchedStep(log, "a", { step: "outer" }), step("outer", signal("inner")))
  yield* Effect.all([app.work, app.result])
  assert.deepStrictEqual(log, [])
})

law("`patched` is false if the step in `before` has failed, even after a resume restarts it", function* ({ log }) {
  let code: WorkflowCode = failingStep
  const app = yield* scenario(() => code, { halts: true })
  const { stop } = yield* app.work
  yield* Effect.all([app.start, wait3s])
  code = step("fails", Effect.never)
  yield* Effect.all([app.resume, wait3s, stop])
  code = inOrder(patchedStep(log, "a", { step: "fails" }), step("fails", Effect.void))
  yield* Effect.all([app.work, app.result])
  assert.deepStrictEqual(log, [])
})
