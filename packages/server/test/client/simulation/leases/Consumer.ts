/** A simulated client that takes and ends leases in all ways that the remote handles offer. */
import { Effect, Exit, Fiber, FiberSet, type Latch } from "effect"
import { any } from "@weft/tuplespace/TupleSpace"
import type { Remote } from "../../../../src/Collections.ts"
import type { RemoteRun } from "../../../../src/collections/jobs/jobs.ts"
import type * as ServerFunction from "../../../../src/ServerFunction.ts"
import { type Host, withFixedBudget } from "../Host.ts"
import { outcomeOf } from "../User.ts"
import type { World } from "../World.ts"
import { apiOfProcess, colors, type Kind, kinds, remoteOfProcess } from "./api.ts"
import type { Deliveries, Delivery } from "./check.ts"

type Handles = ReturnType<typeof remoteOfProcess>

type Work<A = unknown> = Effect.Effect<A, unknown, Remote>

export const ways = {
  jobs: ["worker", "batchWorker", "process"],
  queue: ["worker", "process", "takeLeased"],
  tuples: ["worker", "process", "takeLeased", "take"]
} as const

/** A worker, or a loop of single takes. */
export interface Taker {
  readonly kind: Kind
  readonly way: (typeof ways)[Kind][number]
  /** How many items it may hold. */
  readonly slots: number
  /** Only for tuples. `undefined` matches all. */
  readonly color?: string | undefined
}

/** One call of a taker, such as one `process` or one `worker`. */
interface Call extends Taker {
  readonly graceMillis: number
  /** The time of the simulation from which its handlers are interrupted. */
  cutOffMillis: number
}

/** What a handler gets beside its item. */
type Given =
  | RemoteRun<string>
  | { readonly deliveries: number; readonly done: Work; readonly lease: typeof ServerFunction.Lease.Type }

/** What the consumers of a history share. */
export interface Stage {
  readonly world: World
  /** The collections that have items. */
  readonly used: ReadonlyArray<Kind>
  /** Whether the clients drain backlogs through both servers at once. */
  readonly isCompetition: boolean
  readonly deliveries: Deliveries
  /** While this is closed, handlers keep their items. */
  readonly gate: Latch.Latch
  readonly version: () => number
}

const isWorker = ({ way }: Pick<Taker, "way">) => way === "worker" || way === "batchWorker"

const failure = { _tag: "Failed" }

/** The outcomes of a call during a fault. */
const disturbed = ["interrupted", "CommitUnknown", "Overloaded", "Unavailable"]

export class Consumer {
  readonly host: Host
  /** Whether its lease outlasts each fault. It then never loses an item. */
  readonly isSteady: boolean
  /** Whether it has the store, and uses no server. */
  readonly isLocal: boolean
  readonly takers: Array<Taker>
  isDead = false
  /** Its late calls, and its takers that will be interrupted. */
  pending = 0
  private readonly world: World
  private readonly stage: Stage
  private readonly handles: Handles
  private fork: (work: Work) => unknown = () => {}

  constructor(stage: Stage, name: string, isSteady: boolean, isLocal = false) {
    const { prng } = (this.world = stage.world)
    this.host = stage.world.addHost(name)
    this.stage = stage
    this.isSteady = isSteady
    this.isLocal = isLocal
    // A local handle differs only in the service that it needs, and gives its handlers no `lease`.
    this.handles = isLocal ? (apiOfProcess() as unknown as Handles) : remoteOfProcess()
    this.takers = Array.from({ length: isLocal ? 1 : prng.between(1, 3) }, (_, i): Taker => {
      const kind = prng.pick(stage.used)
      if (stage.isCompetition && i === 0 && (isLocal || prng.chance(0.75)))
        return { kind, way: "worker", slots: prng.between(2, 6) }
      // A client that dies may lose the tuple of a plain `take`.
      const way = prng.pick(ways[kind].filter((way) => way !== "take" || this.isSteady))
      const slots = isWorker({ way }) ? prng.between(2, 4) : way === "take" ? 0 : 1
      return { kind, way, slots, color: kind === "tuples" && prng.chance(0.3) ? prng.pick(colors) : undefined }
    })
  }

  readonly run = Effect.gen({ self: this }, function* () {
    this.fork = yield* FiberSet.makeRuntime<Remote>()
    for (const taker of this.takers) this.fork(this.keepTaking(taker))
    return yield* Effect.never
  })

  readonly slotsFor = (kind: Kind): number =>
    this.takers.reduce((sum, taker) => sum + (taker.kind === kind ? taker.slots : 0), 0)

