/** Serves `blog.ts` with default limits, as a child process. A login takes 100 ms, and ten can run concurrently. */
import { setTimeout } from "node:timers/promises"
import { GCProfiler } from "node:v8"
import { Effect, Layer, References } from "effect"
import { Store } from "@weft/domain"
import * as FileBackend from "@weft/backends/FileBackend"
import * as Login from "../../src/Login.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { blog, fill, permissions } from "./blog.ts"

/**
 * What this process responds to any message from its parent. `heapBytes`: the largest heap after a full garbage
 * collection.
 */
export interface Figures {
  readonly lookups: number
  readonly heapBytes: number
  readonly residentBytes: number
}

const pool = Array.from({ length: 10 }, () => Promise.resolve())
let lookups = 0

const lookUp = async (user: string) => {
  const slot = lookups++ % pool.length
  await (pool[slot] = pool[slot]!.then(() => setTimeout(100)))
  return { user, expiresAtMillis: Number.POSITIVE_INFINITY }
}

const login = Login.make({
  authenticate: ({ token }) => (token === undefined ? Effect.undefined : Effect.tryPromise(() => lookUp(token))),
  permissions
})

const profiler = new GCProfiler()
profiler.start()
process.on("disconnect", () => process.exit())
process.once("message", () => {
  const full = profiler.stop().statistics.filter(({ gcType }) => gcType === "MarkSweepCompact")
  const heapBytes = Math.max(0, ...full.map(({ afterGC }) => afterGC.heapStatistics.usedHeapSize))
  process.send!({ lookups, heapBytes, residentBytes: 1024 * process.resourceUsage().maxRSS } satisfies Figures)
})

await Effect.gen(function* () {
  const backend = Layer.succeedContext(yield* Layer.build(FileBackend.layer({ path: process.argv[3]! })))
  yield* Effect.provide(fill, Store.layer(backend))
  yield* Layer.build(
    Layer.provide(StoreServer.layerWith(blog, { port: Number(process.argv[2]), login }), Store.layer(backend))
  )
  process.send!("ready")
  return yield* Effect.never
}).pipe(Effect.provideService(References.MinimumLogLevel, "Error"), Effect.scoped, Effect.runPromise)
