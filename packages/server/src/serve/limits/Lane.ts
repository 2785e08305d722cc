/**
 * An adaptive concurrency limit with load shedding, for one kind of calls of one user. It runs as many calls
 * concurrently as the store can serve within a target latency. The others wait, and their connections are served
 * round-robin. A call that has waited too long is refused before it has done anything.
 *
 * The number of calls that may run concurrently adapts by itself. `Backlog` counts the calls that have ended within the
 * last `targetMillis`, the time that a call should take at most. If exactly that many run concurrently, each takes
 * about `targetMillis` (Little's law). The lane allows `spareCalls` more. So while the store is faster than the target,
 * the limit rises, and it stops rising when calls take about that long. Every lane has the same `spareCalls`, so users
 * who compete for a store end up with equal shares of it. FAST TCP shares a link in the same way.
 *
 * Calls that a slow function holds up (`calls/PipelinedCall.ts`) don't load the store. So they count only against the
 * limit of their own pipeline. That pipeline's later calls get a queue of their own, so the connection's other calls
 * can overtake them. Their time in that queue does not count as overload.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Metric from "effect/Metric"
import { Backlog, burstFactor } from "@weft/domain/internal"

/** The headroom of the limit: how many more calls may run than have ended in the last `targetMillis`. */
const spareCalls = 8

/**
 * For how many milliseconds the calls of a lane may block the event loop. The lane then pauses for one iteration of the
 * loop, in which the server responds to pings and other users.
 */
const sliceMillis = 10

const queuedCalls = Metric.gauge("weft_server_queued_calls", { description: "Calls waiting for a permit" })

/** One call in a lane. */
export interface Permit {
  /** Calls of the same connection start in order, unless one is in a pipeline that is held up. */
  readonly connection: object
  /** Calls of the same pipeline always start in order. */
  readonly pipeline?: object | undefined
  /** How many calls it counts as, such as the commits of a batch. */
  readonly weight: number
  /**
   * Whether its connection has only few calls in the lane. Such a call may exceed the limit by another `spareCalls`, so
   * that a flood from another connection does not delay it.
   */
  readonly isQuiet: boolean
  /** When it has arrived, and later when it has started, in milliseconds of a monotonic clock. */
  sinceMillis: number
  state: "outside" | "queued" | "running"
  /** Set while it is queued. Gets whether the call may run. */
  resume: ((isStarted: boolean) => void) | undefined
}

export interface Policy {
  /**
   * Whether the lane limits how many calls run concurrently. `false` for calls that may take any time, because a few of
   * them would keep all others waiting.
   */
  readonly limitsRunning: boolean
  /**
   * Whether queued calls are refused sooner under overload. `false` for calls that must get through. These may always
   * wait for the longer time that is allowed during a short burst.
   */
  readonly sheds: boolean
}

type AnyFiber = Fiber.Fiber<unknown, unknown>

export class Lane {
  readonly backlog: Backlog
  /** Bytes of the calls that wait or run. The owner of the lane counts them. */
  bytes = 0
  private readonly policy: Policy
  private readonly clock: Clock.Clock
  /** The queues by their owner (`ownerOf`), in the order in which they are served. None is empty. */
  private readonly queues = new Map<object, Set<Permit>>()
  private queued = 0
  private queuedQuiet = 0
  /** When the oldest queued call has arrived. */
  private oldestSince: number | undefined
  private running = 0
  /** Until when the store counts as slow. After a slow call, the next ones may take as long to show that again. */
  private slowUntilMillis = Number.NEGATIVE_INFINITY
  /** The total weight of each pipeline's held-up calls, which `running` does not count. No entry is 0. */
  private readonly heldUp = new Map<object, number>()
  /**
   * The queues whose waiting time was restarted after their pipeline was held up. That happens only once until a queue
   * is empty. Otherwise calls that keep holding each other up would never be refused.
   */
  private readonly restarted = new WeakSet<Set<Permit>>()
  private lastStarted: Permit | undefined
  /** How long calls have blocked the event loop since the lane's last pause. */
  private busyMillis = 0
  private isDrainScheduled = false
  private isTimerRunning = false

  constructor(policy: Policy, maxQueueMillis: number, clock: Clock.Clock) {
    this.backlog = new Backlog(maxQueueMillis)
    this.policy = policy
    this.clock = clock
  }

