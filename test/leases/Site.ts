/**
 * The harness of the lease tests (`table.ts`): a store, a server and workers in simulated time. Each worker has its own
 * host, which can pause or die.
 */
import {
  Cause,
  type Duration,
  Effect,
  Exit,
  Fiber,
  Layer,
  Logger,
  Redacted,
  References,
  Schema,
  type Scope
} from "effect"
import { DCounter, Sessions, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type { StoreError } from "@weft/domain/StoreError"
import * as FarStore from "@weft/domain/test/FarStore"
import { Prng } from "@weft/domain/testing/Prng"
import * as Sim from "@weft/domain/testing/Sim"
import { Collections, ServerFunction } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { RandomNames } from "../../packages/server/src/client/calls/CallIds.ts"
import { OpenPort } from "../../packages/server/src/serve/net/listen.ts"
import { tokenOf } from "../../packages/server/test/client/simulation/Cluster.ts"
import { layerConnection } from "../../packages/server/test/client/simulation/connection.ts"
import { Network } from "../../packages/server/test/client/simulation/Network.ts"
import { World } from "../../packages/server/test/client/simulation/World.ts"
import { open } from "../outages/stage.ts"
import type { Step } from "../outages/table.ts"
import { type Definition, type Delivery, type Handler, items, jobs, type Kind, localTuples, tuples } from "./kinds.ts"

export interface Column {
  readonly kind: "items" | "tuples" | "jobs"
  readonly way: keyof Kind["ways"]
  readonly side: "local" | "remote" | "LocalTupleSpace"
}

export type Options = Pick<Definition, "maxDeliveries" | "redeliverAfter">

const kinds = { items, tuples, jobs }

export const columns: ReadonlyArray<Column> = (["items", "tuples", "jobs"] as const).flatMap((kind) =>
  (["process", "takeLeased"] as const)
    .filter((way) => way in kinds[kind].ways)
    .flatMap((way) =>
      (["local", "remote", "LocalTupleSpace"] as const)
        .filter((side) => side !== "LocalTupleSpace" || kind === "tuples")
        .map((side) => ({ kind, way, side }))
    )
)

export const values = Schema.Literals(["a", "b", "c", "d", "e", "f", "g", "poison", "new"])
export const paid = DCounter.make("paid")

const releaseOf = (work: any) => ({
  work,
  paid,
  pay: ServerFunction.make("pay", {
    payload: { lease: ServerFunction.Lease },
    error: Sessions.LeaseLost,
    run: ({ lease }) => Effect.andThen(paid.add(1), ServerFunction.complete(work, lease))
  })
})

type Release = ReturnType<typeof releaseOf>

/** The test cases share their handles, because compiling the Schemas of an API takes longer than most rows. */
const releases = new Map<unknown, Release>()

const shared = (key: unknown, make: () => unknown): Release => {
  if (!releases.has(key)) releases.set(key, releaseOf(make()))
  return releases.get(key)!
}

const releaseFor = ({ kind, side }: Column, options: Options): Release => {
  if (side === "LocalTupleSpace") return releaseOf(localTuples.make({ value: values, ...options }))
  const key = JSON.stringify([kind, options])
  return shared(key, () => kinds[kind].make({ value: values, ...options }))
}

/** What the program of a worker has. */
export interface Worker {
  readonly work: any
  readonly paid: typeof paid
  readonly put: (value: string) => Step
  /** Handles one piece of work, with the method that the column chooses. In a scope, `done` follows the handler. */
  readonly handle: (handler: Handler) => Step
  /** The same, but it never calls `done`. */
  readonly handleWithoutDone: (handler: Handler) => Step
  /** Adds 1 to `paid`, and acknowledges the work in the same transaction or server function. */
  readonly payAndFinish: (delivery: Delivery) => Step
}

/** Returns the result of an exit, or the tag and the code of its error. */
export const outcomeOf = (exit: Exit.Exit<unknown, unknown>): unknown => {
  if (Exit.isSuccess(exit)) return exit.value
  if (Cause.hasInterruptsOnly(exit.cause)) return "interrupted"
  const error: any = Cause.squash(exit.cause)
  const { _tag, code } = error.reason?._tag === undefined ? error : error.reason
  return _tag === undefined ? (error.name ?? error) : [_tag, code].filter(Boolean).join(" ")
}

/** A handler that returns the value and the number of its delivery. */
export const describe: Handler = ({ number, value }) => Effect.succeed(`${value} ${number}`)

const withDone =
  (handler: Handler): Handler =>
  (delivery) =>
    Effect.tap(handler(delivery), delivery.done)

export class Site {
  readonly logs: Array<string> = []
  /** The cause of each line of `logs`, with its stacks. */
  readonly causes: Array<string> = []
  readonly levels: Array<string> = []
  readonly annotations: Array<unknown> = []
  readonly kind: Kind
  /** The local handle of the server's release. */
  readonly work: any
  network!: Network
  /** Runs between each commit of a worker or the server, and its reply. */
  afterCommit: Effect.Effect<void, StoreError> = Effect.void
  /** How long the way to the store takes, and the way back. */
  storeMillis = 1
  readonly column: Column
  readonly sim: Sim.Sim
  readonly store = MemoryBackend.make()
  private readonly release: Release
  private readonly seed: number | undefined
  private stalledUntil = 0
  private world!: World
  private operator!: Effect.Success<ReturnType<typeof open>>

  /** `work` replaces the handle that `options` would give. `seed` shuffles tasks, and the delays of the network. */
  constructor(column: Column, options: Options, work?: unknown, seed?: number) {
    this.column = column
    this.seed = seed
    this.sim = Sim.make({ idleIterations: 1, seed })
    this.kind = column.side === "LocalTupleSpace" ? localTuples : kinds[column.kind]
    this.release = work === undefined ? releaseFor(column, options) : shared(work, () => work)
    this.work = this.release.work
  }

  get isRemote(): boolean {
    return this.column.side === "remote"
  }

  get seconds(): number {
    return this.sim.elapsedMillis / 1000
  }

  /** Runs a step in a process that has the store, and no lease. */
  run<A>(step: Effect.Effect<A, unknown, any>) {
    return this.operator.run(step)
  }

  put(...all: ReadonlyArray<string>) {
    return this.run(Effect.forEach(all, (value) => this.kind.put(this.work, value)))
  }

  /** Blocks all calls to the store. */
  stall(seconds: number) {
    return Effect.sync(() => (this.stalledUntil = this.sim.elapsedMillis + 1000 * seconds))
  }

  /** Starts a worker process. `work` is the local handle of its release. */
  start(program: (worker: Worker) => Step, work = this.work) {
    const { side, way } = this.column
    const host = this.world.addHost("worker")
    const release = work === this.work ? this.release : releaseOf(work)
    const h: any = side === "remote" ? Collections.remote(release) : release
    const layer: Layer.Layer<any, unknown> =
      side === "remote"
        ? Layer.provide(
            Collections.layerRemote<{}>(release),
            layerConnection(this.network, host, ["server"], () => {})
          )
        : this.layerStore()
    const worker: Worker = {
      work: h.work,
      paid: h.paid,
      put: (value) => this.kind.put(h.work, value),
      handle: (handler) => worker.handleWithoutDone(way === "takeLeased" ? withDone(handler) : handler),
      handleWithoutDone: (handler) => this.kind.ways[way]!(h.work, handler),
      payAndFinish: ({ done, lease }) =>
        side === "remote" ? h.pay({ lease }) : Tx.transact(Effect.andThen(paid.add(1), done))
    }
    const fiber = host.start(Effect.provide(Effect.scoped(Effect.suspend(() => program(worker))), layer))
    const outcome = (within: Duration.Input = "30 seconds") =>
      Effect.timeoutOrElse(Effect.map(Fiber.await(fiber), outcomeOf), {
        duration: within,
        orElse: () => Effect.succeed("waits")
      })
    return { host, outcome, stop: Fiber.interrupt(fiber) }
  }

  /**
   * Takes the next piece of work with a local handle. Returns its value and delivery number, or `"waits"` if none
   * comes.
   */
  next(work = this.work) {
    return Effect.timeoutOrElse(this.run(this.kind.ways.process!(work, describe)), {
      duration: "15 seconds",
      orElse: () => Effect.succeed("waits")
    })
  }

  private layerStore(afterCommit = Effect.suspend(() => this.afterCommit)) {
    const there = Effect.suspend(() =>
      Effect.sleep(Math.max(this.storeMillis, this.stalledUntil - this.sim.elapsedMillis))
    )
    const back = Effect.suspend(() => Effect.sleep(this.storeMillis))
    const commit: typeof this.store.commit = (requests) => Effect.tap(this.store.commit(requests), afterCommit)
    return Store.layer(Layer.succeed(Backend, FarStore.remote({ ...this.store, commit }, { there, back })))
  }

  play<A>(row: Effect.Effect<A, unknown, Scope.Scope>): Promise<A> {
    const program = Effect.gen({ self: this }, function* () {
      this.world = new World(this.sim, new Prng(this.seed ?? 1), yield* Effect.context())
      this.network = new Network(this.world, { delay: 0, loss: 0 })
      this.operator = yield* open(this.layerStore(Effect.void))
      if (this.column.side === "remote") {
        const server = StoreServer.layerWith<{}>(this.release, { token: Redacted.make(tokenOf("worker")) })
        const listen = () => this.network.listen(this.world.addHost("server"))
        yield* Effect.provideService(open(Layer.provide(server, this.layerStore())), OpenPort, listen)
      }
      const observed = yield* row
      for (const host of this.world.hosts) if (host.name === "worker") host.pause()
      this.network.destroy()
      return observed
    })
    const logger = Logger.make(({ cause, fiber, logLevel, message }) => {
      this.levels.push(logLevel)
      this.annotations.push(fiber.getRef(References.CurrentLogAnnotations))
      this.logs.push(String(message))
      this.causes.push(Cause.pretty(cause))
    })
    // The backoff after a crash follows from the id of the session, so the ids must be the same in each run.
    const names = new Prng(1)
    const named = Effect.provideService(program, RandomNames, () => String(names.uint32()).padEnd(16, "x"))
    return this.sim.run(Effect.provide(Effect.scoped(named), Logger.layer([logger])))
  }
}
