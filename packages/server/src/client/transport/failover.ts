/**
 * Keeps a client connected to one of several servers. If the connection breaks, the client fails over to the next
 * server.
 *
 * A silent server may only be busy. So the client keeps its connection until it has a better one, and stays if the server
 * responds before that.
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
import { storeError } from "@weft/domain/internal/errors"
import { type StoreError, Unauthenticated } from "@weft/domain/StoreError"
import { currentLeaseMillis } from "@weft/domain/internal/SessionEnd"
import type { Server } from "../../protocol/connection/url.ts"
import { isFinalRefusal } from "../../protocol/connection/introduction.ts"
import { frameOf } from "../../protocol/connection/pings.ts"
import { Servers } from "../Servers.ts"
import { Backoff } from "./Backoff.ts"
import { renewed } from "./ClientLogin.ts"
import { type Connection, dial, type Link, logSilence, type Transport } from "./dial.ts"

/**
 * Turns off the pings and the backoff of `effect/rpc`'s socket protocol, because `Failover` does both itself. Effect's
 * time limit for pings counts only whole messages, so it would break a connection whenever one message takes long.
 */
const protocolOptions = {
  pingInterval: Duration.infinity,
  pingTimeout: Duration.infinity,
  retryPolicy: Schedule.forever
}

/**
 * A client with only one address checks its connection less often, by this factor. It could only connect to the same
 * address again, so it gains little by giving up early.
 */
const factorWhenAlone = 2

/**
 * Like `factorWhenAlone`, for a browser client with one address. It is higher, because there are many of them, and
 * their links are slow.
 */
const factorInBrowser = 5

/**
 * An idle browser client with one address skips its pings for this many checks, which is 10 seconds by default. With a
 * ping after each silent check, 1,000 idle clients kept their server busy for 30 ms of each second.
 */
const idleChecksInBrowser = 8

/** How many times repeated failovers (`#departures`) can double the failure-detection timeout. */
const maxDoublings = 4

/**
 * DNS, TCP, TLS and the upgrade to a WebSocket may take this many round trips, during which the client sees no
 * progress.
 */
const roundTripsToOpen = 6

/**
 * Before its first connection, a client does not know its round trip, and so can't tell a slow link from an outage. So
 * after an attempt to connect has timed out, the next one gets this many times as long.
 */
const factorAfterTimeout = 3

class Failover<L extends Link> {
  current: Connection<L> | undefined
  readonly #servers: ReadonlyArray<Server>
  readonly #transport: Transport<L>
  readonly #failoverMillis: number | undefined
  /** The connection that replaces the present one. */
  #better: Connection<L> | undefined
  readonly backoff: Backoff
  /**
   * How many times in quick succession the client has failed over from a silent server. From the second time on, each
   * failover doubles the number of silent checks that the client tolerates. Otherwise a call that blocks every server
   * for long would make the client fail over forever, and never get its response.
   */
  #departures = 0
  /**
   * Above 0 after the server has said that it is late. For this many more checks, the bytes from that server are
   * ignored, so it counts as silent.
   */
  #lateChecks = 0
  /** How many attempts to connect have timed out since the last connection. */
  #timedOut = 0
  /** Whether the last attempt to connect was refused with `Unauthenticated`. */
  #needsLogin = false
  /** Set if a server has refused the client since its last connection. */
  #denial: StoreError | undefined
  /** See `Servers`. */
  readonly unresumable = { count: 0 }
  readonly onSilence = new Set<() => void>()
  readonly onStatus = new Set<() => void>()
  stall: ReturnType<Servers["stall"]>
  /** How many bytes the connection had read when it stalled. Only later ones end the stall. */
  #bytesAtStall = 0
  readonly #shouldLeave = Latch.makeUnsafe()

  constructor(servers: ReadonlyArray<Server>, transport: Transport<L>, failoverMillis: number | undefined) {
    this.#servers = servers
    this.#transport = transport
    this.#failoverMillis = failoverMillis
    this.backoff = new Backoff(transport.browser)
  }

  /** The time limits that follow from the client's own `failoverTimeout`, or else from that of its server. */
  get #timeouts(): Timeouts {
    const timeouts = timeoutsOf(this.#failoverMillis ?? this.current?.failoverMillis)
    // After timeouts, only every second attempt gets more time. The short ones notice sooner that an outage has ended.
    const scaledConnectMillis = timeouts.connectMillis * (this.#timedOut % 2 === 1 ? factorAfterTimeout : 1)
    return {
      ...timeouts,
      connectMillis: Math.max(scaledConnectMillis, roundTripsToOpen * (this.current?.roundTripMillis ?? 0))
    }
  }

  /**
   * The order in which to try the servers: those after the present one in the list come first, and the present one
   * last.
   */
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
      this.#denial = this.stall = undefined
      this.#shouldLeave.closeUnsafe()
      yield* Effect.forkScoped(this.#watch(connection, ping, leaseMillis))
      if (connection.login?.expiry !== undefined) yield* Effect.forkScoped(this.#renew(connection))
      return connection.socket
    })
  }

