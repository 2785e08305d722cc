/**
 * What a run knows of one coroutine: its parent, the step and the race that it is in, and the child workflows that it
 * has started. `Coroutines.ts` makes one for each fiber of the workflow.
 *
 * The *function* is the body of the workflow. A *label* names a step, a signal or a child in the journal. The *path* of
 * a wait lists the labels of the races and steps around it.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import { type AnyFiber, isInterruptible } from "../../../stm/interop/fibers.ts"
import type { Path } from "../stored/entries.ts"
import { ReceivedSignals } from "./ReceivedSignals.ts"

/** One call of `withCompensation`. */
export interface Compensation {
  /** The labels of the work that has succeeded inside it. */
  readonly labels: Set<string>
  /** Whether the run has skipped a step inside it, without running that step (`skipNewStep`). */
  hasSkipped: boolean
}

/** What a coroutine knows of the step in whose code it runs. */
export interface OuterStep {
  readonly label: string
  readonly path: Path
  /** The coroutine that waits for the step. */
  readonly coroutine: Coroutine
  /** How many waits the code of this step has asked for that have not ended yet. */
  innerWaits: number
  /** The last lock, permit or leased item that the step's code has asked for. */
  holds: string | undefined
  /**
   * Set once the coroutine that waits for the step is interrupted. That coroutine stays blocked until the run drops its
   * wait.
   */
  interruption: Interruption | undefined
}

/** A `DurableDeferred.raceAll` whose coroutines run. */
export interface Race {
  readonly path: Path
  readonly outer: Race | undefined
  /** How many finalizers the workflow had when the race began. */
  readonly finalizersBefore: number
  /** Whether each replay must run the race again, instead of returning its stored winner. */
  mustReplay: boolean
}

/**
 * Why a coroutine is interrupted: it has `lost` a race, or another coroutine has `failed`, or has `died` with a defect
 * that must undo nothing (`defects.ts`).
 */
export type Interruption = "lost" | "failed" | "died"

export class Coroutine {
  readonly fiber: AnyFiber
  readonly parent: Coroutine | undefined
  /** The fiber of the function, the finalizer or the step to which the coroutine belongs. */
  private readonly root: AnyFiber
  readonly step: OuterStep | undefined
  readonly race: Race | undefined
  /** The calls of `withCompensation` that the outer fibers were in when this one began. */
  readonly outerCompensations: ReadonlyArray<Compensation>
  readonly signals: ReceivedSignals
  /** The race that this coroutine is about to begin. The next fiber that it forks belongs to that race. */
  nextRace: Race | undefined
  blockedOn: object | undefined
  /** The names of the children that the coroutine has started without waiting for them. */
  readonly children: Array<string> = []
  /** An interruption that is held back until Effect has registered the fiber's compensation (`CompensationLog.ts`). */
  deferred: { readonly reason: Interruption; readonly interrupt: () => void } | undefined
  /** Whether the fiber is one side of any of Effect's races, or of a timeout. */
  isSideOfRace = false
  /** Whether a defect of another coroutine has caused the latest interruption of this one, or of one that it has forked. */
  hasMetDefect = false

  constructor(
    fiber: AnyFiber,
    parent: Coroutine | undefined,
    step: OuterStep | undefined,
    outer: ReadonlyArray<Compensation>
  ) {
    this.fiber = fiber
    this.parent = parent
    this.root = parent === undefined ? fiber : parent.root
    this.step = step
    this.outerCompensations = outer
    this.signals = new ReceivedSignals((parent ?? step?.coroutine)?.signals)
    this.race = parent?.nextRace ?? parent?.race
    if (parent !== undefined) parent.nextRace = undefined
  }

  /** The races and steps around the coroutine. */
  get path(): Path {
    return this.race?.path ?? this.step?.path ?? []
  }

  /** This coroutine, and those around it. */
  get ancestry(): Array<Coroutine> {
    const all: Array<Coroutine> = [this]
    for (let outer = this.parent; outer !== undefined; outer = outer.parent) all.push(outer)
    return all
  }

  /**
   * Whether the coroutine is certain to be interrupted. That is so in two cases. Either an interruption of it, or of a
   * coroutine that waits for it, is being held back until a compensation is registered. Or it was forked by a function,
   * finalizer or step that has ended since.
   */
  get isDoomed(): boolean {
    if (!isInterruptible(this.fiber)) return false
    if (this.deferred !== undefined) return true
    return this.isJoined ? this.parent!.isDoomed : this.root.pollUnsafe() !== undefined
  }

  /** Whether an interruption is being held back until this coroutine ends, and no race can end it earlier. */
  get isShielded(): boolean {
    return this.deferred !== undefined || (!this.isSideOfRace && this.isJoined && this.parent!.isShielded)
  }

  /** Whether the parent is blocked on the end of this fiber. */
  get isJoined(): boolean {
    const on = this.parent?.blockedOn
    if (on instanceof Set) return on.has(this.fiber)
    return on === this.fiber || (Array.isArray(on) && on.includes(this.fiber))
  }

  /** Whether the function or the step waits for this coroutine. It does not for one that it has only forked. */
  get isAwaited(): boolean {
    return this.parent === undefined || (this.isJoined && this.parent.isAwaited)
  }

  /** Makes each replay rerun the races around this coroutine, instead of just returning their stored winners. */
  replayRaces(): void {
    for (let race = this.race; race !== undefined; race = race.outer) race.mustReplay = true
  }
}

/**
 * Passed to `Effect.callback` when a fiber waits for the run. The fiber then reports that it is blocked on
 * `Effect.never`, so `Coroutines.ts` does not count it as blocked in memory.
 */
export const onRun = { blockedOn: Effect.never }

/**
 * Whether a fiber that is blocked in memory will wake up by itself, as after a promise. One that waits for a semaphore
 * or a queue may depend on another fiber, which in turn waits days for a signal.
 */
export const wakesByItself = ({ blockedOn }: Coroutine): boolean => blockedOn === undefined || Latch.isLatch(blockedOn)
