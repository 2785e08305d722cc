/** What workflows need of Effect beyond its public interface, and the check that the installed version still has it. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Scope from "effect/Scope"
import * as Workflow from "effect/workflow/Workflow"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { unknownEffect } from "../backend/errors.ts"

type Instance = WorkflowInstance["Service"]
export type Finalizer = (exit: Exit.Exit<unknown, unknown>) => Effect.Effect<void>

/** Makes an instance whose compensations Effect skips while `isAbandoned` returns `true`. */
export const makeInstance = (workflow: Workflow.Any, id: string, isAbandoned: () => boolean): Instance =>
  Object.defineProperty(WorkflowInstance.initial(workflow, id), "abandoned", { get: isAbandoned, set: () => {} })

/** Replaces each finalizer that an instance has now. Compensations are finalizers. */
export const wrapFinalizers = ({ scope: { state } }: Instance, wrap: (finalizer: Finalizer) => Finalizer): void => {
  if (state._tag !== "Open") return
  state.finalizer &&= wrap(state.finalizer)
  for (const [key, finalizer] of state.finalizers ?? []) state.finalizers!.set(key, wrap(finalizer))
}

/** Whether each of so many finalizers is wrapped, and only the first one runs if it abandons the instance. */
const controlsFinalizers = Effect.fnUntraced(function* (count: number) {
  const seen = { runs: 0, wraps: 0 }
  const workflow = Workflow.make("check", { payload: {}, idempotencyKey: () => "" })
  const instance = makeInstance(workflow, "", () => seen.runs > 0)
  const add = Workflow.addFinalizer(() => Effect.sync(() => void seen.runs++))
  yield* Effect.provideService(Effect.replicateEffect(add, count), WorkflowInstance, instance)
  wrapFinalizers(instance, (finalizer) => (exit) => Effect.map(finalizer(exit), () => void seen.wraps++))
  yield* Scope.close(instance.scope, Exit.void)
  return seen.runs === 1 && seen.wraps === count
})

/** With another Effect, compensations could run after a lost lease, or fail unseen. So the engine refuses to start. */
export const checkEffectInternals: Effect.Effect<void> = Effect.gen(function* () {
  // A scope keeps a single finalizer in another field than several.
  if ((yield* controlsFinalizers(1)) && (yield* controlsFinalizers(2))) return
  return yield* Effect.die(unknownEffect("control the compensations of a workflow"))
})
