/**
 * Lets a Weft server run inside the application's HTTP server, without a port of its own. Such a *mount* takes the
 * WebSockets that the HTTP server gets at one path: from Node's event `upgrade` (`onUpgrades`), or from a route of
 * Effect's router (`routeOf`).
 */
import type { IncomingMessage, Server } from "node:http"
import type * as net from "node:net"
import type { Duplex } from "node:stream"
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as FiberSet from "effect/FiberSet"
import { HttpServerRequest } from "effect/http/HttpServerRequest"
import * as HttpServerResponse from "effect/http/HttpServerResponse"
import * as NetAddress from "effect/net/NetAddress"
import * as Predicate from "effect/Predicate"
import type * as Scope from "effect/Scope"
import type { Socket } from "effect/socket/Socket"
import { SocketServer } from "effect/socket/SocketServer"
import type { StoreKey } from "@weft/domain/unstable"
import { sharedByCopies } from "@weft/domain/internal/copies"
import { Denied, type Reason } from "@weft/domain/StoreError"
import { keepAliveMillis } from "./connectionLimits.ts"
import { PendingUpgrade } from "./webSockets.ts"

/**
 * Takes over a socket whose request asks for an upgrade. `head`: the bytes that have come after the request. With a
 * `refusal`, the client gets that error in the handshake.
 */
type Accept = (request: IncomingMessage, socket: Duplex, head: Buffer, refusal?: Reason) => void

/**
 * Returns a server without a port. `accepting` waits until it runs, and returns the function that hands it a
 * connection.
 */
export const makeMount = (path: string): { server: SocketServer["Service"]; accepting: Effect.Effect<Accept> } => {
  const running = Deferred.makeUnsafe<Accept>()
  const server = SocketServer.of({
    address: NetAddress.unixPathAddress(path),
    run: <R, E, A>(handler: (socket: Socket) => Effect.Effect<A, E, R>) =>
      Effect.gen(function* () {
        const fork = yield* FiberSet.makeRuntime<R, unknown, never>()
        yield* Deferred.succeed<Accept, never>(running, (request, given, head, refusal) => {
          // The cast is safe, because Node's HTTP server has sockets of `net` or `tls`. After an upgrade it no longer
          // listens for their errors, and an error without a listener would end the process.
          const socket = (given as net.Socket).on("error", () => {}).setKeepAlive(true, keepAliveMillis)
          const served = Effect.flatMap(NodeSocket.fromDuplex(Effect.succeed(socket)), handler).pipe(
            Effect.provideService(NodeSocket.NetSocket, socket),
            Effect.provideService(PendingUpgrade, { request, head, refusal }),
            Effect.catchCause((cause) =>
              Cause.hasInterruptsOnly(cause) ? Effect.void : Effect.logError("A connection failed", cause)
            )
          )
          // The HTTP server can't close while one of its sockets is open.
          fork(served).addObserver(() => socket.destroy())
        })
        return yield* Effect.never
      }).pipe(Effect.scoped)
  })
  return { server, accepting: Deferred.await(running) }
}

/** The paths of the mounts on each HTTP server, by their listeners. */
const paths = sharedByCopies("mountedPaths", () => new WeakMap<object, string>())

/** Node's types have `shouldUpgradeCallback` only as an option. */
type HttpServer = Server & { shouldUpgradeCallback: (request: IncomingMessage) => boolean }

const isWebSocketAt = (path: string | undefined, { headers, url }: IncomingMessage): boolean =>
  url?.split("?", 1)[0] === path && headers.upgrade?.toLowerCase() === "websocket"

/** Whether only mounts listen for the upgrades of a server, and none of them takes this one. */
const isUnwanted = (server: HttpServer, request: IncomingMessage): boolean =>
  server.listeners("upgrade").every((each) => paths.has(each) && !isWebSocketAt(paths.get(each), request))

/**
 * Makes sure that upgrade requests which no mount wants still reach the application, until the scope ends. Java and
 * curl send such requests to offer HTTP/2. As soon as anything listens for upgrades, Node would stop treating them as
 * ordinary requests.
 */
const passOtherUpgrades = (server: HttpServer) =>
  Effect.suspend(() => {
    const before = server.shouldUpgradeCallback
    const own = (request: IncomingMessage) => !isUnwanted(server, request) && before.call(server, request)
    server.shouldUpgradeCallback = own
    return Effect.addFinalizer(() =>
      Effect.sync(() => {
        if (server.shouldUpgradeCallback === own) server.shouldUpgradeCallback = before
      })
    )
  })

/** Accepts the WebSockets of a server at a path, until the scope ends. */
export const onUpgrades = (server: Server, path: string, accept: Accept): Effect.Effect<void, never, Scope.Scope> => {
  const listener: Accept = (request, socket, head) => {
    if (isWebSocketAt(path, request)) accept(request, socket, head)
  }
  paths.set(listener, path)
  // In this order, the listener never gets a request that nobody answers.
  return Effect.andThen(
    passOtherUpgrades(server as HttpServer),
    Effect.acquireRelease(
      Effect.sync(() => void server.on("upgrade", listener)),
      () => Effect.sync(() => server.off("upgrade", listener))
    )
  )
}

const notUpgraded = HttpServerResponse.text("This path accepts only WebSockets, on NodeHttpServer with HTTP/1.1\n", {
  status: 426
})

/**
 * Returns an effect that yields a denial if a request's context has other stores than the server's (`served`). A
 * middleware may have provided a tenant's store. The server can't use that store, and its own store would show the data
 * of other tenants.
 */
export const refusalOfStores = (stores: ReadonlyArray<StoreKey<any>>, served: Context.Context<never>, path: string) =>
  Effect.map(Effect.context<never>(), (ofRequest) => {
    const other = stores.find((store) => {
      const given = Context.getOrUndefined(ofRequest, store)
      return given !== undefined && given.engine !== Context.getUnsafe(served, store).engine
    })
    if (other === undefined) return undefined
    return new Denied({
      message: `The request for ${path} carries a different ${other.key} from the one that StoreServer.layerRoute was given. A server serves one store, so nothing was read or written. For tenants, build a server on each tenant's store, with the option layer of Tenants. If this route has a store of its own, write route.pipe(HttpRouter.provideRequest(store), Layer.provide(store))`
    })
  })

/**
 * Returns the handler of a route of Effect's router. It does not use `request.upgrade`, because that hides the socket,
 * which the limits and the keep-alives need. It takes over the socket instead, and returns only when that has closed,
 * so the router never writes a response to it.
 */
export const routeOf = (accept: Accept, refusalOfRequest: Effect.Effect<Reason | undefined>) =>
  Effect.flatMap(Effect.all([HttpServerRequest, refusalOfRequest]), ([{ source }, refusal]) => {
    if (!Predicate.hasProperty(source, "upgrade") || source.upgrade !== true) return Effect.succeed(notUpgraded)
    // Only the requests of Node have that property.
    const request = source as unknown as IncomingMessage
    const { socket } = request
    return Effect.callback<HttpServerResponse.HttpServerResponse>((resume) => {
      const closed = () => resume(Effect.succeed(HttpServerResponse.empty({ status: 101 })))
      if (socket.destroyed) return closed()
      socket.once("close", closed)
      // `head` is empty, because a client sends nothing between its request and the response.
      accept(request, socket, Buffer.alloc(0), refusal)
      return Effect.sync(() => void socket.destroy())
    })
  })
