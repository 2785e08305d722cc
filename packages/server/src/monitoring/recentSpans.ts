/**
 * Keeps the latest trace spans of a process in memory, so that `/traces` (`Monitoring.ts`) can show them without a
 * collector.
 */
import * as Option from "effect/Option"
import type * as Tracer from "effect/Tracer"

/** The maximum number of spans that are kept. */
const maxSpans = 2_000

/** A span that has ended, as JSON. */
export interface RecentSpan {
  readonly name: string
  readonly traceId: string
  readonly spanId: string
  readonly parentSpanId: string | undefined
  readonly startMillis: number
  readonly durationMillis: number
  readonly ok: boolean
  readonly attributes: Readonly<Record<string, string>>
}

export class RecentSpans {
  private readonly ended: Array<Tracer.Span> = []
  private next = 0

  /** A tracer that passes everything on to another one. */
  tracer(inner: Tracer.Tracer): Tracer.Tracer {
    return {
      ...inner,
      span: (options) => {
        const span = inner.span(options)
        const end = span.end.bind(span)
        return Object.assign(span, {
          end: (endTime: bigint, exit: Parameters<Tracer.Span["end"]>[1]) => {
            end(endTime, exit)
            this.ended[this.next++ % maxSpans] = span
          }
        })
      }
    }
  }

  /** The spans, the latest first. */
  get latest(): ReadonlyArray<RecentSpan> {
    const { ended, next } = this
    return ended.map((_, i) => toJson(ended[(next - 1 - i + maxSpans) % maxSpans]!))
  }
}

/** Patterns for the transaction labels of locks and coordination primitives: the kind, the name, and perhaps a step. */
const lockLabelPatterns = [
  /^(lock tree|lock with modes|semaphore) ".*"(\.\w+)?$/s,
  /^(lock|latch|barrier|election)\..+(\.\w+)$/s
]

/**
 * Removes the name of a lock or primitive from a label. `/traces` needs no login, and these names are user data, like
 * keys. `toJson` leaves out the ids of jobs for the same reason.
 */
const withoutNames = (label: string): string =>
  lockLabelPatterns.reduce((text, form) => text.replace(form, "$1$2"), label)

const jobId = "messaging.message.id"

const toJson = (span: Tracer.Span): RecentSpan => {
  const { status } = span
  const endTime = status._tag === "Ended" ? status.endTime : status.startTime
  return {
    name: withoutNames(span.name),
    traceId: span.traceId,
    spanId: span.spanId,
    parentSpanId: Option.getOrUndefined(span.parent)?.spanId,
    startMillis: Number(status.startTime / 1_000_000n),
    durationMillis: Number(endTime - status.startTime) / 1e6,
    ok: status._tag === "Ended" && status.exit._tag === "Success",
    attributes: Object.fromEntries(
      Array.from(span.attributes).flatMap(([name, value]) => (name === jobId ? [] : [[name, String(value)]]))
    )
  }
}
