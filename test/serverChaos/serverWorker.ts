/**
 * Starts a Weft server with default settings on a Raft node of the chaos test (`stackChaos.ts`). The node's process
 * loads this module.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { SocketServer } from "effect/socket/SocketServer"
import { Store } from "@weft/domain/Store"
import * as StoreServer from "@weft/server/StoreServer"
import type { Serve } from "../../packages/backends/test/raft/chaos/nodeWorker.ts"
import { offered } from "./workload.ts"

const server = Layer.provide(StoreServer.layerWith(offered, { port: 0, rawStore: true }), Store.layer())

export const serve: Serve = Effect.map(Layer.build(server), (context) => {
  const { address } = Context.get(context, SocketServer)
  return "port" in address ? address.port : 0
})
