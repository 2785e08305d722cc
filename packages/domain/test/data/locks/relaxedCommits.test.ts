/** Which commits may be acknowledged before they are on disk: only releases of locks. */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer, Schema } from "effect"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as Coordination from "../../../src/data/coordination/Coordination.ts"
import type { CommitRequest } from "../../../src/core/commits/Commit.ts"
import * as StoreLock from "../../../src/data/locks/StoreLock.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import * as Tx from "../../../src/stm/Tx.ts"

/** Runs a program on an asynchronous store. Returns the requests with writes that were sent since `begin`. */
const recorded = <E>(program: (begin: () => void) => Effect.Effect<unknown, E, Store>) => {
  const sent: Array<CommitRequest> = []
  const memory = MemoryBackend.make()
  const backend = Backend.of({
    ...memory,
    sync: undefined,
    commit: (requests) => {
      sent.push(...requests.filter((request) => request.writes.length > 0))
      return memory.commit(requests)
    }
  })
  // Copy the list now, because closing the store and its session sends more requests.
  const run = Effect.map(
    Effect.suspend(() => program(() => (sent.length = 0))),
    () => sent.slice()
  )
  return Effect.provide(run, Store.layer(Layer.succeed(Backend, backend)))
}

const durabilities = (sent: ReadonlyArray<CommitRequest>) => sent.map(({ durability }) => durability)

describe("relaxed commits", () => {
  it.effect("acquiring a tree lock and writing under it is durable, and releasing it is relaxed", () =>
    Effect.gen(function* () {
      const cell = DRef.make("cell", { value: Schema.Int, initial: 0 })
      const sent = yield* recorded((begin) =>
        Effect.gen(function* () {
          const tree = StoreLock.make("tree")
          // The session is opened by the first lock.
          yield* cell.set(1)
          yield* tree.read("/a").withLock(Effect.void)
          begin()
          yield* tree.write("/a/b").withLock(cell.set(2))
        })
      )
      assert.deepStrictEqual(durabilities(sent), [undefined, undefined, "relaxed"])
      assert.isTrue(sent[2]!.writes.every(({ _tag }) => _tag === "Delete"))
    })
  )

  it.effect("releasing a mutex or a semaphore is relaxed", () =>
    Effect.gen(function* () {
      const { mutex, semaphore } = Coordination.make()
      const sent = yield* recorded((begin) =>
        Effect.gen(function* () {
          yield* mutex("first").withLock(Effect.void)
          begin()
          yield* mutex("m").withLock(Effect.void)
          yield* semaphore("s", { permits: 2 }).take().withLock(Effect.void)
        })
      )
      assert.deepStrictEqual(durabilities(sent).filter((d) => d === "relaxed").length, 2)
      assert.strictEqual(durabilities(sent)[0], undefined)
      assert.strictEqual(durabilities(sent).at(-1), "relaxed")
    })
  )

  it.effect("a downgrade is durable", () =>
    Effect.gen(function* () {
      const sent = yield* recorded((begin) =>
        Effect.scoped(
          Effect.gen(function* () {
            const held = yield* StoreLock.make("tree").write("/a").scoped
            begin()
            yield* held.downgrade({ read: ["/a"] })
          })
        )
      )
      assert.deepStrictEqual(durabilities(sent), [undefined, "relaxed"])
    })
  )

  it.effect("a release inside a transaction is as durable as the transaction", () =>
    Effect.gen(function* () {
      const part = Operation.makeRelaxed(Store, "part", (tx) => tx.add("n", 1))
      const sent = yield* recorded(() => Effect.andThen(Tx.transact(part), part))
      assert.deepStrictEqual(durabilities(sent), [undefined, "relaxed"])
    })
  )
})
