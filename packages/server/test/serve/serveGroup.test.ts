/** `serveGroup` starts its `RpcServer` with the first connection. */
import * as Net from "node:net"
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import { Context, Effect } from "effect"
import { RpcGroup } from "effect/rpc"
import { Socket, type SocketServer } from "effect/socket"
import { assert, it } from "vitest"
import { Sim } from "@weft/domain/testing/Sim"
import { serveGroup } from "../../src/serve/net/serveGroup.ts"

it("the first connection is read only when the RpcServer runs, because an earlier request could get lost", () =>
  Effect.gen(function* () {
    let isRead = false
    const socket = Socket.make({
      reader: Effect.andThen(
        Effect.sync(() => (isRead = true)),
        Effect.never
      ),
      writer: Effect.succeed({ write: () => Effect.void, writeAll: () => Effect.void })
    })
    // Only `run` is used, and its handler needs no services.
    const server = {
      run: (handler: (socket: Socket.Socket) => Effect.Effect<void>) => Effect.andThen(handler(socket), Effect.never)
    } as unknown as SocketServer.SocketServer["Service"]
    yield* serveGroup(RpcGroup.make(), server, {
      handlers: Context.empty(),
      wrapProtocol: (protocol) => ({ ...protocol, run: (receive) => Effect.delay(protocol.run(receive), 1000) }),
      disableTracing: true
    })
    yield* Effect.sleep(900)
    assert.isFalse(isRead)
    yield* Effect.sleep(200)
    assert.isTrue(isRead)
  }).pipe(Effect.scoped, (program) => new Sim().run(program)))

it("a shutdown closes a connection that still waits for the RpcServer", () =>
  Effect.gen(function* () {
    const connection = new Net.Socket()
    // Only `run` is used, and its handler never gets to the socket.
    const server = {
      run: (handler: () => Effect.Effect<void>) => Effect.provideService(handler(), NodeSocket.NetSocket, connection)
    } as unknown as SocketServer.SocketServer["Service"]
    const served = serveGroup(RpcGroup.make(), server, {
      handlers: Context.empty(),
      wrapProtocol: (protocol) => ({ ...protocol, run: () => Effect.never }),
      disableTracing: true
    })
    yield* Effect.scoped(Effect.andThen(served, Effect.sleep(100)))
    assert.isTrue(connection.destroyed)
  }).pipe((program) => new Sim().run(program)))
