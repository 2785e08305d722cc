/** Tells whether a tracer collects the spans of a fiber. Jobs and RPC calls carry only such spans to other processes. */
import type * as Fiber from "effect/Fiber"
import type * as Tracer from "effect/Tracer"

export const isTraced = ({ cache }: Fiber.Fiber<unknown, unknown>) => cache.tracer !== undefined && cache.tracerEnabled

/** Returns the current span of a fiber, unless that is a local span which no tracer collects. */
export const tracedSpanOf = (fiber: Fiber.Fiber<unknown, unknown>): Tracer.AnySpan | undefined => {
  const { span } = fiber.cache
  return span?._tag === "Span" && !isTraced(fiber) ? undefined : span
}
