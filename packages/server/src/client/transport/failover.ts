/**
 * Keeps a client connected to one of several servers. If the connection breaks, the client goes to the next server.
 *
 * A silent server may only be busy. So the client keeps its connection until it has a better one, and stays if the server
 * answers before that.
 *
 * The client checks its connection at a fixed interval (`checkMillis`). A check is *silent* if no byte has arrived
 * since the last one, and the client then sends a ping. After `checksPerSilence` silent checks in a row, it looks for a
 * better connection. A server is *late* if it has said that its store is slow to respond.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as RpcClient from "effect/rpc/RpcClient"
import { constPing } from "effect/rpc/RpcMessage"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as Socket from "effect/socket/Socket"
import { checksPerSilence, type Timeouts, timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import { make, type StoreError, Unauthenticated } from "@weft/domain/StoreError"
import { currentLeaseMillis } from "@weft/domain/internal/SessionEnd"
import type { Server } from "../../protocol/connection/address.ts"
import { isFinalRefusal } from "../../protocol/connection/introduction.ts"
import { frameOf } from "../../protocol/connection/pings.ts"
import { Servers } from "../Servers.ts"
import { Backoff } from "./Backoff.ts"
import { renewed } from "./ClientLogin.ts"
import { type Connection, dial, type Link, logSilence, type Transport } from "./dial.ts"

/**
 * For `RpcClient.layerProtocolSocket`. Its own time limit for pings counts only whole messages, so it would break a
 * connection whenever one message takes long. `Failover` sends the pings, and has the backoff.
 */
const protocolOptions = {
  pingInterval: Duration.infinity,
  pingTimeout: Duration.infinity,
  retryPolicy: Schedule.forever
}

/**
 * A client with one address checks so many times less often. It could only connect to the same address again, so
 * leaving early gains little.
 */
const patienceWhenAlone = 2

/** The same for a page. Pages are many, and their links are slow. */
const patienceOfPage = 5

/**
 * A page with one address that has sent nothing pings only at this silent check: 10 seconds. With a ping after
 * each silent check, 1,000 idle pages took 30 ms of each second of their server.
 */
const restingChecksOfPage = 8

/** How often the patience with silence doubles at most. */
const maxDoublings = 4

/** DNS, TCP, TLS and the upgrade to a WebSocket may take so many round trips, and a client hears nothing of them. */
const roundTripsToOpen = 6

/** Before its first connection, a client can't tell such a slow link from an outage. So it tries with this much more time. */
const patienceAfterTimeout = 3

class Failover<L extends Link> {
  current: Connection<L> | undefined
  readonly #servers: ReadonlyArray<Server>
  readonly #transport: Transport<L>
  readonly #failoverMillis: number | undefined
  /** The connection that replaces the present one. */
  #better: Connection<L> | undefined
  readonly backoff: Backoff
  /**
   * How many silent servers the client has left in quick succession. Each further one doubles its patience. Otherwise a
   * call that blocks each server for long would make the client move on for ever, and never get its response.
   */
  #departures = 0
  /** For so many checks, nothing that the server sends counts as a keep-alive. */
  #lateChecks = 0
  /** Attempts to connect that have met only silence, since the last connection. */
  #timedOut = 0
  /** Whether the last attempt to connect has failed for its login. */
  #needsLogin = false
  /** Set if a server has refused the client since its last connection. */
  #denial: StoreError | undefined
  /** See `Servers`. */
  readonly unresumable = { count: 0 }
  readonly onSilence = new Set<() => void>()
  readonly #shouldLeave = Latch.makeUnsafe()

  constructor(servers: ReadonlyArray<Server>, transport: Transport<L>, failoverMillis: number | undefined) {
    this.#servers = servers
    this.#transport = transport
    this.#failoverMillis = failoverMillis
    this.backoff = new Backoff(transport.page)
  }

