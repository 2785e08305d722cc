/**
 * Reads and changes the fields of a fiber that Effect does not publish, mostly to notice or intercept its interruption.
 * A later Effect may change these fields, so each engine runs `checkInterruptions` when it opens.
 */
import type * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { constVoid } from "effect/Function"
import type { Supervisor } from "effect/Supervisor"
import { unknownEffect } from "../../backend/errors.ts"

export type AnyFiber = Fiber.Fiber<unknown, unknown>

export interface FiberInternals {
  readonly _stack?: ReadonlyArray<{ readonly onExit?: unknown; readonly payload?: unknown }>
  readonly _observers?: ReadonlyArray<unknown> | undefined
  _interruptedCause?: Cause.Cause<never> | undefined
  readonly interruptible?: boolean
  supervisor?: Supervisor | undefined
}

export const isInterruptible = (fiber: AnyFiber): boolean => (fiber as FiberInternals).interruptible === true

/** Whether a fiber was interrupted, even if it still runs. */
export const isInterrupted = (fiber: AnyFiber): boolean => (fiber as FiberInternals)._interruptedCause !== undefined

/** Dies with `UnsupportedEffect` if `isInterrupted` is wrong about a fiber before or after its interruption. */
export const checkInterruptions = (): Effect.Effect<void> => {
  const fiber = Effect.runFork(Effect.uninterruptible(Effect.never))
  const wasInterrupted = isInterrupted(fiber)
  fiber.interruptUnsafe()
  return !wasInterrupted && isInterrupted(fiber)
    ? Effect.void
    : Effect.die(unknownEffect("tell whether a fiber is interrupted"))
}

/**
 * Calls `intercept` instead of each interruption of a fiber, and returns the function that ends this. Does nothing if the
 * fiber's interruptions are intercepted already.
 */
export const interceptInterruptions = (
  fiber: AnyFiber,
  intercept: (by: number | undefined, interrupt: () => void) => void
): (() => void) => {
  if (Object.hasOwn(fiber, "interruptUnsafe")) return constVoid
  const interrupt = fiber.interruptUnsafe.bind(fiber)
  const interruptUnsafe: typeof interrupt = (by, annotations) => intercept(by, () => interrupt(by, annotations))
  Object.assign(fiber, { interruptUnsafe })
  return () => void Reflect.deleteProperty(fiber, "interruptUnsafe")
}
