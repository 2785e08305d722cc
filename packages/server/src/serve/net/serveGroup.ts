/** Serves an RPC group to the clients of one port: in the binary format over TCP, and as JSON over WebSockets. */
import { NetSocket } from "@effect/platform-node/NodeSocket"
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import { RpcSerialization } from "effect/rpc/RpcSerialization"
import * as RpcSchema from "effect/rpc/RpcSchema"
import * as RpcServer from "effect/rpc/RpcServer"
import * as Scheduler from "effect/Scheduler"
import * as Scope from "effect/Scope"
import type * as Socket from "effect/socket/Socket"
import { SocketServer } from "effect/socket/SocketServer"
import { payloadBytes } from "../../protocol/calls/payloadBytes.ts"
import { layerJsonLines } from "../../protocol/connection/webSocketFrames.ts"
import { layerSerialization } from "../../protocol/store/StoreRpcs.ts"
import { CurrentAccount } from "../limits/Memory.ts"
import { WebSocketStream } from "./webSockets.ts"

type Handler = (socket: Socket.Socket) => Effect.Effect<unknown, unknown, any>

/** The memory overhead of a call and of a stream, in bytes. */
const [callBytes, streamBytes] = [8 * 1024, 32 * 1024]

/**
 * Counts the memory of each request of a WebSocket in the connection's account, until the request ends. The payload
 * counts twice, because a character may take two bytes.
 */
const counting =
  ({ requests }: RpcGroup.RpcGroup<any>) =>
  <A, E, R>(call: Effect.Effect<A, E, R>, request: { readonly tag: string }): Effect.Effect<A, E, R> => {
    const own = RpcSchema.isStreamSchema(requests.get(request.tag).successSchema) ? streamBytes : callBytes
    const bytes = own + 2 * payloadBytes(request, Number.POSITIVE_INFINITY)
    return Effect.flatMap(CurrentAccount, (account) => account!.during(bytes, call))
  }

/** How long a shutdown waits for the calls that it has interrupted, in milliseconds. */
export const shutdownGraceMillis = 10_000

/**
 * Closes the scope of the calls, but waits at most `shutdownGraceMillis`. `RpcServer` waits for its calls without a
 * limit, so one that hangs where it can't be interrupted would block the shutdown.
 */
const closeInTime = (calls: Scope.Closeable, exit: Exit.Exit<unknown, unknown>) =>
  Effect.flatMap(
    Effect.forkDetach(Scope.close(calls, exit), { startImmediately: true, uninterruptible: true }),
    (closing) =>
      Effect.timeoutOrElse(Fiber.join(closing), {
        duration: shutdownGraceMillis,
        orElse: () =>
          Effect.logWarning(
            `The server is shutting down although a call did not end within ${shutdownGraceMillis} ms. Its commit remains, but its Tx.onCommit effects and finalizers may not finish. Give these an Effect.timeout`
          )
      })
  )

/**
 * Turns a message that can't be parsed into one with an unknown tag. `effect/rpc` responds to both with a defect, but
 * it logs an error only for the first, so any visitor could fill the log. A message that is too long still throws,
 * which closes its connection.
 */
const withoutParseErrors = (serialization: RpcSerialization["Service"]): RpcSerialization["Service"] => ({
  ...serialization,
  makeUnsafe: (options) => {
    const parser = serialization.makeUnsafe(options)
    const decode: typeof parser.decode = (data) => {
      try {
        return parser.decode(data)
      } catch (error) {
        if (Predicate.isTagged(error, "MaxBufferSizeExceeded")) throw error
        return [{ _tag: "Unreadable" }]
      }
    }
    return { ...parser, decode }
  }
})

/**
 * Returns an effect that waits for the result of `start`, which runs when that is first needed. It runs in a fiber of
 * the scope, so it gets no service of the connection that has asked first, and does not end with that connection.
 */
