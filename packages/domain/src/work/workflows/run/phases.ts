/**
 * Takes a run from its start to its `Result`, for `handleJob.ts`. `runPhases` goes through these phases, and `drive.ts`
 * carries out the decisions in each:
 * - The workflow's function runs, or is replayed, until it ends.
 * - After a failure, the journal records that compensation begins, and the run waits until its children have stopped.
 * - The finalizers run, the last one first. After a failure, these include the compensations.
 * - The run stops the children and items that the execution still owns.
 *
 * The run can pause in any phase. It is then `Suspended` until a signal or a time, or `Halted` until an operator
 * resumes it.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { capitalize } from "effect/String"
import * as Workflow from "effect/workflow/Workflow"
import { causeWithoutSecrets } from "../../../backend/withoutSecrets.ts"
import { messageOf } from "../../../data/leases/describeCause.ts"
import { type AnyExit, type Finalizer, finalizersOf, takeFinalizers } from "../../../stm/interop/compensations.ts"
import { labelOf, type Repair } from "../stored/entries.ts"
import { keepingDefaults } from "../stored/keptDefaults.ts"
import { decodeExit, encodeExit } from "../stored/outcomes.ts"
import { isUnfinished } from "../stored/progress.ts"
import type { Question } from "../stored/reopen.ts"
import { describe, listOf } from "../stored/timeline.ts"
import type { Coroutine } from "./Coroutine.ts"
import type { Probe } from "./DataWaits.ts"
import { progressedAfterInterrupt } from "./decisions/delivery.ts"
import { awaitedBackoffs, awaitedLabels, dueOf, faultToReport, waitsOnlyForOwnWork } from "./decisions/waitStatus.ts"
import { capturesDefects, uncapturedDefects } from "./defects.ts"
import { drive, noteAwaited } from "./drive.ts"
import { hasThrown, lacksCompensations, stallAt } from "./stalls.ts"
import { storeStartedSteps } from "./startedSteps.ts"
import type { WorkflowRun } from "./WorkflowRun.ts"
import { withFramesOf } from "../../../stm/interop/stackFrames.ts"

/** The execution has failed, and waits until an operator resumes it. */
export interface Halted extends Question, Repair {
  readonly _tag: "Halted"
  readonly error?: unknown
  /** The cause of `error`, kept for its stack frames. */
  readonly cause?: Cause.Cause<unknown>
  readonly isInCompensation: boolean
}

export interface Suspended {
  readonly _tag: "Suspended"
  readonly labels: ReadonlyArray<string>
  readonly dueMillis: number
  readonly probes: ReadonlyArray<Probe>
}

export type Result = { readonly _tag: "Ended"; readonly exit: AnyExit } | Halted | Suspended

/**
 * If a coroutine waits for something in memory, no signal will wake its suspended execution. The execution then runs
 * again after half its age, but at least after this many milliseconds.
 */
const minRecheckMillis = 60_000

const isInterruption = (exit: AnyExit): boolean => Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause)

export const haltedFor = (text: string, isInCompensation: boolean): Halted => ({
  _tag: "Halted",
  text,
  forget: [],
  choices: {},
  isInCompensation
})

const haltedBy = (run: WorkflowRun, cause: Cause.Cause<unknown>, isInCompensation: boolean): Halted => {
  const repair = run.failures.take(cause)
  const [label] = repair.forget
  const text =
    label !== undefined
      ? `${capitalize(describe(label))} has failed`
      : Object.keys(repair.choices).length === 0
        ? "Its code has failed"
        : "Its code has failed. Later steps may have handled a failure, or undone earlier work. So a resume repeats a step only if you name it"
  const error = (Cause.hasDies(cause) && label !== undefined && run.defects.get(label)) || Cause.squash(cause)
  return { ...haltedFor(text, isInCompensation), ...repair, error, cause }
}

const mergeHalts = (halts: ReadonlyArray<Halted>): Halted | undefined =>
  halts[0] && {
    ...halts[0],
    forget: halts.flatMap(({ forget }) => forget),
    choices: Object.assign({}, ...halts.map(({ choices }) => choices))
  }

/**
 * Returns the `Result` of a run that has closed before the execution's end: what it waits for, or why it has halted.
 */
