/**
 * Runs Effect's persisted queue, cache, key-value store and rate limiter in several processes (`worker.ts`) that share
 * a file, while one of them is killed.
 */
import { type ChildProcess, fork } from "node:child_process"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { KeyValueStore, RateLimiter } from "effect/persistence"
import { until } from "@weft/domain/test/until"
import { isFullScale } from "@weft/domain/testing/scale"
import { directory } from "./stores.ts"
import { layer, limit, numbers } from "./worker.ts"

const count = isFullScale ? 5_000 : 60

it.live("every element of a queue is handled although a process is killed, and no change or token is lost", () =>
  Effect.gen(function* () {
    const file = path.join(yield* directory, "desk.weft")
    const running: Array<ChildProcess> = []
    yield* Effect.addFinalizer(() => Effect.sync(() => running.forEach((child) => child.kill("SIGKILL"))))
    const start = () =>
      void running.push(
        fork(path.join(import.meta.dirname, "worker.ts"), [file], { stdio: ["ignore", "ignore", "inherit", "ipc"] })
      )
    const program = Effect.gen(function* () {
      const store = yield* KeyValueStore.KeyValueStore
      const queue = yield* numbers
      const all = Array.from({ length: count }, (_, n) => n)
      yield* store.set("squares", "0")
      yield* Effect.forEach(all, (n) => store.set(`${n}`, "0"), { concurrency: 32, discard: true })
      start()
      start()
      yield* Effect.forEach(all, (n) => queue.offer(n), { concurrency: 32, discard: true })
      const times = Effect.forEach(all, (n) => Effect.map(store.get(`${n}`), Number), { concurrency: 32 })
      yield* until(times, (each) => each.filter((n) => n > 0).length >= count / 2, { pause: Effect.sleep(20) })
      running[0]!.kill("SIGKILL")
      yield* until(times, (each) => each.filter((n) => n > 0).length >= count, { pause: Effect.sleep(20) })
      // Other processes reuse cached results. Only a few are computed twice, by concurrent lookups.
      assert.isAtMost(Number(yield* store.get("squares")), 30)
      const limiter = yield* RateLimiter.RateLimiter
      const { remaining } = yield* limiter.consume({ key: "all", limit, window: "1 hour" })
      // Each handler run takes a token. Every tenth number was handled twice, and others too if their process missed
      // its heartbeat. But the four workers of the killed process may have begun such numbers without taking a token
      // yet.
      assert.isAtLeast(limit - remaining - 1, count + count / 10 - 4)
    })
    yield* Effect.provide(program, layer(file))
  }).pipe(Effect.scoped)
)
