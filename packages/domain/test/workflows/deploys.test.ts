/** An orderly stop and new code repeat no step. */
import { assert } from "@effect/vitest"
import { Clock, Effect, Schema } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { race, scenario, signal, sleep, step } from "../../testing/workflows/support.ts"
import { all, aWhile, beside, fails, law, type Part, resumeWith } from "./laws.ts"

const grace = "10 seconds"
const millisOf = <E, R>(self: Effect.Effect<unknown, E, R>) =>
  Effect.map(Effect.all([Clock.currentTimeMillis, self, Clock.currentTimeMillis]), ([from, , to]) => to - from)

for (const where of ["function", "compensations"] as const)
  law(`a worker that stops ends its step in the ${where}, and begins no other`, function* ({ log, slow }) {
    const steps = ["a", "b", "c"].map((name) => Effect.orDie(slow(name)))
    const undone = steps.toReversed().map((each) => Workflow.withCompensation(Effect.void, () => each))
    const it = yield* scenario(() => (where === "function" ? all(...steps) : all(...undone, fails)), { grace })
    const { stop } = yield* it.work
    yield* Effect.all([it.start, aWhile])
    assert.isBelow(yield* millisOf(stop), 3_000)
    assert.deepStrictEqual([log, (yield* it.job)?.failure], [["a begins", "a"], undefined])
    assert.isBelow(yield* millisOf(Effect.all([it.work, Effect.exit(it.result)])), 11_000)
    assert.deepStrictEqual(log, ["a begins", "a", "b begins", "b", "c begins", "c"])
  })

law("a worker that stops lets a step run its parts", function* ({ does, log, slow }) {
  const it = yield* scenario(() => all(step("outer", all(slow("a"), does("b"))), does("c")), { grace })
  const { stop } = yield* it.work
  yield* Effect.all([it.start, aWhile, stop])
  assert.deepStrictEqual(log, ["a begins", "a", "b"])
})

law("a time limit still ends a step while its worker stops", function* ({ does, log, slow }) {
  const limited = race(slow("late"), sleep("limit", 4_500))
  const it = yield* scenario(() => beside(limited, all(sleep("nap", 3_500), does("next"))), { grace })
  const { stop } = yield* it.work
  yield* Effect.all([it.start, aWhile, stop, it.work, it.result])
  assert.deepStrictEqual(log, ["late begins", "next"])
})

for (const success of [Schema.Void, Schema.String] as ReadonlyArray<Schema.Codec<any>>)
  for (const change of ["added", "renamed", "replaced"] as const)
    law(`a step with a ${success.ast._tag} is ${change} while its execution waits`, function* ({ does, log, note }) {
      const named = (name: string) =>
        Activity.make({ name, success, execute: Effect.as(note(name), success === Schema.Void ? undefined : name) })
      let middle: Part = named("charge")
      const it = yield* scenario(() => all(does("first"), middle, signal("go"), does("ship")))
      yield* Effect.all([it.work, it.start, aWhile])
      middle = change === "added" ? all(named("pay"), middle) : named("pay")
      yield* Effect.all([it.send("go"), aWhile, it.resume, aWhile])
      if (change !== "added") assert.match((yield* it.job)!.failure!, /"pay" instead of the step "charge"/)
      if (change === "renamed") middle = named("charge")
      yield* Effect.all([change === "replaced" ? resumeWith(it, "pay") : it.resume, it.result])
      assert.deepStrictEqual(log, ["first", "charge", ...(change === "renamed" ? [] : ["pay"]), "ship"])
    })

law("a step that was added does not hide a later one that was renamed", function* ({ does, log }) {
  let code = all(does("first"), does("charge"))
  const it = yield* scenario(() => all(code, signal("go")))
  yield* Effect.all([it.work, it.start, aWhile])
  code = all(does("audit"), does("first"), does("pay"))
  yield* Effect.all([it.send("go"), aWhile])
  assert.deepStrictEqual(log, ["first", "charge"])
  assert.match((yield* it.job)!.failure!, /"pay" instead of the step "charge"/)
  yield* Effect.all([resumeWith(it, "pay"), it.result])
  assert.deepStrictEqual(log, ["first", "charge", "audit", "pay"])
})

law("the deploy that mends a failed step does not repeat a step that it renames", function* ({ does, log }) {
  const alert = Effect.onError(() => does("alert"))
  let code = alert(all(does("charge"), step("ship", Effect.delay(Effect.fail("no"), 10))))
  const it = yield* scenario(() => code, { halts: true })
  yield* Effect.all([it.work, it.start, aWhile])
  code = alert(all(does("pay"), does("ship")))
  yield* Effect.all([it.resume, aWhile])
  assert.match((yield* it.job)!.failure!, /"pay" instead of the step "charge"/)
  code = alert(all(does("charge"), does("check"), does("ship")))
  yield* Effect.all([it.resume, it.result])
  assert.deepStrictEqual(log, ["charge", "alert", "check", "ship"])
})

law("another execution gets only the real result of a step that was added", function* () {
  const other = yield* scenario(() => signal("price"), { workflow: "Other" })
  const price = DurableDeferred.make("price", { success: Schema.String })
  const token = DurableDeferred.tokenFromExecutionId(price, { workflow: other.workflow, executionId: other.id })
  let added: Part = Effect.void
  const it = yield* scenario(() => all(added, step("old", Effect.succeed("old")), signal("go")))
  yield* Effect.all([other.work, other.start, it.work, it.start, aWhile])
  added = Effect.flatMap(step("new", Effect.succeed("new")), (value) =>
    DurableDeferred.succeed(price, { token, value })
  )
  yield* it.send("go")
  assert.strictEqual(yield* other.result, "new")
})

law("a step that was removed is no old name of a later one", function* ({ does, log }) {
  let removed: Part = does("old")
  const it = yield* scenario(() => all(removed, signal("go"), does("ship")))
  yield* Effect.all([it.work, it.start, aWhile])
  removed = Effect.void
  yield* Effect.all([it.send("go"), it.result])
  assert.deepStrictEqual(log, ["old", "ship"])
})
