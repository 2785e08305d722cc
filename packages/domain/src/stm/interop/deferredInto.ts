/**
 * Lets Weft's workflow engine decide what `DurableDeferred.into` returns. Effect runs its effect at each replay, and
 * returns the new result, whatever the engine has stored.
 *
 * `into` runs the effect in a fiber of its own, and calls the engine in that fiber's last finalizer. All other callers
 * of the engine are generators. That needs internals of Effect, so `checkInto` tests it on samples.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as DurableDeferred from "effect/workflow/DurableDeferred"
import type * as Workflow from "effect/workflow/Workflow"
import { WorkflowEngine, WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { sharedByCopies } from "../../backend/copies.ts"
import { unknownEffect } from "../../backend/errors.ts"
import type { AnyExit } from "./compensations.ts"
import { type AnyFiber, type FiberInternals, isInterruptible } from "./fibers.ts"

const stackOf = (fiber: AnyFiber) => (fiber as FiberInternals)._stack as Array<object>

/** Whether `into` has called the engine's `deferredDone`. Ask before the engine has begun a generator of its own. */
export const isInto = (fiber: AnyFiber): boolean =>
  !isInterruptible(fiber) && !stackOf(fiber).some((frame) => "iterator" in frame)

/** Makes the `into` that runs this fiber end with `exit`. */
export const replaceResult = (fiber: AnyFiber, exit: AnyExit): void =>
  void stackOf(fiber).unshift(Effect.matchCauseEffect(Effect.never, { onFailure: () => exit, onSuccess: () => exit }))

const checked = sharedByCopies("checkedInto", () => new WeakSet<object>())

/** Dies with `UnsupportedEffect` unless the functions above work with the installed Effect. */
export const checkInto = Effect.fnUntraced(function* (engine: WorkflowEngine["Service"], workflow: Workflow.Any) {
  if (checked.has(DurableDeferred.into)) return
  const [sample, seen] = [DurableDeferred.make("sample"), [] as Array<boolean>]
  const deferredDone = () =>
    Effect.withFiber((fiber) => {
      seen.push(isInto(fiber))
      if (seen.at(-1)) replaceResult(fiber, Exit.fail("replaced"))
      return Effect.void
    })
  const token = DurableDeferred.tokenFromExecutionId(sample, { workflow, executionId: "" })
  const exit = yield* Effect.uninterruptible(DurableDeferred.succeed(sample, { token, value: undefined })).pipe(
    Effect.andThen(DurableDeferred.into(Effect.void, sample)),
    Effect.provideService(WorkflowEngine, { ...engine, deferredDone }),
    Effect.provideService(WorkflowInstance, WorkflowInstance.initial(workflow, "")),
    Effect.exit
  )
  if (String(seen) !== "false,true" || Exit.isSuccess(exit))
    return yield* Effect.die(unknownEffect("control the result of DurableDeferred.into"))
  checked.add(DurableDeferred.into)
})
