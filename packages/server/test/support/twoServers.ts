/** Two servers of one store in memory, and clients whose first server can fail. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { SocketServer } from "effect/socket/SocketServer"
import { Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Sessions from "@weft/domain/Sessions"
import * as Client from "../../src/Client.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { proxy } from "./connection.ts"
import { longQueueTime } from "./longQueueTime.ts"

export const twoServers = Effect.fnUntraced(function* (
  collections: object,
  options: StoreServer.Options = {},
  store: Parameters<typeof MemoryBackend.layer>[0] = {}
) {
  const backend = Layer.succeedContext(yield* Layer.build(MemoryBackend.layer(store)))
  const start = Effect.gen(function* () {
    const server = StoreServer.layerWith(collections as {}, { port: 0, ...longQueueTime, ...options })
    const { address } = Context.get(
      yield* Layer.build(Layer.fresh(Layer.provide(server, Store.layer(backend)))),
      SocketServer
    )
    return "port" in address ? address.port : 0
  })
  const ports = [yield* start, yield* start]
  const client = Effect.fnUntraced(function* ({
    collections: own = collections,
    leaseMillis,
    ...given
  }: Client.Options & { readonly leaseMillis?: number; readonly collections?: object } = {}) {
    let target = ports[0]!
    const link = yield* proxy(() => target)
    const layer = Client.layer(own as {}, `weft://127.0.0.1:${link.port}`, given)
    const context = yield* Layer.build(Layer.provide(layer, Layer.succeed(Sessions.Lease, leaseMillis)))
    const cutAndGoTo = (port: number) =>
      Effect.sync(() => {
        target = port
        link.cut()
      })
    return {
      use: Effect.provideContext(context),
      /** From now on, responses are lost. */
      loseResponses: Effect.sync(link.swallowResponses),
      /** Breaks the connection. The next one goes to the other server. */
      failOver: cutAndGoTo(ports[1]!),
      /** The client reaches no server any more, until `failOver`. */
      disconnect: cutAndGoTo(1)
    }
  })
  return { client, local: Effect.provideContext(yield* Layer.build(Store.layer(backend))) }
})
