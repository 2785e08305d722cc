/**
 * Sends the caller's span with each call. The tracing of `effect/rpc` would also do that without a tracer, for each
 * `Effect.fn`. Every job would then store a trace that nothing has recorded.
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
