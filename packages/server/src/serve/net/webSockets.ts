/**
 * Lets clients use WebSockets on the same port as TCP clients. The server tells the two apart by their first byte,
 * which is the `G` of `GET` for a WebSocket. So TLS, tokens and the limits of connections are the same for both.
 */
import * as http from "node:http"
import type * as net from "node:net"
import type { Duplex } from "node:stream"
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import { type WebSocket, WebSocketServer } from "@effect/platform-node/NodeWS"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as SocketServer from "effect/socket/SocketServer"
import type { Reason } from "@weft/domain/StoreError"
import { isLoopback } from "@weft/raft/internal/net"
import type { Refused } from "../../auth/refusals.ts"
import { payloadBytes } from "../../protocol/calls/payloadBytes.ts"
import { chunksOf, maxChunkBytes, maxResponseChunkBytes } from "../../protocol/connection/webSocketFrames.ts"
import { maxUnreadBytes } from "../limits/backpressure.ts"
import { Account, CurrentAccount, type Memory, unauthenticated } from "../limits/Memory.ts"
import { CountedStream } from "./CountedStream.ts"
import { firstByte } from "./firstByte.ts"
import { Upgraded } from "./Upgraded.ts"
import { type ProxyOptions, visitorAddress } from "./visitorAddress.ts"

/** The bytes of the present connection, if it is a WebSocket. */
export const WebSocketStream = Context.Reference<Duplex | undefined>("@weft/server/WebSocketStream", {
  defaultValue: () => undefined
})

/** The request of the present connection, if an HTTP server of the application has read it already (`mount.ts`). */
export const PendingUpgrade = Context.Reference<Upgrade | undefined>("@weft/server/PendingUpgrade", {
  defaultValue: () => undefined
})

interface Upgrade {
  readonly request: http.IncomingMessage
  readonly head: Buffer
  /** Why the client may not connect, whoever it is. */
  readonly refusal?: Reason | undefined
}

export interface WebSocketOptions extends ProxyOptions {
  /**
   * The origins that may connect, such as `https://shop.example`. Otherwise any page could use the cookies, the network
   * and the certificate of its visitor. Default with a `login`, or in your own HTTP server: only pages of the same host
   * and port, over HTTPS or from this machine. Otherwise: all if clients need a token, else those of this machine.
   */
  readonly origins?: ReadonlyArray<string> | undefined
}

interface Options extends WebSocketOptions {
  /** Which pages may connect without `origins`. */
  readonly defaultOrigins: "all" | "loopback" | "same"
  readonly memory: Memory
  readonly refused: Refused
}

/** Whether the page that opens a WebSocket may connect. A client without an `Origin` is no browser, and always may. */
const isAllowed = ({ host, origin }: http.IncomingHttpHeaders, { defaultOrigins, origins }: Options): boolean => {
  if (origin === undefined) return true
  if (origins !== undefined) return origins.includes(origin)
  const page = URL.parse(origin)
  const isLocal = isLoopback(page?.hostname.replace(/^\[|\]$/g, "") || "none")
  if (defaultOrigins !== "same") return defaultOrigins === "all" || isLocal
  // Anybody on the network can forge a page without HTTPS, and its WebSocket would have the secure cookies, too.
  return page !== null && page.host === host && (page.protocol === "https:" || isLocal)
}

/**
 * Calls `onExcess` when a line, which is one RPC message, gets longer than `maxBytes`. A line may span several
 * WebSocket messages, and is measured after each, so it can exceed the limit by one of them.
 */
const limitLines = (webSocket: WebSocket, maxBytes: number, onExcess: () => void): void => {
  let pending = 0
  webSocket.prependListener("message", (bytes: Buffer) => {
    const end = bytes.lastIndexOf("\n")
    pending = end < 0 ? pending + bytes.length : bytes.length - end - 1
    if (pending > maxBytes) onExcess()
  })
}

/**
 * The last line that `sendNow` has encoded. All subscribers of a query get the same line one after the other, so it is
 * encoded only once.
 */
