/**
 * Real servers with a login and their browser clients (pages), over the simulated network. A page's token is the name
 * of its user.
 */
import { WebSocket } from "@effect/platform-node/NodeWS"
import { Effect, Exit, Layer, Redacted, References, type Scope } from "effect"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Prng } from "@weft/domain/testing/Prng"
import { Sim } from "@weft/domain/testing/Sim"
import type { RemoteOptions } from "../../src/client/Remote.ts"
import * as RemoteBackend from "../../src/client/RemoteBackend.ts"
import { layerProtocol } from "../../src/client/transport/failover.ts"
import { webSocketTransport } from "../../src/client/transport/webSocketTransport.ts"
import * as Collections from "../../src/Collections.ts"
import * as Live from "../../src/Live.ts"
import * as Login from "../../src/Login.ts"
import { OpenPort } from "../../src/serve/net/listen.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { tokenOf } from "../client/simulation/Cluster.ts"
import { layerConnection } from "../client/simulation/connection.ts"
import { Network } from "../client/simulation/Network.ts"
import { World } from "../client/simulation/World.ts"
import { blog, permissions } from "./blog.ts"

export interface PageOptions extends RemoteOptions {
  readonly servers?: ReadonlyArray<string>
  readonly address?: string
  readonly roundTripMillis?: number
  /** A client in Node. */
  readonly isService?: boolean
}

export const openPage = Effect.fnUntraced(function* (
  world: World,
  network: Network,
  api: {},
  user: string,
  options: PageOptions
) {
  const { address = "", isService = false, roundTripMillis = 0, servers = ["one"], ...ofRemote } = options
  const host = world.addHost(user)
  network.latencies.set(user, roundTripMillis / 2)
  const sockets: Array<ReturnType<Network["connect"]>> = []
  const connect = (server: string) => {
    const socket = network.connect(host, server)
    sockets.push(socket)
    // TCP and TLS take a round trip each.
    const isFirst = roundTripMillis > 0 && sockets.every((each) => each.bytesRead === 0)
    if (isFirst)
      world.sim.after(
        2.5 * roundTripMillis,
        network.partition((from) => from === user)
      )
    return socket
  }
  const transport = webSocketTransport({
    credentials: Effect.succeed(user),
    isSecure: false,
    token: undefined,
    open: (url, server) =>
      new WebSocket(url, { createConnection: () => connect(server.host), headers: { "x-forwarded-for": address } })
  })
  const addresses = servers.map((name) => ({ host: name, port: 80 }))
  const protocol = layerProtocol(addresses, { ...transport, browser: isService ? undefined : {} })
  const remote = Collections.layerRemote(api, ofRemote)
  const use = Effect.provideContext(yield* Layer.build(Layer.provideMerge(remote, protocol)))
  const live = yield* use(Live.client)
  const valueOf = <A>(query: Live.LiveQuery<A, unknown>) => {
    const exit = live.snapshot().get(query)
    return exit !== undefined && Exit.isSuccess(exit) ? exit.value : undefined
  }
  return { live, use, sockets, valueOf, state: () => live.snapshot().connection }
})

type Authenticate = (user: string) => Effect.Effect<Login.Identity | undefined, unknown>

const siteOf = Effect.fnUntraced(function* (sim: Sim, authenticate: Authenticate, api: {}) {
  const world = new World(sim, new Prng(1), yield* Effect.context<never>())
  const network = new Network(world, { delay: 0, loss: 0 })
  const store = MemoryBackend.make()
  const backend = Layer.succeed(Backend, store)
  const login = Login.make({ authenticate: ({ token }) => authenticate(token!), permissions })
  const serve = Effect.fnUntraced(function* (
    name: string,
    options: StoreServer.OptionsWithCollections = {},
    own: Layer.Layer<Store, unknown> = Store.layer(backend)
  ) {
    const host = world.addHost(name)
    const server = Layer.provide(StoreServer.layerWith(api, { login, ...options }), own)
    yield* Effect.provideService(Layer.build(server), OpenPort, () => network.listen(host))
    yield* Effect.sleep(1)
    return { kill: () => network.kill(host) }
  })
  /** Connects over TCP, with the token `tokenOf(user)`. */
  const service = Effect.fnUntraced(function* (user: string, servers: ReadonlyArray<string> = ["one"]) {
    const protocol = layerConnection(network, world.addHost(user), servers, () => {})
    return {
      use: Effect.provideContext(yield* Layer.build(Layer.provideMerge(Collections.layerRemote(api), protocol)))
    }
  })
  /** Starts the server "store", and opens the store through it with the token of `user`. */
  const storeOfUser = Effect.fnUntraced(function* (user: string, ofClient: Layer.Layer<never> = Layer.empty) {
    yield* serve("store", { login: undefined, rawStore: true, users: { [user]: Redacted.make(tokenOf(user)) } })
    const connection = layerConnection(network, world.addHost(user), ["store"], () => {})
    const store = Store.layer(Layer.provide(RemoteBackend.layer(), connection))
    return Layer.succeedContext(yield* Layer.build(Layer.provide(store, ofClient)))
  })
  return {
    login,
    network,
    service,
    store,
    serve,
    storeOfUser,
    locally: Effect.provideContext(yield* Layer.build(Store.layer(backend))),
    /** With `api`, the page is of another release. */
    page: (user: string, { api: own = api, ...options }: PageOptions & { readonly api?: {} } = {}) =>
      openPage(world, network, own, user, options)
  }
})

export const forEver = (user: string): Login.Identity => ({ user, expiresAtMillis: Number.POSITIVE_INFINITY })

export type Site = Effect.Success<ReturnType<typeof siteOf>>

/** An `authenticate` that accepts each user. */
export const everyone = (user: string): Effect.Effect<Login.Identity> => Effect.succeed(forEver(user))

/** Runs a test in simulated time. The servers have `api`. */
export const onSite = (
  authenticate: Authenticate,
  test: (site: Site) => Effect.fn.Return<void, unknown, Scope.Scope>,
  api: object = blog
): Promise<void> => {
  const sim = new Sim()
  const tested = Effect.flatMap(siteOf(sim, authenticate, api), (site) => Effect.gen(() => test(site)))
  return sim.run(Effect.provideService(Effect.scoped(tested), References.MinimumLogLevel, "None"))
}
