/**
 * The pipelines of each connection: which calls are open, and which have failed and may be retried. `PipelinedCall.ts`
 * commits the open calls in their order.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import type { ServerClient } from "effect/rpc/Rpc"
import { StoreError } from "@weft/domain/StoreError"
import { isBatchRefused } from "../../collections/batches.ts"
import { defaultMaxCalls } from "../../protocol/calls/callLimits.ts"
import type { Order } from "../../protocol/calls/callOrder.ts"
import { isUnconfirmed } from "../../protocol/calls/Unconfirmed.ts"
import { isClockSkew } from "../../protocol/protocolError.ts"
import { type AnyEffect, type Pipeline, PipelinedCall, type RetryReason } from "./PipelinedCall.ts"

/** Whether the client sends a call again by itself after this error (`client/calls/retry.ts`). */
const willBeRetried = (error: unknown): boolean => {
  if (!StoreError.is(error)) return isClockSkew(error)
  const { reason } = error
  if (reason._tag === "Unavailable") return reason.code !== "ServerFault" && reason.code !== "Overtaken"
  return reason._tag === "CommitUnknown"
}

const retryReasonOf = (exit: Exit.Exit<unknown, unknown>): RetryReason | undefined => {
  if (Exit.isSuccess(exit)) return undefined
  const error = Option.getOrUndefined(Exit.findErrorOption(exit))
  // The client retries the calls of a refused batch one by one.
  return isUnconfirmed(error) || isBatchRefused(error) ? "unconfirmed" : willBeRetried(error) ? "store" : undefined
}

interface Connection {
  readonly pipelines: Map<string, Pipeline>
  /** How many of its calls have failed and may be retried. */
  failures: number
}

/**
 * The server remembers each failed call that its client may retry. To fill the server's memory, a client could make
 * calls fail with a wrong timestamp, and never retry them. So after every `maxFailedCalls` failures of a connection,
 * the server counts its remembered calls, and evicts them all if there are more than this. A later retry may then be
 * refused as overtaken.
 */
const maxFailedCalls = 2 * defaultMaxCalls

const limitFailedCalls = ({ pipelines }: Connection): void => {
  if ([...pipelines.values()].reduce((sum, { owed }) => sum + owed.size, 0) <= maxFailedCalls) return
  for (const [name, { open, owed }] of pipelines) open.size === 0 ? pipelines.delete(name) : owed.clear()
}

/**
 * Notes that a call has failed and may be retried. The next call learns of that, and passes it on when it ends. Calls
 * don't wait for an interrupted one, so that passes it on immediately. Telling all later calls would be quadratic.
 */
const noteFailure = ({ open, owed }: Pipeline, number: number, retryReason: RetryReason): void => {
  const failed = new Set([number])
  for (const each of failed) {
    owed.set(each, retryReason)
    for (const next of open.get(each) ?? []) {
      if (next.isInterrupted && next.earlierFailure === undefined) failed.add(next.order.number)
      next.noteFailure(retryReason)
    }
  }
}

/** The pipelines of a server. */
export class Pipelines {
  private readonly connections = new WeakMap<ServerClient, Connection>()

  /** Keeps a call in its pipeline until it ends. Call this in the order in which the calls arrive. */
  call<A>(client: ServerClient, order: Order, run: (call: PipelinedCall) => AnyEffect<A>): AnyEffect<A> {
    let connection = this.connections.get(client)
    if (connection === undefined) this.connections.set(client, (connection = { pipelines: new Map(), failures: 0 }))
    const { pipelines } = connection
    return Effect.withFiber((fiber) => {
      const pipeline: Pipeline = pipelines.get(order.pipeline) ?? {
        last: undefined,
        arrivals: 0,
        successes: 0,
        passes: 0,
        open: new Map(),
        owed: new Map()
      }
      if (pipeline.open.size === 0) pipelines.set(order.pipeline, pipeline)
      pipeline.owed.delete(order.number)
      // All earlier calls have ended in the client. Later ones may still come again.
      if (order.previous === 0)
        for (const number of pipeline.owed.keys()) if (number < order.number) pipeline.owed.delete(number)
      const call = new PipelinedCall(order, pipeline)
      const followers = pipeline.open.get(order.previous) ?? new Set()
      pipeline.open.set(order.previous, followers.add(call))
      const ended = Effect.onInterrupt(run(call), () => call.afterInterrupt(fiber))
      return Effect.onExitPrimitive(ended, (exit) => {
        if (followers.delete(call) && followers.size === 0) pipeline.open.delete(order.previous)
        if (Exit.isSuccess(exit)) pipeline.successes++
        const retryReason = call.earlierFailure ?? retryReasonOf(exit)
        // Failed mutations need not be remembered here: the pipeline's entry in the store tells which one is next.
        if (retryReason !== undefined && order.isMutation !== true) {
          noteFailure(pipeline, order.number, retryReason)
          if (++connection.failures % maxFailedCalls === 0) limitFailedCalls(connection)
        }
        if (pipeline.open.size === 0 && pipeline.owed.size === 0) pipelines.delete(order.pipeline)
        return void call.end(fiber)
      })
    })
  }
}
