/**
 * One run of an execution, in the process that has its job: a replay of its journal, and then new work.
 *
 * A coroutine that asks for a step, a signal, a sleep or a child only joins the list of waits, and blocks. `drive.ts`
 * starts work and ends the waits, one at a time. So no coroutine sees a suspension until the whole run is closed.
 *
 * The run *delivers* its outcome to a wait, or *drops* the wait if its coroutine is interrupted. `stored/entries.ts`
 * defines "function" and "label".
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import type { SchedulerDispatcher } from "effect/Scheduler"
import { CurrentAttempt } from "effect/workflow/Activity"
import * as Workflow from "effect/workflow/Workflow"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import type { AnyExit } from "../../../stm/interop/compensations.ts"
import { type AnyFiber } from "../../../stm/interop/fibers.ts"
import type * as DJobs from "../../jobs/DJobs.ts"
import { Slot } from "../../jobs/worker/LentSlots.ts"
import { UnreadableWork } from "../../jobs/worker/SetAsideJobs.ts"
import { Store } from "../../../stm/store/Store.ts"
import { InWorkflow } from "../../../stm/context/inWorkflow.ts"
import {
  type Entry,
  isFailure,
  isTimer,
  isWork,
  labelOf,
  type Path,
  prefixes,
  type Ref,
  type Stall
} from "../stored/entries.ts"
import { labelOfWork } from "../stored/begunWork.ts"
import { WorkflowFailed } from "../stored/Executions.ts"
import type { Journal } from "../stored/Journal.ts"
import { keepingDefaults } from "../stored/keptDefaults.ts"
import { decodeExit, type Schemas, stalls } from "../stored/outcomes.ts"
import { isUnfinished, progressOf, unknownStep } from "../stored/progress.ts"
import { aliasesIn } from "../stored/release.ts"
import { describe } from "../stored/timeline.ts"
import { type Coroutine, type Interruption, onRun } from "./Coroutine.ts"
import { Coroutines } from "./Coroutines.ts"
import { CompensationLog } from "./CompensationLog.ts"
import { uncapturedDefects } from "./defects.ts"
import { Failures } from "./Failures.ts"
import { History, idOf } from "./History.ts"
import { OwnedWork } from "./OwnedWork.ts"
import { Patches } from "./Patches.ts"
import { promptMillis, type PromptWaits } from "./PromptWaits.ts"
import { ReplayedValues } from "./ReplayedValues.ts"
import type { RunState, Shared, State } from "./RunState.ts"
import { RunStorage } from "./RunStorage.ts"
import { UnclaimedWork } from "./UnclaimedWork.ts"
import {
  compensationInside,
  type HeadStart,
  hasMetDefect,
  isCancelled,
  isPlainStep,
  type Request,
  type StepState,
  unstorable,
  type Wait
} from "./Wait.ts"

export const CurrentRun = Context.Reference<WorkflowRun | undefined>("@weft/domain/WeftWorkflow/CurrentRun", {
  defaultValue: () => undefined
})

/** The step in whose code a fiber is. */
export const CurrentStep = Context.Reference<Wait | undefined>("@weft/domain/WeftWorkflow/CurrentStep", {
  defaultValue: () => undefined
})

/** Ends a dry run that would have to change something. */
export const endOfDryRun = Symbol.for("@weft/domain/WeftWorkflow/endOfDryRun")

/**
 * Call this before the function changes another execution. Ends a dry run. In any other run, it waits until the outcomes
 * on which the change may depend are stored.
 */
export const beforeCommand: Effect.Effect<void> = CurrentRun.use((run) =>
  run?.isDry ? run.abandon(Cause.fail(endOfDryRun)) : (run?.storage.untilCaughtUp ?? Effect.void)
)

/**
 * The maximum number of warnings that a process remembers. Names may contain data, so there may be any number of them.
 */
const maxRememberedWarnings = 1_000

/** Interrupts the calling fiber, even in a finalizer. No handler of errors can catch that. */
const suspendFiber: Effect.Effect<never> = Effect.withFiber((fiber) =>
  Workflow.suspend(Context.getUnsafe(fiber.context, WorkflowInstance))
)