  /** Whether so many calls run that the next one may have to queue. */
  get isBusy(): boolean {
    return this.running >= spareCalls
  }

  /** Whether its queue keeps growing. */
  get isOverloaded(): boolean {
    return this.queued > 0 && this.backlog.maxWaitMillis === this.backlog.maxQueueMillis
  }

  /**
   * Returns whether the call may run immediately. If not, call `wait`. In both cases, call `leave` when it has ended.
   */
  enter(permit: Permit): boolean {
    this.backlog.arrive(permit.weight)
    const isBehind =
      this.queued > 0 && (!permit.isQuiet || this.queuedQuiet > 0 || this.queues.has(this.ownerOf(permit)))
    if (isBehind || !this.hasCapacity(permit)) return false
    this.start(permit)
    return true
  }

  /** Returns `true` when the call may run, or `false` if it has waited too long. */
  wait(permit: Permit, fiber: AnyFiber): Effect.Effect<boolean> {
    return Effect.callback((resume) => {
      permit.state = "queued"
      permit.sinceMillis = this.now()
      permit.resume = (isStarted) => resume(Effect.succeed(isStarted))
      this.addTo(this.ownerOf(permit), permit)
      this.queued++
      if (permit.isQuiet) this.queuedQuiet++
      this.oldestSince ??= permit.sinceMillis
      this.drainSoon(fiber)
      this.startTimer(fiber)
    })
  }

  /**
   * Idempotent. A call may leave before its end, if it no longer loads the store.
   *
   * An interrupted call ends early, however slow the store is. If it counted as throughput then, callers with a timeout
   * would raise the limit to their own rate. Otherwise it must count, or a low limit would never rise again once all
   * calls reach their timeout.
   */
  leave(permit: Permit, fiber: AnyFiber, isInterrupted = false): void {
    if (permit.state === "queued") return this.dequeue(permit)
    if (permit.state === "outside") return
    const now = this.now()
    permit.state = "outside"
    this.running -= permit.weight
    const millis = now - permit.sinceMillis
    const isSlow = millis > this.backlog.targetMillis
    if (isSlow) this.slowUntilMillis = now + 2 * millis
    if (isSlow || !isInterrupted) this.backlog.took(millis)
    const counts = isSlow || !isInterrupted || now >= this.slowUntilMillis
    this.backlog.end(counts ? permit.weight : 0, now, this.oldestSince)
    // If no other call has started since this one, it has probably blocked the event loop for its whole time. If it has
    // only waited for I/O instead, the lane pauses without need, which does no harm.
    if (permit === this.lastStarted) this.busyMillis += now - permit.sinceMillis
    if (this.queued > 0 || this.busyMillis >= sliceMillis) this.drainSoon(fiber)
  }

  /** Runs the `wait` of a call that is held up. The call keeps its permit. */
  whileHeldUp(permit: Permit, fiber: AnyFiber, wait: Effect.Effect<void>): Effect.Effect<void> {
    if (permit.state !== "running") return wait
    const count = (sign: 1 | -1) => Effect.sync(() => this.addHeldUp(permit, sign, fiber))
    return Effect.acquireUseRelease(
      count(1),
      () => wait,
      () => count(-1)
    )
  }

  private addHeldUp(permit: Permit, sign: 1 | -1, fiber: AnyFiber): void {
    const { connection, pipeline = connection, weight } = permit
    if (this.ownerOf(permit) !== pipeline) this.splitOffPipeline(connection, pipeline)
    const heldUp = (this.heldUp.get(pipeline) ?? 0) + sign * weight
    this.running -= sign * weight
    permit.sinceMillis = this.now()
    this.drainSoon(fiber)
    if (heldUp > 0) return void this.heldUp.set(pipeline, heldUp)
    this.heldUp.delete(pipeline)
    this.restartTime(permit)
  }

  /**
   * Restarts the waiting time of the queued calls of a pipeline that was held up. Also call this when its calls turn
   * out to conflict. Such a pipeline may always have a held-up call, and its queued calls would then never be refused.
   */
  restartTime({ pipeline }: Permit): void {
    const queue = pipeline && this.queues.get(pipeline)
    if (queue === undefined || this.restarted.has(queue)) return
    this.restarted.add(queue)
    const now = this.now()
    for (const queued of queue) queued.sinceMillis = now
  }

