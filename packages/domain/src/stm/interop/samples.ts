/**
 * Runs small programs in this copy of Effect, to find the *marks* of the fibers that Weft must recognize. A mark is the
 * source text of a function that Effect has put on a fiber. Ordinary fibers are sampled too, and must not have these
 * marks. `fiberFrames.ts` compares the fibers of a program with the samples.
 */
import * as Cache from "effect/Cache"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { isFunction, isObject } from "effect/Predicate"
import * as RcRef from "effect/RcRef"
import * as Request from "effect/Request"
import type { RequestResolver } from "effect/RequestResolver"
import * as Scope from "effect/Scope"
import * as ScopedCache from "effect/ScopedCache"
import type { SharedKind } from "./defects.ts"
import type { AnyFiber, FiberInternals } from "./fibers.ts"
import type { Sample } from "./Marks.ts"

/**
 * The mark of shared work, such as a cache's lookup: the first frame of its stack has the function that stores the
 * result.
 */
export const firstFrameOf = (fiber: AnyFiber): string | undefined =>
  (fiber as FiberInternals)._stack?.[0]?.onExit?.toString()

/**
 * The mark of what a blocked fiber waits for. The last frame of its stack has the effect that cancels the wait, and the
 * mark is the first function in that effect.
 */
export const lastFrameOf = (fiber: AnyFiber): string | undefined =>
  fieldsOf((fiber as FiberInternals)._stack?.at(-1))
    .flatMap(fieldsOf)
    .find(isFunction)
    ?.toString()

const fieldsOf = (value: unknown): Array<unknown> => (isObject(value) ? Object.values(value) : [])

type AnyRequest = Request.Request<void>

/**
 * Makes a request whose resolver runs `batch`. The resolver is a plain object, because importing the module
 * `RequestResolver` would make each process load Effect's SQL and persistence.
 */
const requestTo = (batch: Effect.Effect<void>) => {
  const resolver: Partial<RequestResolver<AnyRequest>> = {
    batchKey: () => batch,
    collectWhile: () => true,
    delay: Effect.void,
    runAll: () => batch
  }
  return Effect.request(Request.of<AnyRequest>()(), resolver as RequestResolver<AnyRequest>)
}

/** The first observer of a side of a race is the function that decides the race. */
export const firstObserverOf = (fiber: AnyFiber): string | undefined =>
  (fiber as FiberInternals)._observers?.[0]?.toString()

const newScope = "a new scope"

/**
 * The mark of an `RcMap`'s lookup, which has no frame of its own. It is recognized by how it starts: as a root fiber,
 * from an uninterruptible region, and with a new scope.
 */
export const startOf = (fiber: AnyFiber, starter: AnyFiber): string | undefined => {
  const scope = Context.getOrUndefined(fiber.context, Scope.Scope)
  const hasNewScope = scope?.state._tag === "Empty" && scope !== Context.getOrUndefined(starter.context, Scope.Scope)
  return hasNewScope && (starter as FiberInternals).interruptible === false ? newScope : undefined
}

/** Runs `work` in another fiber, synchronously. */
type Start = (work: Effect.Effect<void>) => Effect.Effect<unknown, unknown, Scope.Scope>

type MarkOf = (fiber: AnyFiber, starter: AnyFiber) => string | undefined

const sampleOf = <Kind>(kind: Kind | "ordinary", markOf: MarkOf, start: Start): Sample<Kind> => {
  let mark: string | undefined
  const run = Effect.withFiber((starter) =>
    start(Effect.map(Effect.fiber, (fiber) => void (mark = markOf(fiber, starter))))
  )
  Effect.runFork(Effect.scoped(run))
  return { kind, mark }
}

const atOnce = { startImmediately: true }

const forks: ReadonlyArray<Start> = [
  (work) => Effect.forkChild(work, atOnce),
  (work) => Effect.forkDetach(work, atOnce),
  (work) => Effect.forkScoped(work, atOnce),
  (work) => Effect.all([work, work], { concurrency: 2 })
]

