/**
 * Runs Effect's durable workflows on a Weft store, without a cluster. Start as many processes as you like.
 *
 * ```ts
 * const workers = Order.toLayer(processOrder).pipe(
 *   Layer.provideMerge(WeftWorkflow.layer()),
 *   Layer.provide(Store.layer(backend))
 * )
 * ```
 *
 * - **Starts, signals, `interrupt` and `resume` join your transaction.**
 * - **A plain activity runs at least once.** With `ClusterSchema.WithTransaction` or `Transact`, its writes and its
 *   result are one commit, so they take effect exactly once. Such a step can wait for data with `Tx.retry`.
 * - **An execution that fails undoes what it has done**, even in the losing branches of a race, and stops its children.
 * - **An outage, a bug or a bad deploy stops an execution**, and neither ends nor undoes it.
 * - **A suspended execution holds no worker.** To save a replay, an execution first stays in its worker for up to a
 *   second of sleeps. If the workflow's signals or children have come promptly, it also stays a second for each. With
 *   more than 60 journal entries, it stays for sleeps of up to a minute, unless its queue is limited or paused. It then
 *   lends its slot to others. `get` shows it as `running`, and `poll` as `Suspended`.
 * - **A sleep inside a step** of up to a minute holds its slot, and restarts if the step is repeated. One of up to an
 *   hour frees the slot and keeps its wake-up time, but counts towards `maxActive`.
 *
 * An execution replays its journal, as Temporal replays an event history, and its compensations make it a saga
 * (Garcia-Molina, Salem 1987, "Sagas").
 *
 * docs/guide/workflows.md has a complete program.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import type * as Schema from "effect/Schema"
import type * as Types from "effect/Types"
import * as Workflow from "effect/workflow/Workflow"
import * as WorkflowEngine from "effect/workflow/WorkflowEngine"
import { isSameValue } from "../../backend/content.ts"
import { invalidInput, isOutage } from "../../backend/errors.ts"
import { millisOption } from "../../backend/input/durations.ts"
import { checkOptions, requireKnownOptions } from "../../backend/input/knownOptions.ts"
import { wholeOption } from "../../backend/input/numbers.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { onlyOutside } from "../../stm/context/onlyOutside.ts"
import { Recognizer } from "../../stm/interop/compensations.ts"
import { checkInto, isInto } from "../../stm/interop/deferredInto.ts"
import { asOwnSide } from "../../stm/interop/ownRaces.ts"
import type * as DJobs from "../jobs/DJobs.ts"
import { workerOptionNames } from "../../data/leases/workerLifecycle.ts"
import { fairPriority } from "../jobs/stored/limits/byPriority.ts"
import { limitOptionNames } from "../jobs/types/optionNames.ts"
import { tracked } from "../../data/leases/LocalWork.ts"
import type { SharingOptions } from "../jobs/worker/runWorker.ts"
import { Store } from "../../stm/store/Store.ts"
import { adviceIn } from "../../stm/context/advice.ts"
import { attemptOf, isInTransaction } from "../../stm/run/runTransaction.ts"
import * as Tx from "../../stm/Tx.ts"
import { Checked, checkExecutions, type CheckReport } from "./check/check.ts"
import { roomyContext } from "./functionContext.ts"
import { handleJob, type Registered } from "./handleJob.ts"
import { engines } from "./manage.ts"
import { deferredResult, scheduleClock, signalItself } from "./operations/arrivals.ts"
import { awaitChild, startChild } from "./operations/children.ts"
import { resumeOnce, sendOnce } from "./operations/commands.ts"
import { keepFirstResult } from "./operations/into.ts"
import * as Patches from "./operations/patches.ts"
import type { Next } from "./operations/patches.ts"
import { runStep } from "./operations/steps.ts"
import { optionsOf } from "./options.ts"
import { awaitExit, exitOf, retryUnlessGone } from "./results.ts"
import { DataWaits } from "./run/DataWaits.ts"
import { PromptWaits } from "./run/PromptWaits.ts"
import type { Shared } from "./run/RunState.ts"
import { asEngine, CurrentRun, CurrentStep, beforeCommand, type WorkflowRun } from "./run/WorkflowRun.ts"
import { type EagerRun, startExecution } from "./start.ts"
import {
  childOf,
  childSignal,
  type Entry,
  labelOf,
  ofPayload,
  prefixes,
  type Ref,
  withPayload
} from "./stored/entries.ts"
import { Executions, now, sleepOf } from "./stored/Executions.ts"
import { startExpiry } from "./stored/expiry.ts"
import { labellingItems } from "./stored/itemMembers.ts"
import { takenItems } from "./stored/items.ts"
import { defaultsName, withKeptDefaults } from "./stored/keptDefaults.ts"
import { repairOnce } from "./stored/openLimits.ts"
import { defects, encodeExit, forever, jsonCodec, stalls } from "./stored/outcomes.ts"
import { comparisonOf } from "./stored/lastPayload.ts"
import * as Payload from "./stored/Payload.ts"
import * as Resume from "./stored/resume.ts"
import * as Scheduling from "./stored/scheduling.ts"
import { ifOwnEngineOrDie } from "./tenantGuard.ts"

export { awaitResult, type Execution, get, interruptAll, list, release, remove, resume } from "./manage.ts"
export type { Transactor } from "./operations/insideTransaction.ts"
export { Nondeterministic, Transact } from "./operations/steps.ts"
export { withOptions } from "./options.ts"
export type { CheckReport }
export { withScheduling } from "./stored/scheduling.ts"

/** Give all processes with one `name` the same options, except `concurrency` and `grace`. */
export interface Options extends Pick<DJobs.WorkerOptions, "grace"> {
  /** Prefix of the collections that hold the executions. Default: `workflow`. */
  readonly name?: string | undefined
  /**
   * Maximum number of executions of each workflow that this process runs concurrently. Those that sleep or are
   * suspended don't count. Default: 100.
   */
  readonly concurrency?: number | undefined
  /** Maximum number of executions of each workflow that run concurrently, across all processes. Default: unlimited. */
  readonly maxActive?: number | undefined
  /**
   * Limits the runs of each workflow, across all processes. Each start and each wake-up is a run. Default: unlimited.
   */
  readonly rateLimit?: { readonly max: number; readonly per: Duration.Input } | undefined
  /**
   * How long an execution is kept after it ends. After that, its idempotency key starts a new execution. A signal that
   * is sent before its execution exists is kept for the same time. Default: 30 days.
   */
  readonly keep?: Duration.Input | undefined
  /**
   * Maximum number of steps, sleeps, signals and children of one execution. Beyond that, it stops as failed. Default:
   * 10,000.
   */
  readonly maxJournalEntries?: number | undefined
  /**
   * Maximum size in bytes of one execution's payload, results and signals, as JSON. Beyond that, it stops as failed.
   * Default: 16 MiB.
   */
  readonly maxJournalBytes?: number | undefined
  /**
   * How long a step, a child or a queued item may continue after its fiber has ended, before `weft problems` reports
   * it. The execution still waits for it. Default: 5 minutes.
   */
  readonly settleTime?: Duration.Input | undefined
  /**
   * Lets tenants and partitions use this engine although it is built on another store. They then share all executions,
   * so put the tenant into each idempotency key. Default: `false`, which refuses their calls with `InvalidInput`.
   */
  readonly shared?: boolean | undefined
}