/**
 * Runs code of the engine in a fiber of the workflow. The workflow's own code must not write outside a step
 * (`InWorkflow`). This lifts that rule, because the engine's writes are safe to replay.
 */
export const asEngine = <A, E, R>(self: Effect.Effect<A, E, R>, { store }: Shared) =>
  Effect.provideService(Effect.provideService(self, InWorkflow, undefined), Store, store)

/** Counts a wait that a signal, a child or data has ended, so that `weft problems` knows how long such waits take. */
export const reportWait = ({ job, shared }: Pick<RunState, "job" | "shared">, millis: number): void => {
  const tally = shared.store.engine.reporter?.tally("signal", job.queue)
  tally?.call()
  tally?.time(millis)
}

/** What the runs of one workflow share in a process. */
export interface Worker {
  readonly shared: Shared
  readonly workflow: Workflow.Any
  /** The names with which its code has called `patched`. */
  readonly knownPatches: Set<string>
  readonly promptWaits: PromptWaits
}

export class WorkflowRun implements RunState {
  readonly shared: Shared
  readonly ref: Ref
  readonly job: DJobs.Run<unknown, Store, number>
  readonly instance: WorkflowInstance["Service"]
  readonly journal: Journal
  /** Open once the worker stops. The run then leaves all further steps to another worker. */
  readonly stopped: Latch.Latch
  /** The run's slot in its worker's `concurrency`. `drive.ts` sets it. */
  slot: Slot = Slot.defaultValue()
  readonly promptWaits: PromptWaits
  /**
   * `false` if the run has lent its slot while it slept, and won't get it back, or its queue was paused or limited while
   * it waited. The run then ends, as if the worker stopped.
   */
  hasSlot = true
  /** Whether the run has suspended although it had more to do. The next run is then due immediately. */
  hasLeftEarly = false
  /** Whether the run only replays, and starts and stores nothing (`runDry` of `phases.ts`). */
  isDry = false
  /** Set once the run has stalled, because it has passed over work. `wait` is the new work, `defects` led there. */
  stalled:
    | { readonly stall: Stall; readonly wait: Wait | undefined; readonly defects: ReadonlyArray<unknown> }
    | undefined
  readonly history: History
  readonly patches: Patches
  readonly storage: RunStorage = new RunStorage(this)
  readonly compensationLog: CompensationLog = new CompensationLog(this)
  readonly unclaimed: UnclaimedWork = new UnclaimedWork(this)
  /** Returns the name under which the journal has some work, which differs if an operator has renamed it. */
  readonly aliasOf: ReturnType<typeof aliasesIn>
  readonly failures = new Failures()
  readonly owned: OwnedWork = new OwnedWork(this)
  readonly values: ReplayedValues = new ReplayedValues(this)
  readonly coroutines: Coroutines = new Coroutines({
    changed: () => this.changed(),
    started: (coroutine) => this.values.noteStart(coroutine),
    ended: (coroutine) => this.values.noteEnd(coroutine),
    reasonAfter: (exit) => this.reasonAfter(exit),
    compensationsAround: (coroutine) => this.compensationLog.around(coroutine),
    joins: (coroutine, others) => this.checkJoin(coroutine, others),
    orphaned: (children) => this.owned.orphan(children)
  })
  state: State
  /** The pending waits by their ids, the oldest first. */
  readonly waits = new Map<string, Wait>()
  /**
   * The steps that were waiting for signals inside their own code when the last run suspended. This run must restart
   * such a step before the step can wait for its signal again, so the step gets a head start (`headStart.ts`).
   */
  readonly resumed = new Map<string, HeadStart>()
  /**
   * The labels of the steps that this run has skipped, to reach the compensations behind them (`skipNewStep` in
   * `interruptExecution.ts`).
   */
  readonly skipped: Array<string> = []
  /** How often coroutines have asked for each label. A wait that was dropped does not count, and a race counts at its end. */
  readonly uses = new Map<string, number>()
  /** The original defects of the steps that have run in this run. Their copies in the journal have no stack trace. */
  readonly defects = new Map<string, unknown>()
  /** The store's time at the run's start, and at the latest iteration of its main loop. */
  readonly startMillis: number
  nowMillis: number
  /**
   * The latest event. `isNew`: it has ended a step that this run has started, so no earlier run has reached what
   * follows.
   */
  private lastEvent: { readonly millis: number; readonly headStart?: HeadStart | undefined; readonly isNew?: boolean }
  private sleeper: { readonly latch: Latch.Latch; readonly dispatcher: SchedulerDispatcher } | undefined

