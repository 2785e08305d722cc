/**
 * Runs the coordination suite on the store in memory, with and without its synchronous methods. Also tests deadlock
 * detection, and barriers under interruptions and new epochs.
 */
import { assert, it } from "@effect/vitest"
import { Deferred, Effect, Fiber, Layer } from "effect"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as Coordination from "../../../src/data/coordination/Coordination.ts"
import type { CommitRequest } from "../../../src/core/commits/Commit.ts"
import { type QueuedRequest, reasonNeverGranted } from "../../../src/core/locks/ModeRules.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as CoordinationSuite from "../../support/CoordinationSuite.ts"
import { provideCoordinationStore } from "../../support/internal/provideStore.ts"
import { StoreCalls } from "../../support/internal/StoreCalls.ts"

const calls = new StoreCalls()
const asynchronous = () =>
  Layer.sync(Backend, () => {
    const { sync: _, ...rest } = MemoryBackend.make()
    return Backend.of(rest)
  })

for (const [name, backend, settle] of [
  ["the store in memory", MemoryBackend.layer, undefined],
  ["an asynchronous store", () => calls.counted(asynchronous()), calls.settle]
] as const) {
  CoordinationSuite.suite(`coordination in ${name}`, {
    settle,
    // A store of its own each time.
    coordination: () =>
      Effect.suspend(() =>
        provideCoordinationStore(Coordination.make(), Store.layer(backend() as Layer.Layer<Backend>))
      )
  })
}

for (const isSync of [true, false]) {
  CoordinationSuite.deadSessionSuite(
    `coordination, ${isSync ? "on the synchronous methods" : "on an asynchronous store"}`,
    {
      processes: Effect.suspend(() => {
        const { sync, ...rest } = MemoryBackend.make()
        const layer = () =>
          Store.layer(Layer.sync(Backend, () => Backend.of(isSync && sync !== undefined ? { ...rest, sync } : rest)))
        return Effect.all([Layer.build(layer()), Layer.build(layer())])
      })
    }
  )
}

it("of two nested requests that wait for each other, only the younger must fail", () => {
  const request = (id: number, ...holding: Array<number>): QueuedRequest<number> => ({
    id,
    mode: "permit",
    weight: 1,
    compatible: ({ total }) => total < 2,
    granted: holding.length === 0,
    holding
  })
  const queue = [request(1), request(2), request(3, 1), request(4, 2)]
  assert.strictEqual(reasonNeverGranted(queue, 3), undefined)
  assert.strictEqual(reasonNeverGranted(queue, 4), "deadlock")
  assert.strictEqual(reasonNeverGranted(queue.slice(0, 3), 3), undefined)
})

it.live("a barrier party interrupted while its arrival commits leaves no cell, even if the barrier trips", () => {
  const { sync: _, ...memory } = MemoryBackend.make()
  const hasArrived = Deferred.makeUnsafe<void>()
  const mayRespond = Deferred.makeUnsafe<void>()
  const arrives = ({ writes }: CommitRequest) =>
    writes.some((write) => write._tag === "Append" && write.prefix.includes("barrier"))
  const slow = Backend.of({
    ...memory,
    commit: (requests) =>
      Effect.tap(memory.commit(requests), () =>
        requests.some(arrives)
          ? Effect.andThen(Deferred.succeed(hasArrived, undefined), Deferred.await(mayRespond))
          : Effect.void
      )
  })
  const process = (backend: Backend["Service"]) => Layer.build(Store.layer(Layer.succeed(Backend, backend)))
  return Effect.gen(function* () {
    const [a, b] = [yield* process(slow), yield* process(Backend.of(memory))]
    const both = Coordination.barrier("b", { parties: 2 })
    const party = yield* Effect.forkChild(Effect.provideContext(both.await, a))
    yield* Deferred.await(hasArrived)
    const interruption = yield* Effect.forkChild(Fiber.interrupt(party), { startImmediately: true })
    yield* Effect.provideContext(both.await, b)
    yield* Deferred.succeed(mayRespond, undefined)
    yield* Fiber.join(interruption)
    const { ranges } = yield* memory.read({ keys: [], ranges: [{ start: "", end: "\uffff" }] })
    // Only the barrier's generation counter is left, and the reminder to remove it.
    assert.strictEqual(ranges[0]!.filter(({ key }) => key.includes("barrier")).length, 2)
  })
})

it("a party at a barrier does not arrive again in a new epoch, because its first arrival may have counted", async () => {
  const backend = MemoryBackend.make()
  const barrier = Coordination.barrier("b", { parties: 2 })
  const program = Effect.gen(function* () {
    const party = yield* Effect.forkChild(Effect.flip(barrier.await))
    yield* Effect.sleep("1 second")
    yield* backend.raiseEpoch!(backend.sync!.version)
    yield* Effect.sleep("30 seconds")
    assert.strictEqual(yield* barrier.waiting, 0)
    assert.strictEqual((yield* Fiber.join(party)).reason._tag, "LockLost")
  })
  await new Sim().run(Effect.provide(program, Store.layer(Layer.succeed(Backend, backend))))
})
