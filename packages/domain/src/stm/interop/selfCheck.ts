/**
 * Checks each private field of Effect that Weft uses, and each public one that it changes or replaces. If Effect renamed
 * one, a guard would miss what it should refuse, and nothing would tell. So no store or client opens then.
 *
 * Each probe runs a tiny program synchronously, in a fiber with an empty context. It uses no timer and no source text
 * of its own, so an application's scheduler, fake timers or a minifier can't make it fail. It loads no further module.
 * docs/internals/DEPENDENCIES.md lists the same fields.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { constVoid, identity } from "effect/Function"
import * as Scope from "effect/Scope"
import * as Tracer from "effect/Tracer"
import { unknownEffect } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { refusingState } from "./effectTx.ts"
import {
  type AnyFiber,
  type FiberInternals,
  type FrameInternals,
  interceptInterruptions,
  isInterrupted,
  isInterruptible,
  type WaitInternals
} from "./fibers.ts"
import { observingPromises } from "./promises.ts"

type Probe = () => boolean
type AnyEffect = Effect.Effect<unknown, unknown>

const nothing = (): Effect.Effect<void> => Effect.void

/** Whether `test` holds for the fiber that runs `around`, at the place of its argument. */
const holds = (
  test: (fiber: AnyFiber & FiberInternals) => boolean,
  around: (inner: Effect.Effect<void>) => AnyEffect = identity
): boolean => {
  let result = false
  const inner = Effect.withFiber((fiber) => {
    result = test(fiber)
    return Effect.void
  })
  Effect.runFork(around(inner))
  return result
}

/** Whether a frame of the stack passes `test`, at that place. */
const hasFrame = (test: (frame: FrameInternals) => boolean, around: Parameters<typeof holds>[1]): boolean =>
  holds((fiber) => fiber._stack!.some(test), around)

/** Whether a program makes Effect call `hook`. */
const calls = (program: (hook: () => void) => AnyEffect): boolean => {
  let wasCalled = false
  Effect.runFork(program(() => void (wasCalled = true)))
  return wasCalled
}

const withFinalizers = (count: number): Scope.State.Open => {
  const scope = Scope.makeUnsafe()
  for (let i = 0; i < count; i++) Effect.runFork(Scope.addFinalizerExit(scope, nothing))
  return scope.state as Scope.State.Open
}

/** The type makes sure that no private field lacks a probe. */
export const probes: Record<keyof (FiberInternals & FrameInternals & WaitInternals), Probe> & Record<string, Probe> = {
  _stack: () => holds((fiber) => fiber._stack!.length === 1, Effect.flatMap(nothing)),
  onExit: () => hasFrame(({ onExit }) => onExit === nothing, Effect.onExit(nothing)),
  // It has the next step of a `tap`, and the failure that a finalizer will pass on.
  payload: () =>
    hasFrame(({ payload }) => payload === nothing, Effect.tap(nothing)) &&
    hasFrame(
      ({ payload }) => Exit.isExit(payload) && Exit.isFailure(payload),
      (inner) => Effect.ensuring(Effect.fail(0), inner)
    ),
  iterator: () =>
    hasFrame(
      ({ iterator }) => iterator !== undefined,
      (inner) =>
        Effect.gen(function* () {
          yield* inner
        })
    ),
  _observers: () =>
    holds((fiber) => {
      fiber.addObserver(constVoid)
      return fiber._observers![0] === constVoid
    }),
  _interruptedCause: () =>
    holds((fiber) => {
      const wasInterrupted = isInterrupted(fiber)
      fiber.interruptUnsafe()
      return !wasInterrupted && isInterrupted(fiber)
    }),
  interruptible: () =>
    holds(isInterruptible) && holds((fiber) => fiber.interruptible === false, Effect.uninterruptible),
  supervisor: () =>
    calls((onBlock) =>
      Effect.withFiber((fiber: AnyFiber & FiberInternals) => {
        fiber.supervisor = { onStart: constVoid, onBlock, onUnblock: constVoid, onEnd: constVoid }
        return Effect.callback(constVoid)
      })
    ),
  register: () =>
    calls((hook) => {
      const tracer = observingPromises(Tracer.nativeTracer, (_, start) => start(hook))
      const settled = { then: (resolve: () => void) => resolve() } as PromiseLike<void>
      return Effect.withTracer(
        Effect.promise(() => settled),
        tracer
      )
    }),
  interruptUnsafe: () =>
    calls((hook) => {
      const fiber = Effect.runFork(Effect.callback(constVoid))
      interceptInterruptions(fiber, hook)
      return Fiber.interrupt(fiber)
    }),
  currentOpCount: () =>
    holds(
      ({ currentOpCount }) => currentOpCount > 100.5,
      (inner) =>
        Effect.andThen(
          Effect.map(Effect.fiber, (fiber) => Object.assign(fiber, { currentOpCount: 100.5 })),
          inner
        )
    ),
  finalizer: () => withFinalizers(1).finalizer === nothing,
  finalizers: () => withFinalizers(2).finalizers!.size === 2,
  journal: () => Effect.runSync(Effect.tx(Effect.Transaction)).journal instanceof Map,
  retry: () =>
    calls((hook) => Effect.provideService(Effect.txRetry, Effect.Transaction, refusingState(hook as () => never))),
  mapUnsafe: () =>
    calls((get) => {
      // The cast is right, as long as a context looks up its entries in the `Map` from which it was made.
      const entries = { get, has: () => true, size: Infinity } as unknown as ReadonlyMap<string, unknown>
      const context = Context.add(Context.makeUnsafe(entries), Tracer.Tracer, Tracer.nativeTracer)
      return Effect.sync(() => Context.getOrUndefined(context, Scope.Scope))
    }) && Context.empty().mapUnsafe.size === 0
}

const passes = (probe: Probe): boolean => {
  try {
    return probe()
  } catch {
    return false
  }
}

let changedFields: ReadonlyArray<string> | undefined

/** Fails with `UnsupportedEffect` if a field has changed. Only the first call does any work. */
export const selfCheck: Effect.Effect<void, StoreError> = Effect.suspend(() => {
  changedFields ??= Object.keys(probes).filter((field) => !passes(probes[field]!))
  return changedFields.length === 0
    ? Effect.void
    : Effect.fail(unknownEffect(`use internals that it depends on (${changedFields.join(", ")}), so it does not open`))
})
