/**
 * Lets a workflow refuse operations that its replays would get wrong. A write outside a step would be repeated by each
 * replay, and a read could return another value. Something that a process holds, such as a lock, would not outlast a
 * suspension. The workflow provides `InWorkflow`, and such operations ask it. Clients load this, so it imports no engine.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"

/**
 * Inside a workflow, a function that returns why the fiber must not continue, or `undefined` if it may. `holds` names
 * what the fiber wants to take, and `read` the call by which it reads. With neither, the fiber wants to write.
 */
export const InWorkflow = /* @__PURE__ */ Context.Reference<
  ((holds?: string, read?: string) => string | undefined) | undefined
>("@weft/domain/InWorkflow", { defaultValue: () => undefined })

/** Returns a defect if the fiber is in a workflow, and `InWorkflow` refuses. */
export const refuseInWorkflow = (
  fiber: Fiber.Fiber<unknown, unknown>,
  holds?: string,
  read?: string
): Exit.Exit<never> | undefined => {
  const why = fiber.getRef(InWorkflow)?.(holds, read)
  return why === undefined ? undefined : Exit.die(new Error(why))
}

/** `refuseInWorkflow` as the first step of an operation. */
export const onlyInStep = (holds?: string, read?: string): Effect.Effect<void> =>
  Effect.withFiber((fiber) => refuseInWorkflow(fiber, holds, read) ?? Effect.void)