  constructor(
    { knownPatches, promptWaits, shared, workflow }: Worker,
    job: WorkflowRun["job"],
    journal: Journal,
    stopped: Latch.Latch,
    nowMillis: number
  ) {
    this.stopped = stopped
    this.shared = shared
    this.promptWaits = promptWaits
    this.ref = [workflow._tag, job.id]
    this.job = job
    this.instance = WorkflowInstance.initial(workflow, job.id)
    this.journal = journal
    this.history = new History(journal.events)
    this.patches = new Patches(this, knownPatches)
    this.aliasOf = aliasesIn(journal)
    this.state = {
      _tag: journal.has("compensating") ? "collecting" : journal.has("interrupt") ? "stopping" : "running"
    }
    this.startMillis = this.nowMillis = nowMillis
    this.lastEvent = { millis: nowMillis }
    for (const [name, { at, value }] of journal.all("started"))
      if (value === "waiting") this.resumed.set(name, { cameMillis: at, deliveredMillis: nowMillis })
  }

  get label(): string {
    return `Execution ${this.ref[1]} of workflow ${JSON.stringify(this.ref[0])}`
  }

  /**
   * Whether a wait has *rivals*, so that different things could happen next: there are several waits, or a fiber is
   * blocked in memory and may wake up at any time.
   */
  get hasRivals(): boolean {
    return this.waits.size > 1 || this.coroutines.absent().length > 0
  }

  // Whether the run must end soon, and leave the execution to a later run.
  get mustLeave(): boolean {
    return this.stopped.isOpen() || !this.hasSlot
  }

  get lastEventMillis(): number {
    return this.lastEvent.millis
  }

  /**
   * Tells the loop of `drive.ts` that something has changed. The loop wakes in a later task, so the current fiber first
   * runs as far as it can.
   */
  changed(): void {
    const sleeper = this.sleeper
    this.sleeper = undefined
    sleeper?.dispatcher.scheduleTask(() => sleeper.latch.openUnsafe(), 0)
  }

  /** Returns an effect that waits for the first change after this call, but at most `millis`. It says whether one came. */
  nextChange({ currentDispatcher: dispatcher }: AnyFiber, millis = Infinity): Effect.Effect<boolean> {
    this.sleeper = { latch: Latch.makeUnsafe(), dispatcher }
    const change = Effect.as(this.sleeper.latch.await, true)
    return millis === Infinity ? change : Effect.map(Effect.timeoutOption(change, Math.max(1, millis)), Option.isSome)
  }

  /**
   * Ends the run, so that its job fails with this cause. Nothing that the workflow does from then on is its outcome.
   *
   * Unless the cause is `WorkflowFailed`, the execution *stalls*: its job is retried, so a deploy can fix it. With
   * `WorkflowFailed`, the execution waits until an operator resumes or interrupts it.
   */
  abandon(cause: Cause.Cause<unknown>): Effect.Effect<never> {
    return Effect.suspend(() => {
      this.closeAsBroken(cause)
      return suspendFiber
    })
  }

  private closeAsBroken(cause: Cause.Cause<unknown>): void {
    if (this.state._tag !== "closed") this.state = { _tag: "closed", broken: cause }
    this.changed()
  }

  /**
   * Called when the workflow's code breaks a rule. Stops the execution as failed, and returns `text` for the caller's
   * error. An execution that is being interrupted must be able to end, so it is not stopped, and only the caller gets
   * the error.
   */
  refuse(text: string): string {
    const message = `${this.label} has failed, and waits to be resumed or interrupted. ${text}`
    if (!this.mustEnd) this.closeAsBroken(Cause.fail(new WorkflowFailed({ message })))
    return text
  }

