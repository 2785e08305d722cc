/**
 * Follows the fibers of a run. The run takes its next event only when all of them are blocked, so the scheduler decides nothing.
 *
 * A fiber is *absent* while it is blocked on something that the run does not know: a promise, a timer, a semaphore. It may
 * come back at any time. Effect's own digest of a child's id is such a promise.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Supervisor from "effect/Supervisor"
import type { AnyExit } from "../../interop/compensations.ts"
import { type AnyFiber, interceptInterruptions } from "../../interop/fibers.ts"
import { Branch, type Compensation, type Interruption, type OuterStep } from "./Branch.ts"

interface Listener {
  readonly changed: () => void
  readonly compensationsAround: (branch: Branch) => ReadonlyArray<Compensation>
  /** A branch has begun to wait for the end of others. */
  readonly joins: (branch: Branch, others: ReadonlyArray<Branch>) => void
  /** Gets the children that a branch had started before it lost its race. */
  readonly orphaned: (children: ReadonlyArray<string>) => void
}

/** The run need not wait for the code of a step, unless that has waits of its own. */
const matters = ({ step }: Branch): boolean => step === undefined || step.innerWaits > 0

export class Branches implements Supervisor.Supervisor {
  readonly #listener: Listener
  readonly #all = new Map<unknown, Branch>()
  readonly #running = new Set<Branch>()
  readonly #absent = new Set<Branch>()
  readonly #roots = new Set<Branch>()
  #nextRoot: { readonly step: OuterStep | undefined; branch?: Branch } | undefined
  /** The branches whose interruption is deferred. */
  readonly deferred = new Set<Branch>()
  /** Effect interrupts the losers right after the fiber that has decided has ended. So that end tells their reason. */
  reason: Interruption = "lost"
  /** Whether an absent branch of the function has come back since the run's last event. */
  hasReturned = false

  constructor(listener: Listener) {
    this.#listener = listener
  }

  /** Starts the function, a finalizer, or the code of a step. */
  fork<R>(self: Effect.Effect<unknown, unknown, R>, context: Context.Context<R>, step?: OuterStep): Branch {
    const outer = Context.get(context, Supervisor.Supervisor)
    const root: { readonly step: OuterStep | undefined; branch?: Branch } = (this.#nextRoot = { step })
    const supervisor = outer === undefined ? this : Supervisor.combine(outer, this)
    Effect.runForkWith(Context.add(context, Supervisor.Supervisor, supervisor))(self)
    return root.branch!
  }

  /** A fiber that a callback has started is unknown until it asks for something. */
  of(fiber: AnyFiber, step: OuterStep | undefined): Branch {
    return this.#all.get(fiber) ?? new Branch(fiber, undefined, step, [])
  }

  get roots(): ReadonlyArray<Branch> {
    return [...this.#roots]
  }

  get isQuiet(): boolean {
    for (const branch of this.#running) if (matters(branch)) return false
    return true
  }

  /** Returns the absent branches of a step, or of the function. */
  absent(step?: OuterStep): ReadonlyArray<Branch> {
    return [...this.#absent].filter((branch) => branch.step === step)
  }

  /** Lets the interruptions of a branch wait while `mustDefer` says so. One by the fiber itself is a suspension. */
  deferInterruptions(branch: Branch, mustDefer: () => boolean): void {
    interceptInterruptions(branch.fiber, (by, interrupt) => {
      if (by === branch.fiber.id || !mustDefer()) return interrupt()
      branch.deferred ??= { reason: this.reason, interrupt }
      this.deferred.add(branch)
      this.#listener.changed()
    })
  }

  /** Interrupts a branch at once, also one inside `withCompensation`. */
  interrupt(branch: Branch): void {
    const { deferred, fiber } = branch
    branch.deferred = undefined
    this.deferred.delete(branch)
    if (deferred === undefined) return fiber.interruptUnsafe(fiber.id)
    this.reason = deferred.reason
    deferred.interrupt()
  }

  onStart(fiber: AnyFiber, from: AnyFiber | undefined): void {
    const root = this.#nextRoot
    this.#nextRoot = undefined
    // Effect names no parent for the sides of a race.
    const parent = root === undefined ? this.#all.get(from ?? Fiber.getCurrent()) : undefined
    if (root === undefined && parent === undefined) return
    const outer = parent === undefined ? [] : this.#listener.compensationsAround(parent)
    const branch = new Branch(fiber, parent, (root ?? parent)?.step, outer)
    if (root !== undefined) this.#roots.add((root.branch = branch))
    this.#all.set(fiber, branch)
    this.#running.add(branch)
  }

  onBlock(fiber: AnyFiber, on: object | undefined): void {
    const branch = this.#all.get(fiber)
    if (branch === undefined) return
    branch.blockedOn = on
    this.#running.delete(branch)
    const fibers: ReadonlyArray<unknown> = on instanceof Set || Array.isArray(on) ? [...on] : [on]
    const joined = fibers.flatMap((each) => this.#all.get(each) ?? [])
    if (joined.length > 0) this.#listener.joins(branch, joined)
    else if (on !== Effect.never) this.#absent.add(branch)
    if (matters(branch)) this.#listener.changed()
  }

  onUnblock(fiber: AnyFiber): void {
    const branch = this.#all.get(fiber)
    if (branch === undefined) return
    branch.blockedOn = undefined
    if (this.#absent.delete(branch) && branch.step === undefined) this.hasReturned = true
    this.#running.add(branch)
  }

  onEnd(fiber: AnyFiber, exit: AnyExit): void {
    const branch = this.#all.get(fiber)
    if (branch === undefined) return
    this.#all.delete(fiber)
    for (const set of [this.#running, this.#roots, this.deferred]) set.delete(branch)
    branch.signals.passOn()
    const isInterrupted = Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause)
    if (!isInterrupted) this.reason = Exit.isFailure(exit) ? "failed" : "lost"
    if (isInterrupted) this.#listener.orphaned(branch.children)
    else branch.parent?.children.push(...branch.children)
    if (matters(branch) || branch.parent === undefined) this.#listener.changed()
  }
}
