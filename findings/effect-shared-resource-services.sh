#!/bin/sh
# Effect 4.2: `RcRef` and `RcMap` acquire a shared resource with services of their first caller, but `Pool` does not.
#
# Expected: all three use only the services that they were made with, as their types suggest.
# Seen: `RcRef` takes from the caller what its maker lacked. In `RcMap`, the caller's services even replace the maker's.
# So one request's settings or transaction end up in a resource that all share. Use `Effect.setContext` in the acquisition.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" effect@4.2.2
cat > program.mjs <<'PROGRAM'
import { readFileSync } from "node:fs"
import { Context, Effect, Pool, RcMap, RcRef } from "effect"

const Who = Context.Reference("Who", { defaultValue: () => "nobody" })
const as = (name) => Effect.provideService(Who, name)
const kinds = {
  Pool: Effect.map(Pool.makeWithTTL({ acquire: Who, min: 0, max: 1, timeToLive: "1 hour" }), Pool.get),
  RcRef: Effect.map(RcRef.make({ acquire: Who }), RcRef.get),
  RcMap: Effect.map(RcMap.make({ lookup: () => Who }), RcMap.get("key"))
}
const seen = (make) => make.pipe(Effect.flatMap(as("caller")), Effect.scoped, Effect.runPromise)

console.log("Effect", JSON.parse(readFileSync("node_modules/effect/package.json", "utf8")).version)
for (const [name, make] of Object.entries(kinds))
  console.log(`${name} sees: ${await seen(make)}. If its maker has the service: ${await seen(as("maker")(make))}`)
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
Effect 4.2.2
Pool sees: nobody. If its maker has the service: maker
RcRef sees: caller. If its maker has the service: maker
RcMap sees: caller. If its maker has the service: caller
SEEN
diff expected seen && echo "as recorded"
