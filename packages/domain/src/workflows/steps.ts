/** Runs the activities of a workflow, or returns their outcomes from the journal. */
import * as Cause from "effect/Cause"
import * as ClusterSchema from "effect/cluster/ClusterSchema"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import type * as Activity from "effect/workflow/Activity"
import * as Workflow from "effect/workflow/Workflow"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { messageOf } from "../collections/queue/leases/describeCause.ts"
import { isInTransaction } from "../transaction/run/runTransaction.ts"
import { Store } from "../transaction/Store.ts"
import * as Tx from "../transaction/Tx.ts"
import { type Entry, labelOf, now, type Outcome, together } from "./Executions.ts"
import { decodeExit, encodeExit, type Schemas, stalls } from "./outcomes.ts"
import type { Instance, WorkflowRun } from "./WorkflowRun.ts"

type Step = Activity.Activity<any, any, any>

/** Runs an effect as a transaction of the store, as `Tx.transact` and `PostgresTx.transact` do. */
export type Transactor = <A, E, R>(body: Effect.Effect<A, E, R>) => Effect.Effect<A, unknown, unknown>

/**
 * Makes an activity a transaction of another kind than `Tx.transact`. With
 * `activity.annotate(WeftWorkflow.Transact, PostgresTx.transact)`, its SQL commits together with its result.
 */
export const Transact: Context.Reference<Transactor | undefined> = Context.Reference<Transactor | undefined>(
  "@weft/domain/WeftWorkflow/Transact",
  { defaultValue: () => undefined }
)

/** Set inside a transactional step. */
const IsTransactional = Context.Reference<boolean>("@weft/domain/WeftWorkflow/IsTransactional", {
  defaultValue: () => false
})

export const suspended: Workflow.Suspended = new Workflow.Suspended({})

/** Decodes an entry for a run. Effect would turn an entry that new code can't read into a defect, and compensate. */
export const decodeOrStall = (run: WorkflowRun, what: string, schemas: Schemas, { value }: Pick<Entry, "value">) =>
  Effect.catch(decodeExit(schemas, value), ({ message }) => {
    const text = `${run.label} has stalled, because this code can't read the stored outcome of ${what}. Nothing is lost. Deploy code whose Schema reads it. ${message}`
    return run.abandon(Cause.fail(new Error(text)))
  })

const entryOf = (value: Outcome, began: number) => Effect.map(now, (at): Entry => ({ at, value, took: at - began }))

const succeed = (activity: Step) =>
  Effect.flatMap(activity.execute, (value) => encodeExit(activity, Exit.succeed(value)))

/**
 * Runs a step in one transaction with its entry. Returns `"waits"` if the step has called `Tx.retry`, and `"refused"` if
 * the execution was interrupted.
 */
const commitStep = Effect.fnUntraced(function* (run: WorkflowRun, activity: Step, key: string, began: number) {
  // The same step may have run beside this one, or may have committed although it was interrupted.
  const stored = run.shared.executions.journal.get([...run.ref, "step", key])
  const [, found] = yield* Effect.all([run.fence, stored], together)
  if (Option.isSome(found)) return found.value
  if (run.refusesWork) return "refused"
  const outcome = yield* Tx.orElse(Effect.scoped(succeed(activity)), () => Effect.undefined)
  if (outcome === undefined) return "waits"
  const entry = yield* entryOf(outcome, began)
  yield* run.record("step", key, entry)
  return entry
})

const runTransactional = Effect.fnUntraced(function* (
  run: WorkflowRun,
  activity: Step,
  key: string,
  transactor: Transactor,
  isNested: boolean
) {
  const { store } = run.shared
  const context = yield* Effect.context<any>()
  if ((Context.getOrUndefined(context, Store) ?? store).engine !== store.engine)
    return yield* Effect.die(new Error(`The step "${activity.name}" is a transaction, but not of the workflows' store`))
  const inside = Context.add(Context.add(context, Store, store), IsTransactional, true)
  const transact = <A>(body: Effect.Effect<A, unknown, any>) =>
    // The cast is right: the context of an activity has the services of its transaction, or that dies.
    Effect.provideContext(transactor(body) as Effect.Effect<A, unknown, any>, inside) as Effect.Effect<A, unknown>
  const step = Effect.scoped(succeed(activity))
  // This waits as the step does. It always fails, so that the writes of the step are dropped.
  const untilReady = Effect.exit(transact(Effect.andThen(step, Effect.fail("ready"))))
  const began = yield* Effect.provideService(now, Store, store)
  while (true) {
    const result = yield* run.asStepInFlight(transact(commitStep(run, activity, key, began)))
    if (typeof result === "object") return result
    if (result === "waits" && !isNested && (yield* run.whileStepsRun(untilReady))) continue
    if (result === "waits")
      run.probes.set(key, { key, transact, step: Effect.flatMap(step, (it) => entryOf(it, began)) })
    return yield* Workflow.suspend(yield* WorkflowInstance)
  }
})

