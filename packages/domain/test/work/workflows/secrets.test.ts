/** Tests that a workflow stores, logs and traces no secret of a foreign error. */
import { inspect } from "node:util"
import { assert } from "@effect/vitest"
import { Effect, Layer, Logger, Schema, Tracer } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { executions, scenario, step } from "../../support/workflows/support.ts"
import { inOrder, law, wait3s, type WorkflowCode } from "./laws.ts"

const request = { config: { headers: { authorization: "s3cr3t" } }, code: "ERR_BAD_REQUEST" }
const httpError = Object.assign(new Error("Request failed"), request)
const plainError = { message: "Request failed", ...request }

class Declined extends Schema.TaggedError<Declined>()("Declined", { cause: Schema.Defect() }) {}

const failures: Record<string, WorkflowCode> = {
  "a step's defect": step("charge", Effect.die(httpError)),
  "a plain object that a step throws": step("charge", Effect.die(plainError)),
  "a step's untyped error": step("charge", Effect.fail(plainError)),
  "the cause of a step's typed error": Activity.make({
    name: "charge",
    error: Declined,
    execute: Effect.fail(new Declined({ cause: plainError }))
  }),
  "the function's defect": inOrder(
    Workflow.withCompensation(step("book", Effect.void), () => Effect.void),
    Effect.die(plainError)
  ),
  "a finalizer's defect": Effect.addFinalizer(() => Effect.die(httpError))
}

for (const [what, code] of Object.entries(failures))
  for (const options of [{}, { halts: true }, { escapes: true }])
    law(`${what} leaves no secret, with ${JSON.stringify(options)}`, function* () {
      const seen: Array<unknown> = []
      const logger = Logger.make(({ cause, message }) => seen.push(message, cause))
      const spans: Array<Tracer.Span> = []
      const tracer = Tracer.make({ span: (given) => spans[spans.push(new Tracer.NativeSpan(given)) - 1]! })
      const app = yield* scenario(() => code, options)
      yield* Effect.provide(app.work, Layer.merge(Logger.layer([logger]), Layer.succeed(Tracer.Tracer, tracer)))
      yield* inOrder(app.start, wait3s)
      seen.push(yield* Effect.all([executions.journal.entries(), executions.results.entries(), app.job]))
      const text = inspect([seen, spans.map(({ status }) => status)], { depth: 20, maxArrayLength: null })
      assert.include(text, "Request failed")
      assert.notInclude(text, "s3cr3t")
    })

law("the function gets the fields of a step's own untyped error", function* () {
  const app = yield* scenario(() => Effect.flip(step("charge", Effect.fail({ missing: { cents: 5 } }))))
  yield* app.work
  assert.deepStrictEqual(yield* app.result, { missing: { cents: 5 } })
})