type Engine = WorkflowEngine.WorkflowEngine["Service"]

/** Returns the caller's workflow run, if the caller is inside a run of this engine. */
const runOf = (shared: Shared): Effect.Effect<WorkflowRun | undefined> =>
  CurrentRun.useSync((run) => (run?.shared === shared ? run : undefined))

const inRun = <A, R>(
  shared: Shared,
  use: (run: WorkflowRun) => Effect.Effect<A, never, R>
): Effect.Effect<A, never, R> =>
  Effect.flatMap(runOf(shared), (run) =>
    run === undefined ? Effect.die(new Error("Activities and durable waits work only inside a workflow")) : use(run)
  )

/**
 * Runs a call of the store for a method of Effect's `WorkflowEngine`, whose methods have no typed errors. Inside a
 * workflow, an error of the store ends the current run. Outside a workflow, it becomes a defect. It also becomes a
 * defect inside a transactional step, because such a step may continue waiting for data after its run has ended.
 */
const guarded = Effect.fnUntraced(function* <A, E>(shared: Shared, self: Effect.Effect<A, E, Store>) {
  const run = isInTransaction(yield* Effect.context()) ? undefined : yield* runOf(shared)
  return yield* run?.guard(self) ?? Effect.orDie(asEngine(self, shared))
})