/**
 * Stores the outcome of a plain step, or the failure of a transactional one, and returns the entry that counts. A transactor
 * may fail after its commit. The step has then succeeded.
 */
const storeOutcome = Effect.fnUntraced(function* (
  run: WorkflowRun,
  key: string,
  value: Outcome,
  began: number,
  mayExist: boolean
) {
  const found = mayExist ? yield* run.shared.executions.journal.get([...run.ref, "step", key]) : Option.none()
  if (Option.isSome(found)) return found.value
  const made = yield* entryOf(value, began)
  const entry = run.outcomes.get(key) ?? made
  run.outcomes.set(key, entry)
  yield* run.record("step", key, entry)
  return entry
})

/** Runs a step that has no entry. Returns its entry, or how it has suspended. */
const runNew = Effect.fnUntraced(function* (run: WorkflowRun, activity: Step, key: string, outer: Instance) {
  const { annotations } = activity
  const transactor =
    Context.get(annotations, Transact) ?? (Context.get(annotations, ClusterSchema.WithTransaction) && Tx.transact)
  const began = yield* run.guard(now)
  const instance = WorkflowInstance.initial(outer.workflow, outer.executionId)
  instance.interrupted = run.instance.interrupted
  const body: Effect.Effect<Entry | Outcome, unknown, any> = transactor
    ? runTransactional(run, activity, key, transactor, run.isInsideStep(outer))
    : succeed(activity)
  const ran = body.pipe(
    Effect.catchCauseIf(stalls, (cause) => {
      const text = `${run.label} has stalled in the step "${activity.name}", and will try it again. ${messageOf(cause)}`
      return run.abandon(Cause.fail(new Error(text, { cause: Cause.squash(cause) })))
    }),
    // The journal keeps no stack.
    Effect.tapCauseIf(Cause.hasDies, (cause) =>
      Effect.logWarning(`${run.label} has a defect in the step "${activity.name}"`, cause)
    ),
    Workflow.intoResult,
    Effect.provideService(WorkflowInstance, instance)
  )
  const stored = Effect.flatMap(ran, (result): Effect.Effect<Entry | Workflow.Suspended> => {
    if (instance.failed) run.haltedStep ??= activity.name
    if (result._tag === "Suspended") return Effect.succeed(result)
    const { exit } = result
    if (Exit.isSuccess(exit) && "at" in exit.value) return Effect.succeed(exit.value)
    const outcome = Exit.isSuccess(exit) ? Effect.succeed(exit.value) : encodeExit(activity, exit)
    return Effect.flatMap(outcome, (value) => run.checkpoint(storeOutcome(run, key, value, began, Boolean(transactor))))
  })
  return yield* transactor ? stored : run.asStepInFlight(stored)
})

export const runStep = Effect.fnUntraced(function* (run: WorkflowRun, activity: Step, attempt: number) {
  const { name } = activity
  const context = yield* Effect.context<WorkflowInstance>()
  if (isInTransaction(context)) {
    // An activity inside a transactional step commits with that step, or not at all. So it needs no entry.
    if (Context.get(context, IsTransactional))
      return new Workflow.Complete({ exit: yield* Effect.exit(activity.execute) })
    const message = `The activity "${name}" can't run inside a transaction. Annotate it with ClusterSchema.WithTransaction instead`
    return yield* Effect.die(new Error(message))
  }
  const key = `${name}/${attempt}`
  yield* run.noteName("step", key, name)
  run.failures.asks(name)
  const label = labelOf("step", key)
  let entry = run.entry("step", key)
  if (entry === undefined) {
    // Nobody knows when the data of a waiting step has changed. So a time limit that has ended comes first.
    if (run.order.isExpected(label)) yield* run.order.turn(label, run.knownMillis + 1)
    if (run.broken !== undefined) return yield* Effect.interrupt
    if (run.refusesWork || run.isCompensationWaiting) return suspended
    yield* run.checkRoom
    const result = yield* runNew(run, activity, key, Context.get(context, WorkflowInstance))
    if (Workflow.isResult(result)) return result
    entry = result
  }
  // The first run decodes, too, so that it sees what each replay will.
  const exit = yield* decodeOrStall(run, `the step "${name}"`, activity, entry)
  run.order.markDelivered(label)
  run.failures.gets(name, attempt, exit)
  return new Workflow.Complete({ exit })
})
