/**
 * Interrupts the handlers of jobs that were cancelled. To learn of cancels, the process must watch a key in the store
 * that each cancel writes (`CancelledRuns.ts`), which costs round trips. Most jobs end before a cancel could reach
 * them. So the process watches only while some handler has run for a while. Clients of a server use this too, so it
 * imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { untraced } from "../../../backend/untraced.ts"
import { inBackground } from "../../../backend/time/timers.ts"
import type { Session } from "../../../data/sessions/sessionContext.ts"
import { outsideTimeSlices } from "../../../data/sessions/TimeSlices.ts"
import { type Cancellations, runName } from "../stored/Cancellations.ts"
import { LeaseLost } from "../../../data/leases/LeaseLost.ts"

/**
 * The runs are checked in this interval, in milliseconds. The process begins to watch the store when a run has lasted
 * through a whole interval, so after 40 to 80 ms.
 */
const shortRunMillis = 40

/**
 * How long the watch continues after its runs have ended, in milliseconds. More long runs may follow, and starting it
 * again costs round trips.
 */
const lingerMillis = 2_000

/** Backoff after the store did not respond, in milliseconds. */
const backoffMillis = 250

interface WatchedRun {
  readonly id: string
  readonly started: number
  readonly fiber: Fiber.Fiber<unknown, unknown>
  /** How many intervals had begun when the run began. The run has lasted through any later interval that has ended. */
  readonly intervals: number
}

/** Waits until the cancellations of a session have another version than `seen`. */
type AwaitCancellations<S> = (session: S, seen: number) => Effect.Effect<Cancellations, unknown, any>

type AnySession = Pick<Session, "isLost">

/** The runs of one queue under one session. */
class SessionWatch<S extends AnySession> {
  private readonly session: S
  private readonly next: AwaitCancellations<S>
  /** The runs that have not ended, the oldest first. */
  private readonly runs = new Set<WatchedRun>()
  private cancelled: ReadonlySet<string> = new Set()
  private seen = 0
  private intervals = 0
  private isRunning = false

  constructor(session: S, next: AwaitCancellations<S>) {
    this.session = session
    this.next = next
  }

  /** Watches a run until its fiber ends. Returns `false` if it is cancelled already. */
  add(id: string, started: number, fiber: Fiber.Fiber<unknown, unknown>): boolean {
    const run = { id, started, fiber, intervals: this.intervals }
    if (this.isCancelled(run)) return false
    this.runs.add(run)
    fiber.addObserver(() => this.runs.delete(run))
    if (!this.isRunning) {
      this.isRunning = true
      // The cast is right, because the context of a handler has the store.
      Effect.runForkWith(fiber.context)(outsideTimeSlices(untraced(this.watchLoop as Effect.Effect<void>)))
    }
    return true
  }

  private isCancelled({ id, started }: WatchedRun): boolean {
    return this.cancelled.size > 0 && this.cancelled.has(runName(id, started))
  }

  /** Sleeps for one interval, and returns whether any run has lasted through all of it. */
  private hasLongRun(): Effect.Effect<boolean> {
    const interval = ++this.intervals
    return Effect.map(inBackground(Effect.sleep(shortRunMillis)), () => {
      const [oldest] = this.runs
      return oldest !== undefined && oldest.intervals < interval && !this.session.isLost()
    })
  }

  /** Ends when the current runs have ended, and no other long run has appeared after `lingerMillis`. */
  private readonly untilAllAreShort: Effect.Effect<void> = Effect.gen({ self: this }, function* () {
    do {
      yield* Fiber.awaitAll(Array.from(this.runs, ({ fiber }) => fiber))
      yield* inBackground(Effect.sleep(lingerMillis))
    } while (yield* this.hasLongRun())
  })

  private readonly watchLoop: Effect.Effect<void, never, any> = Effect.gen({ self: this }, function* () {
    while (this.runs.size > 0 && !this.session.isLost()) {
      if (yield* this.hasLongRun()) yield* Effect.raceFirst(Effect.forever(this.interruptNext), this.untilAllAreShort)
    }
    this.isRunning = false
  })

  /** Waits for the next change of the session's cancellations, and interrupts the runs that are cancelled. */
  private readonly interruptNext: Effect.Effect<void, never, any> = Effect.suspend(() =>
    Effect.matchCauseEffect(this.next(this.session, this.seen), {
      // The error is ignored, and the watch tries again. If the store stays unreachable, the session is lost, and that
      // interrupts all its handlers anyway.
      onFailure: () => inBackground(Effect.sleep(backoffMillis)),
      onSuccess: ({ runs, version }) =>
        Effect.sync(() => {
          this.seen = version
          this.cancelled = new Set(runs)
          for (const run of this.runs) if (this.isCancelled(run)) run.fiber.interruptUnsafe()
        })
    })
  )

  /** Whether the last report of the store names this run. */
  hasCancelled(id: string, started: number): boolean {
    return this.cancelled.has(runName(id, started))
  }
}

/** One run of a job. */
export interface Cancellable<S> {
  readonly session: S
  readonly id: string
  readonly started: number
}

/** Watches the runs of one queue. */
export class CancelWatch<S extends AnySession> {
  private readonly label: string
  private readonly next: AwaitCancellations<S>
  private readonly bySession = new WeakMap<S, SessionWatch<S>>()

  /** `label` is what the queue is called in messages. */
  constructor(label: string, next: AwaitCancellations<S>) {
    this.label = label
    this.next = next
  }

  private of(session: S): SessionWatch<S> {
    let watch = this.bySession.get(session)
    if (watch === undefined) this.bySession.set(session, (watch = new SessionWatch(session, this.next)))
    return watch
  }

  /**
   * Runs a handler in the current fiber. A cancel interrupts that whole fiber, so the caller must give each handler its
   * own.
   */
  run<A, E, R>({ id, session, started }: Cancellable<S>, handler: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return Effect.withFiber((fiber) => (this.of(session).add(id, started, fiber) ? handler : Effect.interrupt))
  }

  /**
   * Fails with `LeaseLost` if a cancel has interrupted a handler. `ended` awaits the fiber in which `run` runs that
   * handler.
   */
  failIfCancelled<A, E, R>(
    { id, session, started }: Cancellable<S>,
    ended: Effect.Effect<A, E, R>
  ): Effect.Effect<A, E | LeaseLost, R> {
    return Effect.catchCause(ended, (cause): Effect.Effect<never, E | LeaseLost> => {
      const isCancelled = Cause.hasInterruptsOnly(cause) && this.of(session).hasCancelled(id, started)
      if (!isCancelled || session.isLost()) return Effect.failCause(cause)
      const message = `${this.label}: job ${JSON.stringify(id)} was cancelled or removed, and its handler was interrupted`
      return Effect.fail(new LeaseLost({ id, message }))
    })
  }
}
