/** Builds small workflows for tests. `asTimePasses`, `waitUntil` and `reaches` need a `TestClock`. */
import * as ClusterSchema from "effect/cluster/ClusterSchema"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import { TestClock } from "effect/testing"
import * as Activity from "effect/workflow/Activity"
import * as DurableClock from "effect/workflow/DurableClock"
import * as DurableDeferred from "effect/workflow/DurableDeferred"
import * as Workflow from "effect/workflow/Workflow"
import { WorkflowEngine, type WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { onRealTimers } from "../../../src/backend/time/hostClock.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { Executions } from "../../../src/work/workflows/stored/Executions.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { until } from "../until.ts"

type InWorkflow<A> = Effect.Effect<A, unknown, Store | WorkflowEngine | WorkflowInstance | Scope.Scope>

/** The collections in which the default engine stores its executions. */
export const executions: Executions = new Executions("workflow")

/** An activity with any result and any error. */
export const step = <E, R>(name: string, execute: Effect.Effect<unknown, E, R>) =>
  Activity.make({ name, success: Schema.Any, error: Schema.Any, execute: Effect.map(execute, (it) => it ?? null) })

/** An activity whose writes commit together with its journal entry. */
export const transactional = <E, R>(name: string, execute: Effect.Effect<unknown, E, R>) =>
  step(name, Tx.transact(execute)).annotate(ClusterSchema.WithTransaction, true)

/** A step that adds its name to a list. */
export const loggedStep = (log: Array<string>, name: string) =>
  Effect.asVoid(
    Effect.orDie(
      step(
        name,
        Effect.sync(() => log.push(name))
      )
    )
  )

/** A durable timer. It suspends its execution if it lasts more than a second, or more than an hour inside a step. */
export const sleep = (name: string, duration: number) => DurableClock.sleep({ name, duration })

/** Stands for a promise in a workflow's function, such as a hash or a read. A real one would ignore simulated time. */
export const promiseOf = (millis: number) => onRealTimers(Effect.sleep(millis))

const signalNamed = (name: string) => DurableDeferred.make(name, { success: Schema.String })

/** Waits for the signal with this name. `send` of a scenario sends it. */
export const signal = (name: string) => DurableDeferred.await(signalNamed(name))

/** A durable race: its winner is stored, so a replay has the same winner. */
export const race = (...effects: readonly [InWorkflow<unknown>, ...Array<InWorkflow<unknown>>]) =>
  DurableDeferred.raceAll({ name: "race", success: Schema.Any, error: Schema.Any, effects })

export const workflowNamed = (name: string) =>
  Workflow.make(name, {
    payload: { key: Schema.String },
    success: Schema.Any,
    error: Schema.Any,
    idempotencyKey: ({ key }) => key
  })

const steps = DCounter.make("workflow-laws/steps")

/**
 * Runs `self` while simulated time passes. Each step of 100 ms begins when the store has responded, so no lease ends.
 */
export const asTimePasses = <A, E, R>(self: Effect.Effect<A, E, R>) =>
  Effect.raceFirst(self, Effect.forever(Effect.andThen(TestClock.adjust(100), steps.add(1))))

/** Waits for a condition. Simulated time stands still, unless `stepMillis` lets it pass between two polls. */
export const waitUntil = <E, R>(what: string, condition: Effect.Effect<boolean, E, R>, stepMillis = 0) =>
  until(condition, {
    what,
    maxPauses: 4_000,
    pause: Effect.andThen(
      TestClock.withLive(Effect.sleep(5)),
      stepMillis > 0 ? TestClock.adjust(stepMillis) : Effect.void
    )
  })

/**
 * Makes a workflow with this body, named "Law" by default. Returns a client for its execution with the key "a". `start`
 * only starts that execution, and `result` also waits for its end. `call` runs an effect with the client's engine,
 * which has no workers. The option `halts` sets `SuspendOnFailure`, and `escapes` turns `CaptureDefects` off.
 * That is on otherwise, unless `isPlain` leaves out both annotations.
 */
export const scenario = Effect.fnUntraced(function* (
  body: (key: string) => InWorkflow<unknown>,
  options?: WeftWorkflow.Options & {
    readonly halts?: boolean
    readonly escapes?: boolean
    readonly isPlain?: boolean
    readonly workflow?: string
  }
) {
  const { escapes, halts, isPlain, workflow: name = "Law", ...ofEngine } = options ?? {}
  const workflow = isPlain
    ? workflowNamed(name)
    : workflowNamed(name)
        .annotate(Workflow.CaptureDefects, escapes !== true)
        .annotate(Workflow.SuspendOnFailure, halts === true)
  const layer = WeftWorkflow.layer({ grace: 0, ...ofEngine })
  const engine = Context.get(yield* Layer.build(layer), WorkflowEngine)
  const call = Effect.provideService(WorkflowEngine, engine)
  const id = yield* workflow.executionId({ key: "a" })
  const stateOf = (result: Workflow.Result<unknown, unknown>) =>
    result._tag === "Complete" ? "ended" : result.failed === true ? "failed" : "suspended"
  const state = Effect.map(call(workflow.poll(id)), Option.match({ onNone: () => "none", onSome: stateOf }))
  return {
    workflow,
    engine,
    call,
    id,
    state,
    /** Starts a worker with an engine and a handler of its own, as in a new process. Returns the effect that stops it. */
    work: Effect.gen(function* () {
      const handlers = workflow.toLayer(({ key }) => Effect.map(body(key), (it) => it ?? null))
      const scope = yield* Scope.fork(yield* Effect.scope)
      yield* Layer.buildWithScope(Layer.fresh(Layer.provide(handlers, layer)), scope)
      return { stop: Scope.close(scope, Exit.void) }
    }),
    // The job of the execution. Its `failure` says why the execution has stalled or halted.
    job: Effect.map(executions.queue(workflow._tag).get(id), Option.getOrUndefined),
    start: call(workflow.execute({ key: "a" }, { discard: true })),
    /** Starts the execution as 2f76a096e did, without a seed. Use it before `work`. */
    startWithoutSeed: Effect.gen(function* () {
      yield* call(workflow.execute({ key: "a" }, { discard: true }))
      const { seed: _, ...start } = (yield* executions.entry([name, id], "start"))!
      yield* executions.setStart([name, id], start)
    }),
    result: call(workflow.execute({ key: "a" })),
    interrupt: call(workflow.interrupt(id)),
    resume: call(workflow.resume(id)),
    reaches: (wanted: "none" | "suspended" | "failed" | "ended", stepMillis?: number) =>
      waitUntil(
        `the execution is ${wanted}`,
        Effect.map(state, (it) => it === wanted),
        stepMillis
      ),
    send: (name: string, value = name) => {
      const token = DurableDeferred.tokenFromExecutionId(signalNamed(name), { workflow, executionId: id })
      return call(DurableDeferred.succeed(signalNamed(name), { token, value }))
    }
  }
})
