#!/bin/sh
# Node 24: what a generator function captures survives all minor collections, once that function has been called.
#
# Expected: a closure that nothing refers to dies young, whether it is a generator function or a plain one.
# Seen: its variables stay until a full collection. So a function that returns `Effect.gen(function* () { ... })` keeps the
# arguments that the body uses, and a loop over large pages fills the old generation. Make the generator function once,
# and pass it arguments, as `Effect.fnUntraced` does.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cat > closures.mjs <<'PROGRAM'
const shared = function* (page) { yield page.length }
const uses = {
  "a new plain function": (page) => (function () { return page.length })(),
  "a new generator function": (page) => (function* () { yield page.length })().next(),
  "a shared generator function": (page) => shared(page).next()
}
for (const [name, use] of Object.entries(uses)) {
  gc()
  const before = process.memoryUsage().heapUsed
  for (let i = 0; i < 250; i++) use(new Array(1000).fill(i))
  for (let i = 0; i < 5; i++) gc({ type: "minor" })
  console.log(`${name} keeps ${Math.floor(Math.max(0, process.memoryUsage().heapUsed - before) / 1e6)} of 2 MB`)
}
PROGRAM
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
node/bin/node --expose-gc closures.mjs | tee seen
cat > expected <<'SEEN'
a new plain function keeps 0 of 2 MB
a new generator function keeps 2 of 2 MB
a shared generator function keeps 0 of 2 MB
SEEN
diff expected seen && echo "as recorded"
