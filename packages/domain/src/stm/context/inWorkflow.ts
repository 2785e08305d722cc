/**
 * Lets a workflow refuse operations that its replays would get wrong. A write outside a step would be repeated by each
 * replay. Something that a process holds, such as a lock, would not outlast a suspension. The workflow provides
 * `InWorkflow`, and such operations ask it first. Clients load this, so it imports no engine.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"

/**
 * Inside a workflow, a function that returns why the fiber must not continue, or `undefined` if it may. `holds` names
 * what the fiber wants to take. Without `holds`, the fiber wants to write.
 */
export const InWorkflow = /* @__PURE__ */ Context.Reference<((holds?: string) => string | undefined) | undefined>(
  "@weft/domain/InWorkflow",
  { defaultValue: () => undefined }
)

/** Returns a defect if the fiber is in a workflow, and `InWorkflow` refuses. */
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
