#!/bin/sh
# Effect 4.2: an `Activity.retry` around another one never runs the activity again.
#
# Expected: 3 outer times 2 inner attempts are 6 runs, as with `Effect.retry`.
# Seen: 2 runs, and no warning. The inner retry counts its attempts from 1 each time, and so gets the stored failures.
# Use one `Activity.retry` for an activity, or put the outer attempt into the name of the activity.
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

let runs = 0
const fails = Effect.suspend(() => (runs++, Effect.fail("declined")))
const twice = (retry, self) => retry(retry(self, { times: 1 }), { times: 2 })

await Effect.runPromiseExit(twice(Effect.retry, fails))
console.log("Effect.retry:", runs)

runs = 0
const Pay = Workflow.make("Pay", { payload: {}, error: Schema.String, idempotencyKey: () => "" })
const pay = Pay.toLayer(() => twice(Activity.retry, Activity.make({ name: "charge", error: Schema.String, execute: fails })))
await Effect.runPromiseExit(Effect.provide(Pay.execute({}), Layer.provideMerge(pay, WorkflowEngine.layerMemory)))
console.log("Activity.retry:", runs)
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
Effect.retry: 6
Activity.retry: 2
SEEN
diff expected seen && echo "as recorded"
