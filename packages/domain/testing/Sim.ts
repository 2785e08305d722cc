/**
 * Runs Effect programs in simulated time. A seed determines the order of the fibers. When nothing can run, the clock
 * jumps to the next deadline, so a sleep takes no real time. Programs must use `Clock` for the time and `Random` or a
 * `Prng` for randomness, and do no I/O. A hash of `WebCrypto`, such as the id of a workflow's execution, takes no time.
 *
 * The code may use `setImmediate`: time moves only after `idleIterations` iterations of the event loop without a task.
 */
import { hash } from "node:crypto"
import * as Clock from "effect/Clock"
import { WebCrypto } from "effect/crypto/WebCrypto"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Random from "effect/Random"
import * as Scheduler from "effect/Scheduler"
import { withDigest } from "../src/stm/interop/idempotencyKeys.ts"
import { SimulatedTimeSlices, TimeSlices } from "../src/data/sessions/TimeSlices.ts"
import { fromRandom, SessionNames } from "../src/backend/SessionNames.ts"
import { Prng } from "./Prng.ts"
import { millisOption } from "../src/backend/input/durations.ts"
import { checkOptions } from "../src/backend/input/knownOptions.ts"

/** Options of `make`. */
export interface Options {
  /** Seed for the order of tasks. Without one, tasks run in the order in which they were scheduled. */
  readonly seed?: number | undefined
  /**
   * Simulated duration of a task. With 0, time stands still while a program never waits. A long one simulates a slow
   * CPU, on which leases can expire. Default: 10 microseconds.
   */
  readonly taskDuration?: Duration.Input | undefined
  /** Called when no task can run, before time moves. Returns whether it made one runnable. */
  readonly onIdle?: (() => boolean) | undefined
  /**
   * After this many iterations of the event loop without a task, time moves. Callbacks of `setImmediate` have run by
   * then. Default 3. With 1, a program that has no such callbacks runs faster.
   */
  readonly idleIterations?: number | undefined
}

/** Maximum number of tasks per iteration of the event loop, so that callbacks of `setImmediate` can run, too. */
const tasksPerIteration = 256

/** Start of simulated time: 2026-01-01 in milliseconds since 1970. */
const epochMillis = 1_767_225_600_000

/** Effect hashes the ids of executions with WebCrypto. Simulated time would run on while its threads work. */
const promptCrypto = withDigest(crypto, async (algorithm, data) => {
  const bytes = ArrayBuffer.isView(data)
    ? new Uint8Array(data.buffer, data.byteOffset, data.byteLength)
    : new Uint8Array(data)
  return Uint8Array.from(hash(typeof algorithm === "string" ? algorithm : algorithm.name, bytes, "buffer")).buffer
})

interface Sleeper {
  readonly at: number
  readonly order: number
  readonly wake: () => void
}

/** A scheduler, a clock and a source of randomness. `provide` runs a program with them. */
export class Sim implements Scheduler.Scheduler {
  /** Part of Effect's `Scheduler` interface. */
  readonly executionMode = "async"
  /** The simulated clock, which `provide` gives to a program. */
  readonly clock: Clock.Clock
  /** Number of tasks that were run. */
  tasks = 0
  /** Simulated milliseconds since the start. */
  elapsedMillis = 0
  private readonly seed: number
  private readonly prng: Prng | undefined
  private readonly onIdle: () => boolean
  private readonly taskMillis: number
  private readonly maxIdleIterations: number
  private readonly sleepers: Array<Sleeper> = []
  /** Handlers share time slices with each other and with heartbeats, as they do on the host's event loop. */
  private readonly timeSlices = new TimeSlices({
    nowMillis: () => this.elapsedMillis,
    afterIteration: (task) => this.schedule(task),
    after: (millis, task) => this.after(millis, task)
  })
  private queue: Array<() => void> = []
  private isRunning = false
  private idleIterations = 0
  private sleepCount = 0
  private nextDeadline = Number.POSITIVE_INFINITY

  constructor(options: Options = {}) {
    checkOptions("Sim.make", options, { seed: true, taskDuration: true, onIdle: true, idleIterations: true })
    this.seed = options.seed ?? 0
    this.prng = options.seed === undefined ? undefined : new Prng(options.seed)
    this.onIdle = options.onIdle ?? (() => false)
    this.taskMillis = millisOption("taskDuration", options.taskDuration ?? 0.01)
    if (this.taskMillis === Infinity) throw new RangeError("taskDuration cannot be Infinity")
    this.maxIdleIterations = options.idleIterations ?? 3
    this.clock = this.makeClock()
  }

  /** The number of timers that were ever set. */
  get timersSet(): number {
    return this.sleepCount
  }

  /** The number of timers that are waiting now. */
  get timers(): number {
    return this.sleepers.length
  }

  /** Provides the scheduler, the clock and randomness to a program and to all fibers that it forks. */
  provide<A, E, R>(program: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return program.pipe(
      Effect.provideService(SessionNames, fromRandom),
      Effect.provideService(SimulatedTimeSlices, this.timeSlices),
      Effect.provideService(WebCrypto, promptCrypto),
      Random.withSeed(this.seed),
      Effect.provideService(Clock.Clock, this.clock),
      Effect.provideService(Scheduler.Scheduler, this)
    )
  }

