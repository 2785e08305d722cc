/**
 * Connects the nodes of a Raft cluster over TCP, with TLS if they have a password or certificates.
 *
 * ```ts
 * const transport = yield* TcpTransport.make({ listen: "10.0.0.1:7000", password: Redacted.make(secret) })
 * const node = yield* RaftNode.make({ transport, ... })
 * ```
 *
 * Each node opens two connections to every other one: one for messages with data, and one for short messages, so that
 * heartbeats do not wait behind data. Lost connections are opened again, and names that cannot be resolved are tried
 * again. Messages that a node sends at the same time share one write.
 */
import type { Server, Socket } from "node:net"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import * as Random from "effect/Random"
import type * as Scope from "effect/Scope"
import type * as Stream from "effect/Stream"
import { CannotListen, RaftError, Stopped } from "./RaftError.ts"
import { checkOptionNames } from "./core/knownOptions.ts"
import { tcpOptionNames } from "./core/optionNames.ts"
import { type Acceptor, accept } from "./tcp/accept.ts"
import {
  formatAddress,
  type HostPort,
  isLoopback,
  isUnspecified,
  parseAddress,
  withDefaultPort
} from "./net/address.ts"
import { discoverer } from "./tcp/discover.ts"
import { type Multicast, multicastProblem } from "./tcp/multicast.ts"
import {
  describeSocketError,
  followSecrets,
  type Secrets,
  secretsProblem,
  type Security,
  securityOf
} from "./tcp/security.ts"
import type { FrameSocket } from "./tcp/FrameSocket.ts"
import { TcpConnections } from "./tcp/TcpConnections.ts"
import { Unauthenticated } from "./net/Unauthenticated.ts"
import type { Connections, Endpoint, Transport } from "./Transport.ts"

export type { Multicast } from "./tcp/multicast.ts"
export type { Certificates, Secrets } from "./tcp/security.ts"

/** The addresses, credentials and limits of a node's TCP connections. */
export interface Options extends Secrets {
  /**
   * Where this node accepts connections: `host:port`, or `[host]:port` for IPv6. Port 0 takes a free one. Beyond this
   * machine, a password or certificates are required.
   */
  readonly listen: string
  /**
   * The `host:port` at which the other nodes reach this one, if it differs from `listen`. Without a port, or with port
   * 0, it gets the port at which the node listens.
   */
  readonly advertise?: string | undefined
  /**
   * Replaces the password or the certificates while the node runs. Connections end if their password or authority is
   * gone. An unusable element is logged, and changes nothing. `serverName` and `mutual` stay as they were.
   */
  readonly updates?: Stream.Stream<Secrets> | undefined
  /**
   * Finds other nodes in the local network by UDP multicast, and lets them find this one. Needs a password: only nodes
   * that know it are found. `{}` takes the defaults. Off if left out.
   */
  readonly multicast?: Multicast | undefined
  /** Accepts anyone who can reach the port. Whoever can connect can change all data. Default false. */
  readonly allowUnauthenticated?: boolean | undefined
  /** Longest message in bytes. Must exceed `maxCommandBytes`, `maxAppendBytes`, `snapshotChunkBytes` and twice
   * `maxEntryBytes`. Default 65 MiB. */
  readonly maxFrameBytes?: number | undefined
  /** Bytes that may wait for each connection, then messages are dropped and requests refused. Default 64 MiB. */
  readonly maxQueueBytes?: number | undefined
  /**
   * Maximum number of connections that other nodes may open to this one. The same number again may be in their
   * handshake, each for at most 5 seconds. If one more arrives, the oldest of those in the handshake is closed. Default
   * 1,024.
   */
  readonly maxConnections?: number | undefined
}

/** A listening transport for one node, as returned by `make`. */
export interface TcpTransport extends Transport {
  /** The address of this node, with the real port. Use it in `members`. */
  readonly address: string
}

const notAnAddress = "this is not a valid address. Write host:port, or [host]:port for IPv6"