const poll = Effect.fnUntraced(function* ({ executions }: Shared, workflow: Workflow.Any, ref: Ref) {
  const { job, result } = yield* executions.find(ref)
  if (result !== undefined) return new Workflow.Complete({ exit: yield* exitOf(executions, workflow, ref, result) })
  if (job?.state === "delayed" && job.failure === undefined) return new Workflow.Suspended({})
  if (sleepOf(job, yield* now) !== undefined) return new Workflow.Suspended({})
  if (job?.state !== "dead" && job?.state !== "cancelled") return undefined
  const halt = yield* executions.entry(ref, "halt")
  const defect = halt ? yield* defects.decode(halt.value.defect) : new Error(job.failure ?? "Cancelled")
  return new Workflow.Suspended({ cause: Cause.die(defect), failed: true })
}, Tx.transact)

/** Makes `refuseOther` of a payload. The caller has the services of the Schema, so this runs in its fiber. */
const refusingOther = ({ executions }: Shared, workflow: Workflow.Any, ref: Ref, given: object, json: Schema.Json) =>
  Effect.fnUntraced(function* (start: Entry) {
    const { value } = withPayload(start)
    if (isSameValue(value, json, "asStored")) return
    const stored = withKeptDefaults(value, yield* executions.entry(ref, "sent", defaultsName(ofPayload)))
    const difference = yield* Tx.outside(Payload.knownDifference(workflow.payloadSchema, stored, given, json))
    if (difference === undefined) return
    const message = `Execution ${ref[1]} of workflow "${ref[0]}" has the same idempotency key and a different payload: ${difference}. That execution stands, and this call did nothing. Use a new key for each distinct execution. To only wait for the first, use awaitResult. To let the first payload win, set onOtherPayload: "ignore" with WeftWorkflow.withOptions`
    return yield* invalidInput(message, { code: "IdempotencyKeyReused" })
  })

/**
 * An unknown execution is a defect, except if the caller is a workflow. A workflow may repeat its call after the other
 * execution has expired, and a defect would then make it undo its own steps.
 */
const dieIfUnknown = Effect.fnUntraced(function* ({ executions }: Shared, ref: Ref, verb: "interrupted" | "resumed") {
  if ((yield* CurrentRun) !== undefined || (yield* executions.results.has(ref))) return
  const text = `Workflow "${ref[0]}" has no execution ${JSON.stringify(ref[1])}, or it has expired. Nothing was ${verb}. Pass the id that execute or executionId returns, not the idempotency key`
  return yield* Effect.die(new Error(text))
})

/**
 * Effect's `resume` has no result, so this logs a warning if the resume repeats nothing, or is refused in a workflow.
 */
