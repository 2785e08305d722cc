/** `deleteRangeKeys` limits `removeRange` in a transaction. A client is not limited, because it removes in steps. */
import { Array, Context, Effect, Layer, Schema } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { DSet, Store, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"

const collections = { ids: DSet.make("ids", { value: Schema.Int }) }
const backend = () => MemoryBackend.layer({ limits: { deleteRangeKeys: 100 } })

it("a transaction removes at most deleteRangeKeys items", () =>
  Effect.gen(function* () {
    const { ids } = collections
    yield* ids.addMany(Array.range(0, 100))
    const { reason } = yield* Effect.flip(Tx.transact(ids.removeRange({ from: 0 })))
    expect(reason).toMatchObject({ _tag: "LimitExceeded", limit: "deleteRangeKeys" })
    expect(yield* Tx.transact(ids.removeRange({ from: 1 }))).toBe(100)
  }).pipe(Effect.provide(Store.layer(backend())), Effect.runPromise))

it("a client removes a larger range in steps", () =>
  run(
    Effect.gen(function* () {
      const served = Layer.provide(StoreServer.layerWith(collections, { port: 0 }), Store.layer(backend()))
      const { address } = Context.get(yield* Layer.build(served), SocketServer)
      const { ids } = Collections.remote(collections)
      yield* Effect.gen(function* () {
        yield* ids.addMany(Array.range(0, 2_101))
        expect([yield* ids.removeRange({ after: 0, until: 2_101 }), yield* ids.values()]).toEqual([2_100, [0, 2_101]])
      }).pipe(Effect.provide(Client.layer(collections, `weft://127.0.0.1:${"port" in address ? address.port : 0}`)))
    })
  ))
