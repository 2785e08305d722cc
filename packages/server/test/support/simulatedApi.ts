/** Real servers of one store and their typed clients, over the simulated network and in simulated time. */
import { Context, Effect, identity, Layer, References, type Scope } from "effect"
import type { RequestEncoded } from "effect/rpc/RpcMessage"
import { Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import type { Limits } from "@weft/domain/core/commits/Limits"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "@weft/domain/test/FarStore"
import { Prng } from "@weft/domain/testing/Prng"
import { Sim } from "@weft/domain/testing/Sim"
import type { RemoteOptions } from "../../src/client/Remote.ts"
import { Servers } from "../../src/client/Servers.ts"
import * as Collections from "../../src/Collections.ts"
import type { ServerState } from "../../src/protocol/connection/introduction.ts"
import { OpenPort } from "../../src/serve/net/listen.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { layerConnection } from "../client/simulation/connection.ts"
import { Network } from "../client/simulation/Network.ts"
import { World } from "../client/simulation/World.ts"
import { layerOf } from "./clients.ts"

type Wrap = (store: Backend["Service"]) => Backend["Service"]

interface Setting {
  readonly limits?: Partial<Limits>
  /** The name under which clients connect, with the token of `tokenOf`. */
  readonly user?: string
  readonly hasNoCache?: boolean
  readonly server?: StoreServer.OptionsWithCollections
  readonly store?: Parameters<typeof Store.layer>[1]
  /** Makes the services of a server from its backend. Default: a plain `Store`. */
  readonly servicesOf?: (backend: Layer.Layer<Backend>) => Layer.Layer<Store, unknown>
  /** Decides the delays of messages. */
  readonly seed?: number
  /** How long each task takes. A long time simulates a busy processor. */
  readonly taskMillis?: number | undefined
  /** Replaces what clients have received in the handshake. */
  readonly state?: (heard: ServerState | undefined) => ServerState | undefined
}

const setUp = Effect.fnUntraced(function* (sim: Sim, api: {}, setting: Setting) {
  const world = new World(sim, new Prng(setting.seed ?? 1), yield* Effect.context<never>())
  const network = new Network(world, { delay: 0, loss: 0 })
  const store = MemoryBackend.make({ limits: setting.limits ?? {} })
  const far = setting.hasNoCache === true ? FarStore.uncached : FarStore.remote
  const open = (backend: Backend["Service"]) => Store.layer(layerOf(backend), setting.store)
  /** Lets the server that an effect starts listen under this name. */
  const listenAs = (name: string) => {
    const host = world.addHost(name)
    return Effect.provideService(OpenPort, () => network.listen(host))
  }
  /** Starts a server. Without `storeMillis`, it has the store in its memory. `wrap` changes its calls of the store. */
  const serve = Effect.fnUntraced(function* (name: string, storeMillis?: number, wrap: Wrap = identity) {
    const backend = storeMillis === undefined ? wrap(store) : far(wrap(store), { there: Effect.sleep(storeMillis) })
    const services = setting.servicesOf?.(layerOf(backend)) ?? open(backend)
    const server = Layer.provideMerge(StoreServer.layerWith(api, setting.server ?? {}), services)
    const context = yield* listenAs(name)(Layer.build(server))
    yield* Effect.sleep(1)
    return Context.get(context, Store)
  })
  const connect = Effect.fnUntraced(function* (
    servers: string | ReadonlyArray<string>,
    options?: RemoteOptions,
    ofClient = api
  ) {
    const host = world.addHost(setting.user ?? `client ${world.hosts.length}`)
    /** The tag of each copy of a call that the client has sent. */
    const sent: Array<string> = []
    const requests: Array<RequestEncoded> = []
    const heard = Servers.useSync((own) => ({ ...own, state: () => (setting.state ?? identity)(own.state?.()) }))
    const protocol = Layer.provideMerge(
      Layer.effect(Servers, heard),
      layerConnection(network, host, [servers].flat(), (request) => {
        sent.push(request.tag)
        requests.push(request)
      })
    )
    const use = Effect.provideContext(
      yield* Layer.build(Layer.provide(Collections.layerRemote(ofClient, options), protocol))
    )
    const start = <A, E>(call: Effect.Effect<A, E, Collections.Remote>) =>
      Effect.forkChild(use(call), { startImmediately: true })
    return { host, requests, sent, start, use }
  })
  return {
    connect,
    listenAs,
    local: Effect.provideContext(yield* Layer.build(open(store))),
    network,
    serve,
    sim,
    world
  }
})

export type SimulatedApi = Effect.Success<ReturnType<typeof setUp>>

export const withApi = <A>(
  api: {},
  test: (given: SimulatedApi) => Effect.fn.Return<A, unknown, Scope.Scope>,
  setting: Setting = {}
): Promise<A> => {
  const sim = new Sim({ taskDuration: setting.taskMillis })
  const tested = Effect.flatMap(setUp(sim, api, setting), (given) => Effect.gen(() => test(given)))
  return sim.run(Effect.provideService(Effect.scoped(tested), References.MinimumLogLevel, "None"))
}
