/** Serves a store, fills its disk with a file but for 3 %, and prints what `/metrics` and `weft problems` then report. */
import { statfsSync, writeFileSync } from "node:fs"
import { dirname } from "node:path"
import { Effect } from "effect"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"
import { serveStoreHere } from "../../packages/server/test/support/serveHere.ts"

const [store = "", padding = ""] = process.argv.slice(2)

await Effect.gen(function* () {
  const { get, url } = yield* serveStoreHere(store, {})
  const { bavail, blocks, bsize } = statfsSync(dirname(padding))
  writeFileSync(padding, new Uint8Array(Math.floor(bavail - blocks * 0.03) * bsize))
  console.log((yield* get("/metrics")).match(/^weft_problems\{.*/gm)?.join("\n"))
  console.log((yield* Effect.promise(() => runWeft({})("problems", "--store", url))).printed)
}).pipe(Effect.scoped, Effect.runPromise)
