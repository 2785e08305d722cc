/**
 * Tells whether a tracer collects the spans of a fiber, and makes spans that contain no data. Jobs and RPC calls carry
 * only collected spans to other processes.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import * as Tracer from "effect/Tracer"
import { StoreError } from "../../backend/StoreError.ts"
import { isUntraced } from "../../backend/untraced.ts"

type AnyFiber = Fiber.Fiber<unknown, unknown>

/** The tracer of a transaction's body or a lock's work whose caller has none (`promises.ts`). Nothing collects its spans. */
export interface StandInTracer extends Tracer.Tracer {
  readonly isStandIn: true
}

export const hasTracer = ({ cache }: AnyFiber): boolean =>
  cache.tracer !== undefined && !("isStandIn" in cache.tracer) && cache.tracerEnabled

/** Whether the transactions and calls of a fiber get spans. */
export const isTraced = (fiber: AnyFiber): boolean => hasTracer(fiber) && !isUntraced(fiber.context)

/** Returns the current span of a fiber, unless that is a local span and the fiber is not traced. */
export const tracedSpanOf = (fiber: AnyFiber): Tracer.AnySpan | undefined => {
  const { span } = fiber.cache
  return span?._tag === "Span" && !isTraced(fiber) ? undefined : span
}

/** `_OTHER` is OpenTelemetry's name for an error of no known type. */
const errorTypeOf = (error: unknown): string =>
  StoreError.is(error) ? error.reason._tag : String(Object(error)._tag ?? "_OTHER")

/** Results, messages and causes may contain keys, values and URLs. So a span gets only the type of an error. */
const redact = (span: Tracer.Span, exit: Exit.Exit<unknown, unknown>): Exit.Exit<void, string> => {
  if (Exit.isSuccess(exit)) return Exit.void
  if (Cause.hasInterruptsOnly(exit.cause)) return Exit.interrupt()
  const error = Cause.squash(exit.cause)
  if (Cause.isDone(error)) return Exit.void
  const type = errorTypeOf(error)
  span.attribute("error.type", type)
  return Exit.fail(type)
}

/** Like `Effect.makeSpanScoped`, but the span records no result, and only the type of an error. */
export const makeRedactedSpan = (
  name: string,
  options: Tracer.SpanOptionsNoTrace
): Effect.Effect<Tracer.Span, never, Scope.Scope> =>
  Effect.suspend(() => {
    const scope = Scope.makeUnsafe()
    return Effect.acquireRelease(Scope.provide(Effect.makeSpanScoped(name, options), scope), (span, exit) =>
      Scope.close(scope, redact(span, exit))
    )
  })

/** Like `Effect.withSpan`, with a span of `makeRedactedSpan`. */
export const withRedactedSpan = <A, E, R>(
  self: Effect.Effect<A, E, R>,
  name: string,
  options: Tracer.SpanOptionsNoTrace
): Effect.Effect<A, E, R> =>
  Effect.scopedWith((scope) =>
    Effect.flatMap(Scope.provide(makeRedactedSpan(name, options), scope), (span) =>
      Effect.provideService(self, Tracer.ParentSpan, span)
    )
  )
