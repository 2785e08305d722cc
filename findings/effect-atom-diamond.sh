#!/bin/sh
# Effect 4.2: an atom that reads two atoms of one source is told the new value of one with the old value of the other.
#
# Expected: one write gives one new state, as in libraries of signals.
# Seen: the listener first gets a state that never existed. Inside `Atom.batch`, it gets only the right one. So put even
# a single write into a batch, if several atoms derive from it.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" effect@4.2.1
cat > atoms.mjs <<'PROGRAM'
import { Atom, AtomRegistry } from "effect/reactivity"
import { readFileSync } from "node:fs"

/** Moves 10 from one account to the other, by one write. Returns the balances that a listener sees. */
const seen = (around) => {
  const registry = AtomRegistry.make()
  const accounts = Atom.make({ ada: 100, bob: 0 })
  const ada = Atom.map(accounts, (all) => all.ada)
  const bob = Atom.map(accounts, (all) => all.bob)
  const states = []
  registry.subscribe(Atom.make((get) => `${get(ada)}+${get(bob)}`), (state) => states.push(state), { immediate: true })
  around(() => registry.set(accounts, { ada: 90, bob: 10 }))
  return states.join(" ")
}

console.log("Effect", JSON.parse(readFileSync("node_modules/effect/package.json", "utf8")).version)
console.log("one write:", seen((write) => write()))
console.log("one write in a batch:", seen(Atom.batch))
PROGRAM
node atoms.mjs | tee seen
cat > expected <<'SEEN'
Effect 4.2.1
one write: 100+0 90+0 90+10
one write in a batch: 100+0 90+10
SEEN
diff expected seen && echo "as recorded"