  /** Moves the calls of a pipeline from the queue of their connection to one of their own. */
  private splitOffPipeline(connection: object, pipeline: object): void {
    for (const permit of this.queues.get(connection) ?? []) {
      if (permit.pipeline !== pipeline) continue
      this.removeFrom(connection, permit)
      this.addTo(pipeline, permit)
    }
  }

  /** Returns in whose queue a call waits. A pipeline that was held up keeps its queue until that is empty. */
  private ownerOf({ connection, pipeline = connection }: Permit): object {
    return this.heldUp.has(pipeline) || this.queues.has(pipeline) ? pipeline : connection
  }

  private addTo(owner: object, permit: Permit): void {
    this.queues.set(owner, (this.queues.get(owner) ?? new Set<Permit>()).add(permit))
  }

  private removeFrom(owner: object, permit: Permit): void {
    const queue = this.queues.get(owner)!
    queue.delete(permit)
    if (queue.size === 0) this.queues.delete(owner)
  }

  private now(): number {
    return Number(this.clock.monotonicTimeNanosUnsafe()) / 1e6
  }

  private hasCapacity({ connection, isQuiet, pipeline = connection }: Permit): boolean {
    if (this.busyMillis >= sliceMillis) return false
    const running = this.running + (this.heldUp.get(pipeline) ?? 0)
    return !this.policy.limitsRunning || running < (isQuiet ? 2 : 1) * spareCalls + this.backlog.recentlyEnded
  }

  private start(permit: Permit): void {
    permit.state = "running"
    permit.sinceMillis = this.now()
    this.running += permit.weight
    this.lastStarted = permit
  }

  private dequeue(permit: Permit): void {
    this.removeFrom(this.ownerOf(permit), permit)
    permit.state = "outside"
    if (permit.isQuiet) this.queuedQuiet--
    if (--this.queued === 0) this.oldestSince = undefined
  }

  /**
   * In the next iteration of the event loop, refuses the calls that have waited too long, and starts those that fit.
   */
  private drainSoon(fiber: AnyFiber): void {
    if (this.isDrainScheduled) return
    this.isDrainScheduled = true
    fiber.currentDispatcher.scheduleTask(() => {
      this.isDrainScheduled = false
      this.busyMillis = 0
      this.shedOverdue()
      this.startNext(fiber)
    }, 0)
  }

  private shedOverdue(): void {
    const { maxQueueMillis, maxWaitMillis } = this.backlog
    const latest = this.now() - (this.policy.sheds ? maxWaitMillis : maxQueueMillis * burstFactor)
    this.oldestSince = undefined
    for (const [owner, queue] of this.queues) {
      if (this.heldUp.has(owner) && !this.restarted.has(queue)) continue
      for (const permit of queue) {
        if (permit.sinceMillis >= latest) {
          this.oldestSince = Math.min(this.oldestSince ?? permit.sinceMillis, permit.sinceMillis)
          break
        }
        this.dequeue(permit)
        permit.resume!(false)
      }
    }
  }

  private startNext(fiber: AnyFiber): void {
    const endMillis = this.now() + sliceMillis
    // A queue that was served is moved to the end of the map. The loop then reaches it again, which makes it
    // round-robin.
    for (const [owner, queue] of this.queues) {
      const permit = queue.values().next().value!
      if (!this.hasCapacity(permit)) continue
      this.dequeue(permit)
      if (this.queues.delete(owner)) this.queues.set(owner, queue)
      this.start(permit)
      permit.resume!(true)
      // `resume` has run the call up to its first wait, which may have used up the time of this slice.
      if (this.now() >= endMillis) return this.drainSoon(fiber)
    }
  }

  /**
   * Starts a timer that runs until the queue is empty. It refuses calls that have waited too long even if no running
   * call ends, and reports the length of the queue as a metric.
   */
  private startTimer({ context }: AnyFiber): void {
    if (this.isTimerRunning) return
    this.isTimerRunning = true
    let reported = 0
    const check = Effect.sync(() => {
      this.shedOverdue()
      queuedCalls.modifyUnsafe(this.queued - reported, context)
      reported = this.queued
      return (this.isTimerRunning = this.queued > 0)
    })
    const checks = Effect.repeat(Effect.delay(check, this.backlog.maxQueueMillis / 2), {
      while: (isQueued) => isQueued
    })
    Effect.runFork(Effect.provideService(checks, Clock.Clock, this.clock))
  }
}
