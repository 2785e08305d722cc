/**
 * Runs a plan (`plan.ts`) of the simulation of browser clients ("pages"). Then all faults heal, each page makes one
 * more edit, and everything must settle.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Metric from "effect/Metric"
import * as Stream from "effect/Stream"
import { Store, Tx } from "@weft/domain"
import * as FarStore from "@weft/domain/test/FarStore"
import { Prng } from "@weft/domain/testing/Prng"
import { Sim } from "@weft/domain/testing/Sim"
import { RandomNames } from "../../../src/client/calls/CallIds.ts"
import * as StoreServer from "../../../src/StoreServer.ts"
import { Cluster } from "../simulation/Cluster.ts"
import { Network } from "../simulation/Network.ts"
import { World } from "../simulation/World.ts"
import { apply, Conditions, journal, login, servedApis, tasks } from "./board.ts"
import { check, unsettled } from "./check.ts"
import { faults, ofServers, type FaultContext } from "./faults.ts"
import { Ledger } from "./Ledger.ts"
import { type Edit, initialState, type Release, teams } from "./model.ts"
import { Page } from "./Page.ts"
import { type Fault, type Plan, serverNames, type Step } from "./plan.ts"

/** Longest wait for something that must happen after all faults have healed, in milliseconds. */
const timeoutMillis = 120_000

class History implements FaultContext {
  readonly world: World
  readonly network: Network
  readonly cluster: Cluster
  readonly ledger = new Ledger(() => ({ millis: this.world.sim.elapsedMillis, version: this.cluster.machine.version }))
  readonly conditions: Conditions
  private readonly plan: Plan
  private readonly pages = new Map<number, Page>()
  private readonly releases = new Map<string, Release>()
  /** The servers that have a fault now, and the other ongoing faults. */
  private readonly busy = new Set<string>()
  private operations = 0

  constructor(world: World, plan: Plan) {
    this.world = world
    this.plan = plan
    this.network = new Network(world, { delay: plan.messageFaultRate, loss: plan.messageFaultRate })
    this.cluster = new Cluster(world, this.network, {
      users: [],
      recentCommits: 16_384,
      faultRate: plan.storeFaultRate,
      hasReplicas: plan.hasReplicas
    })
    this.conditions = { delays: new Map(), loginMillis: plan.loginMillis, isLoginDown: false, runs: [] }
  }

  start(server: string, release = this.releases.get(server)!): void {
    this.releases.set(server, release)
    this.ledger.releases.add(release)
    this.world.trace(`${server} starts with the ${release} release`)
    const served = StoreServer.layerWith<typeof servedApis.old>(servedApis[release], { login })
    this.cluster.launch(server, Layer.provide(served, [Store.layer(), Layer.succeed(Conditions, this.conditions)]))
  }

  operate(name: Edit["name"], team: string, user: string) {
    return this.write({ name, team, user, op: `o${this.operations++}`, id: 0, rank: 0 })
  }

  private write(edit: Edit) {
    return Effect.provideService(Tx.transact(apply(edit)), Conditions, this.conditions)
  }

  /** Runs an effect directly on the store, without network or faults. */
  readonly play = Effect.gen({ self: this }, function* () {
    const { cluster, ledger, world } = this
    yield* this.setUp
    world.isCalm = false
    cluster.faults.resume()
    const running: Array<Fiber.Fiber<unknown, unknown>> = []
    let millis = 0
    for (const step of this.plan.steps) {
      if (step.atMillis > millis) yield* Effect.sleep(step.atMillis - millis)
      millis = step.atMillis
      running.push(yield* Effect.forkChild(this.take(step), { startImmediately: true }))
    }
    yield* Effect.timeoutOrElse(Fiber.joinAll(running), {
      duration: 5 * timeoutMillis,
      orElse: () => Effect.fail(`progress: a step has not ended. Ongoing faults: ${[...this.busy].join(", ")}`)
    })
    world.trace("all faults heal")
    world.isCalm = true
    cluster.faults.heal()
    // No further edit may be needed to bring a page up to date, and a call that waits for data must not block others.
    yield* this.settle
    const open = ledger.visits.flatMap(({ calls }) => calls).filter(({ name }) => name === "approve")
    for (const team of teams)
      if (open.some(({ payload }) => payload.team === team)) yield* this.operate("open", team, "operator")
    for (const [id, page] of this.pages) {
      const payload = { op: `last${id}`, team: "red", id, rank: 0 }
      page.mutate({ name: "put", payload, isOptimistic: true, hasKey: false })
    }
    yield* this.settle
  })

