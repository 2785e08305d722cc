/** `serveGroup` starts its `RpcServer` with the first connection. */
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
