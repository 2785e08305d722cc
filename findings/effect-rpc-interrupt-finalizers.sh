#!/bin/sh
# Effect 4.2: if a fiber is interrupted just as it starts a call of `RpcClient`, none of its finalizers run.
#
# Expected: an interrupted caller ends with an interruption, and `Effect.ensuring` around the call runs, at any moment.
# Seen: the scheduler can make the caller yield after `RpcClient` has installed its interruption handler, and before it
# has forked the fiber that sends. An interruption in that iteration ends the caller with the defect "Not a valid effect",
# and the runtime drops its stack with all finalizers. Provide `Scheduler.PreventSchedulerYield` to the call.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" effect@4.2.1
cat > interrupt.mjs <<'PROGRAM'
import { readFileSync } from "node:fs"
import { Cause, Effect, Exit, Fiber, Scheduler } from "effect"
import { Rpc, RpcGroup, RpcTest } from "effect/rpc"

const group = RpcGroup.make(Rpc.make("wait"))

/** Does other work before each call, so that the caller's iteration ends at each step of the call once. */
const interruptAtEachStep = (label, wrap) =>
  Effect.gen(function* () {
    const client = yield* RpcTest.makeClient(group)
    const [defects, limit] = [new Set(), yield* Scheduler.MaxOpsBeforeYield]
    let skipped = 0
    for (let steps = 0; steps < limit; steps++) {
      let [hasCalled, hasCleanedUp] = [false, false]
      const caller = Effect.gen(function* () {
        for (let i = 0; i < steps; i++) yield* Effect.sync(() => i)
        hasCalled = true
        yield* wrap(client.wait())
      }).pipe(Effect.ensuring(Effect.sync(() => (hasCleanedUp = true))))
      const fiber = yield* Effect.forkChild(caller, { startImmediately: true })
      fiber.interruptUnsafe()
      const exit = yield* Fiber.await(fiber)
      if (hasCalled && !hasCleanedUp) skipped++
      if (Exit.hasDies(exit)) defects.add(String(Cause.squash(exit.cause)).split(": ")[1])
    }
    console.log(`${label}: finalizer skipped: ${skipped > 0}, defects: ${JSON.stringify([...defects])}`)
  }).pipe(Effect.provide(group.toLayer({ wait: () => Effect.never })), Effect.scoped, Effect.runPromise)

console.log("Effect", JSON.parse(readFileSync("node_modules/effect/package.json", "utf8")).version)
await interruptAtEachStep("plain", (call) => call)
await interruptAtEachStep("without yields", Effect.provideService(Scheduler.PreventSchedulerYield, true))
PROGRAM
node interrupt.mjs | tee seen
cat > expected <<'SEEN'
Effect 4.2.1
plain: finalizer skipped: true, defects: ["Not a valid effect"]
without yields: finalizer skipped: false, defects: []
SEEN
diff expected seen && echo "as recorded"
