#!/bin/sh
# Effect 4.2: if two optimistic updates overlap and the first call fails, its change stays until the second call ends.
#
# Expected: a failure takes back its own change at once, and keeps that of the other call.
# Seen: `Atom.optimistic` keeps one value, not a list of updates. It goes back to its source only when no call is left.
# To take back one update, keep the updates in a list, and apply them to the real value again.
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
import { setTimeout } from "node:timers/promises"

const registry = AtomRegistry.make()
const stored = []
const list = Atom.optimistic(Atom.make(() => [...stored]))
registry.mount(list)

/** Starts to add an item. Returns the function that ends the call. */
const add = (item) => {
  const response = Deferred.makeUnsafe()
  const fn = Atom.fn(() => Effect.map(Deferred.await(response), () => stored.push(item)))
  const adding = Atom.optimisticFn(list, { reducer: (items) => [...items, item], fn })
  registry.mount(adding)
  registry.set(adding, undefined)
  return (outcome) => (Deferred.doneUnsafe(response, outcome), setTimeout(100))
}

console.log("Effect", JSON.parse(readFileSync("node_modules/effect/package.json", "utf8")).version)
const [endTea, endMilk] = [add("tea"), add("milk")]
console.log("both run:", registry.get(list).join())
await endTea(Effect.fail("sold out"))
console.log("tea has failed:", registry.get(list).join())
await endMilk(Effect.void)
console.log("milk is stored:", registry.get(list).join())
PROGRAM
node atoms.mjs | tee seen
cat > expected <<'SEEN'
Effect 4.2.1
both run: tea,milk
tea has failed: tea,milk
milk is stored: milk
SEEN
diff expected seen && echo "as recorded"