const resumeOrDie = Effect.fnUntraced(function* (shared: Shared, ref: Ref) {
  const run = yield* CurrentRun
  if (run !== undefined && (yield* CurrentStep) === undefined) {
    if (run.shared !== shared) {
      const text = `It resumes an execution of "${ref[0]}" in another engine outside a step, so each replay would repeat that one's latest failure. Nothing was resumed. Put the call into an Activity, deploy, and resume`
      return yield* Effect.die(new Error(run.refuse(text)))
    }
    const { idle, refusal = idle } = yield* resumeOnce(run, ref)
    return yield* refusal === undefined ? Effect.void : run.warnOnce(`has resumed nothing. ${refusal}`)
  }
  const { idle, isResumed } = yield* Effect.catchIf(
    Resume.resume(shared.executions, ref),
    ({ reason }) => run !== undefined && reason._tag === "InvalidInput",
    ({ message }) => Effect.succeed({ isResumed: false, idle: message })
  )
  if (idle !== undefined) yield* Effect.logWarning(idle)
  else if (!isResumed) yield* dieIfUnknown(shared, ref, "resumed")
})

/** The part of the engine that starts, watches and stops executions. */
const callerMethods = (shared: Shared, closed: Effect.Effect<never>): Omit<WorkflowEngine.Encoded, RunMethodName> => {
  const { executions, store } = shared
  const retried = <A, E>(self: Effect.Effect<A, E, Store>) =>
    store.engine.outages.retry(tracked(Store, "awaiting", self), isOutage)
  const untilClosed = <A, E>(self: Effect.Effect<A, E, Store>) =>
    guarded(shared, Effect.raceFirst(closed, asOwnSide(self)))
  const wait = <A, E>(self: Effect.Effect<A, E, Store>) => untilClosed(retried(self))
  const resultOf = Effect.fnUntraced(function* (workflow: Workflow.Any, ref: Ref, eager: EagerRun | undefined) {
    if (eager !== undefined) yield* eager.ended.await
    const exit = eager?.result ? exitOf(executions, workflow, ref, eager.result) : awaitExit(executions, workflow, ref)
    return new Workflow.Complete({ exit: yield* retried(exit) })
  })
  const interrupt = (how: "safe" | "unsafe") =>
    Effect.fnUntraced(function* (workflow: Workflow.Any, id: string) {
      const ref: Ref = [workflow._tag, id]
      const command = Effect.flatMap(executions.resume(ref, how), (isFound) =>
        isFound ? Effect.void : dieIfUnknown(shared, ref, "interrupted")
      )
      yield* guarded(shared, sendOnce(yield* runOf(shared), `${how} interrupt to ${ref.join("/")}`, command))
    })
  const execute = Effect.fnUntraced(function* (workflow: Workflow.Any, id: string, given: object, discard: boolean) {
    const ref: Ref = [workflow._tag, id]
    const { label } = jsonCodec(workflow.payloadSchema)
    const json = yield* Payload.encode(workflow.payloadSchema, given)
    // A workflow of another engine repeats its call in each replay, and must not be harmed by a deploy.
    const isCompared = optionsOf(workflow).onOtherPayload !== "ignore" && (yield* CurrentRun) === undefined
    const refuseOther = isCompared ? refusingOther(shared, workflow, ref, given, json) : undefined
    const comparison = yield* comparisonOf(workflow.payloadSchema, given, json)
    const payload = { json, scheduling: Scheduling.choose(workflow, given), refuseOther, ...comparison, ...label }
    const start = startExecution(executions, ref, payload)
    if (discard) return yield* guarded(shared, Effect.asVoid(start))
    if (workflow.suspendedRetrySchedule === undefined)
      return yield* untilClosed(Effect.flatMap(retried(start), (eager) => resultOf(workflow, ref, eager)))
    yield* wait(start)
    // The caller's schedule limits how long it waits for a suspended execution.
    return yield* wait(
      Tx.transact(
        Effect.flatMap(poll(shared, workflow, ref), (it) =>
          it ? Effect.succeed(it) : retryUnlessGone(executions, ref)
        )
      )
    )
  })
  return {
    // The cast is right: only a caller with `discard` gets no result.
    execute: (workflow, { discard, executionId, payload }) =>
      execute(workflow, executionId, payload, discard) as Effect.Effect<any>,
    awaitComplete: (workflow, id) => Effect.asVoid(wait(awaitExit(executions, workflow, [workflow._tag, id]))),
    poll: (workflow, id) =>
      Effect.map(guarded(shared, poll(shared, workflow, [workflow._tag, id])), Option.fromUndefinedOr),
    interrupt: interrupt("safe"),
    interruptUnsafe: interrupt("unsafe"),
    resume: (workflow, id) => guarded(shared, resumeOrDie(shared, [workflow._tag, id]))
  }
}