  private counted(work: Work): Work {
    this.pending++
    return Effect.ensuring(
      work,
      Effect.sync(() => this.pending--)
    )
  }

  /** During the faults, it interrupts the taker now and then. Plain takes end with the faults. */
  private keepTaking(taker: Taker): Work {
    const { host, world } = this
    const name = `${host.name}'s ${taker.kind}.${taker.way}`
    const allowed =
      taker.way === "process" || taker.way === "takeLeased" ? ["Failed", ...this.allowed] : ["ok", "interrupted"]
    return Effect.gen({ self: this }, function* () {
      while (!world.isCalm || taker.way !== "take") {
        const call: Call = { ...taker, graceMillis: world.prng.pick([0, 50]), cutOffMillis: Infinity }
        const fiber = yield* Effect.forkChild(this.take(call))
        if (!world.isCalm && (taker.way === "take" || world.prng.chance(0.6))) {
          const orElse = () => {
            world.note("taker: interrupted", name)
            call.cutOffMillis = world.sim.elapsedMillis + (isWorker(taker) ? call.graceMillis : 0)
            return Fiber.interrupt(fiber)
          }
          yield* this.counted(
            Effect.timeoutOrElse(Fiber.await(fiber), { duration: 1000 ** Math.sqrt(world.prng.unit()), orElse })
          )
        }
        const outcome = outcomeOf(yield* Fiber.await(fiber))
        if (!allowed.includes(outcome)) return world.violate(`outcome: ${name} has ended with ${outcome}`)
      }
    })
  }

  private get allowed(): Array<string> {
    return ["ok", ...disturbed, ...(this.isSteady ? [] : ["LeaseLost"])]
  }

  private take(taker: Call): Work {
    const { color, kind, slots, way } = taker
    const { jobs, queue, tuples } = this.handles
    const template = [color ?? any, any] as const
    const options = { concurrency: slots, grace: taker.graceMillis }
    let last: Delivery | undefined
    const handle = (item: string, given: Given) =>
      Effect.acquireUseRelease(
        Effect.sync(() => (last = this.begin(taker, item, given))),
        (delivery) => this.work(taker, delivery, given),
        (delivery, exit) => Effect.sync(() => this.end(taker, delivery, exit))
      )
    const handleTuple = (tuple: ReadonlyArray<string>, given: Given) => {
      if (color !== undefined && tuple[0] !== color) this.world.violate(`outcome: a taker of ${color} got ${tuple}`)
      return handle(tuple[1]!, given)
    }
    switch (way) {
      case "worker":
        if (kind === "tuples") return tuples.worker(template, handleTuple, options)
        return kind === "jobs" ? jobs.worker(handle, options) : queue.worker(handle, options)
      case "batchWorker":
        return jobs.batchWorker((batch) => this.handleBatch(taker, batch), {
          size: slots,
          wait: 5,
          grace: options.grace
        })
      case "process": {
        const processed: Work =
          kind === "jobs"
            ? jobs.process(handle)
            : kind === "queue"
              ? queue.process(handle)
              : tuples.process(template, handleTuple)
        return Effect.map(processed, () => (last!.isConfirmed = true))
      }
      case "takeLeased":
        return Effect.scoped(
          kind === "queue"
            ? Effect.flatMap(queue.takeLeased, (given) => handle(given.value, given))
            : Effect.flatMap(tuples.takeLeased(template), (given) => handleTuple(given.tuple, given))
        )
      case "take":
        return Effect.uninterruptibleMask((restore) =>
          Effect.map(restore(tuples.take(template)), ([, item]) => this.end(taker, this.begin(taker, item), Exit.void))
        ).pipe(withFixedBudget)
    }
  }

  /** The jobs of a batch end together. */
  private handleBatch(taker: Call, batch: ReadonlyArray<{ readonly value: string; readonly run: Given }>) {
    return Effect.acquireUseRelease(
      Effect.sync(() => batch.map(({ run, value }) => this.begin(taker, value, run))),
      (all) =>
        Effect.forEach(all, (each, i) => Effect.exit(this.work(taker, each, batch[i]!.run)), {
          concurrency: "unbounded"
        }),
      (all, exit) =>
        Effect.sync(() => all.forEach((each, i) => this.end(taker, each, Exit.isSuccess(exit) ? exit.value[i]! : exit)))
    )
  }

