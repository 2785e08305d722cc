/** Calls and responses of more than `maxFrameBytes`, at its default size. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as RpcServer from "effect/rpc/RpcServer"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { DMap, DQueue, Store } from "@weft/domain"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Collections from "../../src/Collections.ts"
import * as Tcp from "../../src/Tcp.ts"
import { run } from "../support/served.ts"

const notes = DMap.make("notes", { key: Schema.String, value: Schema.String })
const inbox = DQueue.make("inbox", { value: Schema.Int })
const collections = {
  notes,
  inbox,
  photos: DQueue.make("photos", { value: Schema.Uint8Array }),
  tasks: StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
}
const client = Collections.remote(collections)

/** Serves the collections, and returns a function that runs a program with a connection. */
const served = Effect.map(
  Layer.build(
    RpcServer.layer(Collections.rpcs(collections), { disableTracing: true }).pipe(
      Layer.provide(Collections.layerHandlers(collections)),
      Layer.provideMerge(Tcp.layerServer({ port: 0 }))
    )
  ),
  (context) => {
    const { port } = Context.get(context, SocketServer).address as { port: number }
    const remote = Collections.layerRemote(collections, { timeout: "1 minute" })
    return <A, E>(program: Effect.Effect<A, E, Collections.Remote | Store>) =>
      Effect.provide(program, Layer.provide(remote, Tcp.layerClient({ port })))
  }
)

const inMemory = <A, E>(program: Effect.Effect<A, E, Scope.Scope | Store>) =>
  run(Effect.provide(program, Store.layerMemory))

it("a call or a response that is too long fails, and nothing is lost", () =>
  inMemory(
    Effect.gen(function* () {
      const connect = yield* served
      const all = Array.from({ length: 9 }, () => new Uint8Array(15 * 1024 * 1024))
      const limit = { _tag: "LimitExceeded", limit: "maxFrameBytes" }
      const program = Effect.gen(function* () {
        const waits = yield* Effect.forkChild(client.inbox.take)
        expect((yield* Effect.flip(client.photos.offerAll(all))).reason).toMatchObject(limit)
        expect(yield* client.photos.size).toBe(0)
        yield* Effect.forEach(all, (photo) => client.photos.offer(photo))
        // A poll returns only as many items as one commit could requeue.
        const taken = yield* client.photos.pollUpTo(all.length)
        expect(yield* client.photos.size).toBe(all.length - taken.length)
        yield* Effect.forEach(all, (_, i) => collections.tasks.out(["x".repeat(15 * 1024 * 1024), i]))
        // The commit of a take stores its result, so the store refuses it before a response could be too long.
        const { reason } = yield* Effect.flip(client.tasks.takeAll([any, any]))
        expect(reason).toMatchObject({ ...limit, limit: "requestBytes" })
        expect(yield* client.tasks.count([any, any])).toBe(all.length)
        yield* client.inbox.offer(7)
        expect(yield* Fiber.join(waits)).toBe(7)
      })
      yield* connect(program)
    })
  ))

it("a list that is too long for one message arrives whole, as of one version", () =>
  inMemory(
    Effect.gen(function* () {
      const connect = yield* served
      const keys = [..."abcdefghi"]
      const length = 15 * 1024 * 1024
      for (const key of keys) yield* notes.set(key, key.repeat(length))
      // The first and the last entry always change together.
      const writer = yield* Effect.forkChild(
        Effect.forEach(
          Array.from({ length: 10_000 }, (_, i) => `${i}`),
          (round) =>
            Effect.andThen(
              notes.setMany([
                ["A", round],
                ["z", round]
              ]),
              Effect.yieldNow
            )
        ),
        { startImmediately: true }
      )
      const entries = yield* connect(client.notes.entries())
      yield* Fiber.interrupt(writer)
      expect(entries.slice(1, -1).map(([key, value]) => [key, value[0], value.length])).toEqual(
        keys.map((key) => [key, key, length])
      )
      expect(entries.at(-1)).toEqual(["z", entries[0]![1]])
    })
  ))
