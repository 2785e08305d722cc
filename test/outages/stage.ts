/**
 * The harness of the outage tests. A `Stage` is a store with injectable faults, in simulated time. It opens processes
 * that use the store directly or through a real server. `onStage` runs a test on a new `Stage`.
 */
import { type Context, Deferred, Duration, Effect, Exit, Latch, Layer, Logger, Redacted, Scope, Stream } from "effect"
import type { Protocol } from "effect/rpc/RpcClient"
import { Store, type StoreError } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { commitUnknown, overloaded, unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type { StoreOptions } from "@weft/domain/Store"
import * as FarStore from "@weft/domain/test/FarStore"
import { Prng } from "@weft/domain/testing/Prng"
import * as Sim from "@weft/domain/testing/Sim"
import { Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import * as RemoteBackend from "../../packages/server/src/client/RemoteBackend.ts"
import { OpenPort } from "../../packages/server/src/serve/net/listen.ts"
import { tokenOf } from "../../packages/server/test/client/simulation/Cluster.ts"
import { layerConnection } from "../../packages/server/test/client/simulation/connection.ts"
import { Network } from "../../packages/server/test/client/simulation/Network.ts"
import { World } from "../../packages/server/test/client/simulation/World.ts"

/**
 * The error of each kind of call. `response`: a commit takes effect, and then fails. With `silence`, the call hangs
 * until the outage ends. With a number, it is delayed by this many milliseconds.
 */
export type Fault = Partial<Record<"read" | "commit" | "response" | "outcome", StoreError | "silence" | number>> & {
  readonly changes?: StoreError
}

/** No read, commit or request for an outcome gets a response. */
export const silent: Fault = { read: "silence", commit: "silence", outcome: "silence" }

export const unavailableError = unavailable("The store is away.")
export const overloadedError = overloaded("The store is busy.", { limit: "maxQueueTime", max: 1 })
export const commitUnknownError = commitUnknown("No response came.", { client: "", sequence: 0 })

export const onAllCalls = (error: StoreError): Fault => ({ read: error, commit: error, outcome: error, changes: error })

export class Stage {
  readonly logs: Array<string> = []
  /** The tags of the calls that clients have sent. */
  readonly sent = new Set<string>()
  /**
   * How many reads and commits have reached the faulty store, except for the empty ones by which a server probes it.
   */
  calls = 0
  readonly sim = Sim.make({ idleIterations: 1 })
  private readonly store = MemoryBackend.make()
  private fault: Fault = {}
  private readonly healed = Latch.makeUnsafe(true)
  /** Waits until a server, too, has noticed the end of an outage. */
  readonly untilHealed = Effect.andThen(this.healed.await, Effect.sleep(500))
  private broken = Deferred.makeUnsafe<never, StoreError>()
  private readonly options: StoreOptions

  /**
   * Batches without a response wait for each other. With a short grace period, each of them ends in `CommitUnknown`.
   */
  constructor(options: StoreOptions = { commitGracePeriod: 300 }) {
    this.options = options
  }

  private withFault<A>(call: keyof Fault, run: () => Effect.Effect<A, StoreError>): Effect.Effect<A, StoreError> {
    return Effect.suspend(() => {
      const fault = this.fault[call]
      if (fault === undefined) return run()
      if (typeof fault === "object") return Effect.fail(fault)
      return Effect.andThen(fault === "silence" ? this.healed.await : Effect.sleep(fault), run)
    })
  }

  readonly faulty = Layer.succeed(
    Backend,
    FarStore.remote({
      ...this.store,
      read: (request) => {
        if (request.keys.length + request.ranges.length > 0) this.calls++
        return this.withFault("read", () => this.store.read(request))
      },
      commit: (requests) => {
        if (requests.some(({ reads, ranges, writes }) => reads.length + ranges.length + writes.length > 0)) this.calls++
        return Effect.tap(
          this.withFault("commit", () => this.store.commit(requests)),
          this.withFault("response", () => Effect.void)
        )
      },
      // On most stores, asking for an outcome is a commit with the same id.
      outcome: (id) =>
        Effect.mapError(
          this.withFault("outcome", () => this.store.outcome(id)),
          (error) =>
            error === commitUnknownError
              ? commitUnknown("No response came.", { client: id.client, sequence: id.sequence })
              : error
        ),
      changes: (request) =>
        Stream.unwrap(
          this.withFault("changes", () =>
            Effect.succeed(Stream.interruptWhen(this.store.changes(request), Deferred.await(this.broken)))
          )
        )
    })
  )

  /** Runs `during` while the store has a fault. */
  outage<A, E, R>(fault: Fault, during: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return Effect.suspend(() => {
      this.fault = fault
      this.healed.closeUnsafe()
      if (fault.changes !== undefined) {
        Deferred.doneUnsafe(this.broken, Effect.fail(fault.changes))
        this.broken = Deferred.makeUnsafe()
      }
      return Effect.ensuring(
        during,
        Effect.andThen(
          Effect.sync(() => (this.fault = {})),
          this.healed.open
        )
      )
    })
  }

  /** Opens a process that no fault reaches. */
  readonly healthy = open(Store.layer(Layer.succeed(Backend, FarStore.remote(this.store))))

  // Opens a process on the faulty store.
  get local() {
    return open(Store.layer(this.faulty, this.options))
  }

  /** Starts a server on the faulty store for each host, and opens a client. */
  client(api: object, options?: Collections.RemoteOptions, hosts = ["server"]) {
    return this.connect(api, Collections.layerRemote<{}>(api, options), hosts)
  }

  /** Starts a server, and opens a process that uses it as its raw store. */
  get onRemoteStore() {
    return this.connect({}, Store.layer(RemoteBackend.layer(), this.options), ["server"])
  }

  /** Starts one server, and returns the function that opens a client of any release. */
  server(api: object) {
    return Effect.map(
      this.serve(api, ["server"]),
      (connect) => (own: object) => connect(Collections.layerRemote<{}>(own))
    )
  }

  private connect<S, X>(api: object, client: Layer.Layer<S, X, Protocol>, hosts: ReadonlyArray<string>) {
    return Effect.flatMap(this.serve(api, hosts), (connect) => connect(client))
  }

  private serve(api: object, hosts: ReadonlyArray<string>) {
    return Effect.gen({ self: this }, function* () {
      const world = new World(this.sim, new Prng(1), yield* Effect.context())
      const network = new Network(world, { delay: 0, loss: 0 })
      const server = Layer.provide(
        StoreServer.layerWith<{}>(api, { token: Redacted.make(tokenOf("client")), rawStore: true }),
        Layer.provideMerge(WeftWorkflow.layer(), Store.layer(this.faulty))
      )
      const servers = yield* Effect.forEach(hosts, (host) =>
        Effect.provideService(open(server), OpenPort, () => network.listen(world.addHost(host)))
      )
      const connection = layerConnection(network, world.addHost("client"), hosts, ({ tag }) => this.sent.add(tag))
      return <S, X>(client: Layer.Layer<S, X, Protocol>) =>
        Effect.map(open(Layer.provide(client, connection)), (opened) => ({ ...opened, servers }))
    })
  }

  run<A, E>(program: Effect.Effect<A, E, Scope.Scope>, limit: Duration.Input = "10 minutes"): Promise<A> {
    const logger = Logger.make(({ message }) => this.logs.push(String(message)))
    return this.sim.run(Effect.provide(Effect.scoped(Effect.timeout(program, limit)), Logger.layer([logger])))
  }

  countLogs(text: string): number {
    return this.logs.filter((line) => line.includes(text)).length
  }
}

/** Opens a process. Its fibers outlive `close`. */
export const open = Effect.fnUntraced(function* <S, X>(layer: Layer.Layer<S, X>) {
  const scope = yield* Scope.fork(yield* Effect.scope)
  // The rows of the table don't say which services they need.
  const context = (yield* Layer.buildWithScope(Layer.fresh(layer), scope)) as Context.Context<any>
  const run = <A, E>(self: Effect.Effect<A, E, any>) => Effect.provideContext(Effect.scoped(self), context)
  return {
    run,
    fork: <A, E>(self: Effect.Effect<A, E, any>) => Effect.forkScoped(run(self)),
    close: Scope.close(scope, Exit.void)
  }
})

/** Returns how long an effect takes, however it ends. */
export const millisOf = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<number, never, R> =>
  Effect.map(Effect.timed(Effect.exit(self)), ([duration]) => Duration.toMillis(duration))

export type Scenario = Generator<Effect.Effect<unknown, unknown, Scope.Scope>, void, any>

/** Makes the body of a test, which runs `play` on a new `Stage`. */
export const onStage = (play: (stage: Stage) => Scenario, options?: StoreOptions) => (): Promise<void> => {
  const stage = new Stage(options)
  return stage.run(Effect.gen(() => play(stage)))
}
