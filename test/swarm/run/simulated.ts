/** Runs a plan in simulated time. Each process has a host of its own, which can pause or die. */
import { Cause, Effect, Fiber, Layer, Metric, Redacted, References, Tracer } from "effect"
import { Move, Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { sharedByCopies } from "../../../packages/domain/src/backend/copies.ts"
import { prefixes } from "../../../packages/domain/src/core/sessions/SessionCells.ts"
import { setInherited } from "../../../packages/domain/src/stm/interop/asyncContext.ts"
import { Faults } from "../../../packages/domain/testing/FaultyBackend.ts"
import { Prng } from "../../../packages/domain/testing/Prng.ts"
import { Sim } from "../../../packages/domain/testing/Sim.ts"
import { RandomNames } from "../../../packages/server/src/client/calls/CallIds.ts"
import * as RemoteBackend from "../../../packages/server/src/client/RemoteBackend.ts"
import { batchTag } from "../../../packages/server/src/collections/batches/batches.ts"
import * as Collections from "../../../packages/server/src/Collections.ts"
import { OpenPort } from "../../../packages/server/src/serve/net/listen.ts"
import * as StoreServer from "../../../packages/server/src/StoreServer.ts"
import { tokenOf } from "../../../packages/server/test/client/simulation/Cluster.ts"
import { layerConnection } from "../../../packages/server/test/client/simulation/connection.ts"
import type { Host } from "../../../packages/server/test/client/simulation/Host.ts"
import { Network } from "../../../packages/server/test/client/simulation/Network.ts"
import { World } from "../../../packages/server/test/client/simulation/World.ts"
import { History } from "../check/History.ts"
import type { Work } from "../kinds/Kind.ts"
import { mayWaitForValues } from "../kinds/schemas.ts"
import { recoveryMillis } from "../kinds/Witness.ts"
import {
  hasServer,
  isDisturbed,
  type Link,
  mayWait,
  needsLock,
  operationsOf,
  type Plan,
  type Process,
  rowOf
} from "../plan/Plan.ts"
import { type Actor, actorOf, untilFailure, untilItSucceeds } from "./Actor.ts"
import { apiOf } from "./api.ts"
import { Director, logTo, type Machine, type Stage } from "./Director.ts"
import { simulatedStore } from "./links.ts"
import { promptMillis } from "./promptness.ts"
import type { RunningCall } from "./RunningCall.ts"

/** A run with more tasks and timers, or a longer one, counts as endless. */
const maxTasks = 200_000
const maxRunMillis = 600_000

/** A Schema that waits sets a timer for each value, and a long run on a growing topic reads over 300,000 values. */
const maxTasksIfValuesWait = 4_000_000

/** How long a call may take under the load of a run, if nothing disturbs it. It is less than a lease. */
const maxCallMillis = 4_000

/** The simulated time that one task of a fiber takes. */
const taskMillis = 0.01

const user = "the administrator"

/** How long a call may take if it has nothing to wait for. */
const allowedMillis = (plan: Plan, { call }: RunningCall): number => {
  if (plan.faults.length > 0 && operationsOf(call.steps).some((each) => rowOf(each).retriesInOutages)) return Infinity
  // Each holder before it may wait for a lull.
  if (needsLock(call) && plan.callsPerRound !== undefined && !isDisturbed(plan)) return Infinity
  const outages = plan.events.filter(({ is }) => ["pause", "kill", "killServer", "move", "drop"].includes(is))
  const outageMillis = outages.reduce(
    (sum, { forMillis, is }) => sum + 1_500 + (is === "pause" || is === "killServer" ? forMillis : 0),
    0
  )
  const mayAwaitTimeout = (needsLock(call) && isDisturbed(plan)) || (hasServer(plan) && plan.faults.length > 0)
  return outageMillis + (mayAwaitTimeout ? recoveryMillis : maxCallMillis)
}

const tracer = Tracer.make({ span: (options) => new Tracer.NativeSpan(options) })

/** The cast is right: each program is given its store or its client. */
const startOn = (host: Host, program: Work) => host.start(program as Effect.Effect<unknown, unknown>)

const makeStage = Effect.fnUntraced(function* (plan: Plan, history: History, world: World, network: Network) {
  const faults = new Faults({ seed: plan.seed, rates: Object.fromEntries(plan.faults) })
  const origin = yield* simulatedStore(plan, history, faults, world.prng)
  const target = yield* simulatedStore(plan, history, faults, world.prng)
  const options = {
    ...Object.fromEntries(plan.limits.filter(([name]) => name === "maxSnapshotBytes")),
    ...(!plan.hasReports && { reportInterval: 0 })
  }
  const storeOver = (link: Link, backend: Layer.Layer<Backend, unknown> = origin.backend(link)) =>
    Store.layer(options).pipe(
      Layer.provideMerge(backend),
      Layer.provideMerge(Layer.succeed(Move.Locations, () => target.backend(link)))
    )
  const kill = (host: Host) => {
    host.pause()
    network.kill(host)
  }

  const startServer = () => {
    const host = world.addHost("server")
    const actor = actorOf(plan, history, "server")
    const served = StoreServer.layerWith(apiOf(actor.application), { token: Redacted.make(tokenOf(user)) })
    const program = Layer.launch(Layer.provide(served, storeOver(plan.serverLink)))
    startOn(
      host,
      untilItSucceeds(
        actor,
        Effect.provideService(program, OpenPort, () => network.listen(host))
      )
    )
    return host
  }
  let server = hasServer(plan) ? startServer() : undefined
  if (server !== undefined) yield* Effect.sleep(50)

  const connect = (host: Host, { lacks, link, name }: Process): readonly [Actor, Layer.Layer<never, unknown>] => {
    const actor = actorOf(plan, history, name, lacks)
    if (link !== "raw" && link !== "typed") return [actor, storeOver(link)]
    const connection = layerConnection(network, host, ["server"], ({ tag }) => {
      if (tag === batchTag) history.situations.add("a typed client sends a batch")
    })
    if (link === "raw") return [actor, storeOver(link, Layer.provide(RemoteBackend.layer(), connection))]
    const api = apiOf(actor.application)
    return [
      actorOf(plan, history, name, lacks, Collections.remote(api)),
      Layer.provide(Collections.layerRemote(api), connection)
    ]
  }

  const machineFor = (process: Process): Machine => {
    const host = world.addHost(user)
    const [actor, layer] = connect(host, process)
    history.situations.add(`link ${process.link}`)
    return {
      actor,
      start: (program) => Effect.sync(() => startOn(host, untilItSucceeds(actor, Effect.provide(program, layer)))),
      pause: Effect.fnUntraced(function* (millis) {
        host.pause()
        yield* Effect.sleep(millis)
        host.wake()
      }),
      kill: () => kill(host)
    }
  }

  world.isCalm = plan.faults.length === 0
  const stage: Stage = {
    machineFor,
    store: () => storeOver("file"),
    lullMillis: isDisturbed(plan) ? undefined : promptMillis(plan),
    events: {
      newEpoch: origin.raiseEpoch,
      move: () =>
        untilItSucceeds(
          actorOf(plan, history, "mover"),
          target.whileFilled(Move.run({ from: origin.backend("file"), to: target.backend("file"), name: "target" }))
        ),
      killServer: Effect.fnUntraced(function* ({ forMillis }) {
        if (server?.isRunning !== true) return
        kill(server)
        yield* Effect.sleep(forMillis)
        server = startServer()
      })
    },
    settle: Effect.fnUntraced(function* (calls) {
      faults.heal()
      world.isCalm = true
      for (const fault of Object.keys(faults.counts)) history.situations.add(`fault ${fault}`)
      // A call that ends may wake others, or write what expires later.
      const countOpen = () => calls.filter(({ observation }) => observation === undefined).length
      for (let open = Infinity; open > countOpen();) {
        if (open === Infinity && isDisturbed(plan)) yield* Effect.sleep(recoveryMillis)
        open = countOpen()
        yield* Effect.sleep(maxCallMillis)
      }
    })
  }
  return stage
})

/**
 * A session closes when it has held nothing for a lease. A session that remains has leaked a lock, a lease or their
 * cleanup.
 */
const expectNoSession = Effect.fnUntraced(function* (history: History) {
  yield* Effect.sleep(recoveryMillis)
  const cells = new Map(history.commits.flatMap(({ record }) => record.changes.map(({ after, key }) => [key, after])))
  const left = [...cells].filter(([key, cell]) => cell !== undefined && key.startsWith(prefixes.cleanup))
  if (left.length > 0)
    history.fail("broken invariant", `Idle processes still hold ${left.map(([key]) => JSON.stringify(key))}`)
})

const direct = Effect.fnUntraced(function* (plan: Plan, history: History, world: World, network: Network) {
  const director = new Director(plan, history, yield* makeStage(plan, history, world, network))
  yield* director.run()
  if (!isDisturbed(plan) && !history.situations.has("a call still waits at the end")) yield* expectNoSession(history)
  for (const running of director.calls) {
    const { call, observation, start, who } = running
    const millis = observation!.end.millis - start.millis
    if (millis > allowedMillis(plan, running) && !mayWait(call.steps))
      history.fail("stall", `${who} at ${start.millis.toFixed(1)} ms has taken ${Math.round(millis)} ms`)
  }
})

/**
 * A dead host never closes its scopes, so the modules' counters would include its locks in all later runs. Their
 * requests would then take other steps than in a replay.
 */
const forgetLocksOfDeadHosts = (): void => {
  sharedByCopies("ambientFences", () => ({ scopedCount: 0 })).scopedCount = 0
  sharedByCopies("asyncContext", () => ({ regionCount: 0 })).regionCount = 0
  setInherited([])
}

export const runSimulated = async (plan: Plan): Promise<History> => {
  forgetLocksOfDeadHosts()
  const sim = new Sim({ seed: plan.isShuffled ? plan.seed : undefined, idleIterations: 2, taskDuration: taskMillis })
  const history = new History(
    () => sim.elapsedMillis,
    () => sim.tasks * taskMillis
  )
  history.hasAllCommits = true
  const prng = new Prng(plan.seed)
  const watchdog = untilFailure(history, () => {
    const tasks = sim.tasks + sim.timersSet
    if (tasks > (mayWaitForValues(plan.schemas) ? maxTasksIfValuesWait : maxTasks) || sim.elapsedMillis > maxRunMillis)
      history.fail("endless", `The run has not ended after ${tasks} tasks and ${Math.round(sim.elapsedMillis)} ms`)
  })
  const program = Effect.gen(function* () {
    const world = new World(sim, prng, yield* Effect.context<never>())
    const network = new Network(world, { delay: 0.005, loss: 0.005 })
    const directed = Fiber.join(startOn(world.addHost("director"), direct(plan, history, world, network)))
    yield* Effect.catchCause(Effect.raceFirst(directed, watchdog), (cause) =>
      Effect.sync(() => history.fail("error", Cause.pretty(cause)))
    )
    for (const host of world.hosts) host.pause()
    network.close()
  })
  await sim.run(
    program.pipe(
      Effect.provideService(RandomNames, () => Array.from({ length: 16 }, () => prng.below(36).toString(36)).join("")),
      Effect.provideService(Metric.MetricRegistry, new Map()),
      Effect.provideService(References.MaxOpsBeforeYield, plan.maxOpsBeforeYield),
      Effect.provide(logTo(history)),
      (run) => (plan.hasTracer ? Effect.withTracer(run, tracer) : run)
    )
  )
  return history
}
