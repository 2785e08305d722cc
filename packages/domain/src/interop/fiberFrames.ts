/**
 * Recognizes the fibers in which Effect does work for several callers.
 *
 * Effect does not mark them: the lookup of a `Cache` has a parent and its services, just as a fiber of `Effect.all` has.
 * But the first frame of its stack is the function that stores the result. So this file runs each of these modules once,
 * and remembers the source text of that function. That works in a minified bundle, too.
 */
import * as Cache from "effect/Cache"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { isFunction, isObject } from "effect/Predicate"
import * as RcRef from "effect/RcRef"
import { CurrentLoggers } from "effect/References"
import * as Request from "effect/Request"
import type { RequestResolver } from "effect/RequestResolver"
import * as Scope from "effect/Scope"
import * as ScopedCache from "effect/ScopedCache"
import { sharedByCopies } from "../backend/copies.ts"
import type { SharedKind } from "../transaction/run/defects.ts"

type AnyFiber = Fiber.Fiber<unknown, unknown>

/** Fields of a fiber that Effect does not publish. */
interface Internals {
  readonly _stack?: ReadonlyArray<{ readonly onExit?: unknown }>
  readonly interruptible?: boolean
}

const firstFrameOf = (fiber: AnyFiber): string | undefined => (fiber as Internals)._stack?.[0]?.onExit?.toString()

/** The last frame of a blocked fiber has the effect that cancels its wait, and that effect has a function. */
const lastFrameOf = (fiber: AnyFiber): string | undefined =>
  fieldsOf((fiber as Internals)._stack?.at(-1))
    .flatMap(fieldsOf)
    .find(isFunction)
    ?.toString()

const fieldsOf = (value: unknown): Array<unknown> => (isObject(value) ? Object.values(value) : [])

type Sample = Request.Request<void>

/** The module `RequestResolver` would make each process load Effect's SQL and persistence, so this is a plain object. */
const requestTo = (batch: Effect.Effect<void>) => {
  const resolver: Partial<RequestResolver<Sample>> = {
    batchKey: () => batch,
    collectWhile: () => true,
    delay: Effect.void,
    runAll: () => batch
  }
  return Effect.request(Request.of<Sample>()(), resolver as RequestResolver<Sample>)
}

/** Each runs `work` as shared work, synchronously. */
const samples: ReadonlyArray<
  readonly [SharedKind, (work: Effect.Effect<void>) => Effect.Effect<unknown, never, Scope.Scope>]
> = [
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

interface Frames {
  readonly first: ReadonlyArray<{ readonly kind: SharedKind; readonly text: string | undefined }>
  readonly request: string | undefined
}

const sampleFrames = (asking: AnyFiber): Frames => {
  const first = samples.map(([kind, run]) => {
    let text: string | undefined
    Effect.runFork(Effect.scoped(run(Effect.map(Effect.fiber, (fiber) => void (text = firstFrameOf(fiber))))))
    return { kind, text }
  })
  const request = lastFrameOf(Effect.runFork(requestTo(Effect.never)))
  const texts = new Set([request, ...first.map(({ text }) => text)])
  // A runtime that hides source text gives the same text for all functions.
  const hasSources = texts.size > 1
  if (!hasSources || texts.has(undefined)) Effect.runForkWith(Context.pick(CurrentLoggers)(asking.context))(warning)
  return hasSources ? { first, request } : { first: [], request: undefined }
}

const warning = Effect.logWarning(
  "With this version of Effect, Weft can't notice every cache or resolver that uses a transaction of its caller. " +
    "Make sure that yours use Tx.outside or Tx.resolver, and upgrade Weft."
)

const sampled = sharedByCopies("fiberFrames", (): { frames?: Frames } => ({}))

/** Returns which shared work a running fiber was started for, if any. */
export const sharedKindOf = (fiber: AnyFiber): SharedKind | undefined => {
  const own = firstFrameOf(fiber)
  if (own === undefined) return undefined
  return (sampled.frames ??= sampleFrames(fiber)).first.find(({ text }) => text === own)?.kind
}

/** Whether a blocked fiber waits in `Effect.request`. */
export const waitsForRequest = (fiber: AnyFiber): boolean => {
  const own = lastFrameOf(fiber)
  return own !== undefined && own === (sampled.frames ??= sampleFrames(fiber)).request
}

/**
 * Whether a new root fiber is the lookup of an `RcMap`, which has no frame of its own. `RcMap` starts it in an
 * uninterruptible region, and gives it a new scope.
 */
export const isLookupOfRcMap = (fiber: AnyFiber, starter: AnyFiber): boolean => {
  const scope = Context.getOrUndefined(fiber.context, Scope.Scope)
  const hasNewScope = scope?.state._tag === "Empty" && scope !== Context.getOrUndefined(starter.context, Scope.Scope)
  return hasNewScope && (starter as Internals).interruptible === false
}
