/**
 * The harness of the workers of a subscription: a store, two servers and replicas in simulated time. Each replica has
 * its own host, which can pause or die. Behind a server, it is a user who may only write the topic.
 */
import { Effect, Fiber, Layer, Logger, Redacted, Schema, type Scope } from "effect"
import { DTopic, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { storeError } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { CommitUnknown } from "@weft/domain/StoreError"
import * as FarStore from "@weft/domain/test/FarStore"
import { Prng } from "@weft/domain/testing/Prng"
import * as Sim from "@weft/domain/testing/Sim"
import { Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { permissions } from "../../packages/server/src/auth/Permissions.ts"
import { RandomNames } from "../../packages/server/src/client/calls/CallIds.ts"
import * as RemoteBackend from "../../packages/server/src/client/RemoteBackend.ts"
import { OpenPort } from "../../packages/server/src/serve/net/listen.ts"
import { tokenOf } from "../../packages/server/test/client/simulation/Cluster.ts"
import { layerConnection } from "../../packages/server/test/client/simulation/connection.ts"
import { Network } from "../../packages/server/test/client/simulation/Network.ts"
import { World } from "../../packages/server/test/client/simulation/World.ts"
import { open } from "../outages/stage.ts"

export const sides = ["on a store", "in a typed client", "on a server's raw store"] as const
export type Side = (typeof sides)[number]

export const news = DTopic.make("news", { value: Schema.Int })
const api = { news }
const servers = ["first server", "second server"]
export const user = "billing"

export type Handler = (
  message: DTopic.Message<number>,
  delivery: { readonly deliveries: number }
) => Effect.Effect<unknown, unknown, any>

interface Options {
  readonly worker?: object
  /** The replica's declaration of the topic. */
  readonly topic?: DTopic.DTopic<any>
}

const noReply = storeError(new CommitUnknown({ message: "The reply was lost.", client: "", sequence: 0 }))

export class Replicas {
  readonly logs: Array<string> = []
  readonly sim = Sim.make({ idleIterations: 1 })
  readonly store = MemoryBackend.make()
  lostReplies = 0
  private readonly seed: number
  private stalledUntil = 0
  private world!: World
  private network!: Network
  private operator!: Effect.Success<ReturnType<typeof open>>

  constructor(seed = 1) {
    this.seed = seed
  }

  /** Runs a step in a process that has the store, and that no stall reaches. */
  run<A>(step: Effect.Effect<A, unknown, any>) {
    return this.operator.run(step)
  }

  publish(...values: ReadonlyArray<number>) {
    return this.run(news.publishAll(values))
  }

  /** Blocks all calls of the replicas and the servers to the store. */
  stall(millis: number): void {
    this.stalledUntil = Math.max(this.stalledUntil, this.sim.elapsedMillis + millis)
  }

  /** While this is on, the store loses some replies to commits, and the network some messages. */
  setFaults(isOn: boolean): void {
    this.world.isCalm = !isOn
  }

  /** Starts a process with a worker of the subscription "mail". Clients alternate between the servers. */
  start(side: Side, handler: Handler, { topic = news, worker }: Options = {}) {
    const host = this.world.addHost(user)
    const own = topic === news ? api : { news: topic }
    const order = this.world.hosts.length % 2 === 0 ? servers : servers.toReversed()
    const connection = layerConnection(this.network, host, order, () => {})
    const layers: Record<Side, () => Layer.Layer<any, unknown>> = {
      "on a store": () => this.layerStore(),
      "in a typed client": () => Layer.provide(Collections.layerRemote<{}>(own), connection),
      "on a server's raw store": () => Layer.provide(Store.layer(RemoteBackend.layer()), connection)
    }
    // The cast hides only which service the handle needs.
    const handle = side === "in a typed client" ? (Collections.remote(own).news as unknown as typeof news) : topic
    const work = Effect.flatMap(handle.subscribe("mail"), (subscription) => subscription.worker(handler, worker))
    const fiber = host.start(Effect.provide(work, layers[side]()))
    const kill = () => {
      host.pause()
      this.network.kill(host)
    }
    return { fiber, host, kill, stop: Fiber.interrupt(fiber) }
  }

  private layerStore() {
    const there = Effect.suspend(() => Effect.sleep(Math.max(1, this.stalledUntil - this.sim.elapsedMillis)))
    const commit: typeof this.store.commit = (requests) =>
      Effect.tap(this.store.commit(requests), () => {
        if (this.world.isCalm || !this.world.prng.chance(0.1)) return Effect.void
        this.lostReplies++
        return Effect.fail(noReply)
      })
    return Store.layer(Layer.succeed(Backend, FarStore.remote({ ...this.store, commit }, { there })))
  }

  play<A>(test: Effect.Effect<A, unknown, Scope.Scope>, hasServers = true): Promise<A> {
    const program = Effect.gen({ self: this }, function* () {
      this.world = new World(this.sim, new Prng(this.seed), yield* Effect.context())
      this.network = new Network(this.world, { delay: 0, loss: 0.01 })
      this.operator = yield* open(Store.layer(Layer.succeed(Backend, FarStore.remote(this.store))))
      yield* this.run(Effect.andThen(permissions.set(user, { write: [news.name] }), news.subscribe("mail")))
      const users = { [user]: Redacted.make(tokenOf(user)) }
      for (const name of hasServers ? servers : []) {
        const server = StoreServer.layerWith(api, { token: Redacted.make("root"), users, rawStore: true })
        const listen = () => this.network.listen(this.world.addHost(name))
        yield* Effect.provideService(open(Layer.provide(server, this.layerStore())), OpenPort, listen)
      }
      const observed = yield* test
      for (const host of this.world.hosts) if (host.name === user) host.pause()
      this.network.destroy()
      return observed
    })
    const logger = Logger.make(({ message }) => void this.logs.push(String(message)))
    const names = new Prng(this.seed)
    const named = Effect.provideService(program, RandomNames, () => String(names.uint32()).padEnd(16, "x"))
    return this.sim.run(Effect.provide(Effect.scoped(named), Logger.layer([logger])))
  }
}
