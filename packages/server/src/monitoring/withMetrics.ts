/**
 * Wraps the store that `StoreServer.ts` serves, and records its metrics: commits, conflicts, errors and times. Also
 * logs failures of the store, such as a full disk. Costs about a microsecond per call.
 */
import * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import type { Backend } from "@weft/domain/Backend"
import type { Reply } from "@weft/domain/core/commits/Commit"
import { monotonicMillis, updateConflictMetrics } from "@weft/domain/internal"
import type { Reason, StoreError } from "@weft/domain/StoreError"
import { throttledWarning } from "../auth/throttledLog.ts"
import { recentKeysOf, type ServedWrapper } from "../auth/ServedStore.ts"

const millisBoundaries = Metric.exponentialBoundaries({ start: 0.125, factor: 2, count: 18 })

const requests = Metric.counter("weft_server_requests_total", {
  description: "Transactions that clients have sent, by outcome",
  incremental: true
})
const outcomes: Record<Reply["_tag"], Metric.Counter<number>> = {
  Committed: Metric.withAttributes(requests, { outcome: "committed" }),
  Conflict: Metric.withAttributes(requests, { outcome: "conflict" }),
  TooOld: Metric.withAttributes(requests, { outcome: "too_old" }),
  Refused: Metric.withAttributes(requests, { outcome: "refused" })
}
const conflicts = {
  byCollection: Metric.counter("weft_server_conflicts_total", {
    description: "Transaction conflicts, by collection",
    incremental: true
  }),
  byKey: Metric.counter("weft_server_key_conflicts_total", {
    description: "Transaction conflicts, by key",
    incremental: true
  })
}
const batchSize = Metric.histogram("weft_server_batch_requests", {
  description: "Transactions per batch",
  boundaries: Metric.exponentialBoundaries({ start: 1, factor: 2, count: 14 })
})
const commitMillis = Metric.histogram("weft_server_commit_millis", {
  description: "Batch commit latency, in milliseconds",
  boundaries: millisBoundaries
})
const readMillis = Metric.histogram("weft_server_read_millis", {
  description: "Read latency, in milliseconds",
  boundaries: millisBoundaries
})
const errors = Metric.counter("weft_server_errors_total", {
  description: "Calls to the store that failed, by reason",
  incremental: true
})
/** `health.ts` reads this to notice a store that refuses commits while its reads still work, as with a full disk. */
export const lastRefusal = Metric.gauge("weft_server_last_refusal_seconds", {
  description: "When the store could not take a batch, in seconds since 1970. 0 if it has taken one since"
})

/** Wraps a call: records its latency in `millis` and passes its result to `count`, or its failure to `report`. */
const timed = <A>(
  call: Effect.Effect<A, StoreError>,
  millis: Metric.Histogram<number>,
  report: (reason: Reason) => Effect.Effect<void>,
  count?: (result: A, context: Context.Context<never>) => void
): Effect.Effect<A, StoreError> =>
  Effect.withFiber((fiber) => {
    const clock = fiber.getRef(Clock.Clock)
    const startMillis = monotonicMillis(clock)
    return Effect.matchEffect(call, {
      onFailure: (error) => Effect.andThen(report(error.reason), Effect.fail(error)),
      onSuccess: (result) => {
        millis.updateUnsafe(monotonicMillis(clock) - startMillis, fiber.context)
        count?.(result, fiber.context)
        return Effect.succeed(result)
      }
    })
  })

/** Returns the same store, with metrics. */
export const withMetrics = (backend: Backend["Service"]): ServedWrapper => {
  const count = (replies: ReadonlyArray<Reply>, context: Context.Context<never>): void => {
    batchSize.updateUnsafe(replies.length, context)
    lastRefusal.updateUnsafe(0, context)
    for (const reply of replies) {
      outcomes[reply._tag].updateUnsafe(1, context)
      if (reply._tag === "Conflict") updateConflictMetrics(conflicts, reply, context)
    }
  }
  const warn = throttledWarning()
  const report = (reason: Reason): Effect.Effect<void> =>
    Effect.andThen(
      Metric.update(Metric.withAttributes(errors, { reason: reason._tag }), 1),
      // Log only failures of the store. The other reasons are mistakes of a client.
      ["Unavailable", "Closed", "CommitUnknown", "Corrupt"].includes(reason._tag)
        ? warn((count) => `The store has failed ${count === 1 ? "once" : `${count} times`}. Last: ${reason.message}`)
        : Effect.void
    )
  const reportCommit = (reason: Reason): Effect.Effect<void> =>
    Effect.andThen(
      report(reason),
      reason._tag === "Unavailable" || reason._tag === "Closed"
        ? Effect.flatMap(Clock.currentTimeMillis, (now) => Metric.update(lastRefusal, Math.floor(now / 1000)))
        : Effect.void
    )
  return {
    capabilities: backend.capabilities,
    read: (request) => timed(backend.read(request), readMillis, report),
    commit: (batch) => timed(backend.commit(batch), commitMillis, reportCommit, count),
    changes: (request) => backend.changes(request),
    raiseEpoch: backend.raiseEpoch,
    recentKeys: recentKeysOf(backend),
    outcome: (id) => backend.outcome(id)
  }
}
