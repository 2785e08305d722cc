#!/bin/sh
# Effect 4.2: if calls of a concurrent `Atom.fn` overlap, the later caller gets the result of the earlier call.
#
# Expected: each caller gets the result of its own call, and the atom ends with that of the last one.
# Seen: all get the value of the oldest call that was running. If that call fails, the later caller gets its error,
# although its own call succeeds. `useAtomSet` with `mode: "promise"` waits as `call` does here. Use an atom for each call.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" effect@4.2.1
cat > atoms.mjs <<'PROGRAM'
import { Deferred, Effect } from "effect"
import { Atom, AtomRegistry } from "effect/reactivity"
import { readFileSync } from "node:fs"

/** Starts two calls, and ends them in that order. Returns what their callers get. */
const results = async (firstOutcome) => {
  const registry = AtomRegistry.make()
  const save = Atom.fn(Deferred.await, { concurrent: true })
  registry.mount(save)
  const call = (response) => {
    registry.set(save, response)
    const result = AtomRegistry.getResult(registry, save, { suspendOnWaiting: true })
    return Effect.runPromise(Effect.catch(result, Effect.succeed))
  }
  const [first, second] = [Deferred.makeUnsafe(), Deferred.makeUnsafe()]
  const callers = [call(first), call(second)]
  Deferred.doneUnsafe(first, firstOutcome)
  Deferred.doneUnsafe(second, Effect.succeed("second saved"))
  return (await Promise.all(callers)).join(", ")
}

console.log("Effect", JSON.parse(readFileSync("node_modules/effect/package.json", "utf8")).version)
console.log("both succeed:", await results(Effect.succeed("first saved")))
console.log("the first fails:", await results(Effect.fail("first failed")))
PROGRAM
node atoms.mjs | tee seen
cat > expected <<'SEEN'
Effect 4.2.1
both succeed: first saved, first saved
the first fails: first failed, first failed
SEEN
diff expected seen && echo "as recorded"
