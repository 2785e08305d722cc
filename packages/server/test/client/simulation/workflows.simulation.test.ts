/**
 * Random histories in which three typed clients start, signal, interrupt and await the same few executions, through
 * three servers. Servers and workers are killed, and requests and responses are lost, delayed and duplicated.
 */
import { Effect, Exit, Fiber, Layer, Option } from "effect"
import { DurableDeferred } from "effect/workflow"
import { it } from "vitest"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { permissions } from "../../../src/auth/Permissions.ts"
import * as Collections from "../../../src/Collections.ts"
import * as ServerWorkflow from "../../../src/ServerWorkflow.ts"
import * as StoreServer from "../../../src/StoreServer.ts"
import { Decided, Order, signals } from "../../support/orderApi.ts"
import { layerInstantCrypto, orderWorker, steps } from "../../support/orders.ts"
import { Cluster, serverNames } from "./Cluster.ts"
import { layerConnection, sendAgain } from "./connection.ts"
import { faultsOfHosts } from "./faults.ts"
import type { Host } from "./Host.ts"
import { Network } from "./Network.ts"
import { count, expectNoViolations, kindsOf, playHistory, timeout } from "./play.ts"
import { outcomeOf } from "./User.ts"
import type { World } from "./World.ts"

/** Each start has a payload of its own, which tells who has won. */
const FirstWins = WeftWorkflow.withOptions(Order, { onOtherPayload: "ignore" })
const api = { order: ServerWorkflow.make(FirstWins, { signals }) }
const { order } = Collections.remote(api)
const engine = Layer.merge(WeftWorkflow.layer({ grace: 0 }), layerInstantCrypto)

const [users, keys] = [
  ["ada", "bob", "eve"],
  ["a", "b", "c", "d"]
]

/** Calls and faults begin within this time, in milliseconds. */
const stormMillis = 1500

type Operation = "start" | "signal" | "interrupt" | "awaitResult"

interface Call {
  readonly key: string
  readonly operation: Operation
  /** Its place in the order of all beginnings and ends. A start and a signal also send this number. */
  readonly began: number
  ended: number
  outcome?: string
  result?: any
}

const mayHaveEffect = ({ outcome }: Call) => ["ok", "CommitUnknown", "interrupted"].includes(outcome!)

/** Returns what is wrong with the calls of one execution. `end` is its result in the store. */
const violationsOf = (
  calls: ReadonlyArray<Call>,
  end: Exit.Exit<any, unknown>,
  [reserved, released]: Array<number>
) => {
  const all = (operation: Operation) => calls.filter((call) => call.operation === operation)
  const firstEnd = (operation: Operation) =>
    Math.min(...all(operation).flatMap(({ ended, outcome }) => (outcome === "ok" ? ended : [])))
  const mayBeFirst = (operation: Operation, number: number) =>
    all(operation).some((call) => call.began === number && mayHaveEffect(call) && number < firstEnd(operation))
  const expected = Exit.isSuccess(end) ? "ok" : Exit.hasFails(end) ? "Refused" : "NoWorkflowResult: interrupted"
  const found = calls.flatMap(({ began, operation, outcome, result }) => {
    if (outcome === "NoWorkflowResult: gone")
      return began < firstEnd("start") ? [] : `${operation} ${began} missed a start`
    if (outcome === "interrupted") return []
    if (operation !== "awaitResult")
      return ["ok", "CommitUnknown", "Unavailable", "Overloaded"].includes(outcome!) ? [] : `${began} had ${outcome}`
    const isSame = Exit.isFailure(end) || (result?.cents === end.value.cents && result.decision === end.value.decision)
    return outcome === expected && isSame ? [] : `wait ${began} had ${outcome}, but the store has ${expected}`
  })
  if (Exit.isSuccess(end)) {
    const { cents, decision } = end.value
    if (!mayBeFirst("start", Number(cents))) found.push(`start ${cents} was not the first`)
    if (decision === "last" ? firstEnd("signal") < Infinity : !mayBeFirst("signal", Number(decision)))
      found.push(`signal ${decision} was not the first`)
  }
  const wasInterrupted = Exit.isFailure(end) && !Exit.hasFails(end)
  if (wasInterrupted && !all("interrupt").some(mayHaveEffect)) found.push("nobody has interrupted it")
  if (!wasInterrupted && firstEnd("interrupt") < Math.min(...all("signal").map(({ began }) => began)))
    found.push("an interrupt was lost")
  if (reserved! > 1 || (!wasInterrupted && reserved === 0) || released !== (Exit.isSuccess(end) ? 0 : reserved))
    found.push(`it has reserved ${reserved} and released ${released} times`)
  return found
}

