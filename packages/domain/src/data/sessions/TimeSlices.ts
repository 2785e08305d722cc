/**
 * Keeps CPU-bound handlers from starving the heartbeats of their process. Clients of a server use this too, so it
 * imports nothing of the engine.
 *
 * Many handlers can become runnable in one iteration of the event loop: a take brings 16 jobs, their timers are due
 * together, or one response wakes them all. If each then computes for a second, no heartbeat leaves for 16 seconds.
 * So the handlers of one iteration share a *time slice*. Once the slice has lasted for `longSliceMillis`, it is *long*,
 * and handlers that want to start or to continue wait for a later slice. If a heartbeat is due then, they also wait for
 * its response. A handler can only be stopped where it waits anyway, so an endless loop still loses the lease.
 *
 * A fiber that waits for a slice can be interrupted, as at any other yield. Otherwise the loser of a race would
 * continue, and take an item that nobody gets. This has a consequence for code that resumes a fiber with an item. The
 * fiber may be interrupted before it sees the item, so the finalizer of that wait must give the item back.
 *
 * All sessions of a process share its event loop. So there is one `TimeSlices` for all stores, queues and locks.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Scheduler from "effect/Scheduler"
import { sharedByCopies } from "../../backend/copies.ts"
import { hasHostTimers } from "../../backend/time/hostClock.ts"
import { typeId } from "../../core/typeId.ts"
import { isInterrupted } from "../../stm/interop/fibers.ts"

/** A slice is long after this time, in milliseconds. */
const longSliceMillis = 50

type AnyFiber = Fiber.Fiber<unknown, unknown>
type Task = () => void

/** What `TimeSlices` needs of the event loop. */
export interface EventLoop {
  /** A monotonic time. */
  readonly nowMillis: () => number
  /** Runs a task after the I/O and the timers that are ready. */
  readonly afterIteration: (task: Task) => void
  /** Runs a task after a time. The returned function cancels that. */
  readonly after: (millis: number, task: Task) => () => void
}

/** The heartbeats of one session. */
export interface Heartbeats {
  /** Whether a heartbeat should be sent, or waits for its response. */
  readonly isDue: () => boolean
}

export class TimeSlices {
  private readonly loop: EventLoop
  private readonly heartbeats = new Set<Heartbeats>()
  /** The handlers that wait for their start, and those that wait to continue. */
  private readonly starts: Array<Task> = []
  private readonly resumptions: Array<Task> = []
  /** The present slice, from when a handler first ran in it. */
  private slice: { readonly beganMillis: number } | undefined
  /** Set while the handlers wait for a heartbeat. Cancels the time limit of that wait. */
  private cancelHeartbeatWait: (() => void) | undefined
  /** Whether the next slice begins by starting a handler, instead of resuming one (see `release`). */
  private isStartNext = false

  constructor(loop: EventLoop) {
    this.loop = loop
  }

  /** Registers heartbeats that handlers must not starve. The returned function unregisters them. */
  protect(heartbeats: Heartbeats): () => void {
    this.heartbeats.add(heartbeats)
    return () => {
      this.heartbeats.delete(heartbeats)
      this.noteHeartbeat()
    }
  }

  /** Call this when a heartbeat was acknowledged. */
  noteHeartbeat(): void {
    if (this.cancelHeartbeatWait === undefined || this.isHeartbeatDue()) return
    this.cancelHeartbeatWait()
    // The handlers can continue now. But the caller is the fiber of a heartbeat, which must not run them. So the wait
    // continues, without a timer, until the end of this iteration.
    this.cancelHeartbeatWait = () => {}
    const currentWait = this.cancelHeartbeatWait
    this.loop.afterIteration(() => {
      if (this.cancelHeartbeatWait === currentWait) this.release()
    })
  }

  /** Whether a handler that wants to run now must wait. If no slice is running, this begins one. */
  mustWait(): boolean {
    if (this.cancelHeartbeatWait !== undefined) return true
    const now = this.loop.nowMillis()
    if (this.slice !== undefined) return now - this.slice.beganMillis > longSliceMillis
    this.slice = { beganMillis: now }
    this.endSliceLater()
    return false
  }

  /** Like `mustWait`, for a handler that has not started. Handlers start in their order. */
  mustWaitToStart(): boolean {
    return this.mustWait() || this.starts.length > 0
  }

  startLater(task: Task): void {
    this.enqueue(this.starts, task)
  }

  resumeLater(task: Task): void {
    this.enqueue(this.resumptions, task)
  }

  private enqueue(queue: Array<Task>, task: Task): void {
    // The end of this slice is scheduled already, but the fake timers of a test may have dropped that task. All
    // handlers would then wait forever. So the first handler that waits schedules it again.
    if (queue.push(task) === 1) this.endSliceLater()
  }

  private isHeartbeatDue(): boolean {
    return [...this.heartbeats].some(({ isDue }) => isDue())
  }

  private endSliceLater(): void {
    const slice = this.slice
    this.loop.afterIteration(() => {
      if (slice === undefined || slice !== this.slice) return
      this.slice = undefined
      const millis = this.loop.nowMillis() - slice.beganMillis
      // The heartbeat may get no response: the store is unreachable, or a waiting handler has the connection that it
      // needs. So the handlers wait only for as long as the slice has taken.
      if (millis > longSliceMillis && this.isHeartbeatDue())
        this.cancelHeartbeatWait = this.loop.after(millis, this.release)
      else this.release()
    })
  }

