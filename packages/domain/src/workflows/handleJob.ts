/** Handles the job of an execution: reads the journal, runs the workflow, and stores how that run has ended. */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Metric from "effect/Metric"
import * as Option from "effect/Option"
import * as Scope from "effect/Scope"
import * as Workflow from "effect/workflow/Workflow"
import { WorkflowEngine, WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { Store } from "../transaction/Store.ts"
import * as Tx from "../transaction/Tx.ts"
import { dueOf } from "./arrivals.ts"
import { afterBody } from "./compensations.ts"
import type { Watcher } from "./DataWaits.ts"
import { type Halt, labelOf, now, type Suspension, together, WorkflowFailed } from "./Executions.ts"
import { defects, encodeExit, jsonCodec, stalls } from "./outcomes.ts"
import { CurrentRun, WorkflowRun, type Shared } from "./WorkflowRun.ts"
import { awaited, resultOf } from "./timeline.ts"

/** A workflow that this process runs. */
export interface Registered {
  readonly shared: Shared
  readonly engine: WorkflowEngine["Service"]
  readonly workflow: Workflow.Any
  readonly body: (payload: object, id: string) => Effect.Effect<unknown, unknown, WorkflowInstance | WorkflowEngine>
  readonly watch: Watcher
}

/** How many of the things that an execution waits for are named in its job. */
const maxWaitsFor = 16

const durations = Metric.histogram("weft_workflow_millis", {
  description: "From the start of an execution until its end, in milliseconds",
  boundaries: Array.from({ length: 17 }, (_, i) => 4 ** i)
})

/** Reads the journal into the run. Only a run after a failure, an early signal or a wait for data also writes. */
const load = Effect.fnUntraced(function* (run: WorkflowRun, { wait }: Suspension) {
  const { dataWaits, executions } = run.shared
  const { journal } = executions
  const millis = yield* now
  const read = Effect.gen(function* () {
    // The first checkpoint finds the control in the read cache only if it was read by its key.
    const [stored, control] = yield* Effect.all(
      [journal.entries({ prefix: run.ref }), executions.control(run.ref), wait ? dataWaits.forget(wait) : Effect.void],
      together
    )
    // An early signal must not expire now. A `set` alone would leave its cell in the map's index of expiry times.
    for (const [key, { isEarly, ...entry }] of stored)
      if (isEarly === true) yield* Effect.andThen(journal.remove(key), journal.set(key, entry))
    const halt = stored.find(([key]) => key[2] === "halt")?.[1]
    if (halt === undefined) return stored
    // The cast is right, because the kind of an entry says what it has.
    const { forget, isInCompensation } = halt.value as Halt
    yield* run.job.check
    // An interrupted execution must take the same path as before, to collect the same compensations.
    const keys = [["halt", ""] as const, ...(isInCompensation || control.interrupt === undefined ? forget : [])]
    yield* journal.removeMany(keys.map(([kind, name]) => [...run.ref, kind, name] as const))
    return yield* journal.entries({ prefix: run.ref })
  })
  run.learn(yield* Tx.transact(read), millis)
})

/** Runs the workflow until it ends or suspends. Fails if the run is broken. */
const replay = Effect.fnUntraced(function* ({ body, engine }: Registered, run: WorkflowRun, payload: object) {
  const { instance } = run
  const running = body(payload, run.ref[1]).pipe(
    (self) => run.preemption.trackRun(instance, self),
    // A function that suspends interrupts its fiber, which could then end in no other way.
    Effect.forkChild({ startImmediately: true }),
    Effect.flatMap((fiber) => Effect.flatMap(Fiber.await(fiber), (exit) => afterBody(run, exit))),
    Workflow.intoResult,
    // The workflow gets the store of its own layer, which may be another than that of the engine.
    (self) =>
      Effect.updateContext(self, (context: Context.Context<never>) =>
        Context.omit(Store)(context).pipe(
          Context.add(WorkflowInstance, instance),
          Context.add(WorkflowEngine, engine),
          Context.add(CurrentRun, run)
        )
      )
  )
  const release = Effect.suspend(() => {
    run.broken ??= Cause.interrupt()
    const stop = run.fiber === undefined ? Effect.void : Fiber.interrupt(run.fiber)
    return Effect.all([stop, Scope.close(run.scope, Exit.void), Scope.close(instance.scope, Exit.void)])
  })
  const outcome = Effect.gen(function* () {
    const exit = yield* Fiber.await((run.fiber = yield* Effect.forkChild(running)))
    if (run.broken !== undefined) return yield* Effect.failCause(run.broken)
    const [failed] = run.failedCompensations
    if (failed !== undefined) return new Workflow.Suspended({ failed: true, cause: failed.cause })
    // A compensation that suspends ends the fiber. With `SuspendOnFailure`, so does one whose step has failed.
    if (run.isCompensationWaiting) return new Workflow.Suspended({ failed: instance.failed, cause: instance.cause })
    if (Exit.isFailure(exit)) return yield* Effect.die(Cause.squash(exit.cause))
    const result = exit.value
    const isStall = result._tag === "Complete" && Exit.isFailure(result.exit) && stalls(result.exit.cause)
    return isStall ? yield* Effect.as(result.exit, result) : result
  })
  return yield* Effect.ensuring(outcome, release)
})

const end = Effect.fnUntraced(function* (
  { workflow }: Registered,
  run: WorkflowRun,
  exit: Exit.Exit<unknown, unknown>
) {
  const outcome = yield* Effect.catchDefect(encodeExit(workflow, exit), (defect) =>
    Effect.die(
      new Error(
        `${run.label} has stalled, because its result does not fit its Schema. Deploy code in which it does. ${String(defect)}`
      )
    )
  )
  const ending = resultOf(outcome).outcome
  yield* Tx.transact(Effect.all([run.fence, run.job.complete(), run.shared.executions.end(run.ref, outcome, ending)]))
  // Often no caller waits for the result. A bug could then undo one order after the other, and nobody would know.
  if (Exit.isFailure(exit) && ending === "defect")
    yield* Effect.logError(`${run.label} has ended with a defect`, exit.cause)
  const metric = Metric.withAttributes(durations, { workflow: workflow._tag, ending })
  yield* Metric.update(metric, Math.max(0, (yield* now) - run.entry("start")!.at))
  return ending
})

const halt = Effect.fnUntraced(function* (run: WorkflowRun, cause: Cause.Cause<unknown>) {
  const error = Cause.squash(cause)
  const isInCompensation = run.isEnding
  const forget = isInCompensation ? run.failedCompensations.flatMap((it) => it.forget) : run.failures.entries(error)
  const value: Halt = { defect: yield* defects.encode(error), forget, isInCompensation }
  const step = run.haltedStep ?? (forget[0] && awaited(labelOf(...forget[0])).name)
  const what = step === undefined ? "Its code has failed" : `The step ${JSON.stringify(step)} has failed`
  const message = isInCompensation
    ? `${run.label} has failed, and waits to be resumed. A compensation is not done. ${what}`
    : `${run.label} has failed, and waits to be resumed or interrupted. ${what}`
  yield* Tx.transact(
    Effect.andThen(run.fence, run.shared.executions.journal.set([...run.ref, "halt", ""], { at: yield* now, value }))
  )
  return yield* new WorkflowFailed({ message, cause: error })
})

/**
 * Replaces the job by one that is due with the first clock. If a signal has come during the run, the job can start at
 * once. A signal that comes later finds the delayed job, and wakes it.
 */
const suspend = Effect.fnUntraced(function* ({ watch }: Registered, run: WorkflowRun) {
  const { job, probes, ref, shared } = run
  const names = [...run.missed].flatMap(([name, isAwaited]) => (isAwaited() ? [name] : []))
  const dueMillis = names.reduce((first, name) => Math.min(first, dueOf(run, name) ?? first), Infinity)
  const steps = Array.from(probes.keys(), (key) => labelOf("step", key))
  const waitsFor = [...steps, ...names.map((name) => labelOf("signal", name))].slice(0, maxWaitsFor)
  const replaceJob = Effect.fnUntraced(function* (value: Suspension) {
    const queue = shared.executions.queue(ref[0])
    const signals = shared.executions.journal.getMany(names.map((name) => [...ref, "signal", name] as const))
    const [, found] = yield* Effect.all([run.fence, signals], together)
    yield* job.complete()
    // A `resume` during the run has added a job that can start.
    const isDue = found.some(Option.isSome) || Option.isSome(yield* queue.get(job.id))
    const time = isDue ? {} : dueMillis < Infinity ? { at: dueMillis } : { delay: Infinity }
    yield* queue.add(value, { id: job.id, onDuplicate: "replace", ...time })
  })
  if (probes.size === 0) yield* Tx.transact(replaceJob({ waitsFor }))
  else yield* watch(ref, [...probes.values()], (wait) => replaceJob({ waitsFor, wait }))
})

export const handleJob = Effect.fnUntraced(function* (
  registered: Registered,
  last: Suspension,
  job: WorkflowRun["job"]
) {
  const { shared, workflow } = registered
  const run = new WorkflowRun(shared, workflow, job, last.waitsFor ?? [])
  yield* Effect.annotateCurrentSpan("weft.workflow", workflow._tag)
  yield* load(run, last)
  const start = run.entry("start")
  if (start === undefined) return
  const payload = yield* Effect.catch(jsonCodec(workflow.payloadSchema).decode(start.value), ({ message }) => {
    const text = `${run.label} has stalled, because this code can't read its payload. Nothing is lost. Deploy code whose Schema reads it. ${message}`
    return Effect.die(new Error(text))
  })
  const result = yield* replay(registered, run, payload)
  if (result._tag === "Suspended" && result.failed === true) return yield* halt(run, result.cause ?? Cause.empty)
  const outcome =
    result._tag === "Complete" ? yield* end(registered, run, result.exit) : yield* suspend(registered, run)
  yield* Effect.annotateCurrentSpan("weft.workflow.outcome", outcome ?? "suspended")
})
