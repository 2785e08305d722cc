/**
 * Runs a worker as one loop for each slot of its `concurrency`. A loop takes one piece of work, runs the handler, and
 * ends the lease. All workers of queues and tuple spaces work like this, and so does a client's worker of jobs.
 *
 * Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { identity } from "effect/Function"
import { isOutage } from "../../backend/errors.ts"
import type { Outages } from "../../backend/Outages.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { HolderSession } from "../../stm/client/cutOff.ts"
import type { Definition } from "../../stm/interop/Definition.ts"
import { hasTracer } from "../../stm/interop/spans.ts"
import { deliveryAnnotations, type NamedDelivery } from "./asHandler.ts"
import { type Decidable, type FailedItem, itemPolicy } from "./itemPolicy.ts"
import { failIfInterruptedByItself, interruptedByItself, runWhileLeased } from "./leasedRuns.ts"
import { inHandlerSpan, logHandlerFailure } from "./observeHandler.ts"
import type { Prefetchable } from "./Prefetch.ts"
import { prefetchingSlots } from "./prefetchingSlots.ts"
import type { SlotLeases } from "./SlotLeases.ts"
import { type Lifecycle, type RunningHandlers, runUntilStopped } from "./workerLifecycle.ts"

interface Held extends Prefetchable, Decidable {
  readonly session: HolderSession
}

export interface SlotHandler<H, B> {
  /** Returns the name of the work in messages, such as `item 12.0`. */
  readonly labelOf: (held: H) => string
  /** Runs the handler, and logs its failure. */
  readonly run: (held: H) => Effect.Effect<B, unknown, any>
  /** Logs a failure that `run` can't see: the handler has interrupted itself. */
  readonly logFailure: (held: H, cause: Cause.Cause<unknown>) => Effect.Effect<void>
}

/** One turn of a slot. Interrupting it does not interrupt a handler that has begun. `running` does that. */
export const handleNext = <H extends Held, B>(
  { end, take }: SlotLeases<H, B>,
  { labelOf, logFailure, run }: SlotHandler<H, B>,
  running: RunningHandlers
): Effect.Effect<void, StoreError, any> => {
  const track = (fiber: Fiber.Fiber<unknown, unknown>, held: H) => {
    running.set(fiber, labelOf(held))
    fiber.addObserver(() => running.delete(fiber))
  }
  // The grace period may have ended since the take. Nothing would interrupt this handler then.
  const start = (held: H) => (running.isGraceOver ? Effect.interrupt : run(held))
  let previous: H | undefined
  return Effect.uninterruptibleMask(
    Effect.fnUntraced(function* (restore) {
      const held = (previous = yield* take(restore, previous))
      const ran = yield* Effect.exit(runWhileLeased(held, start, track))
      // A stop may reach the handler before it reaches this fiber, because the fibers in between can yield.
      const exit = running.stopping.isOpen() ? ran : yield* failIfInterruptedByItself(held, ran, restore)
      if (exit !== ran && exit._tag === "Failure") yield* logFailure(held, exit.cause)
      // Don't wait for the end to be confirmed, so that it is sent together with the next take. It runs in an
      // uninterruptible child fiber, so the worker still waits for it before it ends.
      yield* Effect.forkChild(running.signalFailure(end(held, exit)), { startImmediately: true, uninterruptible: true })
    })
  )
}

/** Repeats `handleNext`. After a yield, the next take would miss the transaction of the last end. */
export const repeatSlot = <E, R>(turn: Effect.Effect<void, E, R>): Effect.Effect<never, E, R> =>
  Effect.forever(turn, { disableYield: true })

/** What the `worker` of a queue or a tuple space gives to `runItemWorker`, wherever its items are. */
export interface ItemWorker<H> extends Pick<Lifecycle, "options"> {
  readonly definition: Definition
  readonly describe: (held: H) => NamedDelivery
  /** Returns what `retry` and `onDead` need. The worker of a subscription runs these itself. */
  readonly itemOf?: (held: H) => Omit<FailedItem, keyof NamedDelivery>
  /** Wraps the loop of each slot, for example in a lock. */
  readonly around?: (slot: Effect.Effect<never, StoreError, any>) => Effect.Effect<never, StoreError, any>
}

interface ItemSource<H> extends SlotLeases<H, unknown>, Omit<Lifecycle, "options"> {
  readonly name: string
  /** Returns what repeats a take in an outage. */
  readonly outages: Effect.Effect<Pick<Outages, "retry">, StoreError, any>
}

/** Implements the `worker` of queues, tuple spaces and subscriptions. */
export const runItemWorker = <H extends Held>(
  source: ItemSource<H>,
  handler: (held: H) => Effect.Effect<unknown, unknown, any>,
  { around = identity, definition, describe, itemOf, options }: ItemWorker<H>
): Effect.Effect<never, StoreError, any> => {
  const { name } = source
  const logFailure = (held: H, cause: Cause.Cause<unknown>) => {
    const delivery = describe(held)
    const subject = `${source.label}: delivery ${delivery.deliveries} of ${delivery.label}`
    return logHandlerFailure(subject, cause, deliveryAnnotations(name, delivery))
  }
  const run = (held: H) =>
    Effect.withFiber((fiber) => {
      const logged = Effect.onError(definition.around(Effect.suspend(() => handler(held))), (cause) =>
        Cause.hasInterruptsOnly(cause) ? Effect.void : logFailure(held, cause)
      )
      if (!hasTracer(fiber)) return logged
      const { deliveries, label } = describe(held)
      return inHandlerSpan(name, label, logged, { "weft.delivery": deliveries })
    })
  /** The policy runs in the fiber of the handler, so a stop grants it the same grace, and a lost lease ends it. */
  const runWithPolicy = (running: RunningHandlers) => {
    if (options?.retry === undefined && options?.onDead === undefined) return run
    const apply = itemPolicy(source.label, options)
    return (held: H) =>
      Effect.tapCause(run(held), (cause) => {
        const failure = Cause.hasInterruptsOnly(cause) ? interruptedByItself : Exit.failCause(cause)
        if (Exit.isSuccess(failure) || (failure === interruptedByItself && running.stopping.isOpen()))
          return Effect.void
        return apply(held, { ...describe(held), ...itemOf!(held) }, failure.cause)
      })
  }
  // Without a backoff, a failed item comes next again. Prefetched ones would overtake it.
  const withDefaults = options?.retry === undefined ? options : { ...options, prefetch: options.prefetch ?? 0 }
  return runUntilStopped({ ...source, options: withDefaults }, (capacity, running) =>
    Effect.flatMap(Effect.all([source.outages, Effect.context<any>()]), ([outages, context]) => {
      const slot = { labelOf: (held: H) => describe(held).label, run: runWithPolicy(running), logFailure }
      const leases = prefetchingSlots(source, capacity, context)
      // After `CommitUnknown`, a take undoes whatever it may have done. So it is safe to repeat it then, too.
      const loop = () => around(repeatSlot(outages.retry(handleNext(leases, slot, running), isOutage)))
      return Effect.ensuring(running.repeat(Array.from({ length: capacity.concurrency }, loop)), leases.stop)
    })
  )
}
