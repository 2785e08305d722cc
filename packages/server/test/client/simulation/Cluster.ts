/** Real servers of one store. The store is in memory. The servers use it directly, or over the network. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Queue from "effect/Queue"
import * as Redacted from "effect/Redacted"
import * as Stream from "effect/Stream"
import { Backend } from "@weft/domain/Backend"
import { Machine } from "@weft/domain/core/machine/Machine"
import { MachineSnapshot } from "@weft/domain/core/machine/MachineSnapshot"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Store } from "@weft/domain/Store"
import * as FarStore from "@weft/domain/test/FarStore"
import { type Fault, Faults } from "@weft/domain/testing/FaultyBackend"
import { OpenPort } from "../../../src/serve/net/listen.ts"
import * as StoreServer from "../../../src/StoreServer.ts"
import { bank } from "./bank.ts"
import type { Host } from "./Host.ts"
import type { Network } from "./Network.ts"
import type { World } from "./World.ts"

export const serverNames = ["s1", "s2", "s3"]

export const tokenOf = (user: string): string => `token of ${user}`

export interface Options {
  readonly users: ReadonlyArray<string>
  /** Commits that the store keeps for streams. */
  readonly recentCommits: number
  /**
   * The probability of each fault in a call to the store. `undefined`: the store responds immediately, as a file does.
   */
  readonly faultRate: number | undefined
  /** Whether each server reads a store over the network from a replica, which can `lag`. */
  readonly hasReplicas?: boolean
  /** Makes the server that `start` starts. Default: that of the bank. */
  readonly serve?: (options: StoreServer.Options, name: string) => Layer.Layer<never, unknown, Store | Backend>
}

/** The store never loses a change here, because the checker could then not reject a gap. */
const storeFaults: ReadonlyArray<Fault> = [
  "dropRequest",
  "dropReply",
  "lateRequest",
  "duplicateRequest",
  "delayRequest",
  "delayReply",
  "refuse",
  "cutFeed"
]

interface Server {
  readonly host: Host
  readonly fiber: Fiber.Fiber<unknown, unknown>
}

export class Cluster {
  readonly machine: Machine
  readonly store: Backend["Service"]
  readonly faults: Faults
  readonly servers = new Map<string, Server>()
  private readonly world: World
  private readonly network: Network
  private readonly options: Options
  /** The users whose tokens are valid. */
  private readonly users: Set<string>
  private readonly updates = new Map<string, Queue.Queue<StoreServer.Credentials>>()
  /** The version of each replica that lags, by the name of its server. */
  private readonly lagging = new Map<string, { readonly snapshot: MachineSnapshot; readonly stop: () => void }>()

  constructor(world: World, network: Network, options: Options) {
    const { faultRate = 0, recentCommits, users } = (this.options = options)
    this.world = world
    this.network = network
    this.users = new Set(users)
    this.machine = new Machine({ limits: { recentCommits } })
    this.store = MemoryBackend.of(this.machine)
    const rates = Object.fromEntries(storeFaults.map((fault) => [fault, faultRate]))
    this.faults = new Faults({ seed: world.prng.uint32(), rates, maxDelay: 400, maxLateDelay: 2000 })
    this.faults.heal()
  }

  get isStoreFar(): boolean {
    return this.options.faultRate !== undefined
  }

  /** Starts a server that knows the users. */
  start(name: string): void {
    const updates = Effect.runSync(Queue.unbounded<StoreServer.Credentials>())
    const options = { token: Redacted.make("administrator"), users: this.tokens(), updates: Stream.fromQueue(updates) }
    this.updates.set(name, updates)
    const served = this.options.serve?.(options, name) ?? StoreServer.layerWith(bank, options)
    this.launch(name, Layer.provide(served, Store.layer()))
  }