/**
 * Wraps Effect's `execute`, so that a call from inside a workflow starts a *child* workflow (`children.ts`). Effect's
 * own `execute` would interrupt a child only together with the whole parent. Here the child is also stopped if only the
 * fiber that has started it loses a race. All other callers get Effect's `execute` (`defaultExecute`).
 */
const withChildren = (shared: Shared, defaultExecute: Engine["execute"]): Engine["execute"] =>
  Effect.fnUntraced(function* (workflow, options): Effect.fn.Return<any, any, any> {
    const { detached = false, discard = false, executionId } = options
    const attempt = discard ? undefined : attemptOf(yield* Effect.fiber)
    if (attempt !== undefined) {
      const advice = adviceIn(attempt, {
        inside: "Use { discard: true }.",
        outside: "Wait for it after the transaction."
      })
      const message = `Workflow "${workflow._tag}" starts after the commit, so a transaction can't wait for it. ${advice}`
      return yield* Effect.die(new Error(message))
    }
    const run = yield* runOf(shared)
    if (run === undefined || (detached && !discard))
      return yield* Effect.andThen(beforeCommand, defaultExecute(workflow, options))
    const child = childOf(labelOf("signal", run.aliasOf("signal", childSignal([workflow._tag, executionId]))))!
    const scheduling = Scheduling.choose(workflow, options.payload, run.journal.get("start"))
    const made = yield* Payload.make(workflow.payloadSchema, options.payload)
    const payload = {
      ...made,
      ...(yield* comparisonOf(workflow.payloadSchema, options.payload, made.json)),
      scheduling
    }
    const mayOutlive = optionsOf(workflow).onParentSuccess !== "stop"
    return yield* discard
      ? Effect.as(startChild(run, child, payload, detached, mayOutlive), executionId)
      : awaitChild(run, workflow, child, payload, mayOutlive)
  })

/** The handles of an engine's collections. Like all handles, they belong to no store. */
type Handles = Pick<Shared, "dataWaits" | "executions">

const makeHandles = ({ maxActive, name = "workflow", rateLimit }: Options): Handles => {
  const executions = new Executions(name, { maxActive, rateLimit })
  return { executions, dataWaits: new DataWaits(executions) }
}

const makeShared = Effect.fnUntraced(function* (options: Options, handles: Handles) {
  const { maxJournalBytes = 16 * 2 ** 20, maxJournalEntries = 10_000, settleTime = "5 minutes" } = options
  wholeOption("maxJournalEntries of WeftWorkflow", maxJournalEntries, 1)
  wholeOption("maxJournalBytes of WeftWorkflow", maxJournalBytes, 1)
  const recognizer = new Recognizer()
  yield* recognizer.learnCopyOf(Workflow.make("check", { payload: {}, idempotencyKey: () => "" }))
  return {
    store: yield* Store,
    isShared: options.shared === true,
    ...handles,
    recognizer,
    maxJournalEntries,
    maxJournalBytes,
    settleMillis: Math.min(millisOption("settleTime of WeftWorkflow", settleTime), Number.MAX_SAFE_INTEGER),
    reported: new Set<string>()
  } satisfies Shared
})

