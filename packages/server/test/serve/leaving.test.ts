/** A client leaves while it sends, and then the server resets the connection. */
import * as net from "node:net"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import { connectToAny } from "../../src/client/failover.ts"
import { greet } from "../../src/protocol/handshake.ts"
import { run } from "../support/served.ts"

it("a connection that breaks after its client has left does not end the client's process", () =>
  run(
    Effect.gen(function* () {
      const unhandled: Array<Error> = []
      const record = (error: Error) => void unhandled.push(error)
      yield* Effect.acquireRelease(
        Effect.sync(() => process.on("uncaughtException", record)),
        () => Effect.sync(() => process.off("uncaughtException", record))
      )
      const accepted: Array<net.Socket> = []
      // After the handshake, it reads nothing.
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
      const { socket } = yield* connectToAny([{ host: "127.0.0.1", port }], {})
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
