/**
 * Keeps the journal's list of work that must be compensated, and compares it with the compensations that the current
 * code registers. After a deploy, the two may differ. Each `WorkflowRun` has one such object.
 *
 * Effect registers a compensation only if its step returns to a fiber that is not interrupted. But a step may succeed
 * after its coroutine has lost a race, or after another coroutine has failed. So inside `withCompensation` an
 * interruption waits until the work has ended, and its compensation is registered.
 *
 * A *label* names a step, a child or a queued item in the journal. Its entry in the list is `open` when the work
 * begins, `registered` once Effect has registered the compensation, and `done` once that has run. A *frame* is what a
 * call of `withCompensation` leaves on the stack of its fiber.
 */
import * as Effect from "effect/Effect"
import * as Scope from "effect/Scope"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import {
  countFinalizers,
  type Finalizer,
  finalizersOf,
  type Frame,
  framesOf
} from "../../../stm/interop/compensations.ts"
import { unnamedFinalizers } from "../stored/entries.ts"
import { notUndone } from "../stored/timeline.ts"
import type { Coroutine, Compensation } from "./Coroutine.ts"
import type { RunState } from "./RunState.ts"
import type { Wait } from "./Wait.ts"

export class CompensationLog {
  private readonly run: RunState
  private readonly byFrame = new WeakMap<Frame, Compensation>()
  private readonly byFinalizer = new Map<Finalizer, Compensation>()
  /** The labels that the current code has reached inside `withCompensation`. */
  private readonly reached = new Set<string>()
  /** For each label, how many of its registered compensations have not run. */
  private readonly registered = new Map<string, number>()

  constructor(run: RunState) {
    this.run = run
  }

  /** Returns the calls of `withCompensation` that a running or blocked coroutine is in, the outermost first. */
  around(coroutine: Coroutine): ReadonlyArray<Compensation> {
    const own = framesOf(coroutine.fiber).flatMap(
      (frame) => this.byFrame.get(frame) ?? this.adopt(frame, coroutine) ?? []
    )
    return own.length === 0 ? coroutine.outerCompensations : [...coroutine.outerCompensations, ...own]
  }

  /** Whether the coroutine's own fiber is inside `withCompensation`. */
  isInside(coroutine: Coroutine): boolean {
    return this.around(coroutine).length > coroutine.outerCompensations.length
  }

  /**
   * Begins to track a frame, if it is one of `withCompensation`. Replaces the frame's callback, by which Effect
   * registers the compensation, and defers the interruptions of its coroutine.
   */
  private adopt(frame: Frame, coroutine: Coroutine): Compensation | undefined {
    const run = this.run
    const kind = run.shared.recognizer.kindOf(frame)
    if (kind !== "compensation") {
      if (kind === "ofOtherCopy")
        run.refuse(
          "It uses withCompensation from a different copy of Effect than that of its Workflow.make, so Weft could lose the compensation. Use the method withCompensation of the workflow, deploy, and resume"
        )
      return undefined
    }
    if (run.state._tag === "finalizing" && coroutine.step === undefined) {
      // This `withCompensation` is itself inside a compensation. The workflow's scope has already closed with the
      // failure, so Effect would run the new compensation immediately, and revert a part of the outer one. So nothing
      // is registered.
      frame.payload = () => Effect.void
      return undefined
    }
    const compensation: Compensation = { labels: new Set(), hasSkipped: false }
    this.byFrame.set(frame, compensation)
    if (coroutine.step !== undefined) return compensation
    const register = frame.payload
    frame.payload = (value) =>
      Effect.map(this.register(compensation, register(value)), () => {
        if (coroutine.deferred !== undefined && !this.isInside(coroutine)) run.coroutines.interrupt(coroutine)
      })
    run.coroutines.deferInterruptions(coroutine, () => run.state._tag !== "closed" && this.isInside(coroutine))
    return compensation
  }

