/**
 * Lets clients use WebSockets on the port of a server. The first byte of a connection tells them from others. So TLS,
 * tokens and the limits of connections are the same for both.
 */
import * as http from "node:http"
import type * as net from "node:net"
import { Duplex } from "node:stream"
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import { type WebSocket, WebSocketServer } from "@effect/platform-node/NodeWS"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as SocketServer from "effect/socket/SocketServer"
import { isLoopback } from "@weft/raft/internal"
import { chunksOf, maxChunkBytes } from "../protocol/webSocketFrames.ts"
import type { Refused } from "./refusals.ts"

/** The bytes of the present connection, if it is a WebSocket. */
export const WebSocketStream = Context.Reference<Duplex | undefined>("@weft/server/WebSocketStream", {
  defaultValue: () => undefined
})

export interface WebSocketOptions {
  /**
   * The web pages that may connect, such as `https://shop.example`. Default: all if clients need a token, else only those
   * of this machine. Otherwise any page could use the network and the certificate of its visitor.
   */
  readonly origins?: ReadonlyArray<string> | undefined
}

/** Clients that are no browsers name no origin. */
const isAllowed = (origin: string | undefined, { origins }: WebSocketOptions, needsToken: boolean): boolean => {
  if (origin === undefined) return true
  if (origins !== undefined) return origins.includes(origin)
  return needsToken || isLoopback(URL.parse(origin)?.hostname.replace(/^\[|\]$/g, "") || "none")
}

const streamOf = (webSocket: WebSocket): Duplex => {
  const stream = new Duplex({
    allowHalfOpen: false,
    read: () => webSocket.resume(),
    writev: (writes, done) => {
      const chunks = [...chunksOf(Buffer.concat(writes.map(({ chunk }) => chunk)))]
      if (chunks.length === 0) done()
      for (const [i, chunk] of chunks.entries()) webSocket.send(chunk, i === chunks.length - 1 ? done : undefined)
    },
    final: (done) => {
      webSocket.close()
      done()
    },
    destroy: (error, done) => {
      webSocket.terminate()
      done(error)
    }
  })
  webSocket.on("message", (bytes) => void (stream.push(bytes) || webSocket.pause()))
  webSocket.on("error", (error) => stream.destroy(error)).on("close", () => stream.destroy())
  // An error that nobody listens to ends the process.
  return stream.on("error", () => {})
}

/** Waits for the first byte, and leaves it in the socket. Returns whether it is that of `GET`. */
const beginsWithGet = (socket: net.Socket): Effect.Effect<boolean> =>
  Effect.callback((resume) => {
    const stop = (): void => void socket.off("readable", look).off("close", look)
    const look = (): void => {
      const bytes: Buffer | null = socket.read()
      if (bytes === null && !socket.destroyed) return
      stop()
      if (bytes !== null) socket.unshift(bytes)
      // Node looks at the listeners again in the next tick.
      process.nextTick(() => resume(Effect.succeed(bytes?.[0] === "G".charCodeAt(0))))
    }
    socket.on("readable", look).on("close", look)
    if (socket.destroyed) look()
    return Effect.sync(stop)
  })

/** Returns a server that passes the connections of `server`, WebSockets after their upgrade. */
export const acceptWebSockets = (
  server: SocketServer.SocketServer["Service"],
  options: WebSocketOptions & { readonly needsToken: boolean; readonly refused: Refused }
): SocketServer.SocketServer["Service"] => {
  /** What waits for each upgrade. It gets the stream, or why there is none. */
  const upgrades = new WeakMap<Duplex, (result: Duplex | string) => void>()
  const webSockets = new WebSocketServer({ noServer: true, clientTracking: false, maxPayload: maxChunkBytes })
  const notUpgraded = "This is the port of a Weft server. It takes WebSockets, but no other HTTP requests\n"
  // It does not listen.
  const parser = http.createServer((_, response) => response.writeHead(426, { connection: "close" }).end(notUpgraded))
  parser.on("upgrade", (request, socket, head) => {
    const finish = upgrades.get(socket)!
    const { origin } = request.headers
    if (isAllowed(origin, options, options.needsToken))
      return webSockets.handleUpgrade(request, socket, head, (webSocket) => finish(streamOf(webSocket)))
    socket.on("error", () => {}).end("HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n")
    finish(`its page is from ${JSON.stringify(origin?.slice(0, 200))}, which is not among the origins (--origin)`)
  })
  const upgrade = (socket: net.Socket) =>
    Effect.callback<Duplex | string>((resume) => {
      const finish = (result: Duplex | string) => resume(Effect.succeed(result))
      upgrades.set(socket, finish)
      socket.once("close", () => finish("it sent an HTTP request that opens no WebSocket"))
      parser.emit("connection", socket)
      socket.resume()
    })
  return SocketServer.SocketServer.of({
    address: server.address,
    run: (handler) =>
      server.run(
        Effect.fnUntraced(function* (connection) {
          const socket = Context.getUnsafe(yield* Effect.context<never>(), NodeSocket.NetSocket)
          const close = () => Effect.sync(() => socket.destroy())
          if (!(yield* Effect.onInterrupt(beginsWithGet(socket), close))) return yield* handler(connection)
          const who = socket.remoteAddress
          const stream = yield* Effect.onInterrupt(upgrade(socket), close)
          if (typeof stream === "string") {
            socket.destroySoon()
            return yield* options.refused({ what: "client", reason: "WebSocket", who, message: stream })
          }
          const upgraded = yield* NodeSocket.fromDuplex(Effect.succeed(stream), { disableReconnects: true })
          return yield* handler(upgraded).pipe(
            Effect.provideService(WebSocketStream, stream),
            Effect.ensuring(Effect.sync(() => stream.end(() => stream.destroy())))
          )
        })
      )
  })
}