class History {
  readonly world: World
  readonly network: Network
  readonly cluster: Cluster
  private readonly calls: Array<Call> = []
  private readonly ids = new Map<string, string>()
  private readonly busy = new Set<string>()
  private readonly proxy: Host
  private events = 0

  constructor(world: World) {
    const { prng } = (this.world = world)
    this.network = new Network(world, { delay: prng.pick([0, 0.03]), loss: prng.pick([0, 0.03, 0.1]) })
    const workers = prng.shuffle(serverNames).slice(0, prng.between(1, 3))
    this.cluster = new Cluster(world, this.network, {
      users,
      recentCommits: 16_384,
      faultRate: prng.pick([undefined, 0, 0.01]),
      hasReplicas: prng.chance(0.5),
      serve: (options, name) =>
        Layer.provide(
          Layer.merge(StoreServer.layerWith(api, options), workers.includes(name) ? orderWorker : Layer.empty),
          engine
        )
    })
    this.proxy = world.addHost("proxy")
  }

  private call(key: string, operation: Operation) {
    return Effect.suspend(() => {
      const { world } = this
      const [id, began] = [this.ids.get(key)!, ++this.events]
      const call: Call = { key, operation, began, ended: Infinity }
      this.calls.push(call)
      world.trace(`${operation} ${began} of ${key}`)
      const sent: Effect.Effect<unknown, unknown, Collections.Remote> = {
        start: order.start({ key, cents: BigInt(began) }),
        signal: order.signal(id, "decided", world.prng.chance(0.2) ? "no" : `${began}`),
        interrupt: order.interrupt(id),
        awaitResult: order.awaitResult(id)
      }[operation]
      const recorded = Effect.onExit(sent, (exit) =>
        Effect.sync(() => {
          const { state } = Object(Option.getOrUndefined(Exit.findErrorOption(exit)))
          call.outcome = outcomeOf(exit) + (state === undefined ? "" : `: ${state}`)
          call.ended = ++this.events
          if (Exit.isSuccess(exit)) call.result = exit.value
          if (operation === "start" && Exit.isSuccess(exit) && exit.value !== id) world.violate(`${began}: wrong id`)
          world.note(`${operation}: ${call.outcome}`, `${began}`)
        })
      )
      return Effect.ignore(world.prng.chance(0.15) ? Effect.timeout(recorded, 300 ** world.prng.unit()) : recorded)
    })
  }

  /** Starts a client that makes some calls for each key. A wait does not hold up its later calls. */
  private connect(host: Host) {
    const { network, world } = this
    const { prng } = world
    const work = (key: string) => {
      const operations = [
        prng.pick<Operation>(["start", "start", "start", "signal", "awaitResult"]),
        "awaitResult" as const,
        prng.pick<Operation>(["start", "signal", "signal", "signal", "awaitResult", "interrupt"])
      ]
      const step = (operation: Operation) => {
        const forked = Effect.delay(Effect.forkChild(this.call(key, operation)), prng.between(1, stormMillis / 3))
        return operation === "awaitResult" ? forked : Effect.tap(forked, Fiber.await)
      }
      return Effect.flatMap(Effect.forEach(operations, step), Fiber.awaitAll)
    }
    const connection = layerConnection(network, host, prng.shuffle(serverNames), (request) => {
      if (world.isCalm || !request.tag.startsWith("order.") || !prng.chance(0.05)) return
      world.note("fault: doubled request", request.tag)
      const copy = sendAgain(network, this.proxy, host.name, prng.pick(serverNames), request)
      this.proxy.start(Effect.delay(copy, prng.between(1, 500)))
    })
    const client = Layer.provide(Collections.layerRemote(api, { timeout: prng.pick([600, 30_000]) }), connection)
    return host.start(Effect.provide(Effect.forEach(keys, work, { concurrency: "unbounded" }), client))
  }