  /**
   * Like `refuse`, but also stores the failure in the journal (as the entry `halt`), so that a resume can resolve it.
   */
  halt(fault: string): string {
    if (!this.mustEnd && this.state._tag !== "closed") this.state = { _tag: "closed", fault }
    this.changed()
    return fault
  }

  /** Whether the execution is being interrupted, so that an error must not keep it from ending. */
  get mustEnd(): boolean {
    return this.journal.has("interrupt") && this.state._tag !== "finalizing"
  }

  readonly stalls = (cause: Cause.Cause<unknown>): boolean => stalls(cause, this.mustEnd)

  /**
   * Called when a coroutine waits for other fibers. Stalls the execution if it does so inside `withCompensation`, and
   * one of these fibers was forked outside. The compensation log does not list the steps of such a fiber, so after a
   * failure nothing would compensate them. These steps may have begun by now, which is why the execution stalls instead
   * of failing.
   */
  private checkJoin(coroutine: Coroutine, others: ReadonlyArray<Coroutine>): void {
    const innermost = coroutine.step === undefined ? this.compensationLog.around(coroutine).at(-1) : undefined
    if (innermost === undefined || others.every((other) => other.outerCompensations.includes(innermost))) return
    const text = `${this.label} has stalled, because withCompensation waits for a fiber that was forked outside of it. The steps of that fiber could not be undone. Nothing is lost. Put withCompensation directly around the step, inside the fork, and deploy that`
    this.closeAsBroken(Cause.fail(new Error(text)))
  }

  /** Runs a part of the engine for a coroutine. The engine's interface has no errors, so an error ends the run. */
  guard<A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, never, Exclude<R, Store>> {
    const guarded = Effect.catch(asEngine(self, this.shared), (error) =>
      this.abandon(Cause.fail(this.storage.explain(error)))
    )
    return Effect.suspend(() => (this.state._tag === "closed" ? suspendFiber : guarded))
  }

  /** Logs a warning once for each topic, workflow and process. */
  warnOnce(text: string, topic = text): Effect.Effect<void> {
    const { reported } = this.shared
    const key = `${this.ref[0]} ${topic}`
    if (reported.has(key)) return Effect.void
    if (reported.size >= maxRememberedWarnings) reported.clear()
    reported.add(key)
    return Effect.logWarning(`${this.label} ${text}`)
  }

  /**
   * In a child workflow, records that a finalizer has asked for this work. If the parent starts the child again, the
   * child deletes the outcomes of such work, so that the finalizer really runs again the next time (`reopen.ts`).
   */
  noteCompensationWork(label: string): void {
    const { journal, nowMillis: at, state } = this
    if (
      state._tag === "finalizing" &&
      journal.has("parents") &&
      isWork(label) &&
      !journal.has("compensationWork", label)
    )
      journal.put("compensationWork", label, { at, value: state.compensates }, "later")
  }

  coroutineOf(fiber: AnyFiber): Coroutine {
    return this.coroutines.of(fiber, fiber.getRef(CurrentStep))
  }

  /** Blocks until the run delivers the entry. If the coroutine is interrupted, blocks until the run drops the wait. */
  ask(request: Request, path?: Path): Effect.Effect<Entry> {
    return Effect.withFiber((fiber) => {
      const coroutine = this.coroutineOf(fiber)
      // A sleep has nothing to compensate. A race is left out of the compensation log, too: only a replay asks for its
      // stored winner, so listing it would make the log differ from that of the first run.
      const owesNothing = isTimer(request.name) || request.name.startsWith(prefixes.race)
      const compensations = owesNothing ? [] : this.compensationLog.around(coroutine)
      return Effect.callback<Entry>((resume) => {
        if (this.state._tag === "closed") return resume(suspendFiber)
        const wait = this.add(request, { coroutine, compensations, resume }, path)
        // This effect runs if the coroutine is interrupted. It keeps the coroutine blocked until the run drops the
        // wait.
        return Effect.callback<void>((dropped) => {
          if (!this.waits.has(wait.id) || this.state._tag === "closed") return dropped(Effect.void)
          wait.interruption = this.coroutines.reason
          // The finalizers of an interrupted step may have done further work. A replay does not run that step, so
          // `failures` must learn of that work from the history.
          for (const label of this.history.deliveredInside(wait.id, "later"))
            this.failures.asked(label, coroutine, false)
          wait.resume = () => dropped(Effect.void)
          this.changed()
        }, onRun)
      }, onRun)
    })
  }

