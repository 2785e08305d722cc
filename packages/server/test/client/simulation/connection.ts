/** The real connection of a typed client, over the simulated network. */
import { createHash, createHmac } from "node:crypto"
import type * as net from "node:net"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as RpcClient from "effect/rpc/RpcClient"
import type { RequestEncoded } from "effect/rpc/RpcMessage"
import { RpcSerialization } from "effect/rpc/RpcSerialization"
import type { Transport } from "../../../src/client/transport/dial.ts"
import { layerProtocol } from "../../../src/client/transport/failover.ts"
import { tcpTransport } from "../../../src/client/transport/nodeTransports.ts"
import { linesOf } from "../../../src/protocol/connection/handshake.ts"
import { introduceOver } from "../../../src/protocol/connection/introduction.ts"
import { tokenOf } from "./Cluster.ts"
import type { Host } from "./Host.ts"
import type { Network } from "./Network.ts"

/** See `tokenProof.ts`. */
const proofOf = (token: string, challenge: string): string => {
  const key = createHmac("sha256", token).update("Client Key").digest()
  const mask = createHmac("sha256", createHash("sha256").update(key).digest()).update(challenge).digest()
  return Buffer.from(key.map((byte, i) => byte ^ mask[i]!)).toString("hex")
}

/**
 * A client proves its token by Web Crypto, whose threads don't keep simulated time. So the handshake runs without a
 * token, and this adds the proof to its line.
 */
const introduce = (socket: net.Socket, user: string) => {
  const lines = linesOf(socket)
  let challenge: string | undefined
  const read = Effect.map(lines.read, (line) => {
    ;({ challenge } = JSON.parse(line))
    return line
  })
  const write = (line: string) =>
    lines.write(challenge === undefined ? line : `${JSON.stringify({ proof: proofOf(tokenOf(user), challenge) })}\n`)
  return introduceOver({ read, write }, undefined)
}

const transportOf = (network: Network, host: Host, user: string): Transport<net.Socket> => ({
  ...tcpTransport({}),
  connect: (server, opened) =>
    Effect.suspend(() => {
      const socket = network.connect(host, server.host)
      opened.add(socket)
      return Effect.map(introduce(socket, user), (state) => ({ ...state, server, socket }))
    })
})

/** Connects as the user with the name of the host. `onRequest` sees each copy of a call as it is sent. */
export const layerConnection = (
  network: Network,
  host: Host,
  servers: ReadonlyArray<string>,
  onRequest: (request: RequestEncoded) => void
): Layer.Layer<RpcClient.Protocol> => {
  const watched = RpcClient.Protocol.useSync((protocol): RpcClient.Protocol["Service"] => ({
    ...protocol,
    send: (clientId, request, transferables) => {
      if (request._tag === "Request") onRequest(request)
      return protocol.send(clientId, request, transferables)
    }
  }))
  const addresses = servers.map((name) => ({ host: name, port: 0 }))
  return Layer.provideMerge(
    Layer.effect(RpcClient.Protocol, watched),
    layerProtocol(addresses, transportOf(network, host, host.name))
  )
}

/** TCP duplicates no message. This does what a proxy might: it sends a call again, on a connection of its own. */
export const sendAgain = (network: Network, host: Host, user: string, server: string, request: RequestEncoded) =>
  Effect.gen(function* () {
    const socket = network.connect(host, server)
    yield* Effect.addFinalizer(() => Effect.sync(() => socket.destroy()))
    yield* introduce(socket, user)
    socket.write((yield* RpcSerialization).makeUnsafe().encode(request)!)
    yield* Effect.sleep(200)
  }).pipe(Effect.scoped, Effect.timeoutOption(1000), Effect.provide(tcpTransport({}).serialization), Effect.ignore)
