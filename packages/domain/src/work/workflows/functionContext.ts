/**
 * The services of a workflow's *function*: its code outside steps, which each replay runs again. The function gets a
 * `Clock` and a `Random` that replay, and is refused what a replay would get wrong. An execution whose entry `start` has
 * no `seed` is from an earlier release. It keeps the real time and real random numbers, and may read a store.
 */
import { Clock } from "effect/Clock"
import * as Context from "effect/Context"
import { WebCrypto } from "effect/crypto/WebCrypto"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { constVoid } from "effect/Function"
import { Random } from "effect/Random"
import { CurrentLogAnnotations } from "effect/References"
import { InMemoryThreshold } from "effect/workflow/DurableClock"
import { WorkflowEngine, WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { observedClock, realService } from "../../backend/time/hostClock.ts"
import { InWorkflow } from "../../stm/context/inWorkflow.ts"
import type { AnyFiber } from "../../stm/interop/fibers.ts"
import { withSalt } from "../../stm/interop/idempotencyKeys.ts"
import { Store } from "../../stm/store/Store.ts"
import { takeOverItem } from "./operations/children.ts"
import { fiberWaitMillis, isBehindFinishedStep } from "./run/decisions/blockedFibers.ts"
import { refusalOfStore, refusalOfTimer } from "./run/refusals.ts"
import { CurrentRun, CurrentStep, type WorkflowRun } from "./run/WorkflowRun.ts"
import { choiceOf, labelOf, prefixes } from "./stored/entries.ts"
import { TakeOverItem } from "./stored/items.ts"

/**
 * Returns the generation of an idempotency key: a counter that gives a repeated step a new key. When a parent starts a
 * child again, only the steps that were compensated get a new generation (`reopen.ts`).
 *
 * So this function must find the step that a key belongs to. Inside a step, it is that step. Code outside a step may
 * compute the key of a step by its name, and a compensation may compute the key of the step that it compensates. Both
 * must get the same key as the step itself. If no step is found, the execution's current generation applies.
 */
const generationOf = ({ journal, state }: WorkflowRun, key: string): number => {
  if (!journal.has("generation")) return 0
  const step = Fiber.getCurrent()?.getRef(CurrentStep)
  const label = state._tag === "finalizing" ? state.compensates : step?.label
  const names = [
    ...(step && state._tag !== "finalizing" ? [] : [key, key.replace(/^\d+-/, "")]),
    ...(label ? [choiceOf(label)] : [])
  ]
  return (
    names.map((name) => journal.get("generation", labelOf("step", name))).find(Boolean) ?? journal.get("generation")!
  ).value
}

/** Returns the salt that distinguishes an idempotency key from that of another store, or of an earlier generation. */
const saltOf = (run: WorkflowRun, key: string): string => {
  // The key of a queued item must never change, because Effect names the item's signal after it.
  if (key.startsWith(prefixes.item)) return ""
  const { prefix } = run.journal.get("start")!
  const generation = generationOf(run, key)
  return (prefix === undefined ? "" : `${prefix}:`) + (generation === 0 ? "" : `${generation}:`)
}

/**
 * Whether a fiber runs the function's own code. The engine works in such fibers too, a step may have been given the
 * function's context, and the cleanup of a run that has closed is not replayed.
 */
const isInFunction = (run: WorkflowRun, fiber: AnyFiber): boolean =>
  fiber.getRef(InWorkflow) !== undefined && fiber.getRef(CurrentStep) === undefined && run.state._tag !== "closed"

const hasSeed = ({ journal }: WorkflowRun): boolean => journal.get("start")!.seed !== undefined

/**
 * Returns the `Clock` of the function. It refuses timers, which have no name, and so no journal entry. Loggers, spans and
 * metrics use the unsafe methods, which have the real time.
 */
const clockOf = (run: WorkflowRun, real: Clock): Clock => {
  const sleep = (duration: Duration.Duration): Effect.Effect<void> =>
    Effect.withFiber((fiber) => {
      const isTimer = Duration.isPositive(duration) && Duration.isFinite(duration)
      // Effect's `DurableQueue` encodes and offers its item in the function's fiber, and retries that with a backoff.
      const isOfQueue = fiber.getRef(CurrentLogAnnotations)["module"] === "DurableQueue"
      if (!isTimer || isOfQueue || !isInFunction(run, fiber)) return real.sleep(duration)
      if (!run.mustEnd) return Effect.die(new Error(run.refuse(refusalOfTimer(run, fiber, duration))))
      // An interrupted execution must end, and a refusal would skip the release under this timer. That release can't
      // start while the run is `stopping`, so its timeout starts again.
      const isEarly = run.state._tag === "stopping" && run.coroutineOf(fiber).isSideOfRace
      if (isEarly) return Effect.andThen(real.sleep(duration), sleep(duration))
      // The execution has been past this point. The interrupt would not wait for a long sleep, and skip later releases.
      const isPassed = run.state._tag === "stopping" && isBehindFinishedStep(run)
      return real.sleep(isPassed ? Duration.min(duration, Duration.millis(fiberWaitMillis)) : duration)
    })
  const replayed = <A>(ofReal: Effect.Effect<A>, fromMillis: (millis: number) => A): Effect.Effect<A> =>
    Effect.withFiber((fiber) =>
      hasSeed(run) && isInFunction(run, fiber)
        ? Effect.succeed(fromMillis(run.values.read(run.coroutineOf(fiber))))
        : ofReal
    )
  const toNanos = (millis: number) => BigInt(millis) * 1_000_000n
  return Object.assign(observedClock(real, constVoid), {
    // Code that is not replayed reads its own clock, as it would outside a workflow.
    currentTimeMillis: replayed(real.currentTimeMillis, (millis) => millis),
    currentTimeNanos: replayed(real.currentTimeNanos, toNanos),
    monotonicTimeNanos: replayed(real.monotonicTimeNanos, toNanos),
    sleep,
    [realService]: real
  })
}

const randomOf = (run: WorkflowRun, real: Random): Random => {
  const nextDoubleUnsafe = (): number => {
    const fiber = Fiber.getCurrent()
    return fiber && !isInFunction(run, fiber)
      ? real.nextDoubleUnsafe()
      : run.values.draw(fiber && run.coroutineOf(fiber))
  }
  const nextIntUnsafe = () => Math.floor(nextDoubleUnsafe() * 2 * Number.MAX_SAFE_INTEGER) + Number.MIN_SAFE_INTEGER
  return hasSeed(run) ? Object.assign({ nextDoubleUnsafe, nextIntUnsafe }, { [realService]: real }) : real
}

/**
 * Makes a context to which 24 services can be added without a copy. Effect's default is 8, and each step and each commit
 * of a run adds more.
 */
export const roomyContext = <R>(services: ReadonlyMap<string, unknown>): Context.Context<R> =>
  Context.makeUnsafe(services, { maxDepth: 24 })

/** Returns the context of the function and its finalizers in one run. `outer` is the context of the worker. */
export const contextOf = (
  run: WorkflowRun,
  { engine }: { readonly engine: WorkflowEngine["Service"] },
  outer: Context.Context<never>
) => {
  const crypto = Context.get(outer, WebCrypto)
  const hasSalt = run.journal.has("generation") || run.journal.get("start")!.prefix !== undefined
  // An interrupted execution must end, and a refused read would skip the releases behind it.
  const mayRead = () => !hasSeed(run) || run.mustEnd || !isInFunction(run, Fiber.getCurrent()!)
  const services = new Map(outer.mapUnsafe)
  const set = <I, S>({ key }: Context.Key<I, S>, service: NoInfer<S>) => services.set(key, service)
  // The workflow gets the store of its own layer, which may differ from that of the engine.
  services.delete(Store.key)
  // By default, Effect makes a step of each sleep of up to 60 seconds, which would count against `concurrency` and delay
  // a stop. So all sleeps outside a step are durable, and `waitOrSuspend.ts` decides which stay in their run.
  if (!services.has(InMemoryThreshold.key)) set(InMemoryThreshold, Duration.zero)
  set(WorkflowInstance, run.instance)
  set(WorkflowEngine, engine)
  set(CurrentRun, run)
  set(Clock, clockOf(run, Context.get(outer, Clock)))
  set(Random, randomOf(run, Context.get(outer, Random)))
  set(InWorkflow, (holds, read) =>
    read !== undefined && mayRead() ? undefined : run.refuse(refusalOfStore(run, holds, read))
  )
  set(WebCrypto, hasSalt ? withSalt(crypto, run.ref[1], (key) => saltOf(run, key)) : crypto)
  set(TakeOverItem, (item) => takeOverItem(run, item))
  return roomyContext<WorkflowEngine | WorkflowInstance>(services)
}
