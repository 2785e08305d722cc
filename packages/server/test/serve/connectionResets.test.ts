/** A TCP reset crashes no client, and makes no server log an error. */
import * as net from "node:net"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as References from "effect/References"
import * as Scope from "effect/Scope"
import { SocketServer } from "effect/socket/SocketServer"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { expect, it } from "vitest"
import { connectToAny } from "../../src/client/transport/failover.ts"
import { tcpTransport } from "../../src/client/transport/nodeTransports.ts"
import { greet } from "../../src/protocol/connection/handshake.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"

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