  /** Runs a program to completion. */
  run<A, E>(program: Effect.Effect<A, E>): Promise<A> {
    return Effect.runPromise(this.provide(program))
  }

  /** Reports that something waits and only `onIdle` can let it continue. */
  poke(): void {
    this.startIterations()
  }

  /** Calls `wake` after a simulated time, as `setTimeout` does. Returns the function that cancels the timer. */
  after(millis: number, wake: () => void): () => void {
    const sleeper: Sleeper = { at: this.elapsedMillis + millis, order: this.sleepCount++, wake }
    this.sleepers.push(sleeper)
    this.nextDeadline = Math.min(this.nextDeadline, sleeper.at)
    this.startIterations()
    return () => this.removeSleeper(sleeper)
  }

  /** Part of Effect's `Scheduler` interface. */
  shouldYield(fiber: Fiber.Fiber<unknown, unknown>): boolean {
    return fiber.currentOpCount >= fiber.cache.maxOpsBeforeYield
  }

  /** Part of Effect's `Scheduler` interface. */
  makeDispatcher(): Scheduler.SchedulerDispatcher {
    return {
      scheduleTask: (task) => this.schedule(task),
      flush: () => {
        while (this.queue.length > 0) this.runTasks()
      }
    }
  }

  private schedule(task: () => void): void {
    this.queue.push(task)
    this.startIterations()
  }

  private startIterations(): void {
    this.idleIterations = 0
    if (this.isRunning) return
    this.isRunning = true
    setImmediate(this.runIteration)
  }

  private readonly runIteration = (): void => {
    if (this.queue.length > 0) {
      this.idleIterations = 0
      this.runTasks()
    } else if (++this.idleIterations >= this.maxIdleIterations) {
      this.idleIterations = 0
      if (!this.onIdle() && !this.moveTime() && this.queue.length === 0) {
        this.isRunning = false
        return
      }
    }
    setImmediate(this.runIteration)
  }

  private runTasks(): void {
    for (let n = 0; n < tasksPerIteration && this.queue.length > 0; n++) {
      this.tasks++
      this.elapsedMillis += this.taskMillis
      this.takeTask()()
      if (this.nextDeadline <= this.elapsedMillis) this.wakeDue()
    }
  }

  /** Swaps the chosen task with the last one, because a random order needs no queue. In order, tasks run in batches. */
  private takeTask(): () => void {
    const queue = this.queue
    if (this.prng === undefined) {
      const task = queue[this.firstTask++]!
      if (this.firstTask === queue.length || this.firstTask === 1024) {
        this.queue = queue.slice(this.firstTask)
        this.firstTask = 0
      }
      return task
    }
    const i = this.prng.below(queue.length)
    const task = queue[i]!
    queue[i] = queue[queue.length - 1]!
    queue.pop()
    return task
  }
  private firstTask = 0

  /** Jumps to the next deadline and wakes all fibers that are due. Returns false if none sleeps. */
  private moveTime(): boolean {
    if (this.nextDeadline === Number.POSITIVE_INFINITY) return false
    this.elapsedMillis = Math.max(this.elapsedMillis, this.nextDeadline)
    this.wakeDue()
    return true
  }

  private wakeDue(): void {
    const now = this.elapsedMillis
    const due = this.sleepers.filter((s) => s.at <= now).sort((a, b) => a.at - b.at || a.order - b.order)
    for (const sleeper of due) this.removeSleeper(sleeper)
    for (const sleeper of due) sleeper.wake()
  }

  private removeSleeper(sleeper: Sleeper): void {
    const i = this.sleepers.indexOf(sleeper)
    if (i === -1) return
    this.sleepers.splice(i, 1)
    if (sleeper.at > this.nextDeadline) return
    this.nextDeadline = Number.POSITIVE_INFINITY
    for (const { at } of this.sleepers) this.nextDeadline = Math.min(this.nextDeadline, at)
  }

  private makeClock(): Clock.Clock {
    // Whole milliseconds, as `Date.now` gives them. Schemas of times refuse others.
    const millis = () => epochMillis + Math.floor(this.elapsedMillis)
    const nanos = () => BigInt(Math.round((epochMillis + this.elapsedMillis) * 1000)) * 1000n
    return {
      currentTimeMillisUnsafe: millis,
      currentTimeMillis: Effect.sync(millis),
      currentTimeNanosUnsafe: nanos,
      currentTimeNanos: Effect.sync(nanos),
      monotonicTimeNanosUnsafe: nanos,
      monotonicTimeNanos: Effect.sync(nanos),
      sleep: (duration) => {
        const length = Duration.toMillis(duration)
        if (length <= 0) return Effect.yieldNow
        if (!Number.isFinite(length)) return Effect.never
        return Effect.callback<void>((resume) => Effect.sync(this.after(length, () => resume(Effect.void))))
      }
    }
  }
}

/** Creates a simulation. With a seed, fibers run in random order, else in the order of scheduling. */
export const make = (options?: Options): Sim => new Sim(options)
