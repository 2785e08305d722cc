/** Stores and servers for tests that have two of each. */
import { Context, Effect, Layer } from "effect"
import { SocketServer } from "effect/socket"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Client } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { longQueueTime } from "../../packages/server/test/support/longQueueTime.ts"

/** Returns a backend whose data outlives its Layer. */
export const memory = () => Layer.succeed(Backend, MemoryBackend.make())

/** Opens a store, and returns the function that runs an effect in it. */
export const open = (backend = memory()) =>
  Effect.map(Layer.build(Layer.fresh(Store.layer(backend))), (context) => Effect.provideContext(context))

/** Serves an API from a new store. `local` runs an effect in that store. */
export const serve = Effect.fnUntraced(function* (api: object) {
  const server = StoreServer.layerWith(api as {}, { port: 0, ...longQueueTime })
  const context = yield* Layer.build(Layer.provideMerge(server, Store.layer(memory())))
  const { address } = Context.get(context, SocketServer.SocketServer)
  const clientOf = (known: object) => Client.layer(known as {}, `weft://${address}`)
  return { client: clientOf(api), clientOf, local: Effect.provideContext(context), webSocketUrl: `ws://${address}` }
})
