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
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { currentLeaseMillis } from "@weft/domain/internal/SessionEnd"
import type { OutageLog } from "@weft/domain/internal/client"
import { makeWarn, type Watch, Watchdog } from "../../shared/Watchdog.ts"
import { maxRowBytes, wantsOtherTls } from "../postgresError.ts"
import { newTag, openProbe } from "./probe.ts"
import { openSocket, type Socket } from "./socket.ts"

/** One way to connect, or two if TLS is optional. The second is for a server that refuses the first. */
export type Configs = ReadonlyArray<PgConnection.Config>

export interface Connection {
  /** The driver's connection. Its statements must begin with `tag`, and run within `watched`. */
  readonly driver: PgConnection.PgConnection
  readonly tag: string
  readonly watched: <A>(call: Effect.Effect<A, SqlError>) => Effect.Effect<A, SqlError>
}

interface Use {
  /** The `application_name` of a connection that listens. It makes no calls that would show its silence, so it pings. */
  readonly listenerName?: string
  /** Called when the socket has closed. */
  readonly onClose?: (connection: Connection) => void
}

export interface Endpoint {
  readonly connect: (use: Use) => Effect.Effect<Connection, SqlError, Scope.Scope>
  /** Each of these is called before a silent connection is closed. */
  readonly onSilence: Set<() => void>
  /** Closes all connections but one. Their calls fail, as if the network had. */
  readonly closeAll: (except?: Connection) => void
  /** The logs of the stores that use the server. */
  readonly logs: Set<OutageLog>
}

/** The cause of the failure of a call whose connection was silent. */
export class Silence extends Error {
  static readonly is = typeId(this, "PostgresSilence")
}

/** Most closed connections whose sessions a probe looks for. */
const maxAbandoned = 256

/** Bundlers accept a missing package only if its import is inside `try`. */
const importDriver = async () => {
  try {
    return await import("@effect/sql-pg/PgConnection")
  } catch (cause) {
    const message = `The store "postgres" needs a package that is not installed. Nothing was opened. Run: npm install @effect/sql-pg`
    throw invalidInput(message, { cause })
  }
}

// The cast is right, because `importDriver` throws only `StoreError`.
const loadDriver = Effect.tryPromise({ try: importDriver, catch: (error) => error as StoreError })

/**
 * Connects in the first of `ways`, or in the second if the server refuses the first for its TLS. The way that has
 * worked is tried first from then on.
 */
const inEitherWay = <A, R>(
  ways: Array<PgConnection.Config>,
  use: (way: PgConnection.Config) => Effect.Effect<A, SqlError, R>
): Effect.Effect<A, SqlError, R> =>
  Effect.suspend(() => {
    const [first, second] = ways
    if (second === undefined) return use(first!)
    return Effect.catchIf(use(first!), wantsOtherTls, () =>
      Effect.tap(use(second), () => Effect.sync(() => ways.splice(0, 2, second, first!)))
    )
  })

/** What the connections of an endpoint share. */
interface Shared {
  readonly watchdog: Watchdog
  readonly onSilence: Endpoint["onSilence"]
  /** Makes later probes end the session of a connection. */
  readonly abandon: (tag: string) => void
}

/** A socket from its first byte to its end. It carries one call at a time, and the handshake is the first. */
class WatchedSocket {
  readonly tag = newTag()
  readonly socket: Socket
  private readonly watch: Watch
  /** What had been written before the last call. */
  private answeredBytes = 0
  private hasCalled = false

  constructor(socket: Socket, { abandon, onSilence, watchdog }: Shared, ping: (() => void) | undefined) {
    const { tag } = this
    this.socket = socket
    this.watch = watchdog.watch({
      tag,
      bytesRead: () => socket.bytesRead ?? 0,
      unansweredBytes: () => (socket.bytesWritten ?? 0) - this.answeredBytes,
      ping,
      drop: (why) => {
        for (const listener of onSilence) listener()
        // The listener below abandons the tag first. Each question of a probe ends the sessions of abandoned tags, so
        // this one frees the session at once. If it fails, the next probe does that.
        socket.once("close", () => void watchdog.prober.isWorkingFor(tag).catch(() => {}))
        socket.destroy(new Silence(why))
      }
    })
    // The driver stops listening when TLS begins, and an error that nobody listens to ends the process.
    socket.on("error", () => {})
    socket.once("close", () => {
      this.watch.close()
      // Failed attempts to connect have no session, and would push the others out of the list.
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
      this.answeredBytes = this.socket.bytesWritten ?? 0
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
export const make = Effect.fnUntraced(function* (configs: Configs, label: string, replyMillis: number) {
  const pg = yield* loadDriver
  const run = Effect.runPromiseWith(yield* Effect.context<never>())
  const ways: Array<PgConnection.Config> = configs.map((config) => ({
    ...config,
    multiplex: false,
    types: undefined,
    maxMessageSize: maxRowBytes
  }))
  const abandoned: Array<string> = []
  const abandon = (tag: string) => {
    if (abandoned.push(tag) > maxAbandoned) abandoned.shift()
  }
  const probe = () => openProbe(inEitherWay(ways, pg.make), abandoned, run)
  const logs = new Set<OutageLog>()
  const watchdog = new Watchdog(label, probe, {
    replyMillis,
    leaseMillis: yield* currentLeaseMillis,
    logs,
    warn: yield* makeWarn
  })
  yield* Effect.addFinalizer(() => Effect.sync(() => watchdog.close()))
  const shared: Shared = { watchdog, abandon, onSilence: new Set() }
  const sockets = new Map<Connection, Socket>()

  const connect = Effect.fnUntraced(function* (config: PgConnection.Config, { listenerName, onClose }: Use) {
    let opened: WatchedSocket | undefined
    const ping = () => void run(Effect.exit(watched(driver.query(`${tag}select`))))
    const stream = () => {
      if (opened === undefined) {
        opened = new WatchedSocket(openSocket(config), shared, listenerName === undefined ? undefined : ping)
        return opened.socket
      }
      // The driver wants a second socket only to cancel an interrupted call. A commit that waits for its standby would
      // become visible by that, so the connection is closed instead.
      opened.socket.destroy()
      throw new Error("a call of the store is never cancelled")
    }
    // Only a multiplexed connection sends a statement before the response to the last one (`Behind` in `Server.ts`).
    const multiplex = listenerName === undefined
    const made = yield* pg.make({
      ...config,
      applicationName: listenerName ?? config.applicationName,
      multiplex,
      stream
    })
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
    connect: (use) => inEitherWay(ways, (config) => connect(config, use)),
    closeAll: (except) => {
      for (const [connection, socket] of sockets)
        if (connection !== except) socket.destroy(new Error("the address leads to another server now"))
    },
    logs,
    onSilence: shared.onSilence
  }
  return endpoint
})