const onDemand = Effect.fnUntraced(function* <A>(start: Effect.Effect<A>) {
  const isNeeded = Latch.makeUnsafe()
  const fiber = yield* Effect.forkScoped(Effect.andThen(isNeeded.await, start))
  return Effect.andThen(isNeeded.open, Fiber.join(fiber))
})

/**
 * Opens `isRunning` when the `RpcServer` takes the messages of a protocol. Until then, `effect/rpc` buffers them, and
 * loses one if its fiber yields on the way to that buffer. So no connection may begin earlier.
 */
const reportingRun = (protocol: RpcServer.Protocol["Service"], isRunning: Latch.Latch): typeof protocol => ({
  ...protocol,
  run: (receive) =>
    Effect.provideService(Effect.andThen(isRunning.open, protocol.run(receive)), Scheduler.PreventSchedulerYield, true)
})

/** Runs until the scope ends. */
export const serveGroup = Effect.fnUntraced(function* <R extends Rpc.Any>(
  group: RpcGroup.RpcGroup<R>,
  server: SocketServer["Service"],
  options: {
    /**
     * The handlers are passed here, and not in the context of each connection. `effect/rpc` copies that context for
     * each kind of call, and keeps the copy.
     */
    readonly handlers: Context.Context<Rpc.ToHandler<R> | Rpc.Middleware<R> | Rpc.ServicesServer<R>>
    readonly wrapProtocol: (protocol: RpcServer.Protocol["Service"]) => RpcServer.Protocol["Service"]
    readonly disableTracing: boolean
  }
) {
  const calls = yield* Effect.acquireRelease(Scope.make("parallel"), closeInTime)
  // An `RpcServer` has only one format, so there are two. Each starts with its first connection, because most servers
  // of tenants have none. It gets a fake `SocketServer`, which only captures the function that handles a connection.
  // The real server below passes each connection to the right one.
  const start = Effect.fnUntraced(function* (
    serialization: Layer.Layer<RpcSerialization>,
    onRequest?: ReturnType<typeof counting>
  ) {
    const handler = yield* Deferred.make<Handler>()
    const part = SocketServer.of({
      address: server.address,
      run: (given) => Effect.andThen(Deferred.succeed(handler, given), Effect.never)
    })
    const protocol = Layer.provide(RpcServer.layerProtocolSocketServer, [
      Layer.provide(Layer.effect(RpcSerialization, Effect.map(RpcSerialization, withoutParseErrors)), serialization),
      Layer.succeed(SocketServer, part)
    ])
    // This uses `RpcServer.make`, because `RpcServer.layer` does not take `onRequest`.
    const made = RpcServer.make(group, { ...options, onRequest })
    const isRunning = Latch.makeUnsafe()
    const running = Layer.effectDiscard(
      Effect.forkScoped(
        Effect.updateService(made, RpcServer.Protocol, (own) => options.wrapProtocol(reportingRun(own, isRunning)))
      )
    )
    const layer = Layer.fresh(Layer.provide(running, [protocol, Layer.succeedContext(options.handlers)]))
    yield* Layer.buildWithScope(layer, yield* Scope.fork(calls))
    yield* isRunning.await
    // The handler of `layerProtocolSocketServer` needs no services.
    return (yield* Deferred.await(handler)) as (socket: Socket.Socket) => Effect.Effect<unknown, unknown>
  })
  const binary = yield* onDemand(start(layerSerialization))
  const json = yield* onDemand(start(layerJsonLines, counting(group)))
  const serve = Effect.flatMap(WebSocketStream, (stream) => (stream === undefined ? binary : json))
  // Only its handler closes a connection. One that has no handler yet would keep the server from ever shutting down.
  const close = Effect.map(Effect.serviceOption(NetSocket), (socket) => Option.getOrUndefined(socket)?.destroy())
  const handlerOrClose = Effect.onError(serve, () => close)
  yield* Effect.forkScoped(server.run((socket) => Effect.flatMap(handlerOrClose, (handler) => handler(socket))))
})
