/**
 * Lets a workflow refuse what its replays would get wrong: a write outside a step, and whatever a process holds across a
 * suspension. Clients load this, so it imports no engine.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"

/** Returns why a fiber of a workflow must not write, or not take what it `holds`. `undefined` if it may. */
export const InWorkflow = /* @__PURE__ */ Context.Reference<((holds?: string) => string | undefined) | undefined>(
  "@weft/domain/InWorkflow",
  { defaultValue: () => undefined }
)

/** Returns a defect if a workflow refuses that its fiber writes, or takes what it `holds`. */
export const refuseInWorkflow = (
  fiber: Fiber.Fiber<unknown, unknown>,
  holds?: string
): Exit.Exit<never> | undefined => {
  const why = fiber.getRef(InWorkflow)?.(holds)
  return why === undefined ? undefined : Exit.die(new Error(why))
}

/** `refuseInWorkflow` as the first step of an operation. */
export const onlyInStep = (holds?: string): Effect.Effect<void> =>
  Effect.withFiber((fiber) => refuseInWorkflow(fiber, holds) ?? Effect.void)