const pauseOf = (run: WorkflowRun, isInCompensation: boolean): Halted | Suspended => {
  const { journal, nowMillis, state } = run
  const waits = [...run.waits.values()]
  noteAwaited(run)
  for (const { name } of waits.filter(({ innerWaits }) => innerWaits > 0))
    journal.put("started", name, { at: run.resumed.get(name)?.cameMillis ?? nowMillis, value: "waiting" }, "later")
  const fault = (state._tag === "closed" ? state.fault : undefined) ?? faultToReport(run)
  if (fault !== undefined) return haltedFor(fault, isInCompensation)
  if (run.hasLeftEarly) return { _tag: "Suspended", labels: [], dueMillis: nowMillis, probes: [] }
  // A coroutine that waits for a semaphore or a queue in memory most likely depends on another coroutine, whose signal
  // will wake the execution. In case it does not, the execution also runs again after a while.
  const recheckMillis = Math.max(minRecheckMillis, (nowMillis - journal.get("start")!.at) / 2)
  const latest = run.coroutines.absent().some(({ isAwaited }) => isAwaited) ? nowMillis + recheckMillis : Infinity
  return {
    _tag: "Suspended",
    labels: [...new Set([...awaitedLabels(run), ...awaitedBackoffs(run)])],
    dueMillis: waits.reduce((first, wait) => Math.min(first, dueOf(run, wait) ?? first), latest),
    probes: waits.flatMap(({ state }) => (state._tag === "waitsForData" ? state.probe : []))
  }
}

/**
 * Carries out decisions until a coroutine has ended. Then interrupts its forks that still have waits, and lets these
 * waits end. Returns the coroutine's exit, or `undefined` if the run must pause.
 */
const exitOf = Effect.fnUntraced(function* (run: WorkflowRun, { fiber }: Coroutine) {
  const { storage } = run
  // Only a success may go on with a postponed outcome. A failure must first see an interrupt, which that commit finds.
  const isDone = () => (storage.isAhead ? fiber.pollUnsafe()?._tag === "Success" : fiber.pollUnsafe() !== undefined)
  if (!(yield* storage.keepingOutcome(drive(run, isDone)))) return yield* Effect.as(storage.savePostponed(), undefined)
  const exit = fiber.pollUnsafe()!
  if (Exit.isFailure(exit) && run.stalls(exit.cause)) return yield* Effect.failCause(exit.cause)
  if (run.waits.size === 0) return exit
  run.coroutines.reason = run.reasonAfter(exit)
  const forks = [...run.waits.values()].flatMap(({ coroutine }) => (coroutine.step ? [] : coroutine.ancestry.reverse()))
  for (const coroutine of forks) coroutine.fiber.interruptUnsafe()
  return (yield* drive(run, () => run.waits.size === 0)) ? exit : undefined
})

/** Returns the exit that the execution will have, or why it waits for a resume. Fails if the run must be retried. */
const finalExitOf = Effect.fnUntraced(function* (run: WorkflowRun, exit: AnyExit) {
  const { instance, journal } = run
  const { annotations } = instance.workflow
  const compensating = journal.get("compensating")
  if (compensating !== undefined) {
    const stored = decodeExit(instance.workflow, compensating.value, keepingDefaults(run, labelOf("compensating", "")))
    return yield* Effect.mapError(stored, (it) => run.unreadable("its function", it))
  }
  if (journal.has("interrupt", "unsafe")) return Exit.interrupt()
  if (Exit.isSuccess(exit)) return progressedAfterInterrupt(run) ? Exit.interrupt() : exit
  const halted = haltedBy(run, exit.cause, false)
  const defects = uncapturedDefects(instance.workflow, exit.cause)
  const own = defects.filter((defect) => !run.failures.isOfOutcome(defect))
  // No deploy removes a defect that is stored in an outcome. Only a resume repeats that work.
  const needsResume = own.length < defects.length && capturesDefects(instance.workflow) === undefined
  const halts = !isInterruption(exit) && (needsResume || Context.get(annotations, Workflow.SuspendOnFailure))
  // `escapes`: the failure does not become the execution's result, so the job fails and is retried.
  const escapes = isInterruption(exit) || defects.length > 0
  if (halts || (journal.has("parents") && (!escapes || journal.has("interrupt")))) {
    const value = { forget: halted.forget, choices: journal.has("interrupt") ? {} : halted.choices }
    journal.put("repair", "", { at: run.nowMillis, value }, "later")
  }
  // An execution that was interrupted must end, instead of waiting for a resume or being retried.
  if ((halts || escapes) && journal.has("interrupt")) return Exit.interrupt()
  if (halts) return halted
  const escaped = defects.length > 0 ? hasThrown(run, [...defects, ...own].at(-1)) : Cause.squash(exit.cause)
  if (escapes) return yield* Effect.failCause(withFramesOf(exit.cause, Cause.die(escaped)))
  return Exit.failCause(Cause.fromReasons(exit.cause.reasons.filter((reason) => !Cause.isInterruptReason(reason))))
})

/**
 * Records in the journal that compensation begins, so that no later run continues the function. A compensation may wait
 * or fail, and a later run may replay the function with fixed code. If the function then went past its old failure, it
 * could ship an order that was already refunded.
 */
