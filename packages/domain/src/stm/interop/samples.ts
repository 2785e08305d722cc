/**
 * Runs small programs in this copy of Effect, to find the signatures of the fibers that Weft must recognize. A
 * signature is mostly the source text of a function that Effect has put on the fiber (`FiberSignatures.ts`). Ordinary
 * fibers are sampled too, and must not have these signatures. `fiberFrames.ts` compares the fibers of a program with
 * the samples.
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
import type { Sample } from "./FiberSignatures.ts"

/**
 * The signature of shared work, such as a cache's lookup: the first frame of its stack has the function that stores the
 * result.
 */
export const firstFrameOf = (fiber: AnyFiber): string | undefined =>
  (fiber as FiberInternals)._stack?.[0]?.onExit?.toString()

/**
 * The signature of what a blocked fiber waits for. The last frame of its stack has the effect that cancels the wait,
 * and the signature is the first function in that effect.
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
 * The signature of an `RcMap`'s lookup, which has no frame of its own. It is recognized by how it starts: as a root
 * fiber, from an uninterruptible region, and with a new scope.
 */
export const startOf = (fiber: AnyFiber, starter: AnyFiber): string | undefined => {
  const scope = Context.getOrUndefined(fiber.context, Scope.Scope)
  const hasNewScope = scope?.state._tag === "Empty" && scope !== Context.getOrUndefined(starter.context, Scope.Scope)
  return hasNewScope && (starter as FiberInternals).interruptible === false ? newScope : undefined
}

/** Runs `work` in another fiber, synchronously. */
type Start = (work: Effect.Effect<void>) => Effect.Effect<unknown, unknown, Scope.Scope>

type SignatureOf = (fiber: AnyFiber, starter: AnyFiber) => string | undefined

const sampleOf = <Kind>(kind: Kind | "ordinary", signatureOf: SignatureOf, start: Start): Sample<Kind> => {
  let signature: string | undefined
  const run = Effect.withFiber((starter) =>
    start(Effect.map(Effect.fiber, (fiber) => void (signature = signatureOf(fiber, starter))))
  )
  Effect.runFork(Effect.scoped(run))
  return { kind, signature }
}

const immediately = { startImmediately: true }

const forks: ReadonlyArray<Start> = [
  (work) => Effect.forkChild(work, immediately),
  (work) => Effect.forkDetach(work, immediately),
  (work) => Effect.forkScoped(work, immediately),
  (work) => Effect.all([work, work], { concurrency: 2 })
]

const race: Start = (work) => Effect.race(work, Effect.never)
const raceFirst: Start = (work) => Effect.timeout(work, Infinity)

/**
 * Ordinary code that puts a frame with a finalizer on its stack. These are sampled because a version of Effect might
 * build its shared work from the same functions. The signature would then match ordinary fibers, too.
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

const ordinaryStarts: ReadonlyArray<Start> = [
  ...forks,
  race,
  raceFirst,
  ...finalizers.map(
    (around): Start =>
      (work) =>
        Effect.forkChild(around(work), immediately)
  )
]

const sharedWorkStarts: ReadonlyArray<readonly [SharedKind, Start]> = [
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
  ...sharedWorkStarts.map(([kind, start]) => sampleOf(kind, firstFrameOf, start)),
  ...ordinaryStarts.map((start) => sampleOf<SharedKind>("ordinary", firstFrameOf, start))
]

export const sampleLastFrames = (): ReadonlyArray<Sample<"request">> => {
  const signatureOf = (wait: Effect.Effect<unknown>) => lastFrameOf(Effect.runFork(wait))
  return [
    { kind: "request", signature: signatureOf(requestTo(Effect.never)) },
    { kind: "ordinary", signature: signatureOf(Deferred.await(Deferred.makeUnsafe())) },
    { kind: "ordinary", signature: signatureOf(Fiber.join(Effect.runFork(Effect.never))) }
  ]
}

/** A `race` ends with its first success. A `raceFirst` ends with its first side, as `Effect.timeout` does. */
export type RaceKind = "race" | "raceFirst"

export const sampleObservers = (): ReadonlyArray<Sample<RaceKind>> => {
  const races = [
    sampleOf<RaceKind>("race", firstObserverOf, race),
    sampleOf<RaceKind>("raceFirst", firstObserverOf, raceFirst)
  ]
  // If both kinds of race had the same signature, the valid `Effect.race(a.take, b.take)` would be refused. So report
  // no signature at all, which makes `FiberSignatures.ts` log a warning.
  if (races[0]!.signature === races[1]!.signature) return [{ kind: "race", signature: undefined }]
  return [...races, ...forks.map((start) => sampleOf<RaceKind>("ordinary", firstObserverOf, start))]
}

/**
 * Returns the known signature of an `RcMap`, and samples of ordinary fibers. `RcMap` itself is not run, because each
 * process would then have to load that module.
 */
export const sampleStarts = (): ReadonlyArray<Sample<"resource">> => [
  { kind: "resource", signature: newScope },
  ...[...forks, race, raceFirst].map((start) =>
    sampleOf<"resource">("ordinary", startOf, (work) => Effect.uninterruptible(start(work)))
  )
]