/** Stores a signal. `isOfInto`: `DurableDeferred.into` or a race has sent it. */
const sendSignal = Effect.fnUntraced(function* (
  shared: Shared,
  keepMillis: number,
  [deferred, given]: Parameters<Engine["deferredDone"]>,
  isOfInto: boolean
) {
  const { executions, store } = shared
  const { deferredName: name, executionId, workflowName } = given
  const run = yield* runOf(shared)
  // A race or a queued item that has failed because of an outage has no outcome, just like a step. So nothing is
  // stored, and the run or the item is tried again.
  if (Exit.isFailure(given.exit) && stalls(given.exit.cause)) {
    const { cause } = given.exit
    const mustEnd = guarded(shared, executions.isInterrupted([workflowName, executionId]))
    if (name.startsWith(prefixes.item) && stalls(cause, yield* mustEnd)) return yield* Effect.die(Cause.squash(cause))
    if (run?.stalls(cause)) return yield* run.abandon(cause)
  }
  const outcome = yield* encodeExit(deferred, given.exit)
  const isOwn = run?.ref[0] === workflowName && run.ref[1] === executionId
  if (isOwn && !isInTransaction(yield* Effect.context())) {
    const exit = name.startsWith(prefixes.race)
      ? given.exit
      : yield* keepFirstResult(run, deferred, given.exit, outcome, isOfInto)
    return yield* signalItself(run, name, exit, outcome)
  }
  // The winner of a race inside a transaction is not stored (`arrivals.ts`).
  if (isOwn && name.startsWith(prefixes.race)) return
  // If the signal is the outcome of a queued item that this fiber has taken, the item's job is completed in the same
  // commit.
  const item = name.startsWith(prefixes.item) ? takenItems.get(yield* Effect.fiber) : undefined
  const complete = item?.store.engine === store.engine ? item.complete : Effect.void
  const signal = executions.signal([workflowName, executionId], name, outcome, keepMillis)
  const what = `signal ${name} to ${workflowName}/${executionId}`
  const send = guarded(shared, sendOnce(run, what, Effect.andThen(complete, signal)))
  yield* isOwn ? send : ifOwnEngineOrDie(shared, send)
})

type RunMethodName = "register" | "activityExecute" | "deferredResult" | "deferredDone" | "scheduleClock"

