/** Plays one history in simulated time. It sees only what callers and the store see. */
import { Array, Effect, Latch, Layer, Redacted, References, Schedule } from "effect"
import { Backend } from "@weft/domain"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import { priorityPrefix } from "@weft/domain/core/commits/Footprint"
import * as MemoryBackend from "@weft/domain/MemoryBackend"
import * as FarStore from "@weft/domain/testing/FarStore"
import { Prng } from "@weft/domain/testing/Prng"
import { Sim } from "@weft/domain/testing/Sim"
import { Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { farStore } from "../../packages/domain/test/transaction/verify/support/farStore.ts"
import { OpenPort } from "../../packages/server/src/serve/net/listen.ts"
import { tokenOf } from "../../packages/server/test/client/simulation/Cluster.ts"
import { layerConnection } from "../../packages/server/test/client/simulation/connection.ts"
import { Network } from "../../packages/server/test/client/simulation/Network.ts"
import { World } from "../../packages/server/test/client/simulation/World.ts"
import { open } from "../outages/stage.ts"
import { arrivalsOf, type Plan, roundTripMillis, timesOf } from "./plan.ts"
import { type Row, slowElsewhere, type Step, table } from "./table.ts"

type Store = Backend["Service"]
type Run = (step: Step) => Effect.Effect<unknown, unknown>

export interface Outcome {
  readonly at: number
  readonly process: number
  /** `Infinity` while the request is open. */
  endedAt: number
  number?: unknown
  failure?: string
}

const takesPriority = ({ writes }: CommitRequest) =>
  writes.some((write) => write._tag === "Append" && write.prefix.startsWith(priorityPrefix))

/** The links between the processes and their store. */
class Links {
  pausedUntil = 0
  /** The first process that gets a turn or a priority before this time dies with it. */
  killsUntil = 0
  dead: { readonly process: number; readonly holds: "turn" | "priority" } | undefined
  /** Opens after the history, so that the dead process can close its store. */
  readonly afterwards = Latch.makeUnsafe()
  readonly #sim: Sim

  constructor(sim: Sim) {
    this.#sim = sim
  }

  connect(store: Store, process: number, hasKeyTurns: boolean): Store {
    const whileAlive = Effect.suspend(() => (this.dead?.process === process ? this.afterwards.await : Effect.void))
    const send = <A, E>(call: () => Effect.Effect<A, E>, holds: "turn" | "priority", isHeld: (reply: A) => boolean) =>
      Effect.tap(Effect.flatMap(whileAlive, call), (reply) => {
        if (this.#sim.elapsedMillis < this.killsUntil && isHeld(reply)) this.dead ??= { process, holds }
        return whileAlive
      })
    return {
      ...store,
      capabilities: { ...store.capabilities, hasKeyTurns },
      read: (request) =>
        send(
          () => store.read(request),
          "turn",
          ({ hasTurn }) => hasTurn === true
        ),
      commit: (requests) =>
        send(
          () => store.commit(requests),
          "priority",
          () => requests.some(takesPriority)
        )
    }
  }
}

/** Starts a server on a store, and returns its typed client. */
const serve = Effect.fnUntraced(function* (world: World, record: {}, store: Store) {
  const network = new Network(world, { delay: 0, loss: 0 })
  const server = StoreServer.layerWith(record, { token: Redacted.make(tokenOf("client")) })
  const listen = () => network.listen(world.addHost("server"))
  yield* Effect.provideService(open(Layer.provide(server, Layer.succeed(Backend, store))), OpenPort, listen)
  const connection = layerConnection(network, world.addHost("client"), ["server"], () => {})
  return yield* open(Layer.provide(Collections.layerRemote(record), connection))
})

const startProcesses = Effect.fnUntraced(function* (sim: Sim, plan: Plan, links: Links, random: Prng) {
  const { served }: Row = table[plan.row]
  const memory = MemoryBackend.make()
  const openProcess = farStore({ ...memory, capabilities: FarStore.remote(memory).capabilities })
  const millis = () =>
    roundTripMillis * (0.45 + random.unit() / 10) + Math.max(links.pausedUntil - sim.elapsedMillis, 0)
  const start = Effect.fnUntraced(function* (index: number) {
    const wrap = (store: Store) => links.connect(store, index, plan.hasTurns)
    const local = yield* openProcess({ hasCache: true, millis, wrap })
    const client =
      served && (yield* serve(new World(sim, random, yield* Effect.context()), served, local.engine.backend))
    // The rows of the table don't say which services they need.
    return { index, run: local.run as Run, call: (client ?? local).run as Run }
  })
  return yield* Effect.forEach(Array.range(0, plan.processes - 1), start)
})

const history = Effect.fnUntraced(function* (sim: Sim, plan: Plan) {
  const { call, consume, prepare }: Row = table[plan.row]
  const [random, links, times] = [new Prng(plan.seed).fork(), new Links(sim), timesOf(plan)]
  const arrivals = arrivalsOf(plan, random)
  const processes = yield* startProcesses(sim, plan, links, random.fork())
  const anyAlive = () => random.pick(processes.filter(({ index }) => index !== links.dead?.process))
  if (prepare) yield* anyAlive().run(prepare(arrivals.length))

  const startMillis = sim.elapsedMillis
  const now = () => sim.elapsedMillis - startMillis
  const outcomes: Array<Outcome> = []
  const report = (id: number, number: unknown) => void Object.assign(outcomes[id]!, { endedAt: now(), number })
  if (consume) for (const { run } of processes) yield* Effect.forkScoped(run(consume(report)))
  if (plan.hasSlowNeighbours) {
    const one = Effect.suspend(() => Effect.forkScoped(anyAlive().run(slowElsewhere())))
    yield* Effect.forkScoped(Effect.repeat(Effect.replicateEffect(one, 3), Schedule.spaced(700)))
  }
  sim.after(times.disturbedAt, () => {
    if (plan.disturbance === "pause") links.pausedUntil = sim.elapsedMillis + times.backlog
    if (plan.disturbance === "dead holder") links.killsUntil = sim.elapsedMillis + times.backlog / 3
  })
  for (const { at, ...request } of arrivals) {
    yield* Effect.sleep(Math.max(at - now(), 0))
    const process = anyAlive()
    const outcome: Outcome = { at, process: process.index, endedAt: Infinity }
    outcomes.push(outcome)
    const noted = Effect.matchCause(process.call(call(request)), {
      onSuccess: (number) => (consume ? undefined : report(request.id, number)),
      onFailure: (cause) => (outcome.failure = String(cause))
    })
    yield* Effect.forkScoped(noted)
  }
  yield* Effect.sleep(times.normal)
  const result = { dead: links.dead, outcomes: structuredClone(outcomes) }
  yield* links.afterwards.open
  return result
})

export const play = (plan: Plan) => {
  const sim = new Sim({ seed: plan.seed, taskMillis: 0.0001, idleTurns: 1 })
  return sim.run(Effect.provideService(Effect.scoped(history(sim, plan)), References.MinimumLogLevel, "None"))
}
