/** A TCP reset crashes no client, makes no server log an error, and is never missed. */
import * as net from "node:net"
import type { Duplex } from "node:stream"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as References from "effect/References"
import * as Scope from "effect/Scope"
import type { Socket } from "effect/socket/Socket"
import { SocketServer } from "effect/socket/SocketServer"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { expect, it } from "vitest"
import { Servers } from "../../src/client/Servers.ts"
import { connectToAny, layerProtocol } from "../../src/client/transport/failover.ts"
import { nodeWebSocketTransport, tcpTransport } from "../../src/client/transport/nodeTransports.ts"
import { greet } from "../../src/protocol/connection/handshake.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { listen } from "../../src/serve/net/listen.ts"
import { WebSocketStream } from "../../src/serve/net/webSockets.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run, serve } from "../support/served.ts"

const close = (socket: Duplex) =>
  Effect.callback<void>((resume) => void socket.destroy().once("close", () => resume(Effect.void)))

it("a reset after the client has closed its connection causes no uncaught exception", () =>
  run(
    Effect.gen(function* () {
      const unhandled: Array<Error> = []
      const record = (error: Error) => void unhandled.push(error)
      yield* Effect.acquireRelease(
        Effect.sync(() => process.on("uncaughtException", record)),
        () => Effect.sync(() => process.off("uncaughtException", record))
      )
      const accepted: Array<net.Socket> = []
      // This server reads nothing after the handshake.
      const server = yield* Effect.acquireRelease(
        Effect.callback<net.Server>((resume) => {
          const made = net.createServer((socket) => {
            accepted.push(socket.on("error", () => {}))
            Effect.runFork(greet(socket, () => Effect.void))
          })
          made.listen(0, "127.0.0.1", () => resume(Effect.succeed(made)))
        }),
        (made) => Effect.sync(() => made.close())
      )
      const { port } = server.address() as net.AddressInfo
      const { socket } = yield* connectToAny([{ host: "127.0.0.1", port }], tcpTransport({}))
      const connection = yield* Scope.make()
      yield* Scope.provide(socket.reader, connection)
      const { write } = yield* socket.writer
      const sending = yield* Effect.forkChild(write(new Uint8Array(32 * 1024 * 1024)))
      yield* Effect.sleep("50 millis")
      yield* Fiber.interrupt(sending)
      yield* Scope.close(connection, Exit.void)
      accepted[0]!.resetAndDestroy()
      yield* Effect.sleep("100 millis")
      expect(unhandled).toEqual([])
    })
  ))

it("a client connects again if its connection has closed between the handshake and the first read", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({})
      const tcp = tcpTransport({})
      let connections = 0
      const connect: typeof tcp.connect = (...args) =>
        Effect.tap(tcp.connect(...args), ({ socket }) => (++connections === 1 ? close(socket) : Effect.void))
      const servers = Context.get(
        yield* Layer.build(layerProtocol([{ host: "127.0.0.1", port }], { ...tcp, connect })),
        Servers
      )
      while (!servers.isConnected()) yield* Effect.sleep("5 millis")
      expect(connections).toBe(2)
    })
  ))

it("a server stops serving a WebSocket that has closed between the handshake and the first read", () =>
  run(
    Effect.gen(function* () {
      // The server waits for its store at the end of the handshake.
      const untilCurrent = Effect.flatMap(WebSocketStream, (stream) => close(stream!))
      const watch = { addClient: () => () => {}, onLate: () => {}, untilCurrent }
      const server = yield* listen({ port: 0, watch, webSockets: {} }, () => Context.empty())
      const ended = Latch.makeUnsafe()
      const read = (connection: Socket) => Effect.scoped(Effect.flatMap(connection.reader, ({ pull }) => pull))
      yield* Effect.forkScoped(server.run((connection) => Effect.ensuring(read(connection), ended.open)))
      const { port } = server.address as { readonly port: number }
      const { socket } = yield* connectToAny([{ host: "127.0.0.1", port }], nodeWebSocketTransport({}))
      yield* Effect.flip(socket.reader)
      yield* ended.await
    })
  ))

it("a server logs no error when a client resets its connection", () =>
  run(
    Effect.gen(function* () {
      const logged: Array<unknown> = []
      const logger = Logger.layer([Logger.make(({ message }) => void logged.push(message))])
      const served = StoreServer.layer({ port: 0 }).pipe(
        Layer.provide([MemoryBackend.layer(), logger, Layer.succeed(References.MinimumLogLevel, "Warn")])
      )
      const { address } = Context.get(yield* Layer.build(served), SocketServer)
      const reset = Promise.withResolvers<unknown>()
      const proxy = yield* Effect.acquireRelease(
        Effect.callback<net.Server>((resume) => {
          const made = net.createServer((client) => {
            const link = net.connect("port" in address ? address.port : 0, "127.0.0.1").on("error", () => {})
            link.pipe(client).pipe(link, { end: false })
            client.on("error", () => {}).on("close", () => reset.resolve(link.resetAndDestroy()))
          })
          made.listen(0, "127.0.0.1", () => resume(Effect.succeed(made)))
        }),
        (made) => Effect.sync(() => made.close())
      )
      const url = `weft://127.0.0.1:${(proxy.address() as net.AddressInfo).port}`
      yield* Effect.scoped(Layer.build(RemoteStore.layer({ url })))
      yield* Effect.promise(() => reset.promise)
      // The server has seen the reset before it responds to the next client.
      yield* Layer.build(RemoteStore.layer({ url }))
      expect(logged).toEqual([])
    })
  ))