  /**
   * Counts a new wait in `uses`, and checks it against the rules for workflows. If the wait breaks one, returns a
   * message that tells how to fix the code. A job keeps only 500 characters of its failure, so these texts must stay
   * short.
   */
  private checkRules({
    attempt,
    coroutine: { signals, step },
    compensations,
    id,
    kind,
    label,
    name,
    path
  }: Wait): string | undefined {
    if (step !== undefined && compensations.length > 0) return compensationInside(step)
    if (step?.holds !== undefined && kind === "signal" && isTimer(name))
      return `It waits for ${describe(label)} inside ${describe(step.label)}, which has taken ${step.holds}. A suspension would release that. Use Effect.sleep or Effect.retry there, or wait outside the step. Deploy, and resume`
    if (step?.holds !== undefined && !isTimer(name))
      return `It waits for ${describe(label)} inside ${describe(step.label)}, which has taken ${step.holds}. A suspension or a crash would release that. End that step before the wait: Effect.andThen(stepWithLock, wait). Put a retry outside: Activity.retry(stepWithLock, { times: 3 }). Deploy, and resume`
    if (signals.has(label, attempt) && this.history.eventOf(id) === undefined)
      return `It has received ${describe(label)} already, and would get the same value again. To share it, fork the wait once, and join that fiber. In a loop, keep that name for the first iteration, and add the index to the later ones, also at the sender. Then deploy, and resume`
    const count = (this.uses.get(label) ?? 0) + 1
    this.uses.set(label, count)
    const isOnce = kind === "step" || isTimer(name) || name.startsWith(prefixes.race)
    const isRepeated = count > 1 || this.history.isUsedElsewhere(path)
    if (isOnce ? !isRepeated : count <= this.shared.maxJournalEntries) return undefined
    const often = isOnce ? "twice" : `more than ${count - 1} times (maxJournalEntries)`
    const once = isTimer(name)
      ? "fork the wait once, and join that fiber"
      : "ask once, before any branch or retry: Effect.flatMap(step, rest)"
    return `It reaches ${describe(label)} ${often}, and would get the first outcome again. To share that, ${once}. Otherwise add the index of the loop to the later names, or the outer Activity.CurrentAttempt. Replace Effect.retry with Activity.retry. Deploy, and resume`
  }

  private add(
    { kind, name, work }: Request,
    { coroutine, compensations, resume }: Pick<Wait, "coroutine" | "compensations" | "resume">,
    given: Path | undefined
  ): Wait {
    const label = labelOf(kind, name)
    const path = given ?? this.history.newPath(coroutine.path, label)
    if (!coroutine.isDoomed) this.failures.asked(label, coroutine, compensations.length > 0)
    const isFirstTime = this.lastEvent.isNew === true && !this.coroutines.hasReturned
    // If the execution has something to compensate, each plain step gets an entry `started` before it starts
    // (`drive.ts`).
    const isUnmarked = isPlainStep({ kind, name, work }) && compensations.length === 0 && !this.compensationLog.hasWork
    const wait: Wait = {
      kind,
      name,
      work,
      coroutine,
      compensations,
      resume,
      label,
      path,
      id: idOf(path),
      headStart: this.lastEvent.headStart,
      attempt: coroutine.fiber.getRef(CurrentAttempt),
      mayHaveRun: isUnmarked && !isFirstTime,
      isShielded: false,
      state: { _tag: "idle" },
      holds: undefined,
      children: new Set(),
      fiber: undefined,
      innerWaits: 0,
      interruption: undefined
    }
    // A step that must finish before the compensations must not repeat a nested step whose outcome was unstorable.
    const isUnstorable = this.state._tag === "stopping" && progressOf(this.journal, name) === "unstorable"
    const fault = this.checkRules(wait) ?? (isUnstorable ? unstorable(label, "") : undefined)
    if (fault !== undefined) wait.state = { _tag: "paused", fault }
    this.waits.set(wait.id, wait)
    this.history.reserveNamesInside(path)
    const isNew = !this.history.noteScheduled(wait.id)
    if (isNew && this.coroutines.hasReturned && coroutine.step === undefined)
      this.journal.addEvent(["scheduled", path], "later")
    this.compensationLog.asked(wait)
    if (coroutine.step !== undefined) coroutine.step.innerWaits++
    this.noteCompensationWork(label)
    if (work === undefined && fault === undefined) this.unclaimed.noteAsked(wait)
    this.changed()
    return wait
  }