  /** Starts any server. */
  launch(name: string, served: Layer.Layer<never, unknown, Backend>): void {
    const host = this.world.addHost(name)
    // `effect/rpc` starts a fiber for each call, and a server takes the order in which these reach it for their order of
    // arrival. No application code runs in these first steps, so none can use up their budget.
    host.minFirstBudget = 32
    const server = Layer.provide(served, this.storeOf(host))
    const fiber = host.start(Effect.provideService(Layer.launch(server), OpenPort, () => this.network.listen(host)))
    this.servers.set(name, { host, fiber })
  }

  /** Kills a server immediately. Its finalizers don't run. */
  kill(name: string): void {
    const { host } = this.servers.get(name)!
    host.pause()
    this.world.hosts.splice(this.world.hosts.indexOf(host), 1)
    this.network.kill(host)
  }

  /** Lets a server shut down, and kills it if that takes too long. */
  stop(name: string): Effect.Effect<void> {
    const { fiber } = this.servers.get(name)!
    fiber.interruptUnsafe()
    return Effect.map(Effect.timeoutOption(Fiber.await(fiber), 1000), () => this.kill(name))
  }

  setToken(user: string, isValid: boolean): void {
    if (isValid) this.users.add(user)
    else this.users.delete(user)
    for (const [name, updates] of this.updates)
      this.servers.get(name)!.host.whenRunning(() => Queue.offerUnsafe(updates, { users: this.tokens() }))
  }

  /** Lets the replica of a server catch up only when that server commits. Returns the function that ends this. */
  lag(name: string): () => void {
    this.holdPresent(name)
    const heal = this.network.partition((from, to) => from === "leader" && to === name)
    return () => {
      this.lagging.get(name)?.stop()
      this.lagging.delete(name)
      heal()
    }
  }

  private holdPresent(name: string): void {
    const snapshot = new MachineSnapshot(this.machine)
    this.lagging.get(name)?.stop()
    this.lagging.set(name, { snapshot, stop: snapshot.follow() })
  }

  private replicaOf(name: string, replicate: Effect.Effect<void>): Backend["Service"] {
    const { store } = this
    const catchUp = Effect.sync(() => this.lagging.has(name) && this.holdPresent(name))
    return {
      ...store,
      capabilities: { ...store.capabilities, reads: "local" },
      read: (request) => {
        const { snapshot } = this.lagging.get(name) ?? {}
        const isHeld = snapshot !== undefined && (request.at ?? snapshot.version) === snapshot.version
        return isHeld ? Effect.sync(() => snapshot.read(request)) : store.read(request)
      },
      commit: (requests) => Effect.tap(store.commit(requests), catchUp),
      outcome: (id) => Effect.tap(store.outcome(id), catchUp),
      changes: (request) => Stream.mapArrayEffect(store.changes(request), (changes) => Effect.as(replicate, changes))
    }
  }

  private tokens() {
    return Object.fromEntries([...this.users].map((user) => [user, Redacted.make(tokenOf(user))]))
  }

  /** Returns the connection of a host to the store. */
  storeOf({ name }: Host): Layer.Layer<Backend> {
    const { faultRate, hasReplicas } = this.options
    if (faultRate === undefined)
      return Layer.succeed(Backend, { ...this.store, capabilities: { ...this.store.capabilities, reach: "host" } })
    const { prng, sim } = this.world
    const oneWay = (from: string, to: string) =>
      Effect.callback<void>((resume) => {
        sim.after(2 * prng.unit(), () => this.network.whenReachable(from, to, () => resume(Effect.void)))
      })
    const back = oneWay("store", name)
    const store = hasReplicas ? this.replicaOf(name, oneWay("leader", name)) : this.store
    const connect = hasReplicas ? FarStore.uncached : FarStore.remote
    const far = connect(store, { there: oneWay(name, "store"), back })
    const layer = Layer.succeed(Backend, {
      ...far,
      changes: (request) => Stream.mapArrayEffect(far.changes(request), (changes) => Effect.as(back, changes))
    })
    return faultRate === 0 ? layer : this.faults.layer(layer)
  }
}
