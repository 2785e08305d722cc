/**
 * Version skew between client and server: a call, payload or error that one side does not know gives the caller a typed
 * error.
 */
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
import { protocols } from "../../src/protocol/connection/protocols.ts"
import { agree } from "../../src/protocol/connection/protocols.ts"
import { StoreRpcs } from "../../src/protocol/store/StoreRpcs.ts"
import { layerHandlers } from "../../src/serve/store/storeHandlers.ts"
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
      Rpc.make("added.get", {
        success: Schema.Int,
        error: Schema.TaggedStruct("StoreError", { reason: Schema.String })
      })
    )
    const newer = Newer.toLayer({ "added.get": () => Effect.fail({ _tag: "StoreError" as const, reason: "TooTired" }) })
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

describe("negotiation of the protocol version", () => {
  const range = (oldest: number, newest: number) => ({ oldest, newest })
  const outcome = (...ranges: Parameters<typeof agree>) =>
    Effect.runSync(Effect.catch(agree(...ranges), ({ message }) => Effect.succeed(message)))

  it("both sides use the newest version that they have in common", () => {
    expect(outcome(range(1, 3), range(2, 5))).toBe(3)
    expect(outcome(range(2, 5), range(1, 2))).toBe(2)
  })

  it("without a common version, the error names both ranges and the side to upgrade", () => {
    expect(outcome(range(1, 1), range(2, 3))).toMatch(/protocol 1 and the server protocols 2 to 3.*on the client/)
    expect(outcome(range(4, 5), range(2, 3))).toMatch(/protocols 4 to 5.*on the server/)
  })

  it("the handshake and Store.open accept a newer client, unless it has dropped the server's protocol", () =>
    run(
      Effect.gen(function* () {
        const { newest } = protocols
        const { address } = Context.get(yield* Layer.build(StoreServer.layer({ port: 0 })), SocketServer)
        const port = "port" in address ? address.port : 0
        const hello = (oldest: number) =>
          Effect.callback<string>((resume) => {
            const socket = net.connect(port, "127.0.0.1", () => socket.write(`{"weft":99,"oldest":${oldest}}\n`))
            socket.once("data", (line) =>
              resume(
                Effect.as(
                  Effect.sync(() => socket.destroy()),
                  String(line)
                )
              )
            )
          })
        expect(JSON.parse(yield* hello(newest))).toMatchObject({ protocol: newest })
        expect(yield* hello(newest + 1)).toContain("Upgrade Weft on the server")

        const client = yield* RpcTest.makeClient(StoreRpcs, { flatten: true })
        const open = (oldest: number) => client("Store.open", { protocol: 99, oldest })
        expect((yield* open(newest)).protocol).toBe(newest)
        expect(yield* reasonOf(open(newest + 1))).toBe("Denied")
      }).pipe(Effect.provide(Layer.provideMerge(layerHandlers, MemoryBackend.layer())))
    ))
})
