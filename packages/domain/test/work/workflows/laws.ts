/**
 * Helpers for tests of workflows. `law` registers one test, which runs in simulated time on a remote store. The test
 * gets the array `log` and the tools of `toolsOf`. `scenario` and `step` are in `support/workflows/support.ts`. In
 * Temporal's terms, a step is an activity, a sleep is a timer, and an interrupt is a cancellation. The journal is the
 * event history, and a run is one replay by a worker. A stalled execution is retried, as after a failed workflow task.
 * A halted execution has the state `failed`, and waits until an operator resumes or interrupts it.
 */
import { it as test } from "@effect/vitest"
import { Clock, Effect, Logger, Scope } from "effect"
import { Workflow } from "effect/workflow"
import { withLongLease } from "../../support/timeouts.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { loggedStep, scenario, step } from "../../support/workflows/support.ts"

/** A part of a workflow's body. Tests simulate a deploy by assigning other code to a variable of this type. */
export type WorkflowCode = Effect.Effect<unknown, unknown, any>

export const inOrder = (...parts: ReadonlyArray<WorkflowCode>) => Effect.all(parts, { discard: true })
export const inParallel = (...parts: ReadonlyArray<WorkflowCode>) =>
  Effect.all(parts, { concurrency: "unbounded", discard: true })
/** `wait3s` is not durable. A test uses it to let the workers do all that they can. */
export const [failingStep, wait3s] = [step("fails", Effect.fail("no")), Effect.sleep("3 seconds")]

export const millisOf = <E, R>(self: Effect.Effect<unknown, E, R>) =>
  Effect.map(Effect.all([Clock.currentTimeMillis, self, Clock.currentTimeMillis]), ([from, , to]) => to - from)

/** Collects the logs of a worker in `lines`. */
export const logInto = (lines: Array<string>) =>
  Logger.layer([Logger.make(({ message }) => lines.push(String(message)))])

/** An outage of another system: `call` ends with `failure` until `end` has run. */
export const makeOutage = (failure: WorkflowCode = Effect.fail("down")) => {
  let isOver = false
  return { call: Effect.suspend(() => (isOver ? Effect.void : failure)), end: Effect.sync(() => (isOver = true)) }
}

/** Starts an execution of `code`, and lets it run until it waits. `deploy` replaces the code and the worker. */
export const deployed = Effect.fnUntraced(function* (code: WorkflowCode, options?: Parameters<typeof scenario>[1]) {
  const app = yield* scenario(() => code, options)
  let worker = yield* app.work
  const stop = Effect.suspend(() => worker.stop)
  const deploy = Effect.fnUntraced(function* (next: WorkflowCode) {
    yield* stop
    code = next
    worker = yield* app.work
  })
  yield* inOrder(app.start, wait3s)
  return {
    ...app,
    stop,
    deploy,
    restart: Effect.suspend(() => deploy(code)),
    failure: Effect.map(Effect.andThen(wait3s, app.job), (job) => job?.failure ?? "")
  }
})

type Scenario = Effect.Success<ReturnType<typeof scenario>>

/** Starts the execution of another scenario as a child workflow, and waits for its result. */
export const executeChild = ({ workflow }: Scenario) => workflow.execute({ key: "a" })

/** Does what `weft workflow resume --step` does. */
export const resumeWith = ({ call, id, workflow }: Scenario, ...steps: ReadonlyArray<string>) =>
  call(WeftWorkflow.resume(workflow, id, { steps }))

const toolsOf = (log: Array<string>, server: Parameters<typeof openProcess>[0]) => {
  const note = (text: string) => Effect.sync(() => void log.push(text))
  return {
    log,
    note,
    // A step that logs its name.
    does: (name: string) => loggedStep(log, name),
    // A step that logs "NAME begins", and its name 5 seconds later.
    slow: (name: string) => step(name, inOrder(note(`${name} begins`), Effect.sleep("5 seconds"), note(name))),
    // Gives `self` a compensation: a step that logs `name`.
    undone: (self: WorkflowCode, name: string) => Workflow.withCompensation(self, () => loggedStep(log, name)),
    /** Runs an effect in another process of the same store. */
    elsewhere: <A, E>(self: Effect.Effect<A, E, Store | Scope.Scope>) =>
      Effect.flatMap(Effect.all([openProcess(server), Effect.scope]), ([{ run }, scope]) =>
        run(Scope.provide(self, scope))
      ),
    // The reads and commits of the test's own process.
    counts: { calls: 0, commits: 0 }
  }
}

export const law = (
  name: string,
  body: (tools: ReturnType<typeof toolsOf>) => Generator<Effect.Effect<any, any, Store | Scope.Scope>, void, never>,
  limits?: { readonly valueBytes: number }
) =>
  test(name, () => {
    const server = remote(MemoryBackend.make({ limits }))
    const tools = toolsOf([], server)
    const count = Effect.sync(() => tools.counts.calls++)
    const opened = openProcess({
      ...server,
      read: (request) => Effect.andThen(count, server.read(request)),
      commit: (requests) =>
        Effect.andThen(
          Effect.andThen(
            count,
            Effect.sync(() => tools.counts.commits++)
          ),
          server.commit(requests)
        )
    })
    return Effect.flatMap(opened, ({ run }) => run(Effect.scoped(Effect.gen(() => body(tools))))).pipe(
      Effect.timeout("3 hours"),
      Effect.scoped,
      withLongLease,
      Effect.provide(Logger.layer([])),
      (self) => new Sim().run(self)
    )
  })
