/** The protocol of the peers that use plain `effect/rpc`: lines of JSON over TCP. */
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import * as NodeSocketServer from "@effect/platform-node/NodeSocketServer"
import * as Layer from "effect/Layer"
import * as RpcClient from "effect/rpc/RpcClient"
import * as RpcSerialization from "effect/rpc/RpcSerialization"
import * as RpcServer from "effect/rpc/RpcServer"

const addressOf = (port: number) => ({ host: "127.0.0.1", port, noDelay: true })

export const serverProtocol = (port: number) =>
  Layer.provide(RpcServer.layerProtocolSocketServer, [
    RpcSerialization.layerNdjson,
    NodeSocketServer.layer(addressOf(port))
  ])

export const clientProtocol = (port: number) =>
  Layer.provide(RpcClient.layerProtocolSocket(), [RpcSerialization.layerNdjson, NodeSocket.layerNet(addressOf(port))])
