/**
 * Tracks the fibers of a run, as their `Supervisor`, and keeps a `Coroutine` for each. The run takes its next event
 * only when all of them are blocked, so the order of Effect's scheduler has no effect on a replay.
 *
 * A fiber is *absent* while it is blocked on something that the run does not know: a promise or a semaphore. It
 * may wake up at any time. Effect itself waits for such a promise when it hashes the id of a child workflow. The
 * *function* is the body of the workflow.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Supervisor from "effect/Supervisor"
import type { AnyExit } from "../../../stm/interop/compensations.ts"
import { type AnyFiber, interceptInterruptions } from "../../../stm/interop/fibers.ts"
import { Coroutine, type Compensation, type Interruption, type OuterStep } from "./Coroutine.ts"

interface Listener {
  readonly changed: () => void
  readonly started: (coroutine: Coroutine) => void
  readonly ended: (coroutine: Coroutine) => void
  readonly reasonAfter: (exit: AnyExit) => Interruption
  readonly compensationsAround: (coroutine: Coroutine) => ReadonlyArray<Compensation>
  /** A coroutine has begun to wait for the end of others. */
  readonly joins: (coroutine: Coroutine, others: ReadonlyArray<Coroutine>) => void
  /** Gets the children that a coroutine had started before it lost its race. */
  readonly orphaned: (children: ReadonlyArray<string>) => void
}

/**
 * Whether the run must wait until a coroutine is blocked before it takes its next action (`drive.ts`). That is not
 * needed for the code inside a step, unless that code has waits of its own.
 */
const mustAwaitBlock = ({ step }: Coroutine): boolean => step === undefined || step.innerWaits > 0

const none: ReadonlyArray<Coroutine> = []

export class Coroutines implements Supervisor.Supervisor {
  private readonly listener: Listener
  private readonly all = new Map<unknown, Coroutine>()
  private readonly running = new Set<Coroutine>()
  private readonly allAbsent = new Set<Coroutine>()
  private readonly rootSet = new Set<Coroutine>()
  /** Set by `fork` just before it starts a fiber, so that `onStart` knows that this fiber has no parent coroutine. */
  private nextRoot: { readonly step: OuterStep | undefined; coroutine?: Coroutine } | undefined
  /** The coroutines whose interruption is deferred. */
  readonly deferred = new Set<Coroutine>()
  /**
   * The reason for the next interruption of a coroutine. Effect gives no reason, but it interrupts coroutines right
   * after a fiber has won a race or has failed. So the reason follows from the exit of the last fiber that ended.
   */
  reason: Interruption = "lost"
  /** Whether an absent coroutine of the function has woken up since the run's last event. */
  hasReturned = false

  constructor(listener: Listener) {
    this.listener = listener
  }

  /** Starts the function, a finalizer, or the code of a step. */
  fork<R>(self: Effect.Effect<unknown, unknown, R>, context: Context.Context<R>, step?: OuterStep): Coroutine {
    const outer = Context.get(context, Supervisor.Supervisor)
    const root: { readonly step: OuterStep | undefined; coroutine?: Coroutine } = (this.nextRoot = { step })
    const supervisor = outer === undefined || outer === this ? this : Supervisor.combine(outer, this)
    Effect.runForkWith(supervisor === outer ? context : Context.add(context, Supervisor.Supervisor, supervisor))(self)
    return root.coroutine!
  }

  /**
   * Returns the coroutine of a fiber. A fiber that a callback has started was never reported to this supervisor, so it
   * gets a new coroutine without a parent.
   */
  of(fiber: AnyFiber, step: OuterStep | undefined): Coroutine {
    return this.all.get(fiber) ?? new Coroutine(fiber, undefined, step, [])
  }

  get roots(): ReadonlyArray<Coroutine> {
    return [...this.rootSet]
  }