const defaultFrameBytes = 65 * 1024 * 1024
const defaultQueueBytes = 64 * 1024 * 1024

/** Time between two warnings about refused connections, because outsiders can cause any number of them. */
const warningIntervalMillis = 10_000

/** Returns why the options cannot be used. */
const problemOf = (options: Options, { host }: HostPort, security: Security): string | undefined => {
  const problem = secretsProblem(options)
  if (problem !== undefined) return problem
  const multicast = options.multicast && multicastProblem(options.multicast, options.password !== undefined)
  if (multicast !== undefined) return multicast
  if (isUnspecified(host) && options.advertise === undefined) {
    return "other nodes cannot connect to this address. Set `advertise` to one that they can reach"
  }
  if (security.authenticates || isLoopback(host) || options.allowUnauthenticated === true) return undefined
  return "anyone who can reach this port could change all data. Set `password` or `certificates`"
}

const describeListenError = ({ code, message }: NodeJS.ErrnoException): string =>
  code === "EADDRINUSE" ? "another process is using this port. Stop it, or choose another port" : message

/** Returns a function that warns of a refused connection, but at most once in `warningIntervalMillis`. */
const warnOfRefusals = (warn: (message: string) => void): ((why: string) => void) => {
  let quietUntil = 0
  let count = 0
  return (why) => {
    count++
    const now = performance.now()
    if (now < quietUntil) return
    quietUntil = now + warningIntervalMillis
    warn(`refused ${count === 1 ? "a connection" : `${count} connections`}. The last one: ${why}`)
    count = 0
  }
}

/**
 * How long a new connection may take to authenticate, in milliseconds. This is longer than the timeouts of TLS and of
 * `FrameSocket`, so that these fire first: their errors say more exactly what went wrong.
 */
const handshakeMillis = 5000

const refusedConnections = Metric.counter("weft_raft_refused_connections_total", {
  description: "Connections to the port of a Raft node that it has refused or closed",
  incremental: true
})

/**
 * Limits the accepted connections. Those that have not authenticated yet have a separate limit, so they can't use up
 * the slots of other nodes.
 */
const connectionLimits = (maxConnections: number, reportRefusal: (why: string) => void) => {
  const unauthenticated = new Unauthenticated({
    maxConnections,
    handshakeMillis,
    onClosed: (limit, address, message) => reportRefusal(`${address}: ${message} (${limit})`)
  })
  let open = 0
  const admit: Acceptor["admit"] = (socket) => {
    if (open >= maxConnections) return `the node already has ${maxConnections} connections (maxConnections)`
    unauthenticated.authenticated(socket)
    open++
    socket.once("close", () => open--)
    return undefined
  }
  return { admit, unauthenticated }
}

/** Listens until the scope ends, which also closes all accepted connections. Returns the real port. */
const listen = (server: Server, { host, port }: HostPort): Effect.Effect<number, CannotListen, Scope.Scope> => {
  const sockets = new Set<Socket>()
  server.on("connection", (socket: Socket) => {
    sockets.add(socket)
    socket.once("close", () => sockets.delete(socket))
  })
  const start = Effect.callback<number, CannotListen>((resume) => {
    server.on("error", (error) => {
      const address = formatAddress({ host, port })
      resume(Effect.fail(new CannotListen({ address, detail: describeListenError(error) })))
    })
    server.listen({ host, port }, () => {
      const bound = server.address()
      resume(Effect.succeed(typeof bound === "object" && bound !== null ? bound.port : port))
    })
  })
  const stop = Effect.callback<void>((resume) => {
    server.close(() => resume(Effect.void))
    for (const socket of sockets) socket.destroy()
  })
  return Effect.acquireRelease(start, () => stop)
}

/**
 * Accepts connections for one node until the scope ends. Fails with `CannotListen` if the address cannot be used. To
 * wait until another process has released the port, add `Effect.retry`.
 */
