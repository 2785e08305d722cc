/** The server of `remoteLocks.ts`: a store in memory and its lock tree, on one port. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import { SocketServer } from "effect/socket/SocketServer"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Store } from "@weft/domain/Store"
import * as StoreServer from "@weft/server/StoreServer"
import { serveParent } from "../support/children.ts"

export const locks = { desk: Lock.make("desk") }

const api = {
  /** Returns the port. */
  listen: (): Promise<number> =>
    Layer.build(
      Layer.provide(StoreServer.layerWith(locks, { port: 0, rawStore: true }), Store.layer(MemoryBackend.layer()))
    ).pipe(
      Effect.map((context) => {
        const { address } = Context.get(context, SocketServer)
        return "port" in address ? address.port : 0
      }),
      Scope.provide(Scope.makeUnsafe()),
      Effect.runPromise
    )
}

export type Api = typeof api

if (process.argv[1] === import.meta.filename) serveParent(api)