  /** Renews the login: moves to a connection whose login expires later, before the server closes the present one. */
  #renew(present: Connection<L>): Effect.Effect<void> {
    const timeouts = this.#timeouts
    const order = [present.server, ...this.#order.slice(0, -1)]
    const next = renewed(present, dial(order, this.#transport, timeouts, timeouts.silenceMillis), this.unresumable)
    return Effect.map(next, (found) => this.#moveTo(found, present.socket, "the client renewed its login"))
  }

  #setStall(stall: typeof this.stall): void {
    this.#bytesAtStall = this.current?.socket.bytesRead ?? 0
    if (stall === this.stall) return
    this.stall = stall
    for (const listener of this.onStatus) listener()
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
      if (isFinalRefusal(cause)) this.#denial = storeError(cause)
      return new Socket.SocketError({ reason: new Socket.SocketOpenError({ kind: "Unknown", cause }) })
    })
    return Effect.andThen(this.backoff.wait(timeouts.backoffMillis, this.#needsLogin), dialed)
  }

  #checkMillis(roundTripMillis: number, leaseMillis: number): number {
    const slowdown = this.#transport.browser === undefined ? factorWhenAlone : factorInBrowser
    // With one address, the checks are further apart. That factor shrinks if the lease is shorter than the default,
    // because the client must then notice a dead connection sooner.
    const factor = Math.max(1, (slowdown * leaseMillis) / timeoutsOf().leaseMillis)
    // On a slow link, the response to a ping could take several checks. A browser client would mistake that for
    // silence, reconnect and log in again. So its checks are at least half a round trip apart.
    const minCheckMillis = this.#transport.browser === undefined ? 0 : roundTripMillis / 2
    return Math.max(minCheckMillis, this.#timeouts.checkMillis * (this.#servers.length > 1 ? 1 : factor))
  }

  /** Pings while nothing arrives. Replaces the connection if it stays silent, or if `leave` asks for it. */
  #watch(
    { isLate, roundTripMillis = 0, server, socket }: Connection<L>,
    ping: Uint8Array | string,
    leaseMillis: number
  ): Effect.Effect<void> {
    const timeouts = this.#timeouts
    const checkMillis = this.#checkMillis(roundTripMillis, leaseMillis)
    const maxSilentChecks = () => checksPerSilence * 2 ** Math.min(maxDoublings, Math.max(0, this.#departures - 1))
    let silentChecks = isLate === true ? maxSilentChecks() : 0
    let healthyChecks = 0
    let [received, sent] = [socket.bytesRead, socket.bytesWritten]
    const maxIdleChecks = this.#transport.browser !== undefined && this.#servers.length === 1 ? idleChecksInBrowser : 0
    // How many more checks an idle browser client skips before it pings.
    let idleChecks = maxIdleChecks
    // Progress is measured in bytes, not messages, because a long message may take minutes. Bytes that have arrived but
    // are not read yet count too: that delay is the client's, not the server's.
    const hasReceived = () => this.#lateChecks === 0 && (socket.bytesRead > received || socket.readableLength > 0)
    const isSilent = () => silentChecks >= maxSilentChecks() && !hasReceived()
    const check = Effect.sync(() => {
      if (hasReceived() && socket.bytesRead > this.#bytesAtStall) this.#setStall(undefined)
      const isActive = this.backoff.reset() || socket.bytesWritten > sent
      idleChecks = isActive ? 0 : hasReceived() ? maxIdleChecks : Math.max(0, idleChecks - 1)
      silentChecks = hasReceived() || idleChecks > 0 ? 0 : silentChecks + 1
      received = socket.bytesRead
      if (silentChecks === 0 && ++healthyChecks >= checksPerSilence) this.#departures = 0
      if (silentChecks > 0 && socket.writable && socket.writableLength === 0) socket.write(ping)
      sent = socket.bytesWritten
      this.#lateChecks = Math.max(0, this.#lateChecks - 1)
      if (silentChecks >= maxSilentChecks()) this.#shouldLeave.openUnsafe()
    })
    const findBetterConnection = Effect.gen({ self: this }, function* () {
      yield* this.#shouldLeave.await
      const wasSilent = silentChecks >= maxSilentChecks()
      const order = wasSilent || this.#servers.length === 1 ? this.#order : this.#order.slice(0, -1)
      if (wasSilent) for (const listener of this.onSilence) listener()
      if (isSilent()) this.#setStall(this.#lateChecks > 0 ? "late" : (this.stall ?? "silent"))
      const dialed = yield* Effect.result(dial(order, this.#transport, timeouts, timeouts.connectMillis))
      this.#shouldLeave.closeUnsafe()
      if (dialed._tag === "Failure") {
        // The login has ended during the silence, and the server's close was lost. No better connection will come.
        if (isSilent() && Schema.is(Unauthenticated)(dialed.failure)) socket.destroy(new Error("the login has ended"))
        return
      }
      const found = dialed.success
      if (found.isLate === true && isSilent()) this.#setStall("late")
      // Stay with the present connection if the new one is no better, or if the old server has responded meanwhile.
      if (found.isLate === true || (wasSilent && !isSilent())) {
        found.socket.destroy()
        // The only server is slow, and a new connection after each check would slow it further.
        if (this.#servers.length === 1) silentChecks = 0
        return
      }
      // `#departures` is meant to count servers that may be blocked. If the old connection had worked, and the same
      // address responds on a new one, only the connection was lost. That must not raise the failure-detection timeout,
      // because a slow failover could make the client lose its locks.
      const mayBeBlocked = found.server !== server || healthyChecks === 0
      if (wasSilent && mayBeBlocked) this.#departures++
      // The end of the old connection interrupts this fiber, so the log comes first.
      const log = wasSilent ? logSilence(server, silentChecks * checkMillis) : Effect.void
      const why = wasSilent ? "the server was silent" : "its store is not responding"
      yield* Effect.ensuring(
        log,
        Effect.sync(() => this.#moveTo(found, socket, why))
      )
      return yield* Effect.never
    })
    return Effect.raceFirst(Effect.forever(Effect.delay(check, checkMillis)), Effect.forever(findBetterConnection))
  }

  /** See `Servers`. */
  readonly leave = Effect.sync(() => void this.#shouldLeave.openUnsafe())

  /** See `Servers`. */
  readonly disconnectReason: Servers["disconnectReason"] = () => this.#denial ?? (this.#better && "moving")

  /**
   * Call it when the server has said that its store is late. For the next 3 checks, the server then counts as silent
   * even if it sends responses.
   */
  readonly noteLate = Effect.sync(() => void (this.#lateChecks = 3))

  readonly noteStoreBack = Effect.sync(() => {
    this.#lateChecks = 0
    this.#setStall(undefined)
  })

  /** A browser that is offline may still reach its own machine. So the connection stays, and the client soon pings. */
  readonly noteOffline = (): void => {
    this.backoff.hurry()
    this.#setStall("silent")
  }

  close(): void {
    this.#transport.browser?.removeEventListener?.("offline", this.noteOffline)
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
  transport.browser?.addEventListener?.("offline", failover.noteOffline)
  yield* failover.backoff.listen
  const ping = yield* frameOf(constPing, transport.serialization)
  const opened = failover.open(ping, yield* currentLeaseMillis)
  return { socket: yield* transport.socketOf(opened, () => failover.current?.socket), failover }
})

/** The protocol of a client that continues at the next server if its own fails. */
export const layerProtocol = <L extends Link>(
  servers: ReadonlyArray<Server>,
  transport: Transport<L>,
  failoverMillis?: number
): Layer.Layer<RpcClient.Protocol> =>
  Layer.effectContext(
    Effect.gen(function* () {
      const { failover, socket } = yield* connectToAny(servers, transport, failoverMillis)
      const [onConnect, onDisconnect] = [new Set<() => void>(), new Set<() => void>()]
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
      // Listens for the pings of the server, which it sends only to say how its store is doing
      // (`serve/net/keepAlive.ts`). `run` needs the id of a client, and no real one has -1.
      yield* Effect.forkScoped(
        protocol.run(-1, (message: { readonly _tag: string; readonly hasLostStore?: boolean }) => {
          if (message.hasLostStore === undefined) return message._tag === "Ping" ? failover.noteLate : Effect.void
          hasLostStore = message.hasLostStore
          for (const listener of failover.onStatus) listener()
          return hasLostStore ? failover.noteLate : failover.noteStoreBack
        })
      )
      return Context.add(Context.make(RpcClient.Protocol, protocol), Servers, {
        leave: servers.length > 1 ? failover.leave : undefined,
        failoverMillis: () => Math.max(failoverMillis ?? 0, failover.current?.failoverMillis ?? 0) || undefined,
        isConnected: () => isOpen && failover.current?.socket.destroyed === false,
        state: () => failover.current,
        reportsConnections: true,
        hasLostStore: () => hasLostStore,
        stall: () => (isOpen ? failover.stall : undefined),
        onStatus: failover.onStatus,
        disconnectReason: failover.disconnectReason,
        hurry: failover.backoff.hurry,
        onConnect,
        onDisconnect,
        onSilence: failover.onSilence,
        unresumable: failover.unresumable
      })
    })
  ).pipe(Layer.provide(transport.serialization))
