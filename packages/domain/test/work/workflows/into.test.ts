/** Tests that each replay of `DurableDeferred.into` returns its first result. */
import { assert } from "@effect/vitest"
import { Effect, Schema } from "effect"
import { DurableDeferred } from "effect/workflow"
import { scenario, signal, step } from "../../support/workflows/support.ts"
import { failingStep, inOrder, law, makeOutage, resumeWith, wait3s, type WorkflowCode } from "./laws.ts"

const Price = DurableDeferred.make("price", { success: Schema.String, error: Schema.Any })
const into = (effect: WorkflowCode) => DurableDeferred.into(Effect.map(effect, String), Price)

/** Returns an effect that has another result each time. */
const counter = (count = 0) => Effect.sync(() => ++count)

/** Returns what `code` gives in the third replay. `sent` is a price that comes from outside before the first run. */
const replayed = Effect.fnUntraced(function* (code: WorkflowCode, sent?: string) {
  const app = yield* scenario(() => Effect.tap(code, inOrder(signal("go"), signal("end"))))
  yield* inOrder(app.start, sent === undefined ? Effect.void : app.send("price", sent))
  yield* inOrder(app.work, wait3s, app.send("go"), wait3s, app.send("end"))
  return yield* app.result
})

law("a replay returns the first value, as its deferred does", function* () {
  assert.deepStrictEqual(yield* replayed(Effect.all([into(counter()), DurableDeferred.await(Price)])), ["1", "1"])
})

law("each call keeps its own value, also if a signal has come first", function* () {
  const code = Effect.all([into(counter()), into(counter(10)), DurableDeferred.await(Price)])
  assert.deepStrictEqual(yield* replayed(code, "outside"), ["1", "11", "outside"])
})

law("a replay does not turn a failure into a success", function* () {
  const flaky = Effect.flatMap(counter(), (count) => (count === 1 ? Effect.fail("down") : Effect.void))
  assert.strictEqual(yield* replayed(Effect.catch(into(flaky), Effect.succeed)), "down")
})

law("a replay does not turn a success into a failure", function* () {
  const flaky = Effect.flatMap(counter(), (count) => (count === 1 ? Effect.succeed("up") : Effect.fail("down")))
  assert.strictEqual(yield* replayed(into(flaky)), "up")
})

law("a signal to its own execution does not change the result of its sender", function* () {
  const send = Effect.flatMap(Effect.all([DurableDeferred.token(Price), counter()]), ([token, count]) =>
    Effect.as(Effect.uninterruptible(DurableDeferred.succeed(Price, { token, value: `${count}` })), "sent")
  )
  assert.deepStrictEqual(yield* replayed(Effect.all([send, into(counter(10))])), ["sent", "11"])
})

for (const [what, failure] of Object.entries({ error: Effect.fail("down"), defect: Effect.die("bug") }))
  for (const isStep of [true, false])
    law(`a resume gets past its ${what}, in a step: ${isStep}`, function* () {
      const { call, end } = makeOutage(failure)
      const app = yield* scenario(() => into(Effect.as(isStep ? step("ask", call) : call, "up")), { halts: true })
      yield* inOrder(app.work, app.start, wait3s, end, app.resume)
      assert.strictEqual(yield* app.result, "up")
    })

law("it has the result of a step that a resume has repeated, from then on", function* () {
  const { call, end } = makeOutage()
  const price = into(Effect.orElseSucceed(Effect.andThen(step("ask", call), counter()), () => "default"))
  const app = yield* scenario(() => Effect.tap(price, (it) => (it === "default" ? failingStep : signal("go"))), {
    halts: true
  })
  yield* inOrder(app.work, app.start, wait3s, end, resumeWith(app, "ask"), wait3s, app.send("go"))
  assert.strictEqual(yield* app.result, "1")
})
