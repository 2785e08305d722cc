/** A store in memory ends with its server. Its clients must notice when they reach another store at the same address. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import * as RaftBackend from "@weft/backends/RaftBackend"
import { DMap, DQueue, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/MemoryBackend"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { proxy } from "../support/connection.ts"
import { run, serve } from "../support/served.ts"

const notes = DMap.make("notes", { key: Schema.String, value: Schema.String })
const inbox = DQueue.make("inbox", { value: Schema.String })
const tasks = StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.String]) })

/** A client of an address. `moveTo` puts another server there. */
const clientOf = Effect.fnUntraced(function* (first: number) {
  let port = first
  const between = yield* proxy(() => port)
  const moveTo = (next: number) => {
    port = next
    between.cut()
  }
  return { layer: Store.layer(RemoteStore.layer({ url: `weft://127.0.0.1:${between.port}` })), moveTo }
})

const stores = {
  memory: () => MemoryBackend.layer(),
  "a Raft cluster": () => Layer.orDie(RaftBackend.layer({ id: "a" }))
}

// At first they have just begun. After a while, all of them wait.
it.for([
  ["memory", 0],
  ["memory", 300],
  ["a Raft cluster", 0]
] as const)(
  "everything fails after a store in memory was replaced, until the client opens the new one (%s, %i ms)",
  ([kind, pause]) =>
    run(
      Effect.gen(function* () {
        const { layer, moveTo } = yield* clientOf(yield* serve({}, stores[kind]()))
        const use = Effect.gen(function* () {
          yield* notes.set("a", "1")
          const isLocked = Latch.makeUnsafe()
          yield* Effect.forkChild(Lock.write("/a").withLock(Effect.andThen(isLocked.open, Effect.never)))
          yield* isLocked.await
          const waits: Record<string, Effect.Effect<unknown, unknown, Store>> = {
            changes: Stream.runDrain(notes.changes()),
            item: inbox.take,
            lock: Lock.write("/a").withLock(Effect.void),
            read: tasks.read([any]),
            tuple: tasks.take([any])
          }
          const waiting = yield* Effect.forEach(Object.entries(waits), ([name, wait]) =>
            Effect.forkChild(Effect.map(Effect.flip(wait), (error) => [name, String(error)]))
          )
          yield* Effect.sleep(pause)
          moveTo(yield* serve({}, stores[kind]()))
          const error = yield* Effect.flip(notes.set("b", "2"))
          expect(error.reason).toMatchObject({
            _tag: "Denied",
            message: expect.stringContaining("Open the store again")
          })
          for (const fiber of waiting) {
            const [name, text] = yield* Fiber.join(fiber)
            expect(text, name).toContain("Open the store again")
          }
        })
        yield* Effect.provide(use, layer)
        yield* Effect.provide(notes.set("b", "2"), layer)
        expect(yield* Effect.provide(notes.entries(), layer)).toEqual([["b", "2"]])
      })
    )
)

it("clients go on if another server has the same store", () =>
  run(
    Effect.gen(function* () {
      const shared = Layer.succeed(Backend, MemoryBackend.make())
      const { layer, moveTo } = yield* clientOf(yield* serve({}, shared))
      const use = Effect.gen(function* () {
        yield* notes.set("a", "1")
        moveTo(yield* serve({}, shared))
        yield* notes.set("b", "2")
        return yield* notes.entries()
      })
      expect(yield* Effect.provide(use, layer)).toHaveLength(2)
    })
  ))