  /** The client's own setting, or else that of its server. */
  get #timeouts(): Timeouts {
    const timeouts = timeoutsOf(this.#failoverMillis ?? this.current?.failoverMillis)
    // Each second attempt after a timeout has more time. The others still notice soon that an outage has ended.
    const guessed = timeouts.connectMillis * (this.#timedOut % 2 === 1 ? patienceAfterTimeout : 1)
    return { ...timeouts, connectMillis: Math.max(guessed, roundTripsToOpen * (this.current?.roundTripMillis ?? 0)) }
  }

  /** The servers after the present one, and then that one. */
  get #order(): ReadonlyArray<Server> {
    const next = this.current === undefined ? 0 : this.#servers.indexOf(this.current.server) + 1
    return [...this.#servers.slice(next), ...this.#servers.slice(0, next)]
  }

  /** Returns the next connection. It is watched until the scope ends. */
  open(ping: Uint8Array | string, leaseMillis: number) {
    return Effect.gen({ self: this }, function* () {
      const better = this.#better
      this.#better = undefined
      const connection = better?.socket.destroyed === false ? better : yield* this.#reconnect()
      // Sends what is still queued, such as the interruption of a call.
      yield* Effect.addFinalizer(() => Effect.sync(() => connection.socket.destroySoon()))
      this.current = connection
      this.#lateChecks = this.#timedOut = 0
      this.#needsLogin = false
      this.#denial = undefined
      this.#shouldLeave.closeUnsafe()
      yield* Effect.forkScoped(this.#watch(connection, ping, leaseMillis))
      if (connection.login?.expiry !== undefined) yield* Effect.forkScoped(this.#renew(connection))
      return connection.socket
    })
  }

  /** Moves to a connection with a later expiry, before the server closes the present one. */
  #renew(present: Connection<L>): Effect.Effect<void> {
    const timeouts = this.#timeouts
    const order = [present.server, ...this.#order.slice(0, -1)]
    const next = renewed(present, dial(order, this.#transport, timeouts, timeouts.silenceMillis), this.unresumable)
    return Effect.map(next, (found) => this.#moveTo(found, present.socket, "the client has renewed its login"))
  }

  #moveTo(better: Connection<L>, present: L, why: string): void {
    this.#better?.socket.destroy()
    this.#better = better
    present.destroy(new Error(why))
  }

  #reconnect(): Effect.Effect<Connection<L>, Socket.SocketError> {
    const timeouts = this.#timeouts
    const dialed = Effect.mapError(dial(this.#order, this.#transport, timeouts, timeouts.silenceMillis), (cause) => {
      if (Cause.isTimeoutError(cause)) this.#timedOut++
      this.#needsLogin = Schema.is(Unauthenticated)(cause)
      if (isFinalRefusal(cause)) this.#denial = make(cause)
      return new Socket.SocketError({ reason: new Socket.SocketOpenError({ kind: "Unknown", cause }) })
    })
    return Effect.andThen(this.backoff.wait(timeouts.backoffMillis, this.#needsLogin), dialed)
  }

  /** Pings while nothing arrives. Replaces the connection if it stays silent, or if `leave` asks for it. */
  #watch(
    { isLate, roundTripMillis = 0, server, socket }: Connection<L>,
    ping: Uint8Array | string,
    leaseMillis: number
  ): Effect.Effect<void> {
    const timeouts = this.#timeouts
    const patience = this.#transport.page === undefined ? patienceWhenAlone : patienceOfPage
    // A short lease leaves less time for that patience.
    const factor = Math.max(1, (patience * leaseMillis) / timeoutsOf().leaseMillis)
    // On a slow link, a page would take each wait for a pong for silence, and log in again.
    const minCheckMillis = this.#transport.page === undefined ? 0 : roundTripMillis / 2
    const checkMillis = Math.max(minCheckMillis, timeouts.checkMillis * (this.#servers.length > 1 ? 1 : factor))
    const maxSilentChecks = () => checksPerSilence * 2 ** Math.min(maxDoublings, Math.max(0, this.#departures - 1))
    let silentChecks = isLate === true ? maxSilentChecks() : 0
    let heardChecks = 0
    let [received, sent] = [socket.bytesRead, socket.bytesWritten]
    const maxRest = this.#transport.page !== undefined && this.#servers.length === 1 ? restingChecksOfPage : 0
    let rest = maxRest
    // Bytes count, not messages, because a long message may take minutes. Unread bytes are the client's own delay.
    const hasHeard = () => this.#lateChecks === 0 && (socket.bytesRead > received || socket.readableLength > 0)
    const isSilent = () => silentChecks >= maxSilentChecks() && !hasHeard()
    const check = Effect.sync(() => {
      const isWanted = this.backoff.reset() || socket.bytesWritten > sent
      rest = isWanted ? 0 : hasHeard() ? maxRest : Math.max(0, rest - 1)
      silentChecks = hasHeard() || rest > 0 ? 0 : silentChecks + 1
      received = socket.bytesRead
      if (silentChecks === 0 && ++heardChecks >= checksPerSilence) this.#departures = 0
      if (silentChecks > 0 && socket.writable && socket.writableLength === 0) socket.write(ping)
      sent = socket.bytesWritten
      this.#lateChecks = Math.max(0, this.#lateChecks - 1)
      if (silentChecks >= maxSilentChecks()) this.#shouldLeave.openUnsafe()
    })
    const search = Effect.gen({ self: this }, function* () {
      yield* this.#shouldLeave.await
      const wasSilent = silentChecks >= maxSilentChecks()
      const order = wasSilent || this.#servers.length === 1 ? this.#order : this.#order.slice(0, -1)
      if (wasSilent) for (const listener of this.onSilence) listener()
      const found = yield* Effect.option(dial(order, this.#transport, timeouts, timeouts.connectMillis))
      this.#shouldLeave.closeUnsafe()
      if (found._tag === "None") return
      if (found.value.isLate === true || (wasSilent && !isSilent())) {
        found.value.socket.destroy()
        // The only server is slow, and a new connection after each check would slow it further.
        if (this.#servers.length === 1) silentChecks = 0
        return
      }
      // If the same address answers a new connection, and the old one had worked, the server was not blocked: only the
      // connection was lost. That must not raise the patience, because a longer silence could cost the client its
      // locks.
      const mayBeBlocked = found.value.server !== server || heardChecks === 0
      if (wasSilent && mayBeBlocked) this.#departures++
      // The end of the old connection interrupts this fiber, so the log comes first.
      const log = wasSilent ? logSilence(server, silentChecks * checkMillis) : Effect.void
      const why = wasSilent ? "the server was silent" : "its store does not answer"
      yield* Effect.ensuring(
        log,
        Effect.sync(() => this.#moveTo(found.value, socket, why))
      )
      return yield* Effect.never
    })
    return Effect.raceFirst(Effect.forever(Effect.delay(check, checkMillis)), Effect.forever(search))
  }

  /** See `Servers`. */
  readonly leave = Effect.sync(() => void this.#shouldLeave.openUnsafe())

  /** See `Servers`. */
  readonly interruption: Servers["interruption"] = () => this.#denial ?? (this.#better && "moving")

  /** The server has said that its store is late. Its responses then say nothing about its health. */
  readonly noteLate = Effect.sync(() => void (this.#lateChecks = 3))

  close(): void {
    this.#better?.socket.destroy()
  }
}

/** Returns a socket that connects to the next server each time it is opened. */
export const connectToAny = Effect.fnUntraced(function* <L extends Link>(
  servers: ReadonlyArray<Server>,
  transport: Transport<L>,
  failoverMillis?: number
) {
  const failover = new Failover(servers, transport, failoverMillis)
  yield* Effect.addFinalizer(() => Effect.sync(() => failover.close()))
  yield* failover.backoff.listen
  const ping = yield* frameOf(constPing, transport.serialization)
  const opened = failover.open(ping, yield* currentLeaseMillis)
  return { socket: yield* transport.socketOf(opened, () => failover.current?.socket), failover }
})

/** The protocol of a client that goes on at the next server if its own fails. */
export const layerProtocol = <L extends Link>(
  servers: ReadonlyArray<Server>,
  transport: Transport<L>,
  failoverMillis?: number
): Layer.Layer<RpcClient.Protocol> =>
  Layer.effectContext(
    Effect.gen(function* () {
      const { failover, socket } = yield* connectToAny(servers, transport, failoverMillis)
      const [onConnect, onDisconnect] = [new Set<() => void>(), new Set<() => void>()]
      const onStoreNotice = new Set<() => void>()
      let isOpen = false
      let hasLostStore = false
      const hooks = {
        onConnect: Effect.sync(() => {
          isOpen = true
          for (const listener of onConnect) listener()
        }),
        onDisconnect: Effect.sync(() => {
          isOpen = hasLostStore = false
          for (const listener of onDisconnect) listener()
        })
      }
      const protocol = yield* RpcClient.makeProtocolSocket(protocolOptions).pipe(
        Effect.provideService(Socket.Socket, socket),
        Effect.provideService(RpcClient.ConnectionHooks, hooks)
      )
      // A server pings only to say how its store is (`serve/net/keepAlive.ts`). No client has this id.
      yield* Effect.forkScoped(
        protocol.run(-1, (message: { readonly _tag: string; readonly hasLostStore?: boolean }) => {
          if (message.hasLostStore === undefined) return message._tag === "Ping" ? failover.noteLate : Effect.void
          hasLostStore = message.hasLostStore
          for (const listener of onStoreNotice) listener()
          return hasLostStore ? failover.noteLate : Effect.void
        })
      )
      return Context.add(Context.make(RpcClient.Protocol, protocol), Servers, {
        leave: servers.length > 1 ? failover.leave : undefined,
        failoverMillis: () => Math.max(failoverMillis ?? 0, failover.current?.failoverMillis ?? 0) || undefined,
        isConnected: () => isOpen && failover.current?.socket.destroyed === false,
        reportsConnections: true,
        hasLostStore: () => hasLostStore,
        onStoreNotice,
        interruption: failover.interruption,
        hurry: failover.backoff.hurry,
        onConnect,
        onDisconnect,
        onSilence: failover.onSilence,
        unresumable: failover.unresumable
      })
    })
  ).pipe(Layer.provide(transport.serialization))