const race: Start = (work) => Effect.race(work, Effect.never)
const raceFirst: Start = (work) => Effect.timeout(work, Infinity)

/**
 * Ordinary code that puts a frame with a finalizer on its stack. These are sampled because a version of Effect might
 * build its shared work from the same functions. The mark would then match ordinary fibers, too.
 */
const finalizers: ReadonlyArray<Start> = [
  Effect.scoped,
  Effect.ensuring(Effect.void),
  Effect.onError(() => Effect.void),
  Effect.onInterrupt(() => Effect.void),
  Effect.provideContext(Context.empty()),
  Effect.updateContext((context: Context.Context<never>) => Context.add(context, Scope.Scope, Scope.makeUnsafe())),
  (work) =>
    Effect.acquireUseRelease(
      Effect.void,
      () => work,
      () => Effect.void
    )
]

const ordinary: ReadonlyArray<Start> = [
  ...forks,
  race,
  raceFirst,
  ...finalizers.map(
    (around): Start =>
      (work) =>
        Effect.forkChild(around(work), atOnce)
  )
]

const shared: ReadonlyArray<readonly [SharedKind, Start]> = [
  ["cache", (work) => Effect.flatten(Effect.cached(work))],
  [
    "cache",
    (work) => Effect.flatMap(Cache.make({ capacity: 1, lookup: (_: 0) => work }), (cache) => Cache.get(cache, 0))
  ],
  [
    "cache",
    (work) =>
      Effect.flatMap(ScopedCache.make({ capacity: 1, lookup: (_: 0) => work }), (cache) => ScopedCache.get(cache, 0))
  ],
  ["resource", (work) => Effect.flatMap(RcRef.make({ acquire: work }), RcRef.get)],
  ["batch", requestTo]
]

export const sampleFirstFrames = (): ReadonlyArray<Sample<SharedKind>> => [
  ...shared.map(([kind, start]) => sampleOf(kind, firstFrameOf, start)),
  ...ordinary.map((start) => sampleOf<SharedKind>("ordinary", firstFrameOf, start))
]

export const sampleLastFrames = (): ReadonlyArray<Sample<"request">> => {
  const markOf = (wait: Effect.Effect<unknown>) => lastFrameOf(Effect.runFork(wait))
  return [
    { kind: "request", mark: markOf(requestTo(Effect.never)) },
    { kind: "ordinary", mark: markOf(Deferred.await(Deferred.makeUnsafe())) },
    { kind: "ordinary", mark: markOf(Fiber.join(Effect.runFork(Effect.never))) }
  ]
}

/** A `race` ends with its first success. A `raceFirst` ends with its first side, as `Effect.timeout` does. */
export type RaceKind = "race" | "raceFirst"

export const sampleObservers = (): ReadonlyArray<Sample<RaceKind>> => {
  const races = [
    sampleOf<RaceKind>("race", firstObserverOf, race),
    sampleOf<RaceKind>("raceFirst", firstObserverOf, raceFirst)
  ]
  // If both kinds of race had the same mark, the valid `Effect.race(a.take, b.take)` would be refused. So report no
  // mark at all, which makes `Marks.ts` log a warning.
  if (races[0]!.mark === races[1]!.mark) return [{ kind: "race", mark: undefined }]
  return [...races, ...forks.map((start) => sampleOf<RaceKind>("ordinary", firstObserverOf, start))]
}

/**
 * Returns the known mark of an `RcMap`, and samples of ordinary fibers. `RcMap` itself is not run, because each process
 * would then have to load that module.
 */
export const sampleStarts = (): ReadonlyArray<Sample<"resource">> => [
  { kind: "resource", mark: newScope },
  ...[...forks, race, raceFirst].map((start) =>
    sampleOf<"resource">("ordinary", startOf, (work) => Effect.uninterruptible(start(work)))
  )
]
