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
import * as Stream from "effect/Stream"
import { assert, it } from "@effect/vitest"
import { respondWhenRead, chunksWhenRead, UntilRead, untilReadOf } from "../../src/serve/limits/backpressure.ts"

it.effect.each([
  ["while the client does not read, a new read waits, and a running read drops its result and reruns", true, [1, 3, 4]],
  ["while the client does not read, a new write waits, and a running write keeps its result", false, [1, 2, 3]]
] as const)("%s", ([, isRead, expected]) =>
  Effect.gen(function* () {
    const clientReads = Latch.makeUnsafe(true)
    const store = Latch.makeUnsafe()
    let runs = 0
    const call = Effect.suspend(() => Effect.as(store.await, ++runs))
    const start = respondWhenRead(call, isRead).pipe(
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

it.effect.each([
  ["calls", (result: Effect.Effect<string>) => respondWhenRead(result, false)],
  ["streams", (result: Effect.Effect<string>) => Stream.mkString(chunksWhenRead(Stream.fromEffect(result)))]
] as const)("%s that end together buffer only 16 MiB of results, and the rest are interrupted", ([, serve]) =>
  Effect.gen(function* () {
    const mebibyte = "x".repeat(2 ** 20)
    const socket = Object.assign(new EventEmitter(), { writableLength: 0 })
    // The cast is right, because only the events and `writableLength` of the socket are used.
    const untilRead = untilReadOf(socket as unknown as Duplex)
    for (let round = 0; round < 2; round++) {
      const commit = Latch.makeUnsafe()
      const served = Effect.provideService(serve(Effect.as(commit.await, mebibyte)), UntilRead, untilRead)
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
