#!/bin/sh
# Effect 4.2: after a replay, `DurableDeferred.into` returns another value than the one that it has stored.
#
# Expected: once the deferred has a value, `into` returns it, as `DurableDeferred.raceAll` and activities do.
# Seen: each replay runs the effect again, and `into` returns the new value. `await` still returns the first. Put the
# effect into an activity.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" effect@4.2.1
cat > program.mjs <<'PROGRAM'
import { Effect, Layer, Schema } from "effect"
import { DurableClock, DurableDeferred, Workflow, WorkflowEngine } from "effect/workflow"

const prices = ["first"]
const Price = DurableDeferred.make("price", { success: Schema.String })
const Quote = Workflow.make("Quote", { payload: {}, success: Schema.String, idempotencyKey: () => "" })
const quote = Quote.toLayer(() =>
  Effect.gen(function* () {
    const returned = yield* DurableDeferred.into(Effect.sync(() => prices.shift() ?? "later"), Price)
    yield* DurableClock.sleep({ name: "wait", duration: "1 second", inMemoryThreshold: 0 })
    return `into: ${returned}, await: ${yield* DurableDeferred.await(Price)}`
  })
)
console.log(await Effect.runPromise(Effect.provide(Quote.execute({}), Layer.provideMerge(quote, WorkflowEngine.layerMemory))))
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
into: later, await: first
SEEN
diff expected seen && echo "as recorded"
