/**
 * Backpressure (`respondWhenRead`, `chunksWhenRead`): while a client does not read its responses, the server delays its
 * calls and buffers few results.
 */
import { EventEmitter } from "node:events"
import type { Duplex } from "node:stream"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { assert, it } from "@effect/vitest"
import { DList, Store } from "@weft/domain"
import { unavailable } from "@weft/domain/internal/errors"
import { LeaseLost } from "@weft/domain/Sessions"
import * as Collections from "../../src/Collections.ts"
import { Unconfirmed } from "../../src/protocol/calls/Unconfirmed.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { respondWhenRead, chunksWhenRead, UntilRead, untilReadOf } from "../../src/serve/limits/backpressure.ts"
import { protocol, serve } from "../support/connection.ts"
import { run } from "../support/served.ts"

it.effect.each([
  ["a new read waits, and a running read drops its result and reruns", true, "result", [1, 3, 4]],
  ["a new read waits, and a running read drops its error and reruns", true, "error", [1, 3, 4]],
  ["a new write waits, and a running write keeps its result", false, "result", [1, 2, 3]],
  ["a new write waits, and a running write keeps its error", false, "error", [1, 2, 3]]
] as const)("while the client does not read, %s", ([, isRead, end, expected]) =>
  Effect.gen(function* () {
    const clientReads = Latch.makeUnsafe(true)
    const store = Latch.makeUnsafe()
    let runs = 0
    const work = Effect.suspend(() => Effect.as(store.await, ++runs))
    const start = (
      end === "result" ? respondWhenRead(work, isRead) : Effect.flip(respondWhenRead(Effect.flip(work), isRead))
    ).pipe(
      Effect.provideService(UntilRead, () => (clientReads.isOpen() ? undefined : clientReads.await)),
      Effect.forkChild({ startImmediately: true })
    )
    const first = yield* Effect.tap(Effect.andThen(store.open, Effect.flatMap(start, Fiber.join)), store.close)
    const running = yield* start
    yield* clientReads.close
    const late = yield* start
    yield* Effect.andThen(store.open, Effect.replicateEffect(Effect.yieldNow, 5))
    assert.deepStrictEqual([runs, running.pollUnsafe(), late.pollUnsafe()], [2, undefined, undefined])
    yield* clientReads.open
    const rest = yield* Fiber.joinAll([running, late])
    assert.deepStrictEqual(
      [first, ...rest].toSorted((a, b) => a - b),
      [...expected]
    )
  })
)

type Serve = (result: Effect.Effect<string>) => Effect.Effect<string, unknown>

const call = (end: Effect.Effect<string, unknown>) => respondWhenRead(end, false)
const stream = (end: Effect.Effect<string, unknown>) => Stream.mkString(chunksWhenRead(Stream.fromEffect(end)))

it.effect.each<readonly [string, Serve]>([
  ["calls", call],
  ["streams", stream],
  ["unconfirmed calls", (text) => call(Effect.flatMap(text, (result) => Effect.fail(Unconfirmed.make({ result }))))],
  ["calls with long messages", (text) => call(Effect.flatMap(text, (message) => new LeaseLost({ message })))],
  ["calls with defects", (text) => call(Effect.flatMap(text, (message) => Effect.die(new Error(message))))],
  ["failed streams", (text) => stream(Effect.flatMap(text, (message) => new LeaseLost({ message })))]
])("%s that end together buffer only 16 MiB of results, and the rest are interrupted", ([, respond]) =>
  Effect.gen(function* () {
    const mebibyte = "x".repeat(2 ** 20)
    const socket = Object.assign(new EventEmitter(), { writableLength: 0 })
    // The cast is right, because only the events and `writableLength` of the socket are used.
    const untilRead = untilReadOf(socket as unknown as Duplex)
    for (let round = 0; round < 2; round++) {
      const commit = Latch.makeUnsafe()
      const served = Effect.provideService(respond(Effect.as(commit.await, mebibyte)), UntilRead, untilRead)
      const fibers = yield* Effect.replicateEffect(Effect.forkChild(served, { startImmediately: true }), 40)
      const settle = Effect.replicateEffect(Effect.yieldNow, 5)
      yield* settle
      socket.writableLength = Infinity
      yield* Effect.andThen(commit.open, settle)
      const kept = fibers.filter((fiber) => fiber.pollUnsafe() === undefined)
      socket.writableLength = 0
      socket.emit("drain")
      const exits = yield* Fiber.awaitAll(fibers)
      assert.deepStrictEqual([kept.length, exits.filter(Exit.hasInterrupts).length], [16, 24])
    }
  })
)

it("a write whose failure is dropped is retried, and the next write does not overtake it", () =>
  run(
    Effect.gen(function* () {
      const log = DList.make("log", { value: Schema.Int })
      const [isSecondRunning, outage] = [Latch.makeUnsafe(), unavailable("The store is away", { code: "StoreLost" })]
      let hasFailed = false
      const failOnce = Effect.suspend(() => {
        if (hasFailed) return Effect.void
        hasFailed = true
        return Effect.andThen(isSecondRunning.await, Effect.fail(outage))
      })
      const api = {
        log,
        append: ServerFunction.make("append", {
          payload: { n: Schema.Int },
          run: ({ n }) => Effect.asVoid(Effect.andThen(n === 1 ? failOnce : isSecondRunning.open, log.append(n)))
        })
      }
      let drops = 0
      // This is what a connection does whose unread results are at their limit.
      const dropping = Layer.succeed(UntilRead, (kept) =>
        kept === outage && drops++ === 0 ? Effect.interrupt : undefined
      )
      const port = yield* serve(Collections.rpcs(api), Layer.provide(Collections.layerHandlers(api), dropping))
      const remote = Collections.remote(api)
      const both = Effect.forEach([1, 2], (n) => remote.append({ n }), { concurrency: 2 })
      const client = Layer.provide(Collections.layerRemote(api), protocol(port))
      assert.deepStrictEqual(yield* Effect.provide(Effect.andThen(both, remote.log.values()), client), [1, 2])
      assert.strictEqual(drops, 1)
    }).pipe(Effect.provide(Store.layerMemory))
  ))