  /** Like `ask`, and decodes the outcome. The first run decodes, too, so that it sees what each replay will. */
  outcome(request: Request, schemas: Schemas, path?: Path): Effect.Effect<Exit.Exit<any, any>> {
    return Effect.gen(() => this.outcomeSteps(request, schemas, path))
  }

  private *outcomeSteps(request: Request, schemas: Schemas, path: Path | undefined) {
    const { kind, name } = request
    const label = labelOf(kind, name)
    yield* this.patches.admit(label)
    const entry = yield* this.ask(request, path)
    const exit = yield* this.decode(label, schemas, entry)
    const coroutine = this.coroutineOf(yield* Effect.fiber)
    // The backoff of `Activity.retry` belongs to the failure before it. A resume deletes both.
    if (name.includes(prefixes.retry)) this.failures.before(coroutine).at(-1)?.labels.push(label)
    else if (Exit.isSuccess(exit)) this.failures.succeeded(label)
    // A resume repeats only the execution's own work. It keeps a failed signal from outside, which nobody would send
    // again.
    else if (isWork(label)) this.failures.add(label, coroutine, exit.cause, entry.repair)
    // The function has sent this defect itself, and fixed code will send something else.
    else if (entry.mustReplay === true && Exit.hasDies(exit) && !this.failures.resets(label))
      this.failures.add(label, coroutine, exit.cause)
    return exit
  }

  /**
   * Decodes a stored outcome. If new code can't read the entry, the run stalls. Rethrowing the error would make it a
   * defect of the workflow, and Effect would run the compensations.
   */
  decode(label: string, schemas: Schemas, { value }: Entry): Effect.Effect<Exit.Exit<any, any>> {
    return Effect.matchEffect(decodeExit(schemas, value, keepingDefaults(this, label)), {
      onSuccess: (exit) => Effect.succeed(this.failures.received(exit)),
      onFailure: (error) => this.abandon(Cause.fail(this.unreadable(describe(label), error)))
    })
  }

  unreadable(what: string, { message }: { readonly message: string }): Error {
    return new UnreadableWork(
      `${this.label} has stalled, because this code can't read the stored outcome of ${what}. Nothing is lost. Deploy code whose Schema reads it. ${message}`
    )
  }

  /** Marks the stored event of a path as taken, or adds a new one to the history. */
  noteEvent(
    how: "delivered" | "deliveredAfterCancel" | "cancelled",
    path: Path,
    urgency: "beforeWork" | "later" | "never"
  ): void {
    if (this.history.take(path, urgency !== "never"))
      this.journal.addEvent([how, path], urgency === "never" ? "later" : urgency)
  }

  private remove(wait: Wait, headStart: HeadStart | undefined): void {
    this.waits.delete(wait.id)
    this.unclaimed.held.delete(wait)
    if (isCancelled(wait)) for (const each of wait.coroutine.ancestry) each.hasMetDefect = hasMetDefect(wait)
    // The cleanup of that branch may outlast the run.
    if (wait.coroutine.step !== undefined && isCancelled(wait))
      this.unclaimed.noteLoss(labelOfWork(wait.kind, wait.name), wait.coroutine)
    // A replay does not run the code inside a finished step or race. So the coroutine learns from the history which
    // signals that code has received.
    for (const label of this.history.deliveredInside(wait.id))
      if (!isWork(label)) wait.coroutine.signals.add(label, wait.attempt)
    if (wait.coroutine.step !== undefined) wait.coroutine.step.innerWaits--
    this.lastEvent = { millis: this.nowMillis, headStart, isNew: wait.fiber !== undefined }
    this.coroutines.reason = wait.interruption ?? "lost"
    this.coroutines.hasReturned = false
  }

