/**
 * Opens connections to one PostgreSQL server or pooler, for the pool (`Server.ts`) and for the listener
 * (`Notifier.ts`). A `Watchdog` watches each socket, and closes one that has gone silent. It first asks the server over
 * a second connection, the *probe*, which finds the session by the connection's *tag* (`probe.ts`).
 */
import type * as PgConnection from "@effect/sql-pg/PgConnection"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import type { SqlError } from "effect/sql/SqlError"
import { typeId } from "@weft/domain/core/typeId"
import { effectVersion, invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { currentLeaseMillis } from "@weft/domain/internal/SessionEnd"
import type { OutageLog } from "@weft/domain/internal/client"
import { makeWarn, type Watch, Watchdog } from "../../shared/Watchdog.ts"
import { maxRowBytes, wantsOtherTls } from "../postgresError.ts"
import { newTag, openProbe } from "./probe.ts"
import { openSocket, type Socket } from "./socket.ts"

/** One configuration of the driver, or two if TLS is optional. The second is for a server that refuses the first. */
type Configs = ReadonlyArray<PgConnection.Config>

/** Runs before each attempt to connect, until it has succeeded once. */
export type FindConfigs = Effect.Effect<Configs, SqlError>

export interface Connection {
  /** The driver's connection. Its statements must begin with `tag`, and run within `watched`. */
  readonly driver: PgConnection.PgConnection
  readonly tag: string
  readonly watched: <A>(call: Effect.Effect<A, SqlError>) => Effect.Effect<A, SqlError>
}

interface ConnectOptions {
  /**
   * Set for a connection that only listens, as its `application_name`. Such a connection makes no calls that would
   * reveal a silent server, so it sends pings.
   */
  readonly listenerName?: string
  /** Called when the socket has closed. */
  readonly onClose?: (connection: Connection) => void
}

export interface Endpoint {
  readonly connect: (use: ConnectOptions) => Effect.Effect<Connection, SqlError, Scope.Scope>
  /** Callbacks that are called before an unresponsive connection is closed. */
  readonly onSilence: Set<() => void>
  /** Closes all connections but `except`. Their calls fail as after a network failure. */
  readonly closeAll: (except?: Connection) => void
  /** The outage logs of the stores that use the server. */
  readonly logs: Set<OutageLog>
}

/** The cause of the failure of a call whose connection was silent. */
export class Silence extends Error {
  static readonly is = typeId(this, "PostgresSilence")
}

/**
 * A closed connection may leave its session running on the server, so probes end such sessions. At most this many
 * closed connections are remembered for that.
 */
const maxAbandoned = 256

/** Bundlers accept a missing package only if its import is inside `try`. */
const importDriver = async () => {
  try {
    return await import("@effect/sql-pg/PgConnection")
  } catch (cause) {
    const message = `The store "postgres" needs a package that is not installed. Nothing was opened. Run: npm install @effect/sql-pg@~${effectVersion}`
    throw invalidInput(message, { cause })
  }
}

// The cast is right, because `importDriver` throws only `StoreError`.
const loadDriver = Effect.tryPromise({ try: importDriver, catch: (error) => error as StoreError })

/**
 * Returns a function that connects with the first configuration, or with the second if the server refuses the first
 * one's TLS mode. The configuration that has worked is tried first from then on.
 */
const makeTlsFallback = (given: Configs | FindConfigs) => {
  let configs: Configs | undefined
  const find = Effect.map(
    Effect.isEffect(given) ? given : Effect.succeed(given),
    // `multiplex` is for probes, which run one statement at a time. `connect` sets its own value.
    (found) =>
      (configs ??= found.map((each) => ({ ...each, multiplex: false, types: undefined, maxMessageSize: maxRowBytes })))
  )
  return <A, R>(use: (config: PgConnection.Config) => Effect.Effect<A, SqlError, R>): Effect.Effect<A, SqlError, R> =>
    Effect.flatMap(
      Effect.suspend(() => (configs === undefined ? find : Effect.succeed(configs))),
      ([first, second]) =>
        second === undefined
          ? use(first!)
          : Effect.catchIf(use(first!), wantsOtherTls, () =>
              Effect.tap(use(second), () => Effect.sync(() => (configs = [second, first!])))
            )
    )
}

/** What the connections of an endpoint share. */
interface EndpointState {
  readonly watchdog: Watchdog
  readonly onSilence: Endpoint["onSilence"]
  /** Adds the tag of a closed connection to the list of those whose sessions later probes end. */
  readonly abandon: (tag: string) => void
}

/** A socket from its first byte to its end. It carries one call at a time, and the handshake is the first. */
class WatchedSocket {
  readonly tag = newTag()
  readonly socket: Socket
  private readonly watch: Watch
  /** How many bytes had been written to the socket before the last call began. */
  private acknowledgedBytes = 0
  private hasCalled = false

  constructor(socket: Socket, { abandon, onSilence, watchdog }: EndpointState, ping: (() => void) | undefined) {
    const { tag } = this
    this.socket = socket
    this.watch = watchdog.watch({
      tag,
      bytesRead: () => socket.bytesRead ?? 0,
      pendingBytes: () => (socket.bytesWritten ?? 0) - this.acknowledgedBytes,
      ping,
      drop: (why) => {
        for (const listener of onSilence) listener()
        // Ends the server's session of this connection as soon as the socket has closed. The `close` listener further
        // down runs first, and abandons the tag. `isWorkingFor` is called only for its side effect: each query of a
        // probe ends the sessions of all abandoned tags. If this query fails, the next probe does that.
        socket.once("close", () => void watchdog.prober.isWorkingFor(tag).catch(() => {}))
        socket.destroy(new Silence(why))
      }
    })
    // The driver removes its handler for errors when TLS begins, and an error without a handler ends the process.
    socket.on("error", () => {})
    socket.once("close", () => {
      this.watch.close()
      // A connection that has made no call is not abandoned. It may be a failed attempt to connect, which has no
      // session, and many of these would push the real ones out of the list.
      if (this.hasCalled) abandon(tag)
    })
    this.watch.begin()
  }

  endHandshake(): void {
    this.watch.end()
  }

  readonly watched: Connection["watched"] = (call) => {
    // An interruption can come after the finalizer is in place, and before the call begins.
    let hasBegun = false
    const begun = Effect.suspend(() => {
      hasBegun = this.hasCalled = true
      this.acknowledgedBytes = this.socket.bytesWritten ?? 0
      this.watch.begin()
      return call
    })
    return Effect.onExitPrimitive(begun, () => {
      if (hasBegun) this.watch.end()
      hasBegun = false
      return undefined
    })
  }
}

/** Makes the endpoint for these settings of the driver. `label` names the server in the log. */
export const make = Effect.fnUntraced(function* (
  configs: Configs | FindConfigs,
  label: string,
  responseTimeoutMillis: number
) {
  const pg = yield* loadDriver
  const run = Effect.runPromiseWith(yield* Effect.context<never>())
  const withTlsFallback = makeTlsFallback(configs)
  const abandoned: Array<string> = []
  const abandon = (tag: string) => {
    if (abandoned.push(tag) > maxAbandoned) abandoned.shift()
  }
  const probe = () => openProbe(withTlsFallback(pg.make), abandoned, run)
  const logs = new Set<OutageLog>()
  const watchdog = new Watchdog(label, probe, {
    responseTimeoutMillis,
    leaseMillis: yield* currentLeaseMillis,
    logs,
    warn: yield* makeWarn
  })
  yield* Effect.addFinalizer(() => Effect.sync(() => watchdog.close()))
  const shared: EndpointState = { watchdog, abandon, onSilence: new Set() }
  const sockets = new Map<Connection, Socket>()

  const connect = Effect.fnUntraced(function* (config: PgConnection.Config, { listenerName, onClose }: ConnectOptions) {
    let opened: WatchedSocket | undefined
    const ping = () => void run(Effect.exit(watched(driver.query(`${tag}select`))))
    const stream = () => {
      if (opened === undefined) {
        opened = new WatchedSocket(openSocket(config), shared, listenerName === undefined ? undefined : ping)
        return opened.socket
      }
      // The driver asks for a second socket only to cancel an interrupted call. But cancelling a commit that waits for
      // its standby would make it visible before the standby has it. So the connection is closed instead.
      opened.socket.destroy()
      throw new Error("a call of the store is never cancelled")
    }
    // Connections for calls are multiplexed, because only then does the driver send a statement before the response to
    // the last one (`Behind` in `Server.ts`). The listening connection has no need for that.
    const multiplex = listenerName === undefined
    const make = pg.make({
      ...config,
      applicationName: listenerName ?? config.applicationName,
      multiplex,
      stream
    })
    // Tracing is off, because connecting is background work. Also, a server without TLS refuses the first attempt,
    // which would show as an error span.
    const made = yield* Effect.withTracerEnabled(make, false)
    // `pin` reserves the driver's connection for the listener, for as long as the scope is open.
    const driver: PgConnection.PgConnection = listenerName === undefined ? made : yield* made.pin
    const { socket, tag, watched }: WatchedSocket = opened!
    const connection: Connection = { driver, tag, watched }
    sockets.set(connection, socket)
    socket.once("close", () => {
      sockets.delete(connection)
      onClose?.(connection)
    })
    opened!.endHandshake()
    return connection
  })
  const endpoint: Endpoint = {
    connect: (use) => withTlsFallback((config) => connect(config, use)),
    closeAll: (except) => {
      for (const [connection, socket] of sockets)
        if (connection !== except) socket.destroy(new Error("the URL now leads to another server"))
    },
    logs,
    onSilence: shared.onSilence
  }
  return endpoint
})
