/** Tests `JobThreads.handler`, which runs job handlers in real worker threads (`thread.ts`). */
import { readFileSync } from "node:fs"
import * as path from "node:path"
import { Worker } from "node:worker_threads"
import * as NodeWorker from "@effect/platform-node/NodeWorker"
import { expect, it } from "@effect/vitest"
import { Duration, Effect, Fiber, Logger, Option } from "effect"
import { CloseTimeout } from "effect/workers/Worker"
import { JobThreads, Store } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { longLease } from "@weft/domain/test/timeouts"
import { memoryDirectory } from "../../packages/backends/test/file/support.ts"
import { orders, TooLarge } from "./thread.ts"

const makeHandler = (running = new Set<Worker>()) => {
  const spawn = () => {
    const worker = new Worker(new URL("thread.ts", import.meta.url))
    running.add(worker.on("exit", () => running.delete(worker)))
    return worker
  }
  return Effect.provide(JobThreads.handler(orders), NodeWorker.layer(spawn))
}

const jobOf = (id: string) => Effect.map(orders.get(id), Option.getOrThrow)
const untilProgress = (id: string, text: RegExp) =>
  until(Effect.map(jobOf(id), ({ progress }) => text.test(String(progress))))
const inMemory = Effect.provide([Store.layerMemory, longLease, Logger.layer([])])
const once = { maxAttempts: 1 }

it.live("values, results, checkpoints and errors keep their types, and one thread runs job after job", () =>
  Effect.gen(function* () {
    const running = new Set<Worker>()
    yield* Effect.scoped(
      Effect.gen(function* () {
        const next = orders.process(yield* makeHandler(running))
        yield* orders.add({ _tag: "Double", amount: 2n ** 64n }, { id: "a" })
        expect((yield* next).amount).toBe(2n ** 65n)
        expect((yield* jobOf("a")).progress).toBe(`attempt 1 of a, ${orders.name}:a`)
        yield* orders.add({ _tag: "Fail" }, { id: "typed", ...once })
        expect(yield* Effect.flip(next)).toBeInstanceOf(TooLarge)
        expect(Option.getOrThrow((yield* orders.failures("typed"))[0]!.error).bytes).toBe(2n ** 70n)
        yield* orders.add({ _tag: "Throw" }, { id: "bug" })
        yield* Effect.exit(next)
        expect((yield* jobOf("bug")).state).toBe("dead")
        expect(yield* orders.failures("bug")).toMatchObject([
          { message: "TypeError: no template", cause: expect.stringContaining("renderTemplate") }
        ])
        yield* orders.add({ _tag: "PutOff" }, { id: "later" })
        yield* next
        expect(yield* jobOf("later")).toMatchObject({ state: "delayed", attempts: 0 })
        yield* orders.retry("later")
        expect((yield* next).amount).toBe(7n)
        expect(running.size).toBe(1)
      })
    )
    expect(running.size).toBe(0)
  }).pipe(inMemory)
)

it.live("a thread that crashes fails only its job, and a cancel runs the finalizers of a handler", () =>
  Effect.gen(function* () {
    const farewellFile = path.join(yield* memoryDirectory, "farewell")
    const handler = yield* Effect.provideService(makeHandler(), CloseTimeout, Duration.hours(1))
    yield* Effect.forkScoped(orders.worker(handler, { concurrency: 2 }))
    yield* orders.add({ _tag: "Wait", farewellFile }, { id: "beside" })
    yield* untilProgress("beside", /waiting/)
    for (const [_tag, message] of [
      ["Crash", /no template/],
      ["Exit", /exited with code: 3/]
    ] as const) {
      const id = yield* orders.add({ _tag }, once)
      expect(yield* Effect.flip(orders.awaitResult(id))).toMatchObject({ state: "dead" })
      expect((yield* jobOf(id)).failure).toMatch(message)
    }
    expect(yield* jobOf("beside")).toMatchObject({ state: "active", attempts: 1 })
    yield* orders.cancel("beside")
    expect(yield* Effect.flip(orders.awaitResult("beside"))).toMatchObject({ state: "cancelled" })
    expect(readFileSync(farewellFile, "utf8")).toBe("finalized")
  }).pipe(Effect.scoped, inMemory)
)

it.live("a cancel and a time limit end a thread that computes without yielding", () =>
  Effect.gen(function* () {
    const running = new Set<Worker>()
    const next = orders.process(yield* makeHandler(running))
    const endless = { _tag: "Compute" } as const
    yield* orders.add(endless, { id: "cancelled" })
    const first = yield* Effect.forkChild(Effect.flip(next))
    yield* untilProgress("cancelled", /attempt 1/)
    yield* orders.cancel("cancelled")
    expect([(yield* Fiber.join(first))._tag, running.size]).toEqual(["LeaseLost", 0])
    yield* orders.add(endless, { timeout: 100 })
    expect([(yield* Effect.flip(next))._tag, running.size]).toEqual(["JobTimedOut", 0])
  }).pipe(Effect.scoped, inMemory)
)
