/**
 * Gives each call of a typed client a span, and sends that span with the call, but only if a tracer records it.
 *
 * The tracing of `effect/rpc` sends any span, and each `Effect.fn` makes one even without a tracer. A job stores the
 * trace of the call that has added it. So every job would refer to a trace that nothing has recorded. Its spans also
 * record whole errors, which name keys, and it would make one for each heartbeat.
 */
import * as Effect from "effect/Effect"
import type * as RpcClient from "effect/rpc/RpcClient"
import * as Stream from "effect/Stream"
import * as Tracer from "effect/Tracer"
import { isTraced, makeRedactedSpan, tracedSpanOf, withRedactedSpan } from "@weft/domain/internal/client"

type Protocol = RpcClient.Protocol["Service"]

/** The attributes follow OpenTelemetry's conventions for RPC. */
const optionsOf = (tag: string): Tracer.SpanOptionsNoTrace => ({
  kind: "client",
  attributes: { "rpc.system.name": "effect_rpc", "rpc.method": tag }
})

/** One span covers a call with all its retries. */
export const withCallSpan = <A, E>(tag: string, call: Effect.Effect<A, E>): Effect.Effect<A, E> =>
  withRedactedSpan(call, tag, optionsOf(tag))

/** Gives a stream a span until it ends, if the fiber that runs it is traced. */
export const tracedStream = <A, E>(tag: string, stream: Stream.Stream<A, E>): Stream.Stream<A, E> =>
  Stream.unwrap(
    Effect.withFiber((fiber) =>
      isTraced(fiber)
        ? Effect.map(makeRedactedSpan(tag, optionsOf(tag)), (span) =>
            Stream.provideService(stream, Tracer.ParentSpan, span)
          )
        : Effect.succeed(stream)
    )
  )

export const withTraces = (protocol: Protocol): Protocol => ({
  ...protocol,
  send: (client, message, transferables) =>
    Effect.withFiber((fiber) => {
      const span = tracedSpanOf(fiber)
      if (span === undefined || message._tag !== "Request") return protocol.send(client, message, transferables)
      const { sampled, spanId, traceId } = span
      return protocol.send(client, { ...message, traceId, spanId, sampled }, transferables)
    })
})
