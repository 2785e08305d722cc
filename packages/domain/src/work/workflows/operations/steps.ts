/**
 * Runs the activities of a workflow, each in a fiber of its own, and puts their outcomes into the journal.
 * `WeftWorkflow.ts` calls `runStep` for each activity.
 *
 * A *step* is one attempt of an activity. A *plain* step runs first, and its outcome is stored afterwards. A
 * *transactional* step commits its writes together with its outcome. After an outage, a step has no outcome, and the
 * execution *stalls*: its job is retried.
 */
import * as Cause from "effect/Cause"
import * as ClusterSchema from "effect/cluster/ClusterSchema"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Activity from "effect/workflow/Activity"
import { InMemoryThreshold } from "effect/workflow/DurableClock"
import * as Workflow from "effect/workflow/Workflow"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { withoutPromise } from "../../../backend/input/promises.ts"
import { withRealTimers } from "../../../backend/time/hostClock.ts"
import { storeNow } from "../../../backend/time/storeTime.ts"
import { causeWithoutSecrets } from "../../../backend/withoutSecrets.ts"
import { messageOf } from "../../../data/leases/describeCause.ts"
import type { AnyExit } from "../../../stm/interop/compensations.ts"
import { Store } from "../../../stm/store/Store.ts"
import { InWorkflow } from "../../../stm/context/inWorkflow.ts"
import { isInTransaction } from "../../../stm/run/runTransaction.ts"
import * as Tx from "../../../stm/Tx.ts"
import { OnWait } from "../../../stm/waiting/OnWait.ts"
import { localWork } from "../../../data/leases/LocalWork.ts"
import type { Coroutine } from "../run/Coroutine.ts"
import type { Probe } from "../run/DataWaits.ts"
import { allowsWork } from "../run/decisions/waitStatus.ts"
import { hasFault, type StepState, type Wait, type Work } from "../run/Wait.ts"
import { CurrentStep, type WorkflowRun } from "../run/WorkflowRun.ts"
import { type Entry, isTimer, labelOf, type Outcome } from "../stored/entries.ts"
import { together } from "../stored/Executions.ts"
import { encodeExit } from "../stored/outcomes.ts"
import { abortable, runInsideTransaction, type Transactor } from "./insideTransaction.ts"
import { withFramesOf } from "../../../stm/interop/stackFrames.ts"

type AnyActivity = Activity.Activity<any, any, any>

/**
 * Makes an activity a transaction of another kind than `Tx.transact`. With
 * `activity.annotate(WeftWorkflow.Transact, PostgresTx.transact)`, its SQL commits together with its result.
 */
export const Transact: Context.Reference<Transactor | undefined> = Context.Reference<Transactor | undefined>(
  "@weft/domain/WeftWorkflow/Transact",
  { defaultValue: () => undefined }
)

/**
 * Says that a step may ask for other nested steps, sleeps, signals or children when it restarts, as one that charges
 * whatever is still unpaid. Write `activity.annotate(WeftWorkflow.Nondeterministic, true)`.
 *
 * Without it, such a step looks like changed code, and stalls its execution. With it, Weft can't notice a rename directly
 * inside that step, so the renamed work would run again.
 */
export const Nondeterministic: Context.Reference<boolean> = Context.Reference<boolean>(
  "@weft/domain/WeftWorkflow/Nondeterministic",
  { defaultValue: () => false }
)

/** A step that has begun. */
interface Step {
  readonly run: WorkflowRun
  readonly activity: AnyActivity
  readonly wait: Wait
  readonly entryOf: (outcome: Outcome) => Effect.Effect<Entry<"step">>
}

const idle: StepState = { _tag: "idle" }

/** The error that rolls back the transaction of a step which must not write any more, as after an interrupt. */
const refused = Symbol.for("@weft/domain/WeftWorkflow/refused")

const stall = ({ activity, run }: Step, cause: Cause.Cause<unknown>) => {
  const text = `${run.label} has stalled in the step "${activity.name}", and will try it again. ${messageOf(cause)}`
  return run.abandon(withFramesOf(cause, Cause.fail(new Error(text, { cause: Cause.squash(cause) }))))
}

/**
 * Runs a step, and stores its journal entry in the same transaction. If the journal has no such entry afterwards, the
 * step has written nothing.
 */