const beginCompensating = Effect.fnUntraced(function* (run: WorkflowRun, finalExit: AnyExit) {
  const { instance, journal, owned } = run
  if (journal.has("compensating")) return
  owned.releaseAll()
  const hasWork = finalizersOf(instance.scope).length > 0 || owned.namesIn("released", "stopping").length > 0
  if (!hasWork) return
  // The current code has not reached these unfinished steps. After a rollback, the old code must not run them between
  // two compensations.
  for (const [name, { at }] of journal.all("started"))
    if (isUnfinished(journal, name)) journal.put("started", name, { at, value: "interrupted" }, "now")
  journal.put("compensating", "", { at: run.nowMillis, value: yield* encodeExit(instance.workflow, finalExit) }, "now")
})

/** Runs the finalizers, the last one first, and takes each from the list. If one fails, the others still run. */
const finalize = Effect.fnUntraced(function* (
  run: WorkflowRun,
  finalizers: Array<Finalizer>,
  finalExit: AnyExit,
  context: Context.Context<never>
) {
  const halts: Array<Halted> = []
  while (finalizers.length > 0) {
    const finalizer = finalizers.pop()!
    const [label] = run.compensationLog.labelsOf(finalizer)
    if (label !== undefined && Exit.isSuccess(finalExit)) continue
    run.state = { _tag: "finalizing", compensates: label ?? labelOf("finalizers", `${finalizers.length}`) }
    // Forget the failures so far, so that a halt in this finalizer names only its own.
    run.failures.take(undefined)
    const coroutine = run.fork(
      run.compensationLog.isDone(finalizer) ? Effect.void : Effect.suspend(() => finalizer(finalExit)),
      context
    )
    const exit = yield* exitOf(run, coroutine)
    if (exit === undefined) {
      const pause = pauseOf(run, true)
      if (pause._tag === "Halted") return mergeHalts([...halts, pause])
      // After a shutdown, a sleep or a child, the next run finds the earlier failures again, and runs the other
      // compensations. A signal or data may never come, and must not hide those failures.
      if (!run.mustLeave && !waitsOnlyForOwnWork(run)) return mergeHalts(halts) ?? pause
      for (const { text } of halts) yield* Effect.logWarning(`${run.label} runs its other compensations. ${text}`)
      return pause
    }
    if (Exit.isFailure(exit)) halts.push(haltedBy(run, exit.cause, true))
    else run.compensationLog.recordDone(finalizer)
  }
  const left =
    Exit.isSuccess(finalExit) || run.journal.has("interrupt", "unsafe") ? "" : listOf(run.compensationLog.incomplete)
  if (left !== "") {
    const text = `It can't undo ${left}, because the effect inside its withCompensation has not succeeded with it. Undo that by hand, and interrupt the execution by force. For later executions, put withCompensation directly around each step, and give each wait inside it a time limit`
    halts.push(haltedFor(text, true))
  }
  return mergeHalts(halts)
})

const untilStopped = (run: WorkflowRun) => drive(run, () => run.owned.namesIn("released", "stopping").length === 0)

/**
 * Stops the children and items that must not outlive the execution. If the execution is itself a child, it waits
 * until they have stopped, because its parent may begin to compensate it as soon as it has ended.
 */
const stopRemainingWork = Effect.fnUntraced(function* (run: WorkflowRun, finalExit: AnyExit) {
  const names = run.owned.stoppedByEnd(Exit.isSuccess(finalExit))
  const left = listOf(names.map((name) => labelOf("signal", name)))
  if (left !== "")
    yield* run.warnOnce(
      `has ended, and so interrupts ${left}. To keep a child, wait for it, or start it with { discard: true, detached: true }`
    )
  run.owned.releaseAll(names)
  return !run.journal.has("parents") || (yield* untilStopped(run)) ? undefined : pauseOf(run, false)
})

/**
 * Runs the finalizers that belong to this run, not to the execution. `finalizers` are those that were already taken out
 * of the workflow's scope.
 */
const releaseResources = (run: WorkflowRun, finalizers: ReadonlyArray<Finalizer>) =>
  Effect.suspend(() => {
    const { compensationLog, instance } = run
    const left = [...finalizers, ...takeFinalizers(instance.scope, Exit.void)].filter(
      (each) => !compensationLog.isDurable(each)
    )
    // Each finalizer runs in a fiber of its own. If it asks for a step, the closed run interrupts that fiber, and this
    // must not hit the fiber of the job.
    return Effect.forEach(left.reverse(), (release) =>
      Effect.suspend(() => release(Exit.void)).pipe(
        Effect.catchCauseIf(Cause.hasDies, (cause) =>
          Effect.logWarning(`${run.label} can't release a resource`, causeWithoutSecrets(cause))
        ),
        Effect.forkChild({ uninterruptible: true }),
        Effect.flatMap(Fiber.await)
      )
    )
  })

