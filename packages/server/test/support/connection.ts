/** A server and its clients over real sockets, with a proxy between them that cuts connections. */
import * as http from "node:http"
import * as net from "node:net"
import type { Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type * as Prng from "@weft/domain/testing/Prng"
import type { StoreError } from "@weft/domain/StoreError"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import * as NodeSocketServer from "@effect/platform-node/NodeSocketServer"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as RcMap from "effect/RcMap"
import * as Schedule from "effect/Schedule"
import * as HttpRouter from "effect/http/HttpRouter"
import * as HttpServer from "effect/http/HttpServer"
import * as RpcClient from "effect/rpc/RpcClient"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import * as RpcSerialization from "effect/rpc/RpcSerialization"
import * as RpcServer from "effect/rpc/RpcServer"
import * as Scope from "effect/Scope"
import * as Socket from "effect/socket/Socket"
import { SocketServer } from "effect/socket/SocketServer"
import * as RemoteBackend from "../../src/client/RemoteBackend.ts"
import { layerSerialization, StoreRpcs } from "../../src/protocol/store/StoreRpcs.ts"
import { layerHandlers } from "./wholeStore.ts"

const serialization = {
  ndjson: RpcSerialization.layerNdjson,
  binary: layerSerialization
}
export type Format = keyof typeof serialization

/** Serves a group on a free port until the scope ends. Returns the port. */
export const serve = (
  group: RpcGroup.RpcGroup<any>,
  handlers: Layer.Layer<any, never, Store>,
  format: Format = "binary"
): Effect.Effect<number, unknown, Store | Scope.Scope> =>
  listen(RpcServer.layer(group, { disableTracing: true }).pipe(Layer.provide(handlers)), format)

/** Runs a server on a free port until the scope ends. Returns the port. */
export const listen = <R>(
  server: Layer.Layer<never, never, RpcServer.Protocol | R>,
  format: Format = "binary"
): Effect.Effect<number, unknown, Exclude<R, RpcServer.Protocol> | Scope.Scope> =>
  Effect.gen(function* () {
    const listening = server.pipe(
      Layer.provide(RpcServer.layerProtocolSocketServer),
      Layer.provide(serialization[format]),
      Layer.provideMerge(NodeSocketServer.layer({ host: "127.0.0.1", port: 0, noDelay: true }))
    )
    const { address } = Context.get(yield* Layer.build(listening), SocketServer)
    return "port" in address ? address.port : 0
  })

/** The protocol of a client of that port, which reconnects immediately. */
export const protocol = (port: number, format: Format = "binary") =>
  RpcClient.layerProtocolSocket({ retryPolicy: Schedule.spaced("10 millis") }).pipe(
    Layer.provide(NodeSocket.layerNet({ host: "127.0.0.1", port, noDelay: true })),
    Layer.provide(serialization[format])
  )

/** Runs a server for WebSockets on a free port until the scope ends. Returns the port. */
export const listenWeb = <R>(server: Layer.Layer<never, never, RpcServer.Protocol | R>) =>
  Effect.gen(function* () {
    const routes = server.pipe(
      Layer.provide(RpcServer.layerProtocolWebsocket({ path: "/weft" })),
      Layer.provide(layerSerialization)
    )
    const listening = HttpRouter.serve(routes, { disableLogger: true, disableListenLog: true }).pipe(
      Layer.provideMerge(NodeHttpServer.layer(http.createServer, { host: "127.0.0.1", port: 0 }))
    )
    const { address } = Context.get(yield* Layer.build(listening), HttpServer.HttpServer)
    return "port" in address ? address.port : 0
  })

/** The protocol of a client of that port, as a browser has it. */
export const protocolWeb = (port: number) =>
  RpcClient.layerProtocolSocket({ retryPolicy: Schedule.spaced("10 millis") }).pipe(
    Layer.provide(Socket.layerWebSocket(`ws://127.0.0.1:${port}/weft`)),
    Layer.provide(Socket.layerWebSocketConstructorGlobal),
    Layer.provide(layerSerialization)
  )

/** Serves the store of the context. */
export const storeServer = RpcServer.layer(StoreRpcs, { disableTracing: true }).pipe(Layer.provide(layerHandlers))

const servers = Effect.runSync(
  RcMap.make({
    // The store stays open as long as its server.
    lookup: (_: string) =>
      Effect.flatMap(Layer.build(MemoryBackend.layer()), (store) =>
        Effect.provideContext(listen(storeServer, "binary"), store)
      )
  }).pipe(Scope.provide(Scope.makeUnsafe()))
)

/** Opens a served store in memory by its name. Each call makes a connection, as another process would. */
export const openRemote = (name: string): Layer.Layer<Backend, StoreError> =>
  Layer.unwrap(
    Effect.map(Effect.orDie(RcMap.get(servers, name)), (port) =>
      RemoteBackend.layer().pipe(Layer.provide(Layer.orDie(protocol(port, "binary"))))
    )
  )

export interface Proxy {
  readonly port: number
  /** Cuts all connections, and returns their number. Bytes in flight are lost. */
  readonly cut: () => number
  /** Drops the servers' responses from now until the next cut. */
  readonly swallowResponses: () => void
}

/**
 * After this many cuts, a round may finish undisturbed. On a busy machine, every connection may be cut before it gets a
 * response.
 */
const maxCutsPerRound = 50

/**
 * Retries `round` while the connections of a proxy are cut at random moments, until `minCuts` were cut, however fast
 * the machine is. Half of the time, responses are lost before the cut. Returns how many were cut.
 */
export const throughCuts = <E, R>(
  round: Effect.Effect<unknown, E, R>,
  { cut, swallowResponses }: Pick<Proxy, "cut" | "swallowResponses">,
  random: Prng.Prng,
  minCuts: number
): Effect.Effect<number, E, R> =>
  Effect.suspend(() => {
    let cuts = 0
    let peace = 0
    // The last round may end while the proxy drops responses. Only the cut lets the responses to later calls through
    // again.
    const cutOnce = Effect.uninterruptible(
      Effect.gen(function* () {
        if (random.chance(0.5)) swallowResponses()
        yield* Effect.sleep(random.between(1, 10))
        cuts += cut()
      })
    )
    const cutAll = Effect.gen(function* () {
      while (true) {
        yield* Effect.sleep(random.between(1, 15))
        if (cuts < peace) yield* cutOnce
      }
    })
    const work = Effect.gen(function* () {
      while (cuts < minCuts) {
        peace = cuts + maxCutsPerRound
        yield* round
      }
      return cuts
    })
    return Effect.raceFirst(work, cutAll)
  })

/** A proxy to a port that may change, on a free port, until the scope ends. */
export const proxy = (target: () => number) =>
  Effect.acquireRelease(
    Effect.callback<Proxy & { readonly close: () => void }>((resume) => {
      const open = new Set<net.Socket>()
      let swallow = false
      const server = net.createServer({ noDelay: true }, (client) => {
        const upstream = net.connect({ port: target(), host: "127.0.0.1", noDelay: true })
        const end = () => {
          open.delete(client)
          client.destroy()
          upstream.destroy()
        }
        open.add(client)
        client
          .on("data", (bytes) => void upstream.write(bytes))
          .on("close", end)
          .on("error", end)
        upstream
          .on("data", (bytes) => void (swallow || client.write(bytes)))
          .on("close", end)
          .on("error", end)
      })
      server.listen(0, "127.0.0.1", () => {
        const { port } = server.address() as net.AddressInfo
        const cut = () => {
          const count = open.size
          swallow = false
          for (const socket of open) socket.destroy()
          return count
        }
        const close = () => {
          cut()
          server.close()
        }
        resume(Effect.succeed({ port, cut, swallowResponses: () => void (swallow = true), close }))
      })
    }),
    (made) => Effect.sync(made.close)
  )
