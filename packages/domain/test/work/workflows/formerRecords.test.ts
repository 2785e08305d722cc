/** An execution continues from a journal in which 634d63edc has stored optional records. */
import { Effect, Layer, Schema } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { expect, it } from "vitest"
import { Store } from "../../../src/index.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { until } from "../../support/until.ts"

const Labels = Schema.Record(Schema.String, Schema.String)
/** Stores exactly the JSON that the release has stored for `UndefinedOr(Labels)`. */
const Former = Schema.Struct({ $weft: Schema.Literal("object"), value: Labels })

const releaseWith = (schema: Schema.Codec<unknown, unknown>, valueOf: (from: string) => unknown) => {
  const Order = Workflow.make("Order", {
    payload: { labels: schema },
    idempotencyKey: () => "1",
    success: Schema.Unknown
  })
  const [Labelled, Approved] = [DurableDeferred.make("labelled", { success: schema }), DurableDeferred.make("approved")]
  const seen: Array<unknown> = []
  const worker = Order.toLayer(
    Effect.fnUntraced(function* ({ labels }) {
      const result = yield* Activity.make({ name: "a", success: schema, execute: Effect.succeed(valueOf("result")) })
      const failing = Activity.make({ name: "b", error: schema, execute: Effect.fail(valueOf("error")) })
      const error = yield* Effect.orDie(Effect.flip(failing))
      const all = [labels, result, error, yield* DurableDeferred.await(Labelled)]
      seen.push(all)
      return yield* Effect.as(DurableDeferred.await(Approved), all)
    })
  )
  return { Approved, Labelled, layer: Layer.provideMerge(worker, WeftWorkflow.layer()), Order, seen }
}

it("reads its payload, the result and the error of a step, and a signal", () =>
  Effect.gen(function* () {
    const tagged = (from: string) => ({ $weft: "object", value: { from } })
    const before = releaseWith(Former, tagged)
    const ids = yield* Effect.gen(function* () {
      const executionId = yield* before.Order.execute({ labels: tagged("payload") }, { discard: true })
      const ids = { workflow: before.Order, executionId }
      const token = DurableDeferred.tokenFromExecutionId(before.Labelled, ids)
      yield* DurableDeferred.succeed(before.Labelled, { token, value: tagged("signal") })
      return yield* Effect.as(
        until(() => before.seen.length > 0),
        ids
      )
    }).pipe(Effect.provide(before.layer))
    const { Approved, layer, Order } = releaseWith(Schema.UndefinedOr(Labels), () => ({ from: "a second run" }))
    const token = DurableDeferred.tokenFromExecutionId(Approved, ids)
    const approve = DurableDeferred.succeed(Approved, { token, value: undefined })
    const result = yield* Effect.provide(
      Effect.andThen(approve, WeftWorkflow.awaitResult(Order, ids.executionId)),
      layer
    )
    expect(result).toEqual(["payload", "result", "error", "signal"].map((from) => ({ from })))
  }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))
