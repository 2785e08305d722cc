#!/bin/sh
# Effect 4.2: if a lookup ends with an interruption, `PersistedCache` stores that, and later callers are interrupted.
#
# Expected: the next call looks the key up again, as it does with `Cache`.
# Seen: the interruption is the stored result until its time ends, also for a new cache on that storage. It is enough that
# the lookup joins a fiber that was interrupted. Let `timeToLive` return 0 for such an exit.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" effect@4.2.2
cat > program.mjs <<'PROGRAM'
import { readFileSync } from "node:fs"
import { Cache, Effect, Exit, Fiber, Schema } from "effect"
import { Persistable, PersistedCache, Persistence } from "effect/persistence"

class Price extends Persistable.Class()("Price", { primaryKey: () => "tea", success: Schema.Int }) {}

/** The first lookup joins a fiber that was interrupted. Returns what the second call gets. */
const second = (make) =>
  Effect.gen(function* () {
    const cancelled = yield* Effect.tap(Effect.forkChild(Effect.never), Fiber.interrupt)
    let lookups = 0
    const get = yield* make(() => (lookups++ === 0 ? Fiber.join(cancelled) : Effect.succeed(3)))
    yield* Effect.exit(get)
    const exit = yield* Effect.exit(get)
    return Exit.hasInterrupts(exit) ? "interrupted" : exit.value
  }).pipe(Effect.scoped, Effect.provide(Persistence.layerMemory), Effect.runPromise)

/** Makes a new cache for each call. */
const persisted = (timeToLive) => (lookup) =>
  Effect.succeed(
    Effect.flatMap(PersistedCache.make(lookup, { storeId: "prices", timeToLive }), (cache) => cache.get(new Price()))
  )

console.log("Effect", JSON.parse(readFileSync("node_modules/effect/package.json", "utf8")).version)
console.log("Cache:", await second((lookup) => Effect.map(Cache.make({ capacity: 1, lookup }), Cache.get("tea"))))
console.log("PersistedCache:", await second(persisted(() => "1 hour")))
console.log("with the cure:", await second(persisted((exit) => (Exit.hasInterrupts(exit) ? 0 : "1 hour"))))
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
Effect 4.2.2
Cache: 3
PersistedCache: interrupted
with the cure: 3
SEEN
diff expected seen && echo "as recorded"
