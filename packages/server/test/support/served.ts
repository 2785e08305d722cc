/** Servers of stores in memory, and clients of them. */
import * as net from "node:net"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as References from "effect/References"
import type * as Scope from "effect/Scope"
import { SocketServer } from "effect/socket/SocketServer"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { longQueueTime } from "./longQueueTime.ts"

/** Serves a store until the scope ends. Returns the port. */
export const serve = (options: StoreServer.Options, backend: Layer.Layer<Backend> = MemoryBackend.layer()) =>
  Effect.map(
    Layer.build(StoreServer.layer({ port: 0, ...longQueueTime, ...options }).pipe(Layer.provide(backend))),
    (context) => {
      const { address } = Context.get(context, SocketServer)
      return "port" in address ? address.port : 0
    }
  )

/** Runs a test without logs. */
export const run = <A, E>(program: Effect.Effect<A, E, Scope.Scope>): Promise<A> =>
  program.pipe(Effect.provideService(References.MinimumLogLevel, "None"), Effect.scoped, Effect.runPromise)

/** Connects, asks for the version of the store, and leaves. */
export const version = (options: RemoteStore.Options) =>
  Effect.flatMap(Backend, (backend) => backend.read({ keys: [], ranges: [] })).pipe(
    Effect.map((reply) => reply.version),
    Effect.provide(RemoteStore.layer({ timeout: "20 seconds", ...options }))
  )

/** A connection that sends what the test wants. */
export interface Raw {
  readonly socket: net.Socket
  /** Waits for a line from the server. Gives `undefined` once the connection is closed. */
  readonly line: Effect.Effect<string | undefined>
  readonly closed: Effect.Effect<void>
}

export const connect = (port: number): Effect.Effect<Raw, never, Scope.Scope> =>
  Effect.acquireRelease(
    Effect.callback<Raw>((resume) => {
      const socket = net.connect(port, "127.0.0.1", () => resume(Effect.succeed(raw)))
      const lines: Array<string> = []
      let rest = ""
      let wake = (): void => {}
      const until = <A>(found: () => A | undefined) =>
        Effect.callback<A | undefined>((resume) => {
          wake = () => {
            const value = found()
            if (value !== undefined || socket.closed) resume(Effect.succeed(value))
          }
          wake()
        })
      socket.setEncoding("latin1")
      socket.on("error", () => {}).on("close", () => wake())
      socket.on("data", (text: string) => {
        const parts = (rest + text).split("\n")
        rest = parts.pop()!
        lines.push(...parts)
        wake()
      })
      const raw: Raw = {
        socket,
        line: until(() => lines.shift()),
        closed: Effect.asVoid(until(() => undefined))
      }
    }),
    ({ socket }) => Effect.sync(() => socket.destroy())
  )

/** A proxy that records what clients send. */
export const recorder = (port: number, sent: Array<Buffer>) =>
  Effect.map(
    Effect.acquireRelease(
      Effect.callback<net.Server>((resume) => {
        const server = net.createServer((client) => {
          const upstream = net.connect(port, "127.0.0.1")
          client.on("data", (bytes: Buffer) => sent.push(bytes)).on("error", () => upstream.destroy())
          upstream.on("error", () => client.destroy())
          client.pipe(upstream).pipe(client)
        })
        server.listen(0, "127.0.0.1", () => resume(Effect.succeed(server)))
      }),
      (server) => Effect.sync(() => server.close())
    ),
    (server) => (server.address() as net.AddressInfo).port
  )

/** A proxy that can hold back responses. */
export const slowLink = (port: number) =>
  Effect.map(
    Effect.acquireRelease(
      Effect.callback<{ readonly server: net.Server; readonly upstreams: Array<net.Socket> }>((resume) => {
        const upstreams: Array<net.Socket> = []
        const server = net.createServer((client) => {
          const upstream = net.connect(port, "127.0.0.1")
          upstreams.push(upstream)
          client.on("error", () => upstream.destroy()).on("close", () => upstream.destroy())
          upstream.on("error", () => client.destroy()).on("data", (bytes) => client.write(bytes))
          client.pipe(upstream)
        })
        server.listen(0, "127.0.0.1", () => resume(Effect.succeed({ server, upstreams })))
      }),
      ({ server }) => Effect.sync(() => server.close())
    ),
    ({ server, upstreams }) => ({
      port: (server.address() as net.AddressInfo).port,
      hold: (isHeld: boolean) => upstreams.forEach((each) => (isHeld ? each.pause() : each.resume()))
    })
  )