let lastSent = { line: "", bytes: Buffer.alloc(0) }

/** Sends a line directly, if the WebSocket has nothing else to send. Returns whether it has (`Upgraded.sendNow`). */
const sendNow = (webSocket: WebSocket, line: string): boolean => {
  if (webSocket.readyState !== webSocket.OPEN || webSocket.bufferedAmount > 0) return false
  if (line !== lastSent.line) lastSent = { line, bytes: Buffer.from(line) }
  webSocket.send(lastSent.bytes)
  return true
}

const newline = "\n".charCodeAt(0)

/** The bytes of a WebSocket. */
export interface MessageStream extends Duplex {
  /**
   * A shortcut for pings. If it returns a response to a message, that is sent directly, and the message never enters
   * the stream. It is only tried while the stream is empty, so it overtakes nothing.
   */
  respondImmediately?: (message: Buffer) => string | undefined
}

const streamOf = (webSocket: WebSocket, account: Account): MessageStream => {
  const stream: MessageStream = new CountedStream(account, {
    allowHalfOpen: false,
    // The limit is high, so that responses are written here immediately. A call that waited for room would keep both
    // its result and its JSON in the heap, in addition to these bytes.
    writableHighWaterMark: maxUnreadBytes,
    read: () => webSocket.resume(),
    writev: (writes, done) => {
      const chunks = [...chunksOf(Buffer.concat(writes.map(({ chunk }) => chunk)), maxResponseChunkBytes)]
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
  // `respondImmediately` must not swallow a message in the middle of a line. `limitLines` would see its newline and
  // start counting anew, while for the parser the line would grow without a limit.
  let isWithinLine = false
  webSocket.on("message", (bytes: Buffer) => {
    if (stream.destroyed) return
    const isIdle = !isWithinLine && stream.readableLength + stream.writableLength === 0
    const response = isIdle ? stream.respondImmediately?.(bytes) : undefined
    if (bytes.length > 0) isWithinLine = bytes.at(-1) !== newline
    if (response !== undefined && sendNow(webSocket, response)) return
    if (!stream.push(bytes)) webSocket.pause()
  })
  // Respond to a WebSocket ping only if nothing is waiting to be sent. Pongs bypass the stream and its account, so a
  // client that does not read could pile up any number of them.
  webSocket.on("ping", (bytes) => void (webSocket.bufferedAmount === 0 && webSocket.pong(bytes)))
  webSocket.on("error", (error) => stream.destroy(error)).on("close", () => stream.destroy())
  // An error that nobody listens to ends the process.
  return stream.on("error", () => {})
}

/** Waits for the first byte, and leaves it in the socket. Returns whether it is that of `GET`. */
const beginsWithGet = (socket: net.Socket): Effect.Effect<boolean> =>
  Effect.map(firstByte(socket), (byte) => byte === "G".charCodeAt(0))

/**
 * The maximum number of fragments of a message, and of socket reads for one fragment. These need their own limit,
 * because the memory account sees a message only when it is complete.
 */
const maxParts = 256

/** The memory of an idle WebSocket without its request, in bytes. */
const connectionBytes = 48 * 1024

/** Opens the memory account of a socket (`limits/Memory.ts`). The account closes with the socket. */
const accountOf = (socket: net.Socket, { memory, refused }: Options) =>
  Effect.map(Effect.context<never>(), (context) => {
    const who = socket.remoteAddress ?? ""
    const account = new Account(memory, who, (message) => {
      socket.destroy()
      Effect.runForkWith(context)(refused({ what: "client", reason: "maxClientBytes", who, message }))
    })
    socket.once("close", () => account.close())
    if (socket.destroyed) account.close()
    account.add(connectionBytes)
    return account
  })

const notUpgraded = "This is the port of a Weft server. It accepts WebSockets, but no other HTTP requests\n"

/**
 * Returns a function that waits for the WebSocket of a connection, or for the reason why it is refused. The result is
 * `undefined` if the client has left before it got a response.
 */
const upgrader = (options: Options) => {
  type Result =
    | { readonly webSocket: WebSocket; readonly stream: Duplex; readonly request: http.IncomingMessage }
    | string
    | undefined
  const waiting = new WeakMap<Duplex, { readonly account: Account; readonly finish: (result: Result) => void }>()
  const webSockets = new WebSocketServer({
    noServer: true,
    autoPong: false,
    clientTracking: false,
    maxPayload: maxChunkBytes,
    maxFragments: maxParts,
    maxBufferedChunks: maxParts
  })
  const upgrade = (request: http.IncomingMessage, socket: Duplex, head: Buffer): void => {
    const { account, finish } = waiting.get(socket)!
    if (isAllowed(request.headers, options))
      return webSockets.handleUpgrade(request, socket, head, (webSocket) =>
        finish({ webSocket, stream: streamOf(webSocket, account), request })
      )
    const origin = JSON.stringify(request.headers.origin?.slice(0, 200))
    socket.on("error", () => {}).end("HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n")
    finish(`its page is from ${origin}, which is not among the origins (--origin)`)
  }
  // This server does not listen on a port. It only parses the HTTP request of each socket that it is handed.
  const parser = http.createServer((_, response) => response.writeHead(426, { connection: "close" }).end(notUpgraded))
  parser.on("upgrade", upgrade)
  return (socket: net.Socket, pending: Upgrade | undefined, account: Account) =>
    Effect.callback<Result>((resume) => {
      const finish = (result: Result) => resume(Effect.succeed(result))
      waiting.set(socket, { account, finish })
      if (socket.destroyed) return finish(undefined)
      const { bytesWritten } = socket
      socket.once("close", () =>
        finish(socket.bytesWritten > bytesWritten ? "it sent an HTTP request that opens no WebSocket" : undefined)
      )
      if (pending !== undefined) return upgrade(pending.request, socket, pending.head)
      parser.emit("connection", socket)
      socket.resume()
    })
}

/** Wraps `server` so that its handler gets TCP connections as they are, and WebSockets after their upgrade. */
export const acceptWebSockets = (
  server: SocketServer.SocketServer["Service"],
  options: Options
): SocketServer.SocketServer["Service"] => {
  const upgrade = upgrader(options)
  return SocketServer.SocketServer.of({
    address: server.address,
    run: (handler) =>
      server.run(
        Effect.fnUntraced(function* (connection) {
          const socket = Context.getUnsafe(yield* Effect.context<never>(), NodeSocket.NetSocket)
          const close = () => Effect.sync(() => socket.destroy())
          const pending = yield* PendingUpgrade
          if (pending === undefined && !(yield* Effect.onInterrupt(beginsWithGet(socket), close)))
            return yield* handler(connection)
          const who = socket.remoteAddress
          const account = yield* accountOf(socket, options)
          const result = yield* Effect.onInterrupt(upgrade(socket, pending, account), close)
          if (result === undefined) return
          if (typeof result === "string") {
            socket.destroySoon()
            return yield* options.refused({ what: "client", reason: "WebSocket", who, message: result })
          }
          const { request, stream, webSocket } = result
          const address = visitorAddress(request, options)
          account.assignTo(unauthenticated, address)
          account.add(2 * payloadBytes([request.url, request.rawHeaders, request.headers], Number.POSITIVE_INFINITY))
          const limit = (maxBytes: number) => limitLines(webSocket, maxBytes, () => stream.destroy())
          const upgraded = yield* NodeSocket.fromDuplex(Effect.succeed(stream), { disableReconnects: true })
          return yield* handler(upgraded).pipe(
            Effect.provideService(WebSocketStream, stream),
            Effect.provideService(CurrentAccount, account),
            Effect.provideService(Upgraded, {
              request,
              address,
              limitLines: limit,
              sendNow: (line) => sendNow(webSocket, line)
            }),
            Effect.ensuring(Effect.sync(() => stream.end(() => stream.destroy())))
          )
        })
      )
  })
}