const runTransactional = Effect.fnUntraced(function* (step: Step, transactor: Transactor) {
  const { activity, entryOf, run, wait } = step
  const { journal, shared, storage } = run
  const context = yield* Effect.context<any>()
  if ((Context.getOrUndefined(context, Store) ?? shared.store).engine !== shared.store.engine)
    return yield* Effect.die(new Error(`The step "${activity.name}" is a transaction, but not of the workflows' store`))
  // Effect repeats an interrupted activity by itself, unless the workflow instance is marked as suspended. Inside one
  // transaction, the writes of both runs would be committed. So the activity gets an instance with that flag.
  const inside = context.pipe(
    Context.add(Store, shared.store),
    Context.add(WorkflowInstance, { ...Context.get(context, WorkflowInstance), suspended: true })
  )
  const probe: Probe = {
    key: wait.name,
    step: Effect.scoped(withoutPromise("transaction", activity.execute)).pipe(
      abortable,
      Effect.flatMap((value) => encodeExit(activity, Exit.succeed(value))),
      Effect.flatMap(entryOf)
    ),
    // The casts are right: the context of an activity has the services of its transaction, or else the transaction
    // dies.
    transact: <A>(body: Effect.Effect<A, unknown, any>, onWait: () => void) =>
      Effect.provideContext(
        transactor(body) as Effect.Effect<A, unknown, any>,
        Context.add(inside, OnWait, onWait)
      ) as Effect.Effect<A, unknown>
  }
  const enter = (state: StepState) => {
    if (wait.state._tag !== "aborting") wait.state = state
    run.changed()
  }
  // If this step is the run's only wait, its commit also stores the unsaved changes of the journal. Otherwise the run
  // has stored them before the step began.
  const isAlone = !run.hasRivals
  // The step's own code runs first, and the reads that protect its commit come afterwards. A step that calls `Tx.retry`
  // without having read anything could never wake, and is refused. If the engine's own reads came first, that mistake
  // would go unnoticed.
  const attempt = Effect.gen(function* () {
    // A step that waits for data runs again when the data comes. The execution may have been interrupted by then.
    if (!allowsWork(run, wait)) return yield* Effect.fail(refused)
    enter({ _tag: "running" })
    const entry = yield* probe.step
    const writes = [storage.record("step", wait.name, entry), storage.write(isAlone ? storage.unsaved : [])]
    const [isInterrupted] = yield* run.guard(Effect.all([storage.fence, storage.noteProgress, ...writes], together))
    if (isInterrupted || !allowsWork(run, wait)) return yield* Effect.fail(refused)
    wait.state = { _tag: "committing" }
  })
  const exit = yield* Effect.exit(probe.transact(attempt, () => enter({ _tag: "waitsForData", probe })))
  if (Exit.isSuccess(exit) || Cause.squash(exit.cause) === refused) return
  if (Cause.hasInterruptsOnly(exit.cause) || run.stalls(exit.cause)) return yield* stall(step, exit.cause)
  if (wait.state._tag !== "committing") return yield* exit
  // A transactor may fail after its commit. The step has then succeeded.
  const stored = yield* run.guard(shared.executions.entry(run.ref, "step", wait.name))
  return stored === undefined ? yield* exit : journal.learn("step", wait.name, stored)
})

const storeOutcome = Effect.fnUntraced(function* (
  { activity, entryOf, run, wait }: Step,
  coroutine: Coroutine,
  exit: AnyExit
) {
  for (const child of run.owned.takeFrom(coroutine)) wait.children.add(child)
  const entry = yield* entryOf(yield* encodeExit(activity, exit))
  const cause = Exit.isFailure(exit) ? exit.cause : undefined
  const repair = run.failures.take(cause, wait.path)
  const needsRepair = cause !== undefined && Object.keys(repair.choices).length > 0
  run.journal.put("step", wait.name, needsRepair ? { ...entry, repair } : entry, "now")
  run.journal.remove("started", wait.name, "later")
  return idle
})

/** Runs a step, and returns the next state of its wait. */
const runToEnd = Effect.fnUntraced(function* (step: Step, transactor: Transactor | false) {
  const { activity, run, wait } = step
  const coroutine = run.coroutineOf(yield* Effect.fiber)
  const ran = yield* (transactor ? runTransactional(step, transactor) : activity.execute).pipe(
    Effect.catchCauseIf(run.stalls, (cause) => {
      // An interrupt need not wait for the end of an outage, unless a compensation depends on the step.
      const isGivenUp =
        run.state._tag === "stopping" && wait.compensations.length === 0 && wait.coroutine.step === undefined
      return isGivenUp ? Effect.interrupt : stall(step, cause)
    }),
    Effect.tapCauseIf(Cause.hasDies, (cause) => {
      run.defects.set(wait.label, Cause.squash(cause))
      return Effect.logWarning(`${run.label} has a defect in the step "${activity.name}"`, causeWithoutSecrets(cause))
    }),
    Workflow.intoResult,
    Effect.exit
  )
  if (run.state._tag === "closed") return idle
  if (Exit.isSuccess(ran) && ran.value._tag === "Complete") {
    const { exit } = ran.value
    if (Exit.isFailure(exit)) return yield* storeOutcome(step, coroutine, exit)
    if (transactor) return idle
    const stored = Effect.andThen(withoutPromise("step", exit), storeOutcome(step, coroutine, exit))
    return yield* Effect.catchDefect(stored, (defect) => Effect.succeed(run.pauseUnstorable(wait.name, String(defect))))
  }
  run.giveUp(wait, Exit.isFailure(ran) && Cause.hasDies(ran.cause) ? "failed" : "interrupted")
  // The step has died, and the workflow does not turn defects into results (`CaptureDefects`). So the execution stalls.
  // But if it is being interrupted, it must be able to end, and the step is left without an outcome.
  if (Exit.isFailure(ran)) return allowsWork(run, wait) ? yield* stall(step, ran.cause) : idle
  return { _tag: "paused" } satisfies StepState
})