export const make = Effect.fnUntraced(function* (
  options: Options
): Effect.fn.Return<TcpTransport, CannotListen, Scope.Scope> {
  checkOptionNames("TcpTransport.make", options, tcpOptionNames)
  const { maxConnections = 1024, maxFrameBytes = defaultFrameBytes, maxQueueBytes = defaultQueueBytes } = options
  const security = securityOf(options)
  const target = parseAddress(options.listen)
  const problem = target === undefined ? notAnAddress : problemOf(options, target, security)
  if (target === undefined || problem !== undefined) {
    return yield* new CannotListen({ address: options.listen, detail: problem ?? notAnAddress })
  }
  const context = yield* Effect.context<never>()
  const run = (effect: Effect.Effect<void>): void => void Effect.runForkWith(context)(effect)
  let acceptor: Acceptor | undefined
  const accepted = new Set<FrameSocket>()
  const warnOfRefusal = warnOfRefusals((message) => run(Effect.logWarning(message)))
  const reportRefusal = (why: string): void => {
    refusedConnections.updateUnsafe(1, context)
    warnOfRefusal(why)
  }
  const { admit, unauthenticated } = connectionLimits(maxConnections, reportRefusal)
  const server = yield* Effect.try({
    try: () =>
      security.listen((socket) => {
        if (acceptor === undefined) return socket.destroy()
        const connection = accept(socket, acceptor)
        accepted.add(connection)
        socket.once("close", () => accepted.delete(connection))
      }),
    catch: (error) =>
      new CannotListen({ address: options.listen, detail: `the certificates are invalid: ${String(error)}` })
  })
  // Connections are closed immediately until the node has started. The key that is derived from the password is not
  // known before that, so a handshake would fail as if the password were wrong.
  server.on("connection", (socket: Socket) => (acceptor === undefined ? socket.destroy() : unauthenticated.add(socket)))
  server.on("tlsClientError", (error: NodeJS.ErrnoException, socket: Socket) => {
    // After `handshakeTimeout`, Node leaves the connection open.
    socket.destroy()
    // ECONNRESET: one side has closed the connection during the handshake. Nothing was refused.
    if (acceptor !== undefined && error.code !== "ECONNRESET") reportRefusal(describeSocketError(error))
  })
  const port = yield* listen(server, target)
  const address = withDefaultPort(options.advertise ?? options.listen, port)

  const open = Effect.fnUntraced(function* (endpoint: Endpoint) {
    const fail = (detail: string) =>
      new RaftError({ node: endpoint.id, operation: "start", reason: new Stopped({ detail }) })
    if (acceptor !== undefined) return yield* fail("this transport already has a node. Create another one")
    if (endpoint.maxMessageBytes > maxFrameBytes) {
      return yield* fail(`maxFrameBytes is ${maxFrameBytes}, but messages can have ${endpoint.maxMessageBytes} bytes`)
    }
    yield* Effect.mapError(security.use(options, endpoint.cluster), fail)
    if (options.updates !== undefined) yield* followSecrets(security, options.updates, endpoint)
    const runId = yield* Random.nextIntBetween(1, 2 ** 48)
    const warn = (message: string) => run(Effect.logWarning(`raft node "${endpoint.id}": ${message}`))
    const discover = yield* Effect.mapError(discoverer(options.multicast, { address, keys: security.keys, warn }), fail)
    const limits = { maxFrameBytes, maxQueueBytes }
    const connections = new TcpConnections({ endpoint, runId, security, address, ...limits, discover, warn })
    return yield* Effect.acquireRelease(
      Effect.sync((): Connections => {
        acceptor = { connections, endpoint, runId, maxFrameBytes, admit, reportRefusal, run }
        return connections
      }),
      () =>
        Effect.sync(() => {
          acceptor = undefined
          connections.end()
          for (const connection of accepted) connection.close("the node has stopped")
        })
    )
  })
  return { address, open }
})
