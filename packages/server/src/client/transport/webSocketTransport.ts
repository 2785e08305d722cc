/**
 * Connects a client to a server by a WebSocket, in a browser or in Node, and does the handshake. `failover.ts` takes
 * this `Transport`, and decides when to connect and to which server.
 */
import * as Array from "effect/Array"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import type * as Redacted from "effect/Redacted"
import type * as Scope from "effect/Scope"
import * as Socket from "effect/socket/Socket"
import type { Server } from "../../protocol/connection/url.ts"
import { endedEarly } from "../../protocol/connection/introduction.ts"
import { chunksOf, layerJsonLines } from "../../protocol/connection/webSocketFrames.ts"
import { ClientLogin, type LoginOptions } from "./ClientLogin.ts"
import { certificateError, type Link, type Transport } from "./dial.ts"

/** What the WebSockets of browsers and of the package `ws` have in common. */
export interface AnyWebSocket {
  binaryType: string
  readonly readyState: number
  readonly bufferedAmount: number
  send(bytes: Uint8Array<ArrayBuffer>): void
  close(): void
  /** Only in Node. It does not wait for the other side. */
  terminate?(): void
  addEventListener(type: "close" | "error" | "message" | "open", listener: (event: any) => void): void
}

/** Opens the WebSockets of a browser client. A simulation replaces it. */
export const OpenWebSocket = Context.Reference<(url: string) => AnyWebSocket>("@weft/server/OpenWebSocket", {
  defaultValue: () => (url) => new WebSocket(url)
})

const encoder = new TextEncoder()

/** Wraps a WebSocket in the members of a Node socket that the client uses. It keeps messages until they are pulled. */
export class WebSocketLink implements Link {
  bytesRead = 0
  bytesWritten = 0
  readonly #webSocket: AnyWebSocket
  #received: Array<Uint8Array> = []
  #error: Error | undefined
  readonly #changed = Latch.makeUnsafe()

  constructor(webSocket: AnyWebSocket) {
    this.#webSocket = webSocket
    webSocket.binaryType = "arraybuffer"
    webSocket.addEventListener("open", () => this.#changed.openUnsafe())
    webSocket.addEventListener("message", ({ data }) => {
      const bytes = typeof data === "string" ? encoder.encode(data) : new Uint8Array(data)
      this.bytesRead += bytes.length
      this.#received.push(bytes)
      this.#changed.openUnsafe()
    })
    // Browsers don't tell why a WebSocket has failed.
    const unknown = "the WebSocket failed. Check the URL, the certificate, and the origins that the server allows"
    webSocket.addEventListener("error", ({ error, message }) =>
      this.destroy(certificateError(error) ?? new Error(message || unknown))
    )
    webSocket.addEventListener("close", () => this.destroy(new Error("the server closed the connection")))
  }

  get destroyed(): boolean {
    return this.#error !== undefined
  }

  get readableLength(): number {
    return this.#received.length
  }

  get writable(): boolean {
    return this.#webSocket.readyState === 1 && !this.destroyed
  }

  get writableLength(): number {
    return this.#webSocket.bufferedAmount
  }

  write(message: Uint8Array | string): void {
    if (!this.writable) return
    const bytes = typeof message === "string" ? encoder.encode(message) : message.slice()
    this.bytesWritten += bytes.length
    for (const chunk of chunksOf(bytes)) this.#webSocket.send(chunk)
  }

  /**
   * Ends the link immediately, without waiting for the `close` event. A browser sends that only when the server has
   * responded.
   */
  destroy(error = new Error("the client closed the connection")): void {
    this.#error ??= error
    this.#changed.openUnsafe()
    this.#webSocket.close()
    this.#webSocket.terminate?.()
  }

  destroySoon(): void {
    this.#webSocket.close()
  }

  /** Waits until the condition holds, or fails when the link has ended. */
  #until(holds: () => boolean): Effect.Effect<void, Error> {
    return Effect.suspend(() => {
      if (holds()) return Effect.void
      if (this.#error !== undefined) return Effect.fail(this.#error)
      this.#changed.closeUnsafe()
      return Effect.andThen(this.#changed.await, this.#until(holds))
    })
  }

  readonly opened = this.#until(() => this.writable)

  /** Waits for one message. */
  readonly next = Effect.map(
    this.#until(() => this.#received.length > 0),
    () => this.#received.shift()!
  )

  /** Waits for bytes, and returns all that have arrived. */
  readonly pull = Effect.map(
    this.#until(() => Array.isArrayNonEmpty(this.#received)),
    () => this.#received.splice(0) as Array.NonEmptyArray<Uint8Array> // just checked
  )
}

/** Returns the socket for `effect/rpc`. Each new reader opens a connection, and writes wait until there is one. */
const socketOf = (open: Effect.Effect<WebSocketLink, Socket.SocketError, Scope.Scope>): Socket.Socket => {
  const isOpen = Latch.makeUnsafe()
  let current: WebSocketLink
  const writeAll = (messages: ReadonlyArray<Uint8Array | string | Socket.CloseEvent>) =>
    Effect.map(isOpen.await, () => {
      for (const message of messages) {
        if (Socket.isCloseEvent(message)) current.destroySoon()
        else current.write(message)
      }
    })
  return Socket.make({
    reader: Effect.gen(function* () {
      current = yield* open
      yield* Effect.acquireRelease(isOpen.open, () => isOpen.close)
      const failed = (cause: Error) => new Socket.SocketError({ reason: new Socket.SocketReadError({ cause }) })
      return { pull: Effect.mapError(current.pull, failed), upgrade: () => Effect.die("A WebSocket can't add TLS") }
    }),
    writer: Effect.succeed({ write: (message) => writeAll([message]), writeAll })
  })
}

interface Options extends LoginOptions {
  readonly isSecure: boolean
  readonly token: Redacted.Redacted | undefined
  /** Default: `OpenWebSocket`. */
  readonly open?: (url: string, server: Server) => AnyWebSocket
}

export const webSocketTransport = (options: Options): Transport<WebSocketLink> => {
  const login = new ClientLogin(options)
  return {
    prepare: login.prepare,
    connect: connector(options, login),
    socketOf: (open) => Effect.succeed(socketOf(open)),
    serialization: Layer.provide(login.layerLimit, layerJsonLines)
  }
}

const connector = (
  { isSecure, open: given, token }: Options,
  login: ClientLogin
): Transport<WebSocketLink>["connect"] =>
  Effect.fnUntraced(function* (server, opened, onProgress) {
    const { host, path = "/", port } = server
    const url = `${isSecure ? "wss" : "ws"}://${host.includes(":") ? `[${host}]` : host}:${port}${path}`
    const open = given ?? (yield* OpenWebSocket)
    const socket = yield* Effect.try(() => {
      const link = new WebSocketLink(open(url, server))
      opened.add(link)
      return link
    })
    yield* socket.opened
    yield* onProgress
    // A server sends each line of the handshake as one message.
    const read = Effect.mapBoth(Effect.tap(socket.next, onProgress), {
      onFailure: ({ message }) => endedEarly(message),
      onSuccess: (line) => new TextDecoder().decode(line)
    })
    return { ...(yield* login.introduce({ write: (text) => socket.write(text), read }, token)), server, socket }
  })
