/** Two servers of one store, and clients that count what they receive, and whose connections can fail. */
import * as net from "node:net"
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import { SocketServer } from "effect/socket/SocketServer"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import * as Client from "../../src/Client.ts"
import * as Live from "../../src/Live.ts"
import { maxHoldMillis } from "../../src/protocol/live/liveFrames.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { longQueueTime } from "../support/longQueueTime.ts"

/**
 * On this clock, `maxHoldMillis` pass only while the latch is open. So no query exceeds that limit only because the
 * machine is busy.
 */
const clockWith = (clock: Clock.Clock, holdEnds: Latch.Latch): Clock.Clock =>
  Object.assign(Object.create(clock), {
    sleep: (time: Duration.Duration) => (Duration.toMillis(time) === maxHoldMillis ? holdEnds.await : clock.sleep(time))
  })

const linkTo = Effect.fnUntraced(function* (first: number) {
  const link = { target: first, received: 0, losesResponses: false, upstreams: new Set<net.Socket>() }
  const server = net.createServer({ noDelay: true }, (client) => {
    const upstream = net.connect({ port: link.target, host: "127.0.0.1", noDelay: true })
    const end = () => {
      link.upstreams.delete(upstream)
      client.destroy()
      upstream.destroy()
    }
    link.upstreams.add(upstream)
    client.on("close", end).on("error", end).pipe(upstream)
    upstream.on("close", end).on("error", end)
    upstream.on("data", (bytes) => {
      if (link.losesResponses) return
      link.received += bytes.length
      client.write(bytes)
    })
  })
  yield* Effect.addFinalizer(() => Effect.sync(() => server.close()))
  yield* Effect.callback<void>((resume) => void server.listen(0, "127.0.0.1", () => resume(Effect.void)))
  return Object.assign(link, { port: (server.address() as net.AddressInfo).port })
})

interface Options extends StoreServer.OptionsWithCollections {
  /** Opens the store for one process. Default: all share one in memory. */
  readonly open?: Layer.Layer<Backend, unknown> | undefined
  /** Wraps the store for one server, for example to add delays or faults. */
  readonly viewOf?: ((store: Backend["Service"], server: number) => Backend["Service"]) | undefined
}

export const world = Effect.fnUntraced(function* (collections: object, { open, viewOf, ...options }: Options = {}) {
  const memory = MemoryBackend.make()
  const opened = Effect.map(Layer.build(Layer.fresh(open ?? Layer.succeed(Backend, memory))), Context.get(Backend))
  const stores = [yield* opened, yield* opened, yield* opened] as const
  // The test's own store closes after the servers, whose last reads may still trigger a commit of the test.
  const local = Effect.provideContext(yield* Layer.build(Store.layer(Layer.succeed(Backend, stores[2]))))
  const holdEnds = Latch.makeUnsafe()
  const clock = clockWith(yield* Clock.Clock, holdEnds)
  const ports = yield* Effect.forEach([0, 1] as const, (index) => {
    const backend = Layer.succeed(Backend, viewOf?.(stores[index], index) ?? stores[index])
    const server = Layer.provide(
      StoreServer.layerWith(collections as {}, { port: 0, ...longQueueTime, ...options }),
      Store.layer(backend)
    )
    return Effect.map(Effect.provideService(Layer.build(Layer.fresh(server)), Clock.Clock, clock), (context) => {
      const { address } = Context.get(context, SocketServer)
      return "port" in address ? address.port : 0
    })
  })
  const client = Effect.fnUntraced(function* (given: Client.Options = {}, scheme = "ws") {
    const link = yield* linkTo(ports[0]!)
    const settings = { retry: Schedule.spaced(2), failoverTimeout: 120_000, ...given }
    const use = Effect.provideContext(
      yield* Layer.build(Client.layer(collections as {}, `${scheme}://127.0.0.1:${link.port}`, settings))
    )
    const live = yield* use(Live.client)
    /** Returns the result in the present snapshot, if that is a value. */
    const valueOf = <A>(query: Live.LiveQuery<A, unknown>): A | undefined => {
      const exit = live.snapshot().get(query)
      return exit !== undefined && Exit.isSuccess(exit) ? exit.value : undefined
    }
    const goTo = (port: number) => {
      link.target = port
      link.losesResponses = false
      for (const upstream of link.upstreams) upstream.destroy()
    }
    return {
      use,
      live,
      link,
      valueOf,
      /** Subscribes, and waits for the first results. */
      follow: (...queries: ReadonlyArray<Live.LiveQuery<unknown, unknown>>) => {
        for (const query of queries) live.subscribe(query)
        return until(() => queries.every((query) => live.snapshot().get(query) !== undefined))
      },
      /** Breaks the connection. The next one goes to the other server. */
      failOver: Effect.sync(() => goTo(ports[link.target === ports[0] ? 1 : 0]!)),
      /** The client reaches no server any more, until `failOver`. */
      disconnect: Effect.sync(() => goTo(1))
    }
  })
  return { client, local, holdEnds, ports }
})