  /** Whether all coroutines that the run must wait for are blocked. */
  get isQuiet(): boolean {
    for (const coroutine of this.running) if (mustAwaitBlock(coroutine)) return false
    return true
  }

  /** Returns the absent coroutines of a step, or of the function. */
  absent(step?: OuterStep): ReadonlyArray<Coroutine> {
    return this.allAbsent.size === 0 ? none : [...this.allAbsent].filter((coroutine) => coroutine.step === step)
  }

  /**
   * Holds back the interruptions of a coroutine for as long as `mustDefer` returns `true`. A fiber that interrupts
   * itself is never held back, because that is how Effect suspends a workflow.
   */
  deferInterruptions(coroutine: Coroutine, mustDefer: () => boolean): void {
    interceptInterruptions(coroutine.fiber, (by, interrupt) => {
      if (by === coroutine.fiber.id || !mustDefer()) return interrupt()
      coroutine.deferred ??= { reason: this.reason, interrupt }
      this.deferred.add(coroutine)
      this.listener.changed()
    })
  }

  /** Interrupts a coroutine immediately, also one inside `withCompensation`. */
  interrupt(coroutine: Coroutine): void {
    const { deferred, fiber } = coroutine
    coroutine.deferred = undefined
    this.deferred.delete(coroutine)
    if (deferred === undefined) return fiber.interruptUnsafe(fiber.id)
    this.reason = deferred.reason
    deferred.interrupt()
  }

  onStart(fiber: AnyFiber, from: AnyFiber | undefined): void {
    const root = this.nextRoot
    this.nextRoot = undefined
    // For the sides of a race, Effect does not pass `from`. The fiber that is running now has started them.
    const parent = root === undefined ? this.all.get(from ?? Fiber.getCurrent()) : undefined
    if (root === undefined && parent === undefined) return
    const outer = parent === undefined ? [] : this.listener.compensationsAround(parent)
    const coroutine = new Coroutine(fiber, parent, (root ?? parent)?.step, outer)
    coroutine.isSideOfRace = root === undefined && from === undefined
    if (root !== undefined) this.rootSet.add((root.coroutine = coroutine))
    this.all.set(fiber, coroutine)
    this.listener.started(coroutine)
    this.running.add(coroutine)
  }

  onBlock(fiber: AnyFiber, on: object | undefined): void {
    const coroutine = this.all.get(fiber)
    if (coroutine === undefined) return
    coroutine.blockedOn = on
    this.running.delete(coroutine)
    if (on !== Effect.never) {
      const fibers: ReadonlyArray<unknown> = on instanceof Set || Array.isArray(on) ? [...on] : [on]
      const joined = fibers.flatMap((each) => this.all.get(each) ?? [])
      if (joined.length > 0) this.listener.joins(coroutine, joined)
      else this.allAbsent.add(coroutine)
    }
    if (mustAwaitBlock(coroutine)) this.listener.changed()
  }

  onUnblock(fiber: AnyFiber): void {
    const coroutine = this.all.get(fiber)
    if (coroutine === undefined) return
    if (this.allAbsent.delete(coroutine) && coroutine.step === undefined) this.hasReturned = true
    coroutine.blockedOn = undefined
    this.running.add(coroutine)
  }

  onEnd(fiber: AnyFiber, exit: AnyExit): void {
    const coroutine = this.all.get(fiber)
    if (coroutine === undefined) return
    this.all.delete(fiber)
    for (const set of [this.running, this.rootSet, this.deferred]) set.delete(coroutine)
    coroutine.signals.copyToOuter()
    this.listener.ended(coroutine)
    const wasInterrupted = Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause)
    if (!wasInterrupted) this.reason = this.listener.reasonAfter(exit)
    if (wasInterrupted) this.listener.orphaned(coroutine.children)
    else coroutine.parent?.children.push(...coroutine.children)
    if (mustAwaitBlock(coroutine) || coroutine.parent === undefined) this.listener.changed()
  }
}
