/**
 * How the metadata of a job names the span that added the job. Clients of a server use this too, so it imports nothing of
 * the engine.
 */
import type * as Fiber from "effect/Fiber"
import * as Tracer from "effect/Tracer"
import { tracedSpanOf } from "../../../stm/interop/spans.ts"

/**
 * What `traceOf` may store: the id of a trace, the id of a span, and whether it is sampled. The lengths are limited so
 * that the metadata of a job stays small. W3C's ids have 32 and 16 digits.
 */
export const tracePattern = /^[\w-]{1,64} [\w-]{1,64} [01]$/

/** Returns the ids of a fiber's traced span as a string, for the metadata of a job. */
export const traceOf = (fiber: Fiber.Fiber<unknown, unknown> | undefined): string | undefined => {
  const span = fiber && tracedSpanOf(fiber)
  if (span === undefined) return undefined
  const trace = `${span.traceId} ${span.spanId} ${span.sampled ? 1 : 0}`
  return tracePattern.test(trace) ? trace : undefined
}

/** Returns the span that `traceOf` has named. */
export const spanOf = (trace: string): Tracer.ExternalSpan => {
  const [traceId = "", spanId = "", sampled] = trace.split(" ")
  return Tracer.externalSpan({ traceId, spanId, sampled: sampled === "1" })
}
