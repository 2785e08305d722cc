/** Opens a connection to the first of several servers that answers and reaches its store. */
import * as net from "node:net"
import * as tls from "node:tls"
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Redacted from "effect/Redacted"
import type { Timeouts } from "@weft/domain/core/sessions/Timeouts"
import { Denied, InvalidInput, make as storeError, type StoreError } from "@weft/domain/StoreError"
import { introduce, type ServerState } from "../protocol/handshake.ts"

export interface Server {
  readonly host: string
  readonly port: number
}

/** PEM strings for TLS. */
export interface Certificates {
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: Redacted.Redacted | undefined
}

/** Fails with `InvalidInput` if Node would ignore a part of the certificates, or can't read them. */
export const checkCertificates = (certificates: Certificates | undefined): Effect.Effect<void, StoreError> =>
  Effect.try({
    try: () => {
      if (certificates === undefined) return
      const { ca, cert, key } = tlsOptions("", 0, certificates)
      // Without an authority, Node trusts all public ones.
      if (certificates.ca?.includes("CERTIFICATE-----") === false) throw new Error("`ca` has no certificate")
      if (cert === "" || key === "" || (cert === undefined) !== (key === undefined))
        throw new Error("`cert` and `key` go together")
      tls.createSecureContext({ ca, cert, key })
    },
    catch: (cause) =>
      storeError(new InvalidInput({ message: `The option tls can't be used: ${String(cause)}. Nothing was opened` }))
  })

export interface Credentials {
  readonly token?: Redacted.Redacted | undefined
  /** If left out, the connection is not encrypted. */
  readonly certificates?: Certificates | undefined
}

/** A connection after its handshake. */
export interface Connection extends ServerState {
  readonly server: Server
  readonly socket: net.Socket
}

/**
 * Tries the servers in order. Each has a head start of `checkMillis`, so a silent one delays the others only that long.
 * A server whose store is late is returned only if all others have failed, or after `settleMillis`. Fails if all have
 * failed. The caller must close the connection.
 */
export const dial = (
  servers: ReadonlyArray<Server>,
  credentials: Credentials,
  { checkMillis, connectMillis }: Timeouts,
  settleMillis: number
): Effect.Effect<Connection, Error> =>
  Effect.suspend(() => {
    const sockets = new Set<net.Socket>()
    const outcomes = new Map<Server, Connection | Error>()
    const result = Deferred.makeUnsafe<Connection, Error>()
    let isSettling = false
    const decide = (): void => {
      const all = servers.flatMap((server) => outcomes.get(server) ?? [])
      const open = all.filter((outcome): outcome is Connection => !(outcome instanceof Error))
      const errors = all.filter((outcome) => outcome instanceof Error)
      const isComplete = all.length === servers.length
      const best = open.find(({ isLate }) => isLate !== true) ?? (isComplete || isSettling ? open[0] : undefined)
      if (best !== undefined) Deferred.doneUnsafe(result, Effect.succeed(best))
      else if (isComplete)
        Deferred.doneUnsafe(result, Effect.fail(errors.find((error) => error instanceof Denied) ?? errors[0]!))
    }
    const keepTrying = (server: Server, hasAnswered: Latch.Latch) =>
      connect(server, credentials, sockets).pipe(
        Effect.timeoutOrElse({
          duration: connectMillis,
          orElse: () =>
            Effect.fail(new Cause.TimeoutError(`${server.host}:${server.port} was silent for ${connectMillis} ms`))
        }),
        Effect.catch((error) => Effect.succeed(error)),
        Effect.map((outcome) => {
          if (Deferred.isDoneUnsafe(result)) return
          const before = outcomes.get(server)
          if (before !== undefined && !(before instanceof Error)) before.socket.destroy()
          outcomes.set(server, outcome)
          decide()
          if (!Deferred.isDoneUnsafe(result)) hasAnswered.openUnsafe()
        }),
        Effect.andThen(Effect.sleep(checkMillis)),
        Effect.forever
      )
    const tryAll = Effect.gen(function* () {
      for (const server of servers) {
        const hasAnswered = Latch.makeUnsafe()
        yield* Effect.forkChild(keepTrying(server, hasAnswered))
        yield* Effect.timeoutOption(hasAnswered.await, checkMillis)
      }
      yield* Effect.sleep(settleMillis)
      isSettling = true
      decide()
      return yield* Effect.never
    })
    return Effect.onExit(Effect.raceFirst(Deferred.await(result), tryAll), (exit) =>
      Effect.sync(() => {
        if (exit._tag === "Success") sockets.delete(exit.value.socket)
        for (const socket of sockets) socket.destroy()
      })
    )
  })

/** Adds its socket to `sockets`, for the caller to close. */
const connect = (
  server: Server,
  { certificates, token }: Credentials,
  sockets: Set<net.Socket>
): Effect.Effect<Connection, Error> =>
  Effect.callback<net.Socket, Error>((resume) => {
    const { host, port } = server
    const socket =
      certificates === undefined
        ? net.connect({ host, port, noDelay: true })
        : tls.connect(tlsOptions(host, port, certificates))
    sockets.add(socket)
    // It stays, because an error that nobody listens to ends the process. One can come after the connection was left.
    socket.on("error", (cause) => resume(Effect.fail(cause)))
    socket.once(certificates === undefined ? "connect" : "secureConnect", () => resume(Effect.succeed(socket)))
  }).pipe(Effect.flatMap((socket) => Effect.map(introduce(socket, token), (state) => ({ ...state, server, socket }))))

const tlsOptions = (host: string, port: number, { ca, cert, key }: Certificates): tls.ConnectionOptions => ({
  host,
  port,
  // A name is needed to choose the certificate. An IP address is checked without it.
  ...(net.isIP(host) === 0 ? { servername: host } : {}),
  ...(ca === undefined ? {} : { ca }),
  ...(cert === undefined ? {} : { cert }),
  ...(key === undefined ? {} : { key: Redacted.value(key) })
})
