#!/bin/sh
# Effect 4.2: while one compensation waits for a signal, those of earlier steps already run.
#
# Expected: compensations run one after the other, the last one first: refund, confirm, release.
# Seen: release runs as soon as the compensation before it waits. The engine in memory later runs that activity a second time.
# If the order matters, put all the undoing into one compensation.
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
    yield* Workflow.withCompensation(step("reserve"), () => step("release"))
    yield* Workflow.withCompensation(step("charge"), () => Effect.all([step("refund"), wait("bank"), step("confirm")]))
    yield* Effect.fail("refused")
  })
  await Effect.gen(function* () {
    const id = yield* Order.execute({}, { discard: true })
    yield* Effect.all([after("refund"), send("bank", id)])
    console.log(`${engine}:`, (yield* Effect.exit(Order.execute({})))._tag, "after", done.join(", "))
  }).pipe(Effect.provide(Layer.provideMerge(Order.toLayer(() => order), layer)), Effect.runPromise)
}
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
memory: Failure after reserve, charge, refund, release, confirm, release
cluster: Failure after reserve, charge, refund, release, confirm
SEEN
diff expected seen && echo "as recorded"