/**
 * Runs the function, and returns the exit that the execution will have, or why it pauses. `onExit` gets the function's
 * own exit. Fails if the execution stalls.
 */
const runFunction = Effect.fnUntraced(function* <R>(
  run: WorkflowRun,
  body: Effect.Effect<unknown, unknown, R>,
  context: Context.Context<R>,
  onExit?: (exit: AnyExit | undefined) => void
) {
  const { compensationLog, journal } = run
  const exit = yield* exitOf(run, run.fork(body, context))
  onExit?.(exit)
  const pause = exit === undefined && !journal.has("compensating") ? pauseOf(run, false) : undefined
  // A dry run may have stopped before it has reached what a patch names.
  const isCutShort = run.hasLeftEarly || (run.isDry && exit === undefined && run.state._tag !== "closed")
  const misplaced = isCutShort ? undefined : yield* run.patches.misplaced.fault()
  if (misplaced !== undefined) return haltedFor(misplaced, false)
  if (pause !== undefined) return pause
  // Compensation has begun in an earlier run, but the function has not ended in this replay: fixed code may go further
  // than the code that failed. So the function is stopped here.
  if (exit === undefined) yield* run.close
  const finalExit = yield* finalExitOf(run, exit ?? Exit.void)
  if (finalExit._tag !== "Failure") return finalExit
  if (compensationLog.missing.length > 0) {
    const cause = exit?._tag === "Failure" ? exit.cause : finalExit.cause
    return yield* Effect.fail(lacksCompensations(run, `It ends with: ${messageOf(cause)}`, Cause.squash(cause)))
  }
  // A check that a deploy has added would otherwise undo an execution that is past it.
  const passed = run.state._tag === "running" && !Exit.hasDies(finalExit) ? run.unclaimed.passedOver() : []
  return passed.length > 0 ? yield* stallAt(run, passed) : finalExit
})

/**
 * A *dry run* replays the function as far as the journal goes. It starts and stores nothing, and runs no compensation.
 * `onExit` may look at the run before it closes.
 */
export const runDry = Effect.fnUntraced(function* <R>(
  run: WorkflowRun,
  body: Effect.Effect<unknown, unknown, R>,
  context: Context.Context<R>,
  onExit?: (exit: AnyExit | undefined) => void
) {
  run.isDry = true
  yield* Effect.addFinalizer(() => Effect.andThen(run.close, releaseResources(run, [])))
  return yield* Effect.exit(runFunction(run, body, context, onExit))
}, Effect.scoped)

/** Runs the workflow until it ends or pauses, and releases the resources of the run. Fails if the run is broken. */
export const runPhases = Effect.fnUntraced(function* <R>(
  run: WorkflowRun,
  body: Effect.Effect<unknown, unknown, R>,
  context: Context.Context<R>
): Effect.fn.Return<Result, unknown, Effect.Services<ReturnType<typeof drive>>> {
  const { compensationLog, instance } = run
  const finalizers: Array<Finalizer> = []
  yield* Effect.addFinalizer((exit) =>
    Effect.all([
      Effect.sync(() => compensationLog.countUnnamed()),
      run.close,
      storeStartedSteps(run, Exit.isFailure(exit)),
      releaseResources(run, finalizers)
    ])
  )

  // The process may be killed before its grace period ends, so the steps in flight are also recorded when that period
  // begins.
  const onStop = () =>
    Effect.andThen(
      Effect.sync(() => run.changed()),
      storeStartedSteps(run)
    )
  yield* Effect.forkScoped(Effect.flatMap(run.stopped.await, onStop))
  const finalExit = yield* runFunction(run, body, context)
  if (finalExit._tag === "Halted" || finalExit._tag === "Suspended") return finalExit

  run.owned.releaseSpared()
  run.state = { _tag: "unwinding" }
  instance.suspended = false
  instance.interrupted = isInterruption(finalExit)
  if (Exit.isFailure(finalExit)) {
    // An earlier run has crashed or stalled, perhaps in a step without an entry. This run may not have reached that
    // step.
    if (run.job.attempts > 1) run.noteUnknownStep()
    yield* beginCompensating(run, finalExit)
    if (!(yield* untilStopped(run))) return pauseOf(run, false)
  }

  compensationLog.countUnnamed()
  finalizers.push(...takeFinalizers(instance.scope, finalExit))
  return (
    (yield* finalize(run, finalizers, finalExit, context)) ??
    (yield* stopRemainingWork(run, finalExit)) ?? { _tag: "Ended", exit: finalExit }
  )
}, Effect.scoped)
