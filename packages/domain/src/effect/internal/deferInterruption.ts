/**
 * Lets the handler of a `DurableQueue` continue for a grace period after its worker is interrupted
 * (`WeftPersistedQueue.ts`). Effect runs such a handler in the fiber of its worker, so stopping the worker would
 * interrupt it immediately.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import type * as Scope from "effect/Scope"
import { warnOfCutOff } from "../../data/leases/leasedRuns.ts"
import { interceptInterruptions } from "../../stm/interop/fibers.ts"

/**
 * Holds back an interruption of the calling fiber until the scope closes, but at most for `graceMillis`. `subject` names
 * the queue and the work.
 */
export const deferInterruption = Effect.fnUntraced(function* (
  graceMillis: number,
  subject: string
): Effect.fn.Return<void, never, Scope.Scope> {
  const fiber = yield* Effect.fiber
  const stopping = Latch.makeUnsafe()
  const pendingInterrupts: Array<() => void> = []
  const stopIntercepting = interceptInterruptions(fiber, (interruptorId, interrupt) => {
    if (interruptorId === fiber.id) return interrupt()
    pendingInterrupts.push(interrupt)
    stopping.openUnsafe()
  })
  const endGrace = Effect.sync(() => {
    stopIntercepting()
    for (const interrupt of pendingInterrupts.splice(0)) interrupt()
  })
  yield* Effect.addFinalizer(() => endGrace)
  const cutOff = Effect.andThen(warnOfCutOff(subject, graceMillis), endGrace)
  yield* Effect.forkScoped(Effect.andThen(stopping.await, Effect.delay(cutOff, graceMillis)))
})
