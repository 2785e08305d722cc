/**
 * Tests `WeftWorkflow.patched` with several patches, nested work and unusual names. It returns false, so the new step
 * is skipped, if work named in `before` counts as begun. Once it has returned true, old code without the patch must
 * stall before that work. The helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import { Activity, Workflow } from "effect/workflow"
import type { Next } from "../../../src/work/workflows/operations/patches.ts"
import { patched } from "../../../src/work/workflows/WeftWorkflow.ts"
import { logged, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { all, aWhile, type Code, fails, law } from "./laws.ts"

const patchedStep = (log: Array<string>, name: string, before: Next): Code =>
  Effect.asVoid(Effect.when(logged(log, name), patched(name, { before })))

/** Runs each release until it waits. The signal "go N" comes with release N, from 0. Returns the failure, or the state. */
const runReleases = Effect.fnUntraced(function* (...codes: ReadonlyArray<Code>) {
  let current = 0
  const app = yield* scenario(() => codes[current]!)
  yield* app.work
  for (; current < codes.length; current++)
    yield* Effect.all([current === 0 ? app.start : app.send(`go ${current}`), aWhile, aWhile])
  current--
  return (yield* app.job)?.failure ?? (yield* app.state)
})

const [go1, go2] = [signal("go 1"), signal("go 2")]
const beforePay = (name: string) => patched(name, { before: { step: "pay" } })

for (const [what, earlier] of [
  ["names other work", patched("other", { before: { step: "other" } })],
  ["is in a step that has ended", step("outer", beforePay("inner"))],
  ["has become a plain step", all(beforePay("plain"), step("plain", Effect.void))]
] as const)
  law(`old code stalls at a patch, although an earlier patch ${what}`, function* ({ does, log }) {
    const plain = what.includes("plain") ? step("plain", Effect.void) : Effect.void
    const failure = yield* runReleases(all(earlier, beforePay("verdict"), go1), all(plain, go1, does("pay")))
    assert.include(failure, 'without the patch "verdict"')
    assert.deepStrictEqual(log, [])
  })

law("a patch in a step stalls old code at a more deeply nested step", function* ({ does }) {
  const old = all(go1, step("inner", does("pay")))
  assert.include(
    yield* runReleases(step("outer", all(beforePay("check"), old)), step("outer", old)),
    "without the patch"
  )
})

law("a patch in an inner step that has ended does not stall the outer one", function* ({ does }) {
  const code = step("outer", all(step("inner", beforePay("check")), go1, does("pay")))
  assert.strictEqual(yield* runReleases(code, code), "ended")
})

const inCompensation = (undo: Code) =>
  all(
    Workflow.withCompensation(step("book", Effect.void), () => Effect.orDie(undo)),
    fails
  )

law("a patch in a compensation stalls old code in that compensation", function* ({ does, log }) {
  const old = all(go1, does("pay"))
  assert.include(
    yield* runReleases(inCompensation(all(beforePay("check"), old)), inCompensation(old)),
    "without the patch"
  )
  assert.deepStrictEqual(log, [])
})

law("a patch is skipped if its step, sleep or race has begun in a compensation", function* ({ does, log }) {
  const old = all(does("pay"), sleep("nap", 10), Activity.raceAll("offers", [step("offer", Effect.void)]), go1)
  const next = all(
    ...[{ step: "pay" }, { sleep: "nap" }, { race: "offers" }].map((next, i) => patchedStep(log, `${i}`, next)),
    old
  )
  assert.strictEqual(yield* runReleases(inCompensation(old), inCompensation(next)), "ended")
  assert.deepStrictEqual(log, ["pay"])
})

law("a patch before a signal is skipped, also if the signal arrived before the wait", function* ({ log }) {
  let code = all(signal("early"), go1)
  const app = yield* scenario(() => code)
  yield* Effect.all([app.start, app.send("early"), app.work, aWhile])
  code = all(patchedStep(log, "a", { signal: "early" }), code)
  yield* Effect.all([app.send("go 1"), app.result])
  assert.deepStrictEqual(log, [])
})

