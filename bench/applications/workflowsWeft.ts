/** The workflows of `workflows.ts` in Weft. */
import { Effect, Layer, Schema, Scope, Stream } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { range } from "../support/callers.ts"
import { openStoreAt } from "../support/store.ts"
import {
  childCount,
  type Engine,
  type Settings,
  type Shape,
  signalCount,
  type Step,
  stepsOf
} from "./workflowsModel.ts"

const workflowOf = (name: Shape) =>
  Workflow.make(name, { payload: { id: Schema.String }, success: Schema.Int, idempotencyKey: ({ id }) => id })

const workflows = {
  fewSteps: workflowOf("fewSteps"),
  manySteps: workflowOf("manySteps"),
  signals: workflowOf("signals"),
  children: workflowOf("children")
}

const signals = range(signalCount).map((index) => DurableDeferred.make(`signal ${index}`, { success: Schema.Int }))

const inSequence = (shape: Exclude<Shape, "children">, step: Step) =>
  workflows[shape].toLayer(
    Effect.fnUntraced(function* ({ id }) {
      let sum = 0
      for (const index of range(stepsOf[shape])) {
        if (shape === "signals") yield* DurableDeferred.await(signals[index]!)
        const given = sum
        const execute = Effect.sync(() => step(id, given))
        sum = yield* Activity.make({ name: `step ${index}`, success: Schema.Int, execute })
      }
      return sum
    })
  )

const parent = workflows.children.toLayer(({ id }) =>
  Effect.map(
    Effect.forEach(range(childCount), (index) => workflows.fewSteps.execute({ id: `${id}/${index}` }), {
      concurrency: "unbounded"
    }),
    (sums) => sums.reduce((a, b) => a + b)
  )
)

const signal = (executionId: string, index: number) => {
  const token = DurableDeferred.tokenFromExecutionId(signals[index]!, { workflow: workflows.signals, executionId })
  return DurableDeferred.succeed(signals[index]!, { token, value: index })
}

export const openEngine = async (settings: Settings, step: Step): Promise<Engine> => {
  const store = await openStoreAt(settings)
  const workers = Layer.mergeAll(
    inSequence("fewSteps", step),
    inSequence("manySteps", step),
    inSequence("signals", step),
    parent
  )
  const layer = Layer.provideMerge(workers, WeftWorkflow.layer())
  const run = Effect.runPromiseWith(await store.run(Layer.buildWithScope(layer, Scope.makeUnsafe())))
  return {
    execute: (shape, id) => run(workflows[shape].execute({ id })),
    startConversation: async (id) => {
      const executionId = await run(workflows.signals.execute({ id }, { discard: true }))
      return {
        signal: (index) => run(signal(executionId, index)),
        result: () => run(WeftWorkflow.awaitResult(workflows.signals, executionId))
      }
    },
    ended: (shape) => run(Stream.runCount(WeftWorkflow.list(workflows[shape], { state: "ended" }))),
    counts: store.counts
  }
}
