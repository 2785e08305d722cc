/**
 * Version skew between client and server: a call, payload or error that one side does not know gives the caller a typed
 * error.
 */
import { once } from "node:events"
import * as net from "node:net"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as References from "effect/References"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcGroup from "effect/rpc/RpcGroup"
import * as RpcServer from "effect/rpc/RpcServer"
import * as RpcTest from "effect/rpc/RpcTest"
import { SocketServer } from "effect/socket/SocketServer"
import { describe, expect, it } from "vitest"
import { DMap, DRef, Store, type StoreError } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as RemoteBackend from "../../src/client/RemoteBackend.ts"
import * as Collections from "../../src/Collections.ts"
import { oldestProtocol, protocol as ownProtocol, protocolTag } from "../../src/protocol/connection/protocols.ts"
import { StoreRpcs } from "../../src/protocol/store/StoreRpcs.ts"
import { layerHandlers } from "../support/wholeStore.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { listen, protocol } from "../support/connection.ts"

const run = <A, E>(program: Effect.Effect<A, E, Scope.Scope>): Promise<A> =>
  program.pipe(Effect.provideService(References.MinimumLogLevel, "None"), Effect.scoped, Effect.runPromise)

const reasonOf = <A, R>(self: Effect.Effect<A, StoreError, R>) =>
  Effect.map(Effect.flip(self), ({ reason }) => reason._tag)

describe("collections that differ between client and server", () => {
  const theirs = { notes: DMap.make("notes", { key: Schema.String, value: Schema.String }) }
  const ours = {
    notes: DMap.make("notes", { key: Schema.Int, value: Schema.String }),
    added: DRef.make("added", { value: Schema.Int, initial: 0 })
  }
  const client = Collections.remote(ours)

  const connected = <A, E>(
    serving: Layer.Layer<never, never, RpcServer.Protocol>,
    use: Effect.Effect<A, E, Collections.Remote>
  ) =>
    run(
      Effect.flatMap(listen(serving, "binary"), (port) =>
        Effect.provide(use, Collections.layerRemote(ours).pipe(Layer.provide(protocol(port, "binary"))))
      )
    )

  it("an unknown call fails with Denied, and a mismatched payload with SchemaMismatch", () =>
    connected(
      RpcServer.layer(Collections.rpcs(theirs)).pipe(
        Layer.provide(Collections.layerHandlers(theirs)),
        Layer.provide(Store.layerMemory)
      ),
      Effect.gen(function* () {
        expect(yield* reasonOf(client.added.get)).toBe("Denied")
        expect(yield* reasonOf(client.added.set(1))).toBe("Denied")
        expect(yield* reasonOf(Stream.runDrain(client.added.changes()))).toBe("Denied")
        expect(yield* reasonOf(client.notes.get(1))).toBe("SchemaMismatch")
        expect(yield* reasonOf(client.notes.set(1, "a"))).toBe("SchemaMismatch")
      })
    ))

  it("an error that the client does not know becomes Denied", () => {
    const Newer = RpcGroup.make(
      Rpc.make(`${protocolTag}.check`, { payload: Schema.Unknown, success: Schema.Unknown }),
      Rpc.make("added.get", {
        success: Schema.Int,
        error: Schema.TaggedStruct("StoreError", { reason: Schema.String })
      })
    )
    const newer = Newer.toLayer({
      [`${protocolTag}.check` as const]: () => Effect.succeed(null),
      "added.get": () => Effect.fail({ _tag: "StoreError" as const, reason: "TooTired" })
    })
    return connected(
      RpcServer.layer(Newer).pipe(Layer.provide(newer)),
      Effect.map(reasonOf(client.added.get), (reason) => expect(reason).toBe("Denied"))
    )
  })
})

it("a call that the server of a raw store lacks fails with Denied", () =>
  run(
    Effect.gen(function* () {
      const port = yield* listen(
        RpcServer.layer(StoreRpcs.omit("Store.outcome", "Store.commit")).pipe(
          Layer.provide(layerHandlers as Layer.Layer<any, never, Backend>)
        ),
        "binary"
      )
      const opened = yield* Layer.build(RemoteBackend.layer().pipe(Layer.provide(protocol(port, "binary"))))
      const backend = Context.get(opened, Backend)
      expect(yield* reasonOf(backend.outcome({ client: "s", sequence: 1 }))).toBe("Denied")
      expect(yield* reasonOf(backend.commit([]))).toBe("Denied")
    }).pipe(Effect.provide(MemoryBackend.layer()))
  ))

describe.each([
  [oldestProtocol - 1, "Upgrade Weft on the client"],
  [oldestProtocol, "served"],
  [ownProtocol, "served"],
  [ownProtocol + 1, "Upgrade Weft on the server"]
])("a client of protocol %i: %s", (ofClient, expected) => {
  it("in the handshake", () =>
    run(
      Effect.gen(function* () {
        const { address } = Context.get(yield* Layer.build(StoreServer.layer({ port: 0 })), SocketServer)
        const socket = net.connect("port" in address ? address.port : 0, "127.0.0.1")
        yield* Effect.addFinalizer(() => Effect.sync(() => socket.destroy()))
        socket.write(`{"weft":${ofClient}}\n`)
        const { challenge, refused } = JSON.parse(String(yield* Effect.promise(() => once(socket, "data"))))
        expect(challenge === undefined ? refused.message : "served").toContain(expected)
      }).pipe(Effect.provide(MemoryBackend.layer()))
    ))

  it("at Store.open", () =>
    run(
      Effect.gen(function* () {
        const client = yield* RpcTest.makeClient(StoreRpcs, { flatten: true })
        const opened = Effect.as(client("Store.open", { protocol: ofClient }), "served")
        expect(yield* Effect.catch(opened, ({ message }) => Effect.succeed(message))).toContain(expected)
      }).pipe(Effect.provide(Layer.provideMerge(layerHandlers, MemoryBackend.layer())))
    ))
})