law("a patch is skipped if any step in its `before` has begun", function* ({ does, log }) {
  const old = all(does("pay"), go1)
  yield* runReleases(old, all(patchedStep(log, "a", { step: ["other", "pay"] }), old))
  assert.deepStrictEqual(log, ["pay"])
})

for (const [what, isTaken] of [
  ["taken", true],
  ["skipped", false]
] as const)
  law(`a patch is skipped if it precedes a step whose own patch was ${what}`, function* ({ log }) {
    const first = all(patched("a", { before: isTaken ? { step: "pay" } : { signal: "go 1" } }), go1, go2)
    yield* runReleases(go1, first, all(patchedStep(log, "b", { step: ["other", "a"] }), first))
    assert.deepStrictEqual(log, [])
  })

law("a replay with another `before` does not change where old code stalls", function* ({ does }) {
  const [old, other] = [all(go1, go2, does("pay")), patched("check", { before: { step: "other" } })]
  assert.include(yield* runReleases(all(beforePay("check"), old), all(other, old), old), "without the patch")
})

law("a patch that was wrongly taken is reported, even if `patched` was called twice", function* ({ log }) {
  const b = patched("b", { before: { step: "a" } })
  assert.include(
    yield* runReleases(go1, all(b, b, patchedStep(log, "a", { signal: "go 1" }), go1)),
    "Let that one also name"
  )
})

law("`before` finds children by key in several workflows, also with slashes in names and keys", function* ({ log }) {
  const [mail, bill] = [
    yield* scenario(() => Effect.void, { workflow: "shop/Mail" }),
    yield* scenario(() => Effect.void, { workflow: "Bill" })
  ]
  yield* Effect.all([mail.work, bill.work])
  const old = all(mail.workflow.execute({ key: "first" }), bill.workflow.execute({ key: "Bill/7" }), go1)
  const next = all(patchedStep(log, "a", { child: "first" }), patchedStep(log, "b", { child: "Bill/7" }), old)
  assert.strictEqual(yield* runReleases(old, next), "ended")
  assert.deepStrictEqual(log, [])
})

law("`before` is refused if any of its entries is the key of an earlier child", function* () {
  const child = yield* scenario(() => Effect.void, { workflow: "Child" })
  yield* child.work
  const code = all(child.workflow.execute({ key: "A17" }), patched("check", { before: { step: "pay", child: "A17" } }))
  assert.include(yield* runReleases(code), '"NAME/A17"')
})

law("a patch is skipped if its child still runs, although nothing waits for it", function* ({ log }) {
  const child = yield* scenario(() => Effect.void, { workflow: "Child" })
  const old = all(transactional("starts", child.workflow.execute({ key: "a" }, { discard: true })), go1, go2)
  yield* runReleases(old, all(patchedStep(log, "a", { child: "a" }), old))
  assert.deepStrictEqual(log, [])
})

law("old code stalls at a short sleep inside a step, if a patch names it", function* ({ does, log }) {
  const old = all(go1, step("outer", all(sleep("nap", 10), does("pay"))))
  assert.include(yield* runReleases(all(patched("check", { before: { sleep: "nap" } }), old), old), "without the patch")
  assert.deepStrictEqual(log, [])
})

law("a patch is skipped if a stop has interrupted its step after a signal", function* ({ log }) {
  let code: Code = step("outer", all(signal("inner"), Effect.never))
  const app = yield* scenario(() => code)
  yield* Effect.all([app.start, app.send("inner")])
  const { stop } = yield* app.work
  yield* Effect.all([aWhile, stop])
  code = all(patchedStep(log, "a", { step: "outer" }), step("outer", signal("inner")))
  yield* Effect.all([app.work, app.result])
  assert.deepStrictEqual(log, [])
})

law("a patch is skipped if its step has failed, also after a resume", function* ({ log }) {
  let code: Code = fails
  const app = yield* scenario(() => code, { halts: true })
  const { stop } = yield* app.work
  yield* Effect.all([app.start, aWhile])
  code = step("fails", Effect.never)
  yield* Effect.all([app.resume, aWhile, stop])
  code = all(patchedStep(log, "a", { step: "fails" }), step("fails", Effect.void))
  yield* Effect.all([app.work, app.result])
  assert.deepStrictEqual(log, [])
})