  /**
   * Runs waiting handlers until the slice is long. Those that have started come first, so that their jobs end and their
   * time limits don't pass. But if the last handler to run was a resumed one, this slice begins with a new handler, so
   * that new handlers don't starve.
   */
  private readonly release = (): void => {
    this.cancelHeartbeatWait = undefined
    const [starts, resumptions] = [this.starts, this.resumptions]
    for (let isFirst = true; starts.length + resumptions.length > 0 && !this.mustWait(); isFirst = false) {
      const isStart = starts.length > 0 && (resumptions.length === 0 || (isFirst && this.isStartNext))
      this.isStartNext = !isStart
      ;(isStart ? starts : resumptions).shift()!()
    }
  }
}

const realEventLoop: EventLoop = {
  nowMillis: () => performance.now(),
  afterIteration: (task) =>
    typeof setImmediate === "function"
      ? setImmediate(task)
      : new Scheduler.MixedScheduler().makeDispatcher().scheduleTask(task, 0),
  after: (millis, task) => {
    const timer = setTimeout(task, millis)
    return () => clearTimeout(timer)
  }
}

const hostSlices = /* @__PURE__ */ sharedByCopies("timeSlices", () => new TimeSlices(realEventLoop))

/** Replaces the time slices of the host's event loop, for a simulation. */
export const SimulatedTimeSlices = Context.Reference<TimeSlices | undefined>(
  "@weft/domain/Sessions/SimulatedTimeSlices",
  {
    defaultValue: () => undefined
  }
)

/**
 * Returns the time slices for a fiber. Under a `TestClock` there are none, unless a simulation provides them. Leases
 * don't pass in real time there, and tests must be repeatable.
 */
export const timeSlicesOf = ({ context }: Pick<AnyFiber, "context">): TimeSlices | undefined =>
  hasHostTimers(Context.get(context, Clock.Clock)) ? hostSlices : Context.get(context, SimulatedTimeSlices)

/** The scheduler of one handler or of all handlers of a worker, and of the fibers that they fork. */
class HandlerScheduler implements Scheduler.Scheduler {
  static readonly is = typeId(this, "HandlerScheduler")
  readonly executionMode = "async"
  readonly inner: Scheduler.Scheduler
  readonly slices: TimeSlices
  private newestFiberId: number
  /** Whether `shouldYield` has just stopped a fiber. The next task that is scheduled continues it. */
  private hasPreempted = false

  constructor(slices: TimeSlices, inner: Scheduler.Scheduler, newestFiberId: number) {
    this.inner = inner
    this.slices = slices
    this.newestFiberId = newestFiberId
  }

  shouldYield(fiber: AnyFiber): boolean {
    // `currentOpCount` is 1 if the fiber has just been started or resumed. A fiber with a new id has just been started.
    // It is not stopped, because its parent may rely on `startImmediately`. Nor is a fiber stopped that was
    // interrupted: until its finalizers have run, it would be given items that it never passes on.
    if (fiber.currentOpCount === 1) {
      if (fiber.id > this.newestFiberId) this.newestFiberId = fiber.id
      else if (!isInterrupted(fiber) && this.slices.mustWait()) {
        this.hasPreempted = true
        return true
      }
    }
    return this.inner.shouldYield(fiber)
  }

  makeDispatcher(): Scheduler.SchedulerDispatcher {
    const [inner, slices] = [this.inner.makeDispatcher(), this.slices]
    return {
      scheduleTask: (task, priority) => {
        const hasPreempted = this.hasPreempted
        this.hasPreempted = false
        if (hasPreempted) slices.resumeLater(task)
        else inner.scheduleTask(() => (slices.mustWait() ? slices.resumeLater(task) : task()), priority)
      },
      flush: () => inner.flush()
    }
  }
}

/**
 * Returns a context whose fibers share time slices with the other handlers of this process, and with its heartbeats.
 * Each handler in it must begin with `startInTimeSlice`. If a running fiber gets the context, pass its id.
 */
export const withTimeSlices = <R>(context: Context.Context<R>, fiberId = 0): Context.Context<R> => {
  const scheduler = Context.get(context, Scheduler.Scheduler)
  const slices = timeSlicesOf({ context })
  if (slices === undefined || scheduler.executionMode === "sync" || HandlerScheduler.is(scheduler)) return context
  return Context.add(context, Scheduler.Scheduler, new HandlerScheduler(slices, scheduler, fiberId))
}

/** Starts a handler under `withTimeSlices`, after the handlers that already wait for their start. */
export const startInTimeSlice = <A, E, R>(handler: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber(({ cache: { scheduler } }) =>
    HandlerScheduler.is(scheduler) && scheduler.slices.mustWaitToStart()
      ? Effect.callback<A, E, R>((resume) => scheduler.slices.startLater(() => resume(handler)))
      : handler
  )

/** Runs one handler in time slices. A worker instead calls `withTimeSlices` once, for all its handlers. */
export const inTimeSlices = <A, E, R>(handler: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber(({ cache: { scheduler }, id }) => {
    if (!HandlerScheduler.is(scheduler))
      return Effect.updateContext(startInTimeSlice(handler), (context: Context.Context<R>) =>
        withTimeSlices(context, id)
      )
    // This is a part of another handler, so it does not wait behind those that have not started.
    return scheduler.slices.mustWait()
      ? Effect.callback<A, E, R>((resume) => scheduler.slices.resumeLater(() => resume(handler)))
      : handler
  })

/**
 * Runs work that handlers wait for, such as heartbeats. Even if a handler has started that work, it never waits for a
 * slice.
 */
export const outsideTimeSlices = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber(({ cache: { scheduler } }) =>
    HandlerScheduler.is(scheduler) ? Effect.provideService(self, Scheduler.Scheduler, scheduler.inner) : self
  )