const make = Effect.fnUntraced(function* (options: Options, handles: Handles) {
  const { concurrency = 100, grace, keep = "30 days" } = options
  const keepMillis = millisOption("keep of WeftWorkflow", keep)
  if (keepMillis === 0) throw new RangeError("keep of WeftWorkflow must be longer than 0 ms")
  wholeOption("concurrency of WeftWorkflow", concurrency, 1)
  // A worker checks this only in the background, where it would fail again and again.
  if (grace !== undefined) millisOption("grace of WeftWorkflow", grace)
  const [shared, scope] = [yield* makeShared(options, handles), yield* Effect.scope]
  const { dataWaits, executions, store } = shared
  const [closed, checked] = [Deferred.makeUnsafe<never>(), yield* Checked]
  yield* Effect.addFinalizer(() => Deferred.interrupt(closed))
  const startCleanupTasks = yield* Effect.cached(
    Effect.andThen(
      Effect.forkIn(forever(Effect.forever(dataWaits.takeOver)), scope),
      keepMillis < Infinity ? startExpiry(executions, keepMillis, scope) : Effect.void
    )
  )
  const register = Effect.fnUntraced(
    function* (workflow: Workflow.Any, body: Registered["body"]) {
      yield* shared.recognizer.learnCopyOf(workflow)
      yield* checkInto(engine, workflow)
      const code = { shared, engine, workflow, body, knownPatches: new Set<string>(), promptWaits: new PromptWaits() }
      if (checked !== undefined) return void checked.push({ code, context: yield* Effect.context<never>() })
      yield* startCleanupTasks
      const watch = yield* dataWaits.watcher(concurrency)
      const registered = { ...code, watch }
      const queue = executions.queue(workflow._tag)
      const sharing: SharingOptions = { concurrency, grace, fairPriority, prefetch: 0 }
      yield* Effect.forkScoped(forever(queue.worker((last, job) => handleJob(registered, last, job), sharing)))
      yield* Effect.forkScoped(forever(repairOnce(executions, workflow._tag)))
    },
    Effect.provideService(Store, store)
  )
  // The engine of `makeUnsafe` would decode each stored outcome itself, and turn one that it can't read into a defect.
  // So `engine` below replaces `activityExecute`, `deferredResult` and `deferredDone`. The stubs that
  // `makeUnsafe` gets here are never called.
  const unused = () => Effect.never
  const methods: Omit<WorkflowEngine.Encoded, "register"> = {
    ...callerMethods(shared, Deferred.await(closed)),
    scheduleClock: (_, { clock }) => inRun(shared, (run) => scheduleClock(run, clock)),
    activityExecute: unused,
    deferredResult: unused,
    deferredDone: unused
  }
  const effectEngine = WorkflowEngine.makeUnsafe({ ...methods, register })
  const execute = withChildren(shared, effectEngine.execute)
  const engine: Engine = {
    ...effectEngine,
    register: (workflow, body) =>
      ifOwnEngineOrDie(
        shared,
        Effect.updateContext(effectEngine.register(workflow, body), (context) =>
          roomyContext(labellingItems(context).mapUnsafe)
        )
      ),
    execute: (workflow, options) => ifOwnEngineOrDie(shared, execute(workflow, options)),
    poll: (workflow, id) => ifOwnEngineOrDie(shared, effectEngine.poll(workflow, id)),
    interrupt: (workflow, id) => ifOwnEngineOrDie(shared, effectEngine.interrupt(workflow, id)),
    interruptUnsafe: (workflow, id) => ifOwnEngineOrDie(shared, effectEngine.interruptUnsafe(workflow, id)),
    resume: (workflow, id) => ifOwnEngineOrDie(shared, effectEngine.resume(workflow, id)),
    activityExecute: (activity, attempt) => inRun(shared, (run) => runStep(run, activity, attempt)),
    deferredResult: (deferred) => inRun(shared, (run) => deferredResult(run, deferred)),
    deferredDone: (...call) => Effect.withFiber((fiber) => sendSignal(shared, keepMillis, call, isInto(fiber)))
  }
  engines.set(engine, shared)
  return Context.make(WorkflowEngine.WorkflowEngine, engine)
})

/**
 * Provides Effect's `WorkflowEngine`. A process runs the workflows whose `toLayer` it has. Without any, it can still
 * start executions, send signals and wait for results.
 *
 * - Cost: a Layer builds the codecs of its collections once, about 150 KiB. So use the same Layer for all tenants.
 */
export const layer = (options: Options = {}): Layer.Layer<WorkflowEngine.WorkflowEngine, never, Store> => {
  checkOptions("WeftWorkflow.layer", options, {
    ...limitOptionNames,
    ...workerOptionNames,
    name: true,
    keep: true,
    maxJournalEntries: true,
    maxJournalBytes: true,
    settleTime: true,
    shared: true
  })
  let handles: Handles | undefined
  return Layer.effectContext(Effect.suspend(() => make(options, (handles ??= makeHandles(options)))))
}

/**
 * Replays the open executions against the code in `workflows`, and reports which of them a deploy of that code would
 * stop. Pass the `toLayer` of your workflows, with their services. If your engine has a `name`, provide it to them.
 *
 * The check starts no worker, runs no step and no compensation, and only reads the store. It replays each execution up to
 * its first unfinished step or wait. **Your code outside steps does run**, and so does all else that the Layer starts.
 *
 * ```ts
 * const { findings, isSafe } = yield* WeftWorkflow.check(Order.toLayer(processOrder))
 * ```
 *
 * - Errors: `InvalidInput` if the Layer has no workflow. What it finds is in the report, and no error.
 * - Cost: a read and a replay for each open execution, 32 at a time. It keeps the ids of all of them.
 */