  private begin({ kind, way }: Taker, item: string, given?: Given): Delivery {
    const { host, isSteady, world } = this
    const all = this.stage.deliveries.get(item)!
    const name = `${item}/${all.length}@${host.name}`
    const number = given === undefined ? Infinity : "attempts" in given ? given.attempts : given.deliveries
    const callLate = () => given && this.expectRefusal(name, ...world.prng.pick(this.callsOf(kind, given, "stale")))
    world.note(`delivery: ${kind}.${way}`, `${name}, number ${number}`)
    for (const earlier of all.filter((each) => each.number <= number)) {
      if (earlier.outcome === undefined && earlier.isSteady)
        world.violate(`doubled: ${earlier.name} still runs beside ${name}`)
      if (earlier.outcome === undefined) world.note("delivery: after a lost session")
      if (world.prng.chance(0.7)) earlier.callLate()
    }
    const delivery = { name, number, isSteady, version: this.stage.version(), callLate }
    all.push(delivery)
    return delivery
  }

  private end(call: Call, delivery: Delivery, exit: Exit.Exit<unknown, unknown>): void {
    const endMillis = this.world.sim.elapsedMillis
    delivery.isRaced = () => call.cutOffMillis <= this.host.endOfTurn(endMillis)
    const lacksDone = call.way === "takeLeased" && delivery.isConfirmed !== true
    delivery.outcome = Exit.hasInterrupts(exit)
      ? "interrupted"
      : Exit.isFailure(exit) || lacksDone
        ? "failed"
        : "succeeded"
    this.world.note(`handler: ${delivery.outcome}`, delivery.name)
  }

  /** The calls that use a lease. Those that store something store `by`. */
  private callsOf(kind: Kind, given: Given, by: string): Array<readonly [string, Work]> {
    const finish = this.isLocal ? [] : [["finish", this.handles.finish({ kind, lease: given.lease, by })] as const]
    return "done" in given
      ? [...finish, ["done", given.done]]
      : [...finish, ["complete", given.complete(by)], ["progress", given.progress(by)]]
  }

  private expectRefusal(name: string, what: string, call: Work): void {
    const judged = Effect.map(Effect.exit(call), (exit) => {
      const outcome = outcomeOf(exit)
      this.world.note(`stale: ${what}`, `${name} ${outcome}`)
      if (![...disturbed, "LeaseLost", "InvalidInput"].includes(outcome))
        this.world.violate(`stale: ${what} of ${name} has ended with ${outcome}`)
    })
    this.host.whenRunning(() => this.fork(this.counted(judged)))
  }

  /** After the faults, a handler takes no time, and succeeds. */
  private work({ kind, way }: Taker, delivery: Delivery, given: Given): Work<string> {
    const { stage, world } = this
    const { prng } = world
    const { name } = delivery
    // A competition has many more items, and most of them should end in an exchange.
    const share = stage.isCompetition ? 0.3 : 1
    const finishIn = (kind: Kind) => this.handles.finish({ kind, lease: given.lease, by: "stale" })
    // A client that can lose its session holds its items longer, so that faults hit its handlers. In a competition,
    // most handlers are short, so that exchanges overlap.
    const pause = Effect.suspend(() =>
      world.isCalm || prng.chance(0.4)
        ? Effect.void
        : stage.isCompetition && prng.chance(0.95)
          ? Effect.sleep(10 * prng.unit())
          : Effect.sleep(this.isSteady ? 500 ** prng.unit() : 800 * prng.unit())
    )
    return Effect.gen({ self: this }, function* () {
      yield* stage.gate.await
      if (prng.chance(0.05 * share) && !this.isLocal)
        this.expectRefusal(name, "other collection", finishIn(prng.pick(kinds.filter((each) => each !== kind))))
      yield* pause
      if (way === "takeLeased" ? world.isCalm || prng.chance(0.7) : prng.chance(share * (world.isCalm ? 0.1 : 0.4))) {
        const [what, call] = prng.pick(this.callsOf(kind, given, name))
        delivery.hasAsked = what !== "progress"
        const outcome = outcomeOf(yield* Effect.exit(call))
        world.note(`${what}: ${outcome}`, name)
        if (!this.allowed.includes(outcome)) world.violate(`outcome: ${what} of ${name} has ended with ${outcome}`)
        if (outcome !== "ok") return yield* Effect.fail(failure)
        delivery.isConfirmed = delivery.hasAsked
        if (delivery.isConfirmed && prng.chance(0.3) && !this.isLocal)
          this.expectRefusal(name, "second finish", finishIn(kind))
        yield* pause
      }
      return !world.isCalm && prng.chance(0.35 * share) ? yield* Effect.fail(failure) : name
    })
  }
}