  private readonly injectFault = Effect.fnUntraced({ self: this }, function* (host: Host) {
    const { busy, network, world } = this
    const name = world.prng.pick([...Object.keys(faultsOfHosts), "server killed", "server killed"])
    const server = network.serverOf(host) ?? world.prng.pick(serverNames)
    const victim = name.startsWith("server") ? server : host.name
    if (busy.has(victim)) return
    busy.add(victim)
    world.note(`fault: ${name}`, victim)
    if (this.calls.some(({ ended, operation }) => operation === "awaitResult" && ended === Infinity))
      world.note(`during a wait: ${name}`)
    yield* faultsOfHosts[name]!(this, { user: { host }, server, lasts: Effect.sleep(world.prng.between(20, 2500)) })
    busy.delete(victim)
  })

  /** Ends the executions that have no signal, and checks all calls. */
  private readonly check = Effect.fnUntraced({ self: this }, function* (clients: Array<Fiber.Fiber<unknown, unknown>>) {
    // A call may still be retried, but only a wait may stay open.
    const isOpen = ({ ended, operation }: Call) => operation !== "awaitResult" && ended === Infinity
    while (this.calls.length < 3 * users.length * keys.length || this.calls.some(isOpen)) yield* Effect.sleep(100)
    yield* Effect.sleep("2 seconds")
    for (const [key, executionId] of this.ids) {
      const calls = this.calls.filter((call) => call.key === key)
      const execution = yield* WeftWorkflow.get(Order, executionId)
      if (Option.isNone(execution)) {
        if (calls.some(({ outcome }) => outcome === "ok")) this.world.violate(`${key} was lost`)
        continue
      }
      const token = DurableDeferred.tokenFromExecutionId(Decided, { workflow: Order, executionId })
      yield* DurableDeferred.succeed(Decided, { token, value: "last" })
      // `execute` would interrupt this fiber with the execution.
      const end = yield* Fiber.await(yield* Effect.forkChild(WeftWorkflow.awaitResult(Order, executionId)))
      while (calls.some(({ ended }) => ended === Infinity)) yield* Effect.sleep(100)
      const counts = yield* Effect.forEach(["reserve", "release"], (step) => steps.get([key, step]))
      for (const violation of violationsOf(calls, end, counts)) this.world.violate(`${key}: ${violation}`)
    }
    yield* Fiber.awaitAll(clients)
  })

  readonly play = Effect.gen({ self: this }, function* () {
    const { cluster, world } = this
    yield* permissions.setMany(users.map((user) => [user, { functions: ["Order.*"] }] as const))
    for (const key of keys) this.ids.set(key, yield* Order.executionId({ key, cents: 0n }))
    for (const name of serverNames) cluster.start(name)
    yield* Effect.sleep(30)
    const hosts = users.map((user) => world.addHost(user))
    const clients = hosts.map((host) => this.connect(host))
    world.isCalm = false
    cluster.faults.resume()
    const faults = Array.from({ length: world.prng.between(2, 4) }, () =>
      Effect.delay(this.injectFault(world.prng.pick(hosts)), world.prng.between(1, stormMillis))
    )
    yield* Effect.all([...faults, Effect.sleep(stormMillis)], { concurrency: "unbounded" })
    world.isCalm = true
    cluster.faults.heal()
    const hangs = () => Effect.fail(["progress: a call or an execution has not ended"])
    yield* Effect.timeoutOrElse(this.check(clients), { duration: "2 minutes", orElse: hangs })
  }).pipe(Effect.provide(engine))
}

const mustOccur = [
  ...kindsOf("during a wait", ["server killed", "server shut down", "client partitioned"]),
  ...kindsOf("fault", ["lost request", "lost response", "doubled request", "call to the store"]),
  ...kindsOf("awaitResult", [
    "ok",
    "Refused",
    "interrupted",
    "NoWorkflowResult: interrupted",
    "NoWorkflowResult: gone"
  ]),
  ...kindsOf("start", ["ok", "CommitUnknown", "interrupted"]),
  ...kindsOf("signal", ["ok", "NoWorkflowResult: gone"])
]

it(`the first start and signal win, and each wait gets the one result, in ${count} histories`, { timeout }, () =>
  expectNoViolations(
    "simulation/workflows.simulation",
    (seed) => playHistory(seed, (world) => new History(world)),
    mustOccur
  )
)
