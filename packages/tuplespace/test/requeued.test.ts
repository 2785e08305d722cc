/** If a take has removed or reserved a tuple, but is interrupted or fails, the tuple is requeued. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Schema } from "effect"
import { Backend } from "@weft/domain/Backend"
import { storeError } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Store } from "@weft/domain/Store"
import { Denied } from "@weft/domain/StoreError"
import * as FaultyBackend from "@weft/domain/testing/FaultyBackend"
import * as Tx from "@weft/domain/Tx"
import { atEveryMoment } from "@weft/domain/test/internal/Interruptions"
import { Sim } from "@weft/domain/testing/Sim"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"

const space = StoreTupleSpace.make("given back", { tuple: Schema.Tuple([Schema.Literal("a"), Schema.String]) })
const count = space.count(["a", any])

/** Tuples may be requeued in the background. */
const waitForCount = (expected: number) =>
  Effect.gen(function* () {
    while ((yield* count) < expected) yield* Effect.sleep(1)
    assert.strictEqual(yield* count, expected)
  })

it.live("an interrupted takeAll requeues tuples that are too large for one commit", () => {
  const { sync: _, ...later } = MemoryBackend.make({ limits: { requestBytes: 5_000 } })
  return Effect.gen(function* () {
    for (let i = 0; i < 10; i++) yield* space.out(["a", "x".repeat(1_000)])
    yield* atEveryMoment((forkInterrupted) =>
      Effect.gen(function* () {
        const fiber = yield* forkInterrupted(space.takeAll(["a", any]))
        const exit = yield* Fiber.await(fiber)
        if (exit._tag === "Success") for (const tuple of exit.value) yield* space.out(tuple)
        yield* waitForCount(10)
      })
    )
  }).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, Backend.of(later)))))
})

it("an interrupted take requeues its tuple, although it has also removed an expired one", () => {
  const { sync: _, ...memory } = MemoryBackend.make()
  let onCommit = (): void => undefined
  const commit: typeof memory.commit = (requests) =>
    Effect.tap(memory.commit(requests), () => Effect.andThen(Effect.sync(onCommit), Effect.sleep(1)))
  return Effect.gen(function* () {
    const put = Effect.all([space.out(["a", "old"], { timeToLive: 100 }), space.out(["a", "new"]), count])
    // Another process adds the tuples, because this process would remove its own tuple as soon as it expires.
    yield* Effect.andThen(count, Effect.provide(put, Store.layer(Layer.succeed(Backend, memory)), { local: true }))
    yield* Effect.sleep(200)
    const taker = yield* Effect.forkChild(Tx.transact(space.takeAll(["a", any])))
    onCommit = () => taker.interruptUnsafe()
    assert.strictEqual((yield* Fiber.await(taker))._tag, "Failure")
    assert.deepStrictEqual(yield* space.readAll(["a", any]), [["a", "new"]])
  }).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, { ...memory, commit }))), (program) =>
    new Sim().run(program)
  )
})

it("if the commit of takeLeased arrives after its timeout, the tuple is requeued", () => {
  const faults = FaultyBackend.make({ seed: 1, rates: { lateRequest: 1 }, maxDelay: 5, maxLateDelay: 200 })
  faults.heal()
  return Effect.gen(function* () {
    yield* space.out(["a", "1"])
    // Opens the session.
    yield* Effect.scoped(space.takeLeased(["a", any]))
    faults.resume()
    yield* Effect.exit(Effect.timeout(Effect.scoped(space.takeLeased(["a", any])), 10))
    assert.ok(faults.inFlight > 0)
    faults.heal()
    while (faults.inFlight > 0) yield* Effect.sleep(5)
    yield* waitForCount(1)
  }).pipe(Effect.provide(Store.layer(faults.layer(MemoryBackend.layer()), { commitGracePeriod: 20 })), (program) =>
    new Sim().run(program)
  )
})

it("a tuple that was owed to a take which then fails is free again", () => {
  const { sync: _, ...memory } = MemoryBackend.make()
  let isRefusing = true
  const backend = Backend.of({
    ...memory,
    commit: (requests) => {
      const receives = requests.some(
        ({ writes }) =>
          writes.length > 0 &&
          writes.every((write) => write._tag === "Delete" || write._tag === "Add") &&
          writes.some((write) => write._tag === "Delete" && write.key.includes("wait")) &&
          writes.some((write) => write._tag === "Add")
      )
      return isRefusing && receives
        ? Effect.fail(storeError(new Denied({ message: "refused" })))
        : memory.commit(requests)
    }
  })
  return Effect.gen(function* () {
    const waiting = yield* Effect.forkChild(Effect.flip(space.take(["a", any])))
    while ((yield* space.interests).length === 0) yield* Effect.sleep(5)
    yield* space.out(["a", "1"])
    yield* Fiber.join(waiting)
    isRefusing = false
    assert.deepStrictEqual(yield* space.take(["a", any]), ["a", "1"])
  }).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, backend), { commitGracePeriod: 20 })), (program) =>
    new Sim().run(program)
  )
})
