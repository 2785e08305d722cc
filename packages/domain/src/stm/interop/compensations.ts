/**
 * Lets Weft's workflow engine find the compensations of a workflow. That needs internals of Effect, so this file also
 * checks that the installed version still has them.
 *
 * Effect never tells its engine that a step has a compensation. But while the step runs, the stack of its fiber has the
 * function that will register the compensation. So this file runs a sample of `withCompensation`, and remembers the
 * source text of that function. It then recognizes compensations by that text, as `fiberFrames.ts` does for caches.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Scope from "effect/Scope"
import type * as Workflow from "effect/workflow/Workflow"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { unknownEffect } from "../../backend/errors.ts"
import { type AnyFiber, type FiberInternals, isInterruptible } from "./fibers.ts"

export type AnyExit = Exit.Exit<unknown, unknown>
export type Finalizer = (exit: AnyExit) => Effect.Effect<unknown>

/**
 * The frame of one call of `withCompensation`. `payload` gets the value of its effect, and registers the compensation.
 */
export interface Frame {
  payload: (value: unknown) => Effect.Effect<void, never, WorkflowInstance>
}

/** Returns the frames of a fiber that may be those of compensations, the outermost first. */
export const framesOf = (fiber: AnyFiber): ReadonlyArray<Frame> =>
  (fiber as FiberInternals)._stack?.filter((frame): frame is Frame => typeof frame.payload === "function") ?? []

/** Whether a fiber is in a finalizer, such as `ensuring` or `onError`, after a failure or an interruption that `counts`. */
export const isCleaningUp = (fiber: AnyFiber, counts: (exit: AnyExit) => boolean = Exit.isFailure): boolean =>
  !isInterruptible(fiber) &&
  (fiber as FiberInternals)._stack?.some(({ payload }) => Exit.isExit(payload) && counts(payload)) === true

export const countFinalizers = ({ state }: Scope.Scope): number =>
  state._tag === "Open" ? (state.finalizers?.size ?? 1) : 0

/**
 * Returns the finalizers of a scope, in the order in which they were added. Effect keeps a single finalizer in the
 * field `finalizer`, and several in `finalizers`.
 */
export const finalizersOf = ({ state }: Scope.Scope): Array<Finalizer> => {
  if (state._tag !== "Open") return []
  return state.finalizer === undefined ? [...(state.finalizers?.values() ?? [])] : [state.finalizer]
}

/** Closes a scope, and leaves it to the caller to run its finalizers. */
export const takeFinalizers = (scope: Scope.Scope, exit: AnyExit): Array<Finalizer> => {
  const finalizers = finalizersOf(scope)
  scope.state = { _tag: "Closed", exit }
  return finalizers
}

/**
 * Finds the source texts of a compensation's frame and finalizer, in the copy of Effect that has made `workflow`. Each
 * copy must be sampled, because a bundler gives each copy different source text. If the sample does not behave as
 * expected, a compensation could be lost silently. So this then dies with `UnsupportedEffect`.
 */
const sampleTexts = Effect.fnUntraced(function* (workflow: Workflow.Any) {
  const instance = WorkflowInstance.initial(workflow, "")
  // The cast is right: each workflow has this method, but the type `Any` leaves it out.
  const { withCompensation } = workflow as Workflow.Any & Pick<typeof Workflow, "withCompensation">
  let [frameText, registrations] = ["", 0]
  const step = Effect.withFiber((fiber) => {
    const frame = framesOf(fiber).at(-1)
    if (frame === undefined || !isInterruptible(fiber)) return Effect.void
    const register = frame.payload
    frameText = String(register)
    frame.payload = (value) => Effect.map(register(value), () => void registrations++)
    return Effect.void
  })
  const sample = withCompensation(step, () => Effect.void).pipe(
    Effect.interruptible,
    Effect.provideService(WorkflowInstance, instance),
    Scope.provide(instance.scope)
  )
  yield* sample
  const finalizerText = String(finalizersOf(instance.scope)[0])
  // Test the texts: add a second compensation and an ordinary finalizer. Exactly the two compensations must match.
  yield* sample
  yield* Scope.provide(
    Effect.addFinalizer(() => Effect.void),
    instance.scope
  )
  const isDurable = (finalizer: Finalizer) => String(finalizer) === finalizerText
  // A runtime that hides source text gives the same text for all functions.
  if (registrations !== 2 || finalizersOf(instance.scope).filter(isDurable).length !== 2 || frameText === finalizerText)
    return yield* Effect.die(unknownEffect("control the compensations of a workflow"))
  return { frameText, finalizerText }
})

/**
 * Matches the source text of a compensation's frame, whatever names a minifier has chosen: `(value) =>
 * addFinalizer((exit) => isSuccess(exit) ? void : compensation(value, exit.cause))`
 */
const framePattern = /^\(?([\w$]+)\)? ?=> ?[\w$]+\(\(?([\w$]+)\)? ?=>[^?]+\?[^:]+: ?[\w$]+\(\1, ?\2\.cause\)\)$/

/** Recognizes the compensations of each copy of Effect that `learnCopyOf` has sampled. */
export class Recognizer {
  /** A `Set` would hash the source of each frame at each step. */
  private readonly frameTexts: Array<string> = []
  private readonly finalizerTexts = new Set<string>()

  learnCopyOf(workflow: Workflow.Any): Effect.Effect<void> {
    return Effect.map(sampleTexts(workflow), ({ finalizerText, frameText }) => {
      if (!this.frameTexts.includes(frameText)) this.frameTexts.push(frameText)
      this.finalizerTexts.add(finalizerText)
    })
  }

  /** `ofOtherCopy`: the frame looks like a compensation, even if minified, but its copy of Effect was not sampled. */
  kindOf({ payload }: Frame): "compensation" | "ofOtherCopy" | undefined {
    const text = String(payload)
    if (this.frameTexts.includes(text)) return "compensation"
    return text.endsWith(".cause))") && framePattern.test(text) ? "ofOtherCopy" : undefined
  }

  /**
   * Whether a finalizer was added by `Workflow.addFinalizer`. Any other finalizer only releases a resource of one run.
   */
  readonly isDurable = (finalizer: Finalizer): boolean => this.finalizerTexts.has(String(finalizer))
}
