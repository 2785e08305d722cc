/** Every kind of client with the same handles, their servers, and faulty links between them. */
import * as net from "node:net"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { SocketServer } from "effect/socket/SocketServer"
import { TestClock } from "effect/testing"
import { DCounter, DJobs, DMap, DQueue, DRef, DTopic, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Coordination from "@weft/domain/Coordination"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type { StoreError } from "@weft/domain/StoreError"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "./served.ts"
import { longQueueTime } from "./longQueueTime.ts"

export const desk = {
  note: DRef.make("note", { value: Schema.String, initial: "" }),
  notes: DMap.make("notes", { key: Schema.Int, value: Schema.String }),
  total: DCounter.make("total"),
  inbox: DQueue.make("inbox", { value: Schema.Int }),
  news: DTopic.make("news", { value: Schema.Int }),
  reports: DJobs.make("reports", { value: Schema.Int, result: Schema.Int }),
  tasks: StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.String]) }),
  locks: Lock.make("locks"),
  ready: Coordination.latch("ready", { count: 1 })
}

type Options = Pick<Client.Options, "failoverTimeout" | "retry" | "timeout" | "tls" | "token">

export interface Opened {
  /** Typed as local handles: remote handles have the same methods. */
  readonly handles: typeof desk
  readonly use: <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.Effect<A, E, Exclude<R, Store>>
}

const clientOf = (isTyped: boolean, scheme: string) => ({
  name: `${isTyped ? "typed" : "RemoteStore"}, ${scheme}`,
  open: (
    servers: ReadonlyArray<{ readonly port: number }>,
    options: Options = {}
  ): Effect.Effect<Opened, StoreError, Scope.Scope> => {
    const url = `${scheme}${options.tls === undefined ? "" : "s"}://${servers.map(({ port }) => `127.0.0.1:${port}`).join()}`
    const layer: Layer.Layer<any, StoreError> = isTyped
      ? Client.layer(desk, url, options)
      : Store.layer(RemoteStore.layer({ url, ...options }))
    // Remote handles have the same methods, and `use` provides what they need.
    const handles = isTyped ? (Collections.remote(desk) as unknown as typeof desk) : desk
    return Effect.map(Layer.build(layer), (context: Context.Context<Store>) => ({
      handles,
      use: (self) => Effect.provideContext(self, context)
    }))
  }
})

export const clients = [clientOf(false, "weft"), clientOf(true, "weft"), clientOf(true, "ws")]

/** Serves `desk` and the whole store until the scope ends. */
export const serveDesk = (backend: Backend["Service"] | Layer.Layer<Backend> = MemoryBackend.layer(), options = {}) =>
  serveApi(desk, backend, options)

export const serveApi = (
  api: object,
  backend: Backend["Service"] | Layer.Layer<Backend>,
  options: StoreServer.OptionsWithCollections = {}
) => {
  const store = Layer.isLayer(backend) ? (backend as Layer.Layer<Backend>) : layerOf(backend as Backend["Service"])
  const server = StoreServer.layerWith(api as {}, { port: 0, rawStore: true, ...longQueueTime, ...options })
  return Effect.map(Layer.build(Layer.provide(server, Store.layer(store))), (context) => ({
    port: (Context.get(context, SocketServer).address as { port: number }).port
  }))
}

export const layerOf = (backend: Backend["Service"]) => Layer.succeed(Backend, backend)

/**
 * Runs a test while time passes in small steps. Sockets of this process deliver their bytes between two steps. Time is
 * frozen while `isPaused` holds.
 */
export const simulated = <A, E>(test: Effect.Effect<A, E, Scope.Scope>, stepMillis = 10, isPaused = () => false) => {
  const pause = Effect.callback<void>((resume) => void setTimeout(() => resume(Effect.void), 1))
  const time = Effect.forever(Effect.flatMap(pause, () => (isPaused() ? Effect.void : TestClock.adjust(stepMillis))))
  return run(Effect.provide(Effect.raceFirst(Effect.scoped(test), time), TestClock.layer()))
}

/** Keeps the bytes for a socket until the next step of a slow link. */
const slowed = (socket: net.Socket, link: { readonly bytesPerStep: number }) => {
  let kept = Buffer.alloc(0)
  const step = () => {
    if (kept.length > 0) socket.write(kept.subarray(0, link.bytesPerStep))
    kept = kept.subarray(link.bytesPerStep)
  }
  const write = (bytes: Buffer) => {
    kept = Buffer.concat([kept, bytes])
    if (link.bytesPerStep === Infinity) step()
  }
  return { step, write }
}

/** A proxy to a server, whose faults a test turns on and off. */
export const linkTo = Effect.fnUntraced(function* (target: { readonly port: number }) {
  const open = new Set<net.Socket>()
  const link = {
    target,
    /** Drops all bytes, or only the server's. */
    isSilent: false,
    losesResponses: false,
    /** Closes each new connection. */
    isDown: false,
    /** Passes only this many bytes in each direction at each `step`. */
    bytesPerStep: Infinity,
    step: () => {},
    opened: 0,
    responseBytes: 0,
    cut: () => {
      link.losesResponses = false
      for (const socket of open) socket.destroy()
    }
  }
  const server = net.createServer({ noDelay: true }, (client) => {
    if (link.isDown) return void client.destroy()
    link.opened++
    open.add(client)
    const upstream = net.connect({ port: link.target.port, host: "127.0.0.1", noDelay: true })
    const [up, down] = [slowed(upstream, link), slowed(client, link)]
    link.step = () => {
      up.step()
      return down.step()
    }
    client.on("data", (bytes: Buffer) => void (link.isSilent || up.write(bytes)))
    upstream.on("data", (bytes: Buffer) => {
      link.responseBytes += bytes.length
      if (!link.isSilent && !link.losesResponses) down.write(bytes)
    })
    client
      .on("error", () => {})
      .on("close", () => {
        open.delete(client)
        return upstream.destroy()
      })
    upstream.on("error", () => {}).on("close", () => client.destroy())
  })
  yield* Effect.addFinalizer(() =>
    Effect.sync(() => {
      link.cut()
      return server.close()
    })
  )
  yield* Effect.callback<void>((resume) => void server.listen(0, "127.0.0.1", () => resume(Effect.void)))
  return Object.assign(link, { port: (server.address() as net.AddressInfo).port })
})

/** Polls, by the test's clock, until a condition holds. */
export const when = (holds: () => boolean): Effect.Effect<void> =>
  Effect.suspend(() => (holds() ? Effect.void : Effect.delay(when(holds), 10)))