/**
 * Returns the workflow as its steps see it, without the annotation `SuspendOnFailure`. With it, Effect would suspend at
 * each step that fails, before the workflow's function could handle the error.
 */
const workflowForSteps = (workflow: Workflow.Any): Workflow.Any => {
  if (!Context.get(workflow.annotations, Workflow.SuspendOnFailure)) return workflow
  const annotations = Context.omit(Workflow.SuspendOnFailure, Workflow.CaptureDefects)(workflow.annotations)
  return Object.create(workflow, { annotations: { value: annotations } })
}

const defaultThreshold = InMemoryThreshold.defaultValue()

/**
 * Returns the longest sleep inside a step that does not suspend the execution. A suspension would start the step again,
 * and repeat its calls. So a step gets at least Effect's default threshold, even if the code around it has a lower one.
 */
const thresholdInside = (outside: Context.Context<any>): Duration.Duration => {
  const threshold = Context.get(outside, InMemoryThreshold)
  return threshold === Duration.zero ? defaultThreshold : Duration.max(threshold, defaultThreshold)
}

const transactorOf = ({ annotations }: AnyActivity): Transactor | false =>
  Context.get(annotations, Transact) ?? (Context.get(annotations, ClusterSchema.WithTransaction) && Tx.transact)

const workOf = (run: WorkflowRun, activity: AnyActivity, context: Context.Context<any>): Work => {
  const transactor = transactorOf(activity)
  const start = (wait: Wait) => {
    const { instance, nowMillis: began, shared, state } = run
    const compensates = state._tag === "finalizing" ? { compensates: state.compensates } : {}
    const isAfterInterrupt = state._tag === "unwinding" ? { isAfterInterrupt: true } : {}
    const entryOf = (value: Outcome) =>
      Effect.map(storeNow(shared.store.engine.backend), (at) => ({
        at,
        value,
        took: at - began,
        ...compensates,
        ...isAfterInterrupt,
        ...(run.journal.all("patch").size > 0 && { patches: run.journal.all("patch").size }),
        ...(wait.children.size > 0 && { children: [...wait.children] })
      }))
    const running = Effect.onExit(runToEnd({ run, activity, wait, entryOf }, transactor), (exit) => {
      const isAborted = wait.state._tag === "aborting"
      if (!hasFault(wait)) wait.state = Exit.isSuccess(exit) ? exit.value : idle
      return Exit.isSuccess(exit) || isAborted ? Effect.void : run.abandon(exit.cause)
    })
    const own = WorkflowInstance.initial(workflowForSteps(instance.workflow), instance.executionId)
    const inside = withRealTimers(context).pipe(
      Context.add(WorkflowInstance, own),
      Context.add(CurrentStep, wait),
      Context.add(InMemoryThreshold, thresholdInside(context)),
      Context.add(InWorkflow, (holds) => void (wait.holds = holds ?? wait.holds))
    )
    return run.coroutines.fork(running, inside, wait).fiber
  }
  return { _tag: transactor ? "transactional" : "plain", start, isVoid: activity.successSchema.ast._tag === "Void" }
}

/**
 * Returns the name under which a step is stored. The compensations of two steps may use activities with the same name,
 * and both must run. So the second one gets a name that also says which work it compensates.
 */
const storedNameOf = ({ journal, state }: WorkflowRun, name: string, attempt: number): string => {
  const key = `${name}/${attempt}`
  if (state._tag !== "finalizing") return key
  const own = `${name} (for ${state.compensates})/${attempt}`
  return journal.has("step", own) || (journal.get("step", key) ?? state).compensates !== state.compensates ? own : key
}

export const runStep = Effect.fnUntraced(function* (run: WorkflowRun, activity: AnyActivity, attempt: number) {
  const context = yield* Effect.context<any>()
  if (isInTransaction(context))
    return new Workflow.Complete({
      exit: yield* Effect.exit(runInsideTransaction(run, activity, attempt, transactorOf(activity)))
    })
  const name = storedNameOf(run, run.aliasOf("step", activity.name), attempt)
  if (Context.get(activity.annotations, Nondeterministic)) run.unclaimed.nondeterministic.add(labelOf("step", name))
  // Effect makes an activity of a short sleep. Inside a step it needs no entry, and so no name of its own.
  if (isTimer(activity.name) && Context.get(context, CurrentStep) !== undefined) {
    yield* run.patches.admit(labelOf("step", name))
    const sleep = localWork.get(run.shared.store.engine)?.track("sleeping", activity.execute) ?? activity.execute
    return new Workflow.Complete({ exit: yield* Effect.exit(sleep) })
  }
  const exit = yield* run.outcome({ kind: "step", name, work: workOf(run, activity, context) }, activity)
  return new Workflow.Complete({ exit })
})