  /**
   * Runs `register`, by which Effect adds the compensation as a finalizer. That finalizer goes into a scope of its own,
   * and the workflow's scope gets a finalizer that closes this scope. So the run can tell which work each finalizer
   * compensates.
   */
  private register(compensation: Compensation, register: ReturnType<Frame["payload"]>): ReturnType<Frame["payload"]> {
    if (compensation.labels.size === 0) return compensation.hasSkipped ? Effect.void : register
    const { instance, journal, nowMillis } = this.run
    const scope = Scope.makeUnsafe()
    const finalizer: Finalizer = (exit) => Scope.close(scope, exit)
    this.byFinalizer.set(finalizer, compensation)
    for (const label of compensation.labels) {
      this.registered.set(label, (this.registered.get(label) ?? 0) + 1)
      if ((journal.get("compensation", label)?.value ?? "open") === "open")
        journal.put("compensation", label, { at: nowMillis, value: "registered" }, "later")
    }
    return Effect.andThen(
      Effect.provideService(register, WorkflowInstance, { ...instance, scope }),
      Scope.addFinalizerExit(instance.scope, finalizer)
    )
  }

  /** Notes that the current code has reached a wait inside `withCompensation`. */
  asked({ coroutine, compensations, label }: Wait): void {
    if (compensations.length === 0) return
    this.reached.add(label)
    coroutine.replayRaces()
  }

  /**
   * Adds work to the list before it begins. So the journal never has the work's success without its entry in the list.
   */
  open({ compensations, label }: Wait): void {
    const { journal, nowMillis } = this.run
    if (compensations.length > 0 && !journal.has("compensation", label))
      journal.put("compensation", label, { at: nowMillis, value: "open" }, "later")
  }

  /**
   * Whether a finalizer belongs to the workflow's logic, as a compensation does, and so runs only when the whole
   * execution ends. Other finalizers release resources at the end of each run.
   */
  isDurable(finalizer: Finalizer): boolean {
    return this.byFinalizer.has(finalizer) || this.run.shared.recognizer.isDurable(finalizer)
  }

  /** How many finalizers belong to no step. They have no name, so the journal only counts them. */
  private get unnamed(): number {
    const { instance, shared } = this.run
    if (countFinalizers(instance.scope) <= this.byFinalizer.size) return 0
    return finalizersOf(instance.scope).filter(shared.recognizer.isDurable).length
  }

  /** Stores the number of finalizers that belong to no step, if it has grown. `missing` compares later runs with it. */
  countUnnamed(): void {
    const [{ journal, nowMillis }, value] = [this.run, this.unnamed]
    // While a listed compensation is missing, the count is not raised. A deploy may have moved the step out of its
    // `withCompensation`. The same compensation would then look like a new finalizer without a step.
    if (value > (journal.get("finalizers")?.value ?? 0) && this.missing.length === 0)
      journal.put("finalizers", "", { at: nowMillis, value }, "later")
  }

  /** Whether a failure would have anything to compensate. */
  get hasWork(): boolean {
    return this.reached.size > 0 || this.unnamed > 0
  }

  /** The labels of the listed work for which this run has no compensation yet. */
  get missing(): ReadonlyArray<string> {
    const { journal } = this.run
    const named = notUndone(journal).filter((label) =>
      journal.get("compensation", label)!.value === "registered"
        ? !this.registered.has(label)
        : !this.reached.has(label)
    )
    return this.unnamed < (journal.get("finalizers")?.value ?? 0) ? [...named, unnamedFinalizers] : named
  }

  /**
   * The labels of work that has succeeded inside `withCompensation`, while the effect that it wraps has failed as a
   * whole. Effect has registered no compensation for such work.
   */
  get incomplete(): ReadonlyArray<string> {
    return notUndone(this.run.journal).filter((label) => !this.registered.has(label))
  }

  labelsOf(finalizer: Finalizer): ReadonlyArray<string> {
    return [...(this.byFinalizer.get(finalizer)?.labels ?? [])]
  }

  isDone(finalizer: Finalizer): boolean {
    const labels = this.labelsOf(finalizer)
    return labels.length > 0 && labels.every((label) => this.run.journal.get("compensation", label)?.value === "done")
  }

  /**
   * Records that a compensation has run. Code that is deployed later then need not have this compensation, and won't
   * run it again if it has another name there.
   */
  recordDone(finalizer: Finalizer): void {
    const { journal, nowMillis } = this.run
    for (const label of this.labelsOf(finalizer)) {
      const left = this.registered.get(label)! - 1
      this.registered.set(label, left)
      if (left === 0 && journal.get("compensation", label)?.value !== "done")
        journal.put("compensation", label, { at: nowMillis, value: "done" }, "later")
    }
  }
}