  private readonly setUp = Effect.gen({ self: this }, function* () {
    const { cluster, conditions, ledger, network, world } = this
    const { pages, releases, steps } = this.plan
    yield* tasks.setMany(initialState.tasks.map((task) => [[task.team, task.id], task] as const))
    const record = Stream.runForEach(journal.changes({ from: cluster.machine.version }), (change) =>
      Effect.sync(() => {
        if (!("value" in change)) return world.violate(`harness: the store has reported ${change._tag}`)
        const { value: run, version } = change
        const edit = conditions.runs[run]!
        ledger.commits.push({ version, run, edit })
        world.trace(`the store has ${edit.op} (${edit.name} of ${edit.user}) at version ${version}`)
      })
    )
    yield* Effect.forkScoped(record)
    for (const [i, name] of serverNames.entries()) this.start(name, releases[i])
    yield* Effect.sleep(30)
    for (const [i, setup] of pages.entries()) {
      if (!steps.some(({ page }) => page === i)) continue
      const host = world.addHost(`page${i}`)
      host.aheadMillis = setup.aheadMillis
      network.latencies.set(host.name, setup.latencyMillis)
      this.pages.set(i, new Page(this, host, yield* Fiber.join(host.start(Effect.context<never>())), setup))
    }
  })

  private take(step: Step): Effect.Effect<unknown, unknown, Store> {
    const page = this.pages.get(step.page)!
    if (step.kind === "fault") return this.strike(page, step)
    if (step.kind === "write") return this.write(step.edit)
    const what = step.kind === "mutate" ? `${step.name} ${step.payload.op}` : "query" in step ? step.query : step.team
    this.world.trace(`${page.host.name}: ${step.kind} ${what}`)
    if (step.kind === "mutate") page.mutate(step)
    else if (step.kind === "load more") page.loadMore(step.team)
    else page[step.kind](step.query, step.team)
    return Effect.void
  }

  private strike(page: Page, { choice, millis, name }: Fault) {
    const choose = <A>(items: ReadonlyArray<A>) => items[choice % items.length]!
    const server = serverNames.find((each) => each === this.network.serverOf(page.host)) ?? choose(serverNames)
    const subject = name in ofServers ? server : name
    if (this.busy.has(subject)) return Effect.void
    this.busy.add(subject)
    this.world.note(`fault: ${name}`, `${page.host.name} at ${server}`)
    if (millis > 30_000) this.world.note("fault: for more than 30 s")
    const fault: Effect.Effect<unknown, unknown, Store> = faults[name](this, {
      page,
      server,
      millis,
      lasts: Effect.sleep(millis),
      choose
    })
    return Effect.map(fault, () => {
      this.busy.delete(subject)
      this.world.trace(`ended: ${name}`)
    })
  }

  private readonly settle = Effect.gen({ self: this }, function* () {
    for (let millis = 20; ; millis *= 1.25) {
      yield* Effect.sleep(millis / 4)
      const found = [...unsettled(this.ledger)]
      for (const [i, { connection, host, pending, visit }] of this.pages) {
        const isNewer = this.plan.pages[i]!.release === "new" && [...this.releases.values()].includes("old")
        if (connection !== "connected" && !(connection === "outdated" && isNewer))
          found.push(`${host.name} is ${connection}`)
        if (pending !== visit.calls.filter(({ ended }) => ended === undefined).length)
          found.push(`${host.name} says that ${pending} mutations wait`)
      }
      if (found.length === 0) return
      if (millis > timeoutMillis) return yield* Effect.fail(`progress: ${found.join("; ")}`)
    }
  })
}

/** Each violation begins with the name of its invariant, and a colon. */
export const play = (plan: Plan): Promise<Pick<World, "counts" | "log" | "violations">> => {
  const prng = new Prng(plan.seed)
  const sim = new Sim({ seed: prng.chance(0.5) ? plan.seed : undefined, idleIterations: 1 })
  const played = Effect.gen(function* () {
    const world = new World(sim, prng, yield* Effect.context<never>(), plan.meanYieldBudget)
    const history = new History(world, plan)
    const direct = Effect.flatMap(FarStore.openProcess(history.cluster.store), ({ run }) => run(history.play))
    const exit = yield* Fiber.await(world.addHost("director").start(Effect.scoped(direct)))
    const violations = [...world.violations, ...check(history.ledger)]
    if (exit._tag === "Failure") {
      const found = Cause.squash(exit.cause)
      violations.push(typeof found === "string" ? found : `defect: ${Cause.pretty(exit.cause)}`)
    }
    const result = { counts: new Map(world.counts), log: [...world.log], violations }
    for (const host of world.hosts) host.pause()
    history.network.destroy()
    return result
  })
  const names = prng.fork()
  return sim.run(
    played.pipe(
      Effect.provideService(RandomNames, () => String(names.uint32()).padEnd(16, "x")),
      Effect.provide(Logger.layer([])),
      Effect.provideService(Metric.MetricRegistry, new Map())
    )
  )
}