  /**
   * Ends a wait by delivering its outcome. If `isLogged` is false, the history gets no new event, and each replay
   * delivers the outcome as soon as it is asked for.
   */
  deliver(wait: Wait, entry: Entry, isLogged: boolean): void {
    const { coroutine, compensations, kind, label, name, path } = wait
    const isNewSignal = kind === "signal" && !isTimer(name) && this.history.eventOf(wait.id) === undefined
    const headStart = isNewSignal ? { cameMillis: entry.at, deliveredMillis: this.nowMillis } : wait.headStart
    const began = isNewSignal ? (this.journal.get("owned", name) ?? this.journal.get("awaited", label)) : undefined
    if (began !== undefined && entry.at - began.at <= promptMillis) this.promptWaits.notePrompt()
    const isAfterCancel = isCancelled(wait)
    // The history needs an event only where a replay could take another order. With rivals, the event must be stored
    // before further work. A step without rivals needs none. A signal needs one, because it may come before or after an
    // interrupt. So does the start of a child, because a child may be started twice. A step inside a race needs
    // one, so that a replay which skips the race knows its name.
    const needsEvent = kind !== "step" || path.length > 1
    const urgency = isAfterCancel || this.hasRivals ? "beforeWork" : needsEvent ? "later" : "never"
    this.noteEvent(isAfterCancel ? "deliveredAfterCancel" : "delivered", path, isLogged ? urgency : "never")
    this.history.noteDelivered(label)
    this.remove(wait, isTimer(name) ? undefined : headStart)
    if (!isWork(label)) coroutine.signals.add(label, wait.attempt)
    if (!isFailure(entry)) for (const { labels } of compensations) labels.add(label)
    for (const child of entry.children ?? []) this.owned.hold(coroutine, child)
    this.values.noteOutcome(coroutine, label, entry.at)
    wait.resume(Effect.succeed(entry))
  }

  /**
   * Ends the wait for a step that returns nothing, without running the step. The function continues as if it had
   * succeeded.
   */
  skip(wait: Wait): void {
    this.skipped.push(wait.label)
    for (const compensation of wait.compensations) compensation.hasSkipped = true
    this.pass(wait)
  }

  /** Ends a wait that needs no outcome, and leaves no event. */
  pass(wait: Wait): void {
    this.remove(wait, undefined)
    wait.resume(Effect.succeed({ at: this.nowMillis, value: { value: null } }))
  }

  /** Notes that a plain step may have taken effect, and that nothing waits for its outcome any more. */
  giveUp(wait: Wait, value: "interrupted" | "failed" = "interrupted"): void {
    const at = this.journal.get("started", wait.name)?.at ?? this.nowMillis
    if (isPlainStep(wait) && !this.journal.has("step", wait.name))
      this.journal.put("started", wait.name, { at, value }, "later")
  }

  /**
   * Handles a step that has run, but whose outcome can't be stored. It may have taken effect. Storing a failure instead
   * would hide that, so the execution waits for an operator. A resume runs the step again, and an interrupt does not.
   */
  pauseUnstorable(name: string, why: string): StepState {
    const label = labelOf("step", name)
    const paused: StepState = { _tag: "paused", fault: unstorable(label, why) }
    this.journal.remove("step", name, "now")
    this.journal.put("started", name, { at: this.nowMillis, value: "unstorable" }, "now")
    for (const wait of this.waits.values()) if (wait.label === label) wait.state = paused
    return paused
  }

  /** In a child workflow, records that an earlier run may have begun a step that this run has not reached. */
  noteUnknownStep(): void {
    if (this.journal.has("parents") && !this.compensationLog.hasWork)
      this.journal.put("started", unknownStep, { at: this.nowMillis, value: "interrupted" }, "later")
  }