export const check = <E, R, E2 = never, R2 = never>(
  workflows: Layer.Layer<never, E, R>,
  options?: {
    /** Called after each execution. */
    readonly onProgress?:
      | ((progress: { readonly checked: number; readonly total: number }) => Effect.Effect<unknown, E2, R2>)
      | undefined
  }
): Effect.Effect<
  CheckReport,
  E | Types.NoInfer<E2> | StoreError,
  Store | Exclude<R, WorkflowEngine.WorkflowEngine> | Types.NoInfer<R2>
> =>
  requireKnownOptions("WeftWorkflow.check", options, { onProgress: true }).pipe(
    Effect.andThen(onlyOutside("WeftWorkflow.check")),
    Effect.andThen(checkExecutions(Layer.provide(workflows, layer()), options?.onProgress ?? (() => Effect.void)))
  )

/**
 * Returns whether this execution runs the step `name`, which a deploy has added. Returns `false` if an earlier run of
 * the execution had started anything that `before` names. A signal counts only if the execution has waited for it, not
 * if it has merely arrived. The result is stored under `name`, so each replay gets the same. After a `true`, code that
 * lacks the patch does not start what `before` names. It leaves the execution to another worker.
 *
 * `before` names what follows the new step: a step, a sleep, a signal or a race by its name, and a child or a queued
 * item by its idempotency key. If another new step follows, name both that step and what follows it, because an
 * execution may have missed the first deploy. If several children or items share a key, put the workflow or the queue
 * first: `{ child: "Shipping/A17" }`. Each kind also takes a list: `{ step: ["pay 1", "pay 2"] }`.
 *
 * ```ts
 * if (yield* WeftWorkflow.patched(`mail ${month}`, { before: { sleep: `month ${month}` } })) yield* mail(month)
 * yield* DurableClock.sleep({ name: `month ${month}`, duration: "30 days" })
 * ```
 *
 * - Errors: none. The execution is failed if `before` has a form that can never match, if it names something
 *   that the code has reached before the call, or if one `name` is used in two places. It stalls before the new step
 *   if a wrong name has left a finished step behind.
 * - Cost: one entry of the journal. The first `true` takes at most one commit.
 */
export const patched = (
  name: string,
  options: { readonly before: Next }
): Effect.Effect<boolean, never, WorkflowEngine.WorkflowInstance> => {
  checkOptions("WeftWorkflow.patched", options, { before: true })
  return withRun("patched", (run) => Patches.patched(run, name, options.before))
}

const withRun = <A, R>(caller: string, use: (run: WorkflowRun) => Effect.Effect<A, never, R>) =>
  CurrentRun.use((run) =>
    run === undefined
      ? Effect.die(new Error(`${caller} works only inside a workflow that WeftWorkflow.layer runs`))
      : use(run)
  )

const mark = (marker: "added" | "removed", names: ReadonlyArray<string>) =>
  withRun(marker, ({ unclaimed }) => Effect.sync(() => names.forEach((name) => unclaimed.markers[marker].add(name))))

/**
 * Says that these steps are not old ones under new names, so that even an execution which is past their place runs
 * them. Without a marker, it would stall there. To let it skip them, use `patched`. Call this before the steps.
 *
 * It takes the names of steps, sleeps and signals, of the workflows of children, and of the queues of items.
 *
 * - Errors: none.
 * - Cost: none. It stores nothing.
 */
export const added = (...names: ReadonlyArray<string>): Effect.Effect<void, never, WorkflowEngine.WorkflowInstance> =>
  mark("added", names)

/**
 * Says that the code no longer has these steps, not even under new names. Without a marker, an execution that has run
 * one of them would stall at its next new step. Call this where the steps were, or earlier.
 *
 * It takes the names of steps, sleeps, signals and races, of the workflows of children, and of the queues of items.
 *
 * - Errors: none.
 * - Cost: none. It stores nothing.
 */
export const removed = (...names: ReadonlyArray<string>): Effect.Effect<void, never, WorkflowEngine.WorkflowInstance> =>
  mark("removed", names)
