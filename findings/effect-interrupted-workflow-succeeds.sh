#!/bin/sh
# Effect 4.2: an interrupted workflow can succeed after its compensation has begun.
#
# Expected: once a compensation has run a step, the execution ends as interrupted.
# Seen: the compensation refunds, and waits for the bank. Then the signal comes that the function was waiting for. The replay
# reaches the function's end, and the execution succeeds. The rest of the compensation never runs. Both engines do this.
# Let the function end with an activity, or don't wait durably in a compensation.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" effect@4.2.1
cat > program.mjs <<'PROGRAM'
import { Effect, Layer, Schedule, Schema } from "effect"
import { ClusterWorkflowEngine, TestRunner } from "effect/cluster"
import { Activity, DurableDeferred, Workflow, WorkflowEngine } from "effect/workflow"

const engines = { memory: WorkflowEngine.layerMemory, cluster: Layer.provide(ClusterWorkflowEngine.layer, TestRunner.layer) }
const Order = Workflow.make("Order", { payload: {}, error: Schema.String, idempotencyKey: () => "" })
const wait = (name) => DurableDeferred.await(DurableDeferred.make(name))
const send = (name, executionId) => {
  const signal = DurableDeferred.make(name)
  return DurableDeferred.succeed(signal, { token: DurableDeferred.tokenFromExecutionId(signal, { workflow: Order, executionId }) })
}

for (const [engine, layer] of Object.entries(engines)) {
  const done = []
  const step = (name) => Activity.make({ name, execute: Effect.sync(() => void done.push(name)) })
  const after = (name) => Effect.repeat(Effect.void, { until: () => done.includes(name), schedule: Schedule.spaced(50) }).pipe(Effect.andThen(Effect.sleep(2000)))
  const order = Effect.gen(function* () {
    yield* Workflow.withCompensation(step("charge"), () => Effect.all([step("refund"), wait("bank"), step("confirm")]))
    yield* wait("approval")
  })
  await Effect.gen(function* () {
    const id = yield* Order.execute({}, { discard: true })
    yield* Effect.all([after("charge"), Order.interrupt(id), after("refund"), send("approval", id)])
    console.log(`${engine}:`, (yield* Effect.exit(Order.execute({})))._tag, "after", done.join(", "))
  }).pipe(Effect.provide(Layer.provideMerge(Order.toLayer(() => order), layer)), Effect.runPromise)
}
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
memory: Success after charge, refund
cluster: Success after charge, refund
SEEN
diff expected seen && echo "as recorded"