  /**
   * Ends the wait of an interrupted coroutine without an outcome, once its work no longer runs. The coroutine can then
   * run its finalizers and end.
   */
  drop(wait: Wait, isLogged: boolean): void {
    const isNew = this.history.eventOf(wait.id) === undefined
    const reason = hasMetDefect(wait) ? "died" : wait.interruption
    // Work that is spared may still succeed. A replay must then deliver that, to register its compensation.
    const isSpared = reason === "died" && wait.interruption === undefined && wait.work?._tag === "outside"
    this.noteEvent("cancelled", wait.path, isLogged && !isSpared ? "beforeWork" : "never")
    this.remove(wait, this.lastEvent.headStart)
    if (wait.kind === "step" || isTimer(wait.name)) this.uses.set(wait.label, 0)
    // If this run has started the step, it has called `giveUp` when the step ended. A refused step has never started.
    const isInDoubt = wait.mayHaveRun && wait.fiber === undefined && wait.state._tag === "idle"
    // An entry under its name would make a step that is held back look begun, and the next run could start it.
    if (isNew && isInDoubt && this.unclaimed.holding(wait).length > 0) this.noteUnknownStep()
    else if (isNew && (isInDoubt || isUnfinished(this.journal, wait.name))) this.giveUp(wait)
    if ((isNew || reason === "died") && wait.work?._tag === "outside") this.owned.release(wait.name, reason)
    const entry = this.journal.get(wait.kind, wait.name)
    for (const child of entry?.children ?? []) if (isNew) this.owned.release(child, reason)
    // This step has failed, but the function never sees that, because another failure has interrupted its coroutine. A
    // resume that repeats that other failure must repeat this step, too.
    if (wait.kind === "step" && entry && isFailure(entry) && wait.interruption !== "lost")
      this.failures
        .before(wait.coroutine)
        .at(-1)
        ?.labels.push(wait.label, ...(entry.repair?.forget ?? []))
    if (wait.interruption !== undefined) return wait.resume(Effect.interrupt)
    for (const other of this.waits.values()) other.isShielded ||= other.coroutine.isShielded
    this.coroutines.interrupt(wait.coroutine)
  }

  /** Returns why the end of one fiber interrupts others. */
  reasonAfter(exit: AnyExit): Interruption {
    if (Exit.isSuccess(exit)) return "lost"
    const mayGoOn = this.state._tag === "running" && uncapturedDefects(this.instance.workflow, exit.cause).length > 0
    return mayGoOn ? "died" : "failed"
  }

  /** Starts the function or a finalizer. */
  fork<R>(self: Effect.Effect<unknown, unknown, R>, context: Context.Context<R>): Coroutine {
    // When this fiber ends, Effect interrupts its forks before it notifies the supervisor of the end. So the reason for
    // these interruptions is set here, in time.
    const noteEnd = (exit: AnyExit) =>
      Effect.sync(() => {
        this.coroutines.reason = this.reasonAfter(exit)
        this.owned.hasReturned = Exit.isSuccess(exit)
      })
    this.owned.hasReturned = false
    return this.coroutines.fork<R>(Effect.scoped(Effect.onExit(self, noteEnd)), context)
  }

  /** Interrupts all coroutines, and waits for their ends. Steps end first, because they may use the function's resources. */
  readonly close: Effect.Effect<void> = Effect.gen(() => this.closeSteps());

  private *closeSteps() {
    if (this.state._tag !== "closed") this.state = { _tag: "closed" }
    const waits = [...this.waits.values()]
    this.waits.clear()
    for (const areSteps of [true, false]) {
      const isSelected = ({ step }: Coroutine) => (step !== undefined) === areSteps
      const roots = this.coroutines.roots.filter(isSelected)
      this.instance.suspended ||= roots.length > 0
      for (const coroutine of [...roots, ...this.coroutines.deferred].filter(isSelected))
        this.coroutines.interrupt(coroutine)
      for (const wait of waits) if (isSelected(wait.coroutine)) wait.resume(suspendFiber)
      yield* Fiber.awaitAll(roots.map(({ fiber }) => fiber))
    }
  }
}
