/**
 * Reads and changes the fields of a fiber that Effect does not publish, mostly to notice or intercept its interruption.
 * A later Effect may change these fields, so `selfCheck.ts` has a probe for each.
 */
import type * as Cause from "effect/Cause"
import type * as Fiber from "effect/Fiber"
import { constVoid } from "effect/Function"
import type { Supervisor } from "effect/Supervisor"

export type AnyFiber = Fiber.Fiber<unknown, unknown>

export interface FiberInternals {
  readonly _stack?: ReadonlyArray<FrameInternals>
  readonly _observers?: ReadonlyArray<unknown> | undefined
  _interruptedCause?: Cause.Cause<never> | undefined
  readonly interruptible?: boolean
  supervisor?: Supervisor | undefined
}

/** A frame of a fiber's stack. */
export interface FrameInternals {
  readonly onExit?: unknown
  readonly payload?: unknown
  readonly iterator?: unknown
}

/** Effect's primitive for a wait. */
export interface WaitInternals {
  readonly register: (resume: (result: unknown) => void, signal: unknown) => unknown
}

export const isInterruptible = (fiber: AnyFiber): boolean => (fiber as FiberInternals).interruptible === true

/** Whether a fiber was interrupted, even if it still runs. */
export const isInterrupted = (fiber: AnyFiber): boolean => (fiber as FiberInternals)._interruptedCause !== undefined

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
