/**
 * Follows the promises that the body of a transaction or the work of a lock awaits. Effect can't stop a promise, and its
 * async code may call `runPromise`, which starts a fiber with another context.
 *
 * - Until a promise of a body settles, all that it has started is in a region of the async context, where
 *   `promisesInBody.ts` refuses writes. A region around each whole body would slow down all transactions.
 * - A lock's region lists the promises that are pending under it, so that its fence can outlast an interruption for as
 *   long as they do (`fences/ambientFences.ts`).
 *
 * A tracer's `context` is the only hook that Effect calls before a promise starts. So such work gets a tracer.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Tracer from "effect/Tracer"
import { sharedByCopies } from "../../backend/copies.ts"
import { callInRegion, endRegion, inheritedLocks, type Region } from "./asyncContext.ts"
import type { AnyFiber, WaitInternals } from "./fibers.ts"
import { attemptAround, type GuardedAttempt } from "./GuardedAttempt.ts"
import type { StandInTracer } from "./spans.ts"

const evaluate = "~effect/Effect/evaluate"

type Wait<X> = Tracer.EffectPrimitive<X> & WaitInternals

export interface OpenPromise extends Region {
  readonly kind: "promise"
  readonly attempt: GuardedAttempt
}

/** Called in place of the start of a promise. `start` starts it, and calls `onSettled` before the fiber continues. */
type Observer = (fiber: AnyFiber, start: (onSettled: () => void) => unknown) => unknown

const sample = (): Promise<void> => Promise.resolve()
// The cast is right, because both functions return a wait.
const samples = [Effect.promise(sample), Effect.tryPromise(sample)] as unknown as ReadonlyArray<Wait<unknown>>
const evaluateWait = samples[0]![evaluate]

/** Other waits, such as races and requests, start work that may serve other callers. */
const promiseSources: ReadonlyArray<string> = samples.map(({ register }) => String(register))

/** Returns a copy of a wait for a promise that `observe` starts. Other waits stay as they are. */
const observed = <X>(wait: Wait<X>, fiber: AnyFiber, observe: Observer): Wait<X> => {
  if (!promiseSources.includes(String(wait.register))) return wait
  const register: Wait<X>["register"] = (resume, signal) =>
    observe(fiber, (onSettled) => {
      const settle = (result: unknown): void => {
        onSettled()
        resume(result)
      }
      try {
        return wait.register(settle, signal)
      } catch (defect) {
        onSettled()
        throw defect
      }
    })
  return Object.assign(Object.create(Object.getPrototypeOf(wait)), wait, { register })
}

/** Returns a tracer that does what `inner` does, and lets `observe` start each promise. */
export const observingPromises = (inner: Tracer.Tracer, observe: Observer): Tracer.Tracer => {
  const evaluateObserved = <X>(primitive: Tracer.EffectPrimitive<X>, fiber: AnyFiber): X => {
    const run = primitive[evaluate]
    const { tracer } = fiber.cache
    const next = run.call(run === evaluateWait ? observed(primitive as Wait<X>, fiber, observe) : primitive, fiber)
    if (fiber.cache.tracer !== tracer) keepFollowing(fiber)
    return next
  }
  return {
    span: (options) => {
      const fiber = Fiber.getCurrent()
      if (fiber !== undefined) attemptAround(fiber)?.transaction.guard.beforeSpan(fiber)
      return inner.span(options)
    },
    context:
      inner.context === undefined
        ? evaluateObserved
        : (primitive, fiber) => inner.context!({ [evaluate]: () => evaluateObserved(primitive, fiber) }, fiber)
  }
}

const follow: Observer = (fiber, start) => {
  const attempt = attemptAround(fiber)
  const region: OpenPromise | undefined = attempt && { kind: "promise", attempt, isOver: false }
  // Work that has outlived the interruption of a lock's work must not prolong its fence.
  const locks = [...inheritedLocks()].filter(({ onSettled }) => onSettled === undefined)
  const onSettled = (): void => {
    if (region !== undefined) endRegion(region)
    for (const lock of locks) if (lock.promises!.delete(start) && lock.promises!.size === 0) lock.onSettled?.()
  }
  for (const lock of locks) (lock.promises ??= new Set()).add(start)
  return region === undefined ? start(onSettled) : callInRegion(region, start, onSettled)
}

const standIn: StandInTracer = { ...observingPromises(Tracer.nativeTracer, follow), isStandIn: true }

/** The tracer that follows promises, for each tracer of a caller. That caller's may follow them already. */
const tracers = sharedByCopies("followingTracers", () => new WeakMap<Tracer.Tracer, Tracer.Tracer>())

const following = (ofCaller: Tracer.Tracer | undefined): Tracer.Tracer => {
  if (ofCaller === undefined || "isStandIn" in ofCaller) return standIn
  let tracer = tracers.get(ofCaller)
  if (tracer === undefined) tracers.set(ofCaller, (tracer = observingPromises(ofCaller, follow))).set(tracer, tracer)
  return tracer
}

/** Tells a tracer that the work has provided from that of its caller, which returns when the work has ended. */
const IsFollowed = Context.Reference<boolean>("@weft/domain/IsFollowed", { defaultValue: () => false })

/** Returns a context in which the promises of a fiber's work are followed. */
export const followingPromises = <R>(context: Context.Context<R>, { cache }: AnyFiber): Context.Context<R> =>
  Context.add(Context.add(context, IsFollowed, true), Tracer.Tracer, following(cache.tracer))

/**
 * Called when a fiber has got another tracer. Work may provide one without meaning to, because each context
 * that a traced application captures has it.
 */
const keepFollowing = (fiber: AnyFiber): void => {
  if (fiber.getRef(IsFollowed)) fiber.setContext(followingPromises(fiber.context, fiber))
}
