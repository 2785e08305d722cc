/** A machine in simulated time. Its timers and tasks can stand still while those of the others continue. */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Random from "effect/Random"
import * as Scheduler from "effect/Scheduler"
import { Prng } from "@weft/domain/testing/Prng"
import type { Sim } from "@weft/domain/testing/Sim"

type Task = () => void

/** A timer that is due within this time fires, in milliseconds. Sums of times have rounding errors. */
const roundingMillis = 1e-4

/** The smallest yield budget, in steps of a fiber. It lets a fiber that was resumed reach its `withoutYields`. */
const minYieldBudget = 4

/** About once in this many steps, a yield lasts long enough for a message or a commit to arrive meanwhile. */
const stepsPerLongYield = 300
const maxYieldMillis = 4

/** The smallest `MaxOpsBeforeYield` that a take does not have to extend. */
const fixedBudget = 128

/**
 * Runs an effect with that budget instead of random ones. A take returns its item within a few steps after it was
 * resumed. Effect's scheduler never yields that early, and Weft relies on that (`withoutYield.ts`).
 */
export const withFixedBudget = Effect.provideService(Scheduler.MaxOpsBeforeYield, fixedBudget)

export class Host {
  readonly name: string
  /** How far its wall clock is ahead, in milliseconds. */
  aheadMillis = 0
  /** The time of the simulation at which it last resumed after a stop. */
  wokeMillis = Number.NEGATIVE_INFINITY
  isRunning = true
  /** The fibers that have used up their yield budget, and have not continued yet. */
  readonly yielded = new Set<Fiber.Fiber<unknown, unknown>>()
  /** The smallest yield budget of a fiber that has just been started. */
  minFirstBudget = minYieldBudget
  private readonly sim: Sim
  private readonly context: Context.Context<never>
  private readonly seed: number
  private parked: Array<Task> = []
  /** The periods in which `yielded` had a fiber, in milliseconds of the simulation. The last one may not have ended. */
  private readonly turns: Array<{ readonly from: number; until: number }> = []
  /** When it was suspended, and for how long it has been in all. Its monotonic clock leaves that time out. */
  private suspendedAt: number | undefined
  private suspendedMillis = 0

  /** `context` is that of the simulation. `World` explains `meanYieldBudget`. */
  constructor(sim: Sim, context: Context.Context<never>, name: string, seed: number, meanYieldBudget?: number) {
    this.name = name
    this.sim = sim
    this.seed = seed
    const scheduler = this.makeScheduler(meanYieldBudget)
    this.context = context.pipe(Context.add(Clock.Clock, this.makeClock()), Context.add(Scheduler.Scheduler, scheduler))
  }

  /** Starts the one program of this host. */
  start<A, E>(program: Effect.Effect<A, E>): Fiber.Fiber<A, E> {
    return Effect.runForkWith(this.context)(Random.withSeed(Effect.andThen(Effect.yieldNow, program), this.seed))
  }

  /** Stops the host, as SIGSTOP does: its monotonic clock keeps running. Without `wake`, this is its death. */
  pause(): void {
    this.isRunning = false
  }

  /** Stops the host, as closing a laptop does: its monotonic clock stands still, too. */
  suspend(): void {
    this.isRunning = false
    this.suspendedAt ??= this.sim.elapsedMillis
  }

  wake(): void {
    if (this.suspendedAt !== undefined) this.suspendedMillis += this.sim.elapsedMillis - this.suspendedAt
    this.suspendedAt = undefined
    this.isRunning = true
    this.wokeMillis = this.sim.elapsedMillis
    for (const task of this.parked.splice(0)) this.sim.after(0, () => this.whenRunning(task))
  }

  whenRunning(task: Task): void {
    if (this.isRunning) task()
    else this.parked.push(task)
  }

  /** Yields stretch a turn of the event loop. Returns when the turn has ended that was running at `millis`. */
  endOfTurn(millis: number): number {
    return Math.max(millis, this.turns.findLast(({ from }) => from <= millis)?.until ?? millis)
  }

  private makeScheduler(meanYieldBudget: number | undefined): Scheduler.Scheduler {
    const { sim, turns, yielded } = this
    const isInTurn = () => turns.at(-1)?.until === Infinity
    const { flush, scheduleTask } = sim.makeDispatcher()
    const prng = new Prng(this.seed)
    /** Whether each fiber is in its first run. */
    const isNew = new WeakMap<Fiber.Fiber<unknown, unknown>, boolean>()
    /** The next task that is scheduled continues this fiber. */
    let yielding: Fiber.Fiber<unknown, unknown> | undefined
    const dispatcher = {
      flush,
      scheduleTask: (task: Task) => {
        const fiber = yielding
        yielding = undefined
        const run = () => {
          if (fiber !== undefined) yielded.delete(fiber)
          task()
          if (yielded.size === 0 && isInTurn()) turns.at(-1)!.until = sim.elapsedMillis
        }
        if (fiber !== undefined && prng.below(stepsPerLongYield) < meanYieldBudget!)
          sim.after(maxYieldMillis * prng.unit(), () => this.whenRunning(run))
        else scheduleTask(() => this.whenRunning(run), 0)
      }
    }
    return {
      executionMode: sim.executionMode,
      shouldYield: (fiber) => {
        // A commit of another host can resume a fiber. It must not run either.
        if (!this.isRunning || sim.shouldYield(fiber)) return true
        if (meanYieldBudget === undefined || fiber.cache.maxOpsBeforeYield === fixedBudget) return false
        if (fiber.currentOpCount === 1) isNew.set(fiber, !isNew.has(fiber))
        if (fiber.currentOpCount < (isNew.get(fiber) === true ? this.minFirstBudget : minYieldBudget)) return false
        if (prng.below(meanYieldBudget) > 0) return false
        isNew.set(fiber, false)
        yielded.add((yielding = fiber))
        if (!isInTurn()) turns.push({ from: sim.elapsedMillis, until: Infinity })
        return true
      },
      makeDispatcher: () => dispatcher
    }
  }

  private get steadyMillis(): number {
    return (this.suspendedAt ?? this.sim.elapsedMillis) - this.suspendedMillis
  }

  private sleep(millis: number): Effect.Effect<void> {
    if (millis <= 0) return Effect.yieldNow
    if (!Number.isFinite(millis)) return Effect.never
    return Effect.callback((resume) => {
      const dueMillis = this.steadyMillis + millis
      const look = (): void => {
        const restMillis = dueMillis - this.steadyMillis
        if (!this.isRunning) this.parked.push(look)
        else if (restMillis > roundingMillis) cancel = this.sim.after(restMillis, look)
        else resume(Effect.void)
      }
      let cancel = this.sim.after(millis, look)
      return Effect.sync(() => cancel())
    })
  }

  private makeClock(): Clock.Clock {
    const millis = () => this.sim.clock.currentTimeMillisUnsafe() + this.aheadMillis
    const nanos = () => BigInt(millis()) * 1_000_000n
    const steadyNanos = () => BigInt(Math.round(this.steadyMillis * 1e6))
    return {
      currentTimeMillisUnsafe: millis,
      currentTimeMillis: Effect.sync(millis),
      currentTimeNanosUnsafe: nanos,
      currentTimeNanos: Effect.sync(nanos),
      monotonicTimeNanosUnsafe: steadyNanos,
      monotonicTimeNanos: Effect.sync(steadyNanos),
      sleep: (duration) => this.sleep(Duration.toMillis(duration))
    }
  }
}
