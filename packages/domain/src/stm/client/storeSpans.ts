/**
 * The spans of calls to a store, named by OpenTelemetry's conventions for databases.
 *
 * Many callers may share one round trip. So a span belongs to one caller's request, and lasts from when that is queued
 * until its response. A store in memory has no such spans.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { Supervisor } from "effect/Supervisor"
import type { Backend } from "../../backend/Backend.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { ReadReply, ReadRequest } from "../../core/commits/Commit.ts"
import { isTraced, withRedactedSpan } from "../interop/spans.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"

/** OpenTelemetry's names for the stores that have one. */
const systems: Readonly<Record<string, string>> = { file: "sqlite", postgres: "postgresql", redis: "redis" }

/** Gives a call a span, if the fiber that runs it is traced. */
export const tracedCall = <A, E, R>(
  call: Effect.Effect<A, E, R>,
  backend: Backend["Service"],
  operation: "read" | "commit" | "take" | "outcome",
  collection?: string
): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => {
    if (backend.sync !== undefined || !isTraced(fiber)) return call
    const attributes = {
      "db.system.name": systems[backend.capabilities.name] ?? "weft",
      "db.operation.name": operation,
      ...(collection !== undefined && { "db.collection.name": collection })
    }
    const name = collection === undefined ? operation : `${operation} ${collection}`
    return withRedactedSpan(call, name, { kind: "client", attributes })
  })

/**
 * Runs a traced wait in a fiber of its own, for a caller that must not be interrupted between two of its steps. The
 * supervisor of a workflow must not mistake that fiber for a coroutine of the workflow.
 */
export const forkSpan = (caller: Context.Context<never>, traced: Effect.Effect<void, StoreError>): void =>
  void Effect.runForkWith(Context.add(caller, Supervisor, undefined))(Effect.ignore(traced))

/** Only a transaction of one operation is known to use one collection. */
export const collectionOf = ({ operation }: RunningTransaction): string | undefined => operation?.opening?.name

/**
 * Reads for a transaction, in a span unless the cache has the result. Without a tracer, it adds no step to the read.
 */
export const tracedRead = (
  backend: Backend["Service"],
  transaction: RunningTransaction,
  request: ReadRequest,
  read = backend.read(request)
): Effect.Effect<ReadReply, StoreError> =>
  isTraced(transaction.fiber) && backend.readCache?.read?.(request) === undefined
    ? tracedCall(read, backend, "read", collectionOf(transaction))
    : read
