/**
 * The pipelines of each connection: which calls are open, and which have failed and may be retried. `PipelinedCall.ts`
 * commits the open calls in their order.
 *
 * If a call fails and its client will retry it, no later call may overtake that retry. So the server refuses the later
 * calls, and the client resends them in order, as in Go-Back-N. The server remembers only the range of their numbers.
 * A call that ends for a reason of its own, such as an interruption, leaves no gap in that range.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import type { ServerClient } from "effect/rpc/Rpc"
import { StoreError } from "@weft/domain/StoreError"
import { isBatchRefused } from "../../collections/batches/batches.ts"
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

const retryReasonOf = (call: PipelinedCall, exit: Exit.Exit<unknown, unknown>): RetryReason | undefined => {
  if (call.isFailureDropped || call.isIncomplete) return "unconfirmed"
  if (Exit.isSuccess(exit)) return undefined
  const error = Option.getOrUndefined(Exit.findErrorOption(exit))
  // The client retries the calls of a refused batch one by one.
  return isUnconfirmed(error) || isBatchRefused(error) ? "unconfirmed" : willBeRetried(error) ? "store" : undefined
}

/**
 * The server remembers each pipeline with a call that its client may retry. To fill the server's memory, a client could
 * make a call of each of many pipelines fail, and never retry it. So when a connection has this many pipelines, the
 * server evicts those without an open call. A later retry may then be refused as overtaken.
 */
const maxPipelines = 2 * defaultMaxCalls

const evictIdle = (pipelines: Map<string, Pipeline>): void => {
  for (const [name, { open }] of pipelines) if (open === 0) pipelines.delete(name)
}

/**
 * Notes the arrival of a copy. Returns why it must be refused, if its client has sent it behind a call of the failed
 * range. Otherwise the client has resent or given up all calls before it, and these leave the range.
 */
const noteArrival = (pipeline: Pipeline, { number, previous }: Order): RetryReason | undefined => {
  const { failed } = pipeline
  pipeline.highest = Math.max(pipeline.highest, number)
  if (failed === undefined) return undefined
  // A function that waits is never resent, so the calls behind it would be refused for as long as it waits.
  if (previous >= failed.from && pipeline.waiting?.has(previous) !== true) {
    failed.to = pipeline.highest
    return failed.reason
  }
  failed.from = Math.max(failed.from, number + 1)
  if (failed.from > failed.to) pipeline.failed = undefined
  return undefined
}

/** Notes that a call has failed, and will be retried. All later calls that have arrived fail with it. */
const noteFailure = (pipeline: Pipeline, number: number, reason: RetryReason): void => {
  pipeline.failed = { from: Math.min(number, pipeline.failed?.from ?? number), to: pipeline.highest, reason }
  pipeline.last?.refuseDownTo(number, reason)
}

const newPipeline = (pipelines: Map<string, Pipeline>, name: string, followsBurst: boolean): Pipeline => {
  if (pipelines.size % maxPipelines === 0) evictIdle(pipelines)
  const pipeline: Pipeline = {
    last: undefined,
    arrivals: 0,
    successes: 0,
    open: 0,
    highest: 0,
    failed: undefined,
    waiting: undefined,
    jobTimes: undefined,
    followsBurst
  }
  pipelines.set(name, pipeline)
  return pipeline
}

interface Connection {
  /** The pipelines that have an open call, or a failed one. */
  readonly pipelines: Map<string, Pipeline>
  /** The functions whose pipeline has had several calls before it last became empty. */
  readonly bursts: Set<string>
}

/** The pipelines of a server. */
export class Pipelines {
  private readonly connections = new WeakMap<ServerClient, Connection>()

  /**
   * Keeps a call in its pipeline until it ends. Call this in the order in which the calls arrive, and run the
   * result once. `functionName` is set for the call of a server function.
   */
  call<A>(
    client: ServerClient,
    order: Order,
    run: (call: PipelinedCall, fiber: Fiber.Fiber<unknown, unknown>) => AnyEffect<A>,
    functionName?: string
  ): AnyEffect<A> {
    const { bursts, pipelines } = this.connectionOf(client)
    let call: PipelinedCall | undefined
    const started = Effect.withFiber((fiber) => {
      const followsBurst = functionName !== undefined && bursts.has(functionName)
      const pipeline = pipelines.get(order.pipeline) ?? newPipeline(pipelines, order.pipeline, followsBurst)
      call = new PipelinedCall(order, pipeline, noteArrival(pipeline, order))
      pipeline.open++
      return run(call, fiber)
    })
    // The handler is installed before the call joins its pipeline. If the fiber could yield and be interrupted in
    // between, the later calls would wait for this one forever.
    return Effect.onExitPrimitive(started, (exit) => {
      if (call === undefined) return undefined
      const { pipeline } = call
      if (Exit.isSuccess(exit)) pipeline.successes++
      // A call behind a failure is in the failed range already. Failed mutations need not be remembered: the
      // pipeline's entry in the store tells which one is next.
      const reason =
        call.earlierFailure === undefined && order.isMutation !== true ? retryReasonOf(call, exit) : undefined
      if (reason !== undefined) noteFailure(pipeline, order.number, reason)
      if (--pipeline.open === 0 && pipeline.failed === undefined) pipelines.delete(order.pipeline)
      if (pipeline.open === 0 && functionName !== undefined) {
        if (pipeline.arrivals > 1) bursts.add(functionName)
        else bursts.delete(functionName)
      }
      return void call.end()
    })
  }

  private connectionOf(client: ServerClient): Connection {
    let connection = this.connections.get(client)
    if (connection === undefined)
      this.connections.set(client, (connection = { pipelines: new Map(), bursts: new Set() }))
    return connection
  }
}
