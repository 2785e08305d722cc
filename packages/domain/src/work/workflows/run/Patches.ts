/**
 * What a run knows about the steps that deploys have added behind `patched` (`operations/patches.ts`). An execution has
 * taken such a patch if the stored decision is `true`.
 *
 * Say a patch adds an approval before a payment. In a rolling deploy or after a rollback, old code would pay although
 * the approval was refused. So if a run has not called `patched` for a taken patch, it does not begin the work that
 * follows the patch. It fails its job, which leaves the execution to another worker. `bypassedPatches.ts` has the
 * exception after a resume.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import type { AnyFiber } from "../../../stm/interop/fibers.ts"
import { UnreadableWork } from "../../jobs/worker/SetAsideJobs.ts"
import { isWork, labelIn, labelOf, splitLabel, type Stored, type TakenPatch, type Values } from "../stored/entries.ts"
import { startedSteps } from "../stored/progress.ts"
import { commandOf } from "../stored/resume.ts"
import { describe } from "../stored/timeline.ts"
import { waitKinds, waitNameOf } from "../stored/givenNames.ts"
import { WaitNames } from "../stored/WaitNames.ts"
import type { Coroutine } from "./Coroutine.ts"
import { MisplacedPatches } from "./MisplacedPatches.ts"
import type { RunState } from "./RunState.ts"

interface Run extends RunState {
  coroutineOf(fiber: AnyFiber): Coroutine
  readonly unclaimed: { noteReached(label: string): void }
  abandon(cause: Cause.Cause<unknown>): Effect.Effect<never>
}

/**
 * Returns the labels of the waits that an earlier run has reached, according to this journal entry. They need not have
 * had an effect.
 */
const reachedBy = ([[, , kind, name], { value }]: Stored[number]): ReadonlyArray<string> => {
  const signal = labelOf("signal", name)
  if (kind === "clock" || kind === "owned" || kind === "detached") return [signal]
  // The entry of a signal from outside only shows its arrival.
  if (kind === "signal") return isWork(signal) ? [signal] : []
  // The casts are right, because the kind of an entry says what it has.
  if (kind === "awaited") return [name, (value as Values["awaited"])?.renamedTo ?? name]
  const events = kind === "events" ? (value as Values["events"]) : []
  return events.flatMap(([how, path]) => (how === "reset" ? path : path.map(labelIn)))
}

/**
 * Returns the labels that `patched` counts as started: steps that may have taken effect, and waits that were reached.
 */
const startedBy = (entries: Stored): ReadonlyArray<string> => [...startedSteps(entries), ...entries.flatMap(reachedBy)]

/**
 * The maximum number of patch names that a worker remembers. Names may contain data, so there may be any number of
 * them.
 */
const maxKnownPatches = 10_000

export class Patches {
  private readonly run: Run
  /** The patches that the worker's code has called in any run. */
  private readonly known: Set<string>
  readonly misplaced: MisplacedPatches
  /** The patches that earlier runs have taken, and that this run has not reached yet. */
  private readonly unreached = new Map<string, TakenPatch>()
  private cachedStarted: WaitNames | undefined
  /** The waits that this run has reached. */
  readonly reached = new WaitNames()
  /** The wait names (`WaitNames.ts`) of the new steps whose patch an earlier run has decided, either way. */
  readonly answered = new Set<string>()
  /**
   * For each call of `patched` in this run, what its `before` names. `isFirstYes`: no earlier run had chosen to run
   * that step.
   */
  readonly asked = new Map<string, { readonly next: ReadonlyArray<string>; readonly isFirstYes: boolean }>()

  constructor(run: Run, known: Set<string>) {
    this.run = run
    this.known = known
    this.misplaced = new MisplacedPatches(run, this.reached)
    for (const [name, { value }] of run.journal.all("patch")) {
      this.answered.add(`step ${name}`)
      if (value !== false && value.bypass !== "waived") this.unreached.set(name, value)
    }
  }

  /** The waits that earlier runs have started. */
  get started(): WaitNames {
    return (this.cachedStarted ??= new WaitNames(startedBy(this.run.journal.loaded)))
  }

  /** Names the compensation, the steps and the races around a coroutine, the innermost last. */
  around({ path }: Coroutine): ReadonlyArray<string> {
    const { state } = this.run
    const waits = path.map(labelIn).map(waitNameOf)
    return state._tag === "finalizing" ? [`compensating ${state.compensates}`, ...waits] : waits
  }

  noteAsked(name: string, next: ReadonlyArray<string>, isFirstYes: boolean): void {
    this.unreached.delete(name)
    if (this.known.size >= maxKnownPatches) this.known.clear()
    this.known.add(name)
    if (!this.asked.has(name)) this.asked.set(name, { next, isFirstYes })
  }

  /**
   * Called when a coroutine reaches a wait, before the wait is stored or its work starts. Stalls the execution if the
   * wait follows a taken patch that this code lacks.
   */
  admit(label: string): Effect.Effect<void> {
    const reach = Effect.withFiber((fiber) => {
      this.reached.add(label)
      this.run.unclaimed.noteReached(label)
      this.misplaced.noteReached(fiber, label)
      return this.misplaced.hasSuspect(fiber) && !this.started.hasLabel(label)
        ? this.refuseMisplaced(fiber)
        : Effect.void
    })
    if (this.unreached.size === 0) return reach
    return Effect.andThen(
      Effect.provideService(this.stallIfPatchMissing(label), WorkflowInstance, this.run.instance),
      reach
    )
  }

  /** Stops the execution as failed if this fiber has taken a patch whose `before` is wrong. */
  refuseMisplaced(fiber: AnyFiber): Effect.Effect<void> {
    return Effect.flatMap(this.misplaced.fault([fiber]), (text) =>
      text === undefined ? Effect.void : Effect.die(new Error(this.run.refuse(text)))
    )
  }

  private stallIfPatchMissing(label: string) {
    return Effect.gen({ self: this }, function* () {
      const { run } = this
      if (this.started.hasLabel(label)) return
      const coroutine = run.coroutineOf(yield* Effect.fiber)
      // The body of an execution that is interrupted or compensating starts nothing, and must be able to end.
      if (coroutine.step === undefined && (run.state._tag === "stopping" || run.state._tag === "collecting")) return
      const [here, around] = [new WaitNames([label]), this.around(coroutine)]
      for (const [name, { bypass, next, within }] of this.unreached) {
        if (bypass !== undefined && this.known.has(name)) continue
        // A replay does not run a step, a race or a compensation that has ended. So even new code does not reach a
        // patch inside it.
        if (within !== undefined && !around.includes(within)) continue
        const named = yield* Effect.findFirst(next, (each) => here.hasAny([each]))
        if (Option.isNone(named)) continue
        // A later deploy has removed the call of `patched`, and kept the new step.
        if (yield* this.reached.hasAny(waitKinds.map((kind) => `${kind} ${name}`))) continue
        const waive = commandOf(run.shared.executions, "resume", run.ref, "--step", splitLabel(named.value)[1])
        const advice =
          bypass === undefined
            ? "Deploy code that calls patched with that name first, or interrupt the execution"
            : `Deploy code that has it. If all workers have it, a resume has changed the path. Then run: ${waive}`
        const text = `${run.label} has stalled, because this code reaches ${describe(label)} without the patch ${JSON.stringify(name)}, which the execution has taken. Nothing is lost. ${advice}`
        return yield* run.abandon(Cause.fail(new UnreadableWork(text)))
      }
    })
  }
}
