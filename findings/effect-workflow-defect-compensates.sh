#!/bin/sh
# Effect 4.2: with `CaptureDefects` off, a defect runs the compensations. After a resume, the workflow still succeeds.
#
# Expected: a defect that is not captured ends nothing, so nothing is undone. Or the execution is over once it is undone.
# Seen: in the engine in memory, the payment is refunded. The replay takes the payment from the journal, and ships the
# order. Use `SuspendOnFailure` for a workflow that should go on after a bug is mended.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" effect@4.2.1
cat > program.mjs <<'PROGRAM'
import { Effect, Layer, Schema } from "effect"
import { Activity, Workflow, WorkflowEngine } from "effect/workflow"

for (const [label, key, value] of [
  ["SuspendOnFailure on", Workflow.SuspendOnFailure, true],
  ["CaptureDefects off", Workflow.CaptureDefects, false]
]) {
  const log = []
  let hasBug = true
  const step = (name) => Activity.make({ name, execute: Effect.sync(() => void log.push(name)) })
  const Order = Workflow.make("Order", { payload: {}, success: Schema.String, idempotencyKey: () => "" }).annotate(key, value)
  const order = Effect.gen(function* () {
    yield* Workflow.withCompensation(step("charge"), () => step("refund"))
    if (hasBug) throw new Error("a bug")
    yield* step("ship")
    return "success"
  })
  const result = await Effect.gen(function* () {
    const id = yield* Order.execute({}, { discard: true })
    yield* Effect.sleep("1 second")
    hasBug = false
    yield* Order.resume(id)
    return yield* Order.execute({})
  }).pipe(Effect.provide(Layer.provideMerge(Order.toLayer(() => order), WorkflowEngine.layerMemory)), Effect.runPromise)
  console.log(`${label}: ${log.join(", ")}, ${result}`)
}
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
SuspendOnFailure on: charge, ship, success
CaptureDefects off: charge, refund, ship, success
SEEN
diff expected seen && echo "as recorded"
