/**
 * Sends the caller's span with each call, but only if a tracer records that span.
 *
 * The tracing of `effect/rpc` sends any span, and each `Effect.fn` makes one even without a tracer. A job stores the
 * trace of the call that has added it. So every job would refer to a trace that nothing has recorded.
 */
import * as Effect from "effect/Effect"
import type * as RpcClient from "effect/rpc/RpcClient"
import { tracedSpanOf } from "@weft/domain/internal/client"

type Protocol = RpcClient.Protocol["Service"]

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
