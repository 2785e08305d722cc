/**
 * The middleware around each call of a collection. A *guard* wraps one handler: it applies admission control
 * (`Workload.ts`) and backpressure, gives the handler its permission check, and turns defects into typed errors.
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import type { ExternalSpan } from "effect/Tracer"
import type { Headers } from "effect/http/Headers"
import type { ServerClient } from "effect/rpc/Rpc"
import type { RequestId } from "effect/rpc/RpcMessage"
import { type WithPermit, IsYielding, OnWait } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { untraced } from "@weft/domain/internal/client"
import { type Caller, callerOf, currentCaller } from "../../auth/Caller.ts"
import { needsOf, permitted, permittedStream, type Target } from "../../auth/permitted.ts"
import { refusals } from "../../auth/refusals.ts"
import { reportDenial } from "../../auth/withRefusals.ts"
import { cancelled } from "../../collections/batches/batches.ts"
import { isWithdrawal } from "../../protocol/calls/callId.ts"
import { type Order, orderHeader, orderOf } from "../../protocol/calls/callOrder.ts"
import { payloadBytes } from "../../protocol/calls/payloadBytes.ts"
import { streamWithoutDefects, withoutDefects } from "../errors/defects.ts"
import { respondWhenRead, chunksWhenRead } from "../limits/backpressure.ts"
import type { Lane, Permit } from "../limits/Lane.ts"
import { InFlight, type LaneName, type Work, type WorkLimits, Workload } from "../limits/Workload.ts"
import type { PartitionWatch } from "../outages/PartitionWatch.ts"
import { requireKnownPermissions } from "../outages/knownPermissions.ts"
import { AbortedCalls } from "./AbortedCalls.ts"
import type { PipelinedCall } from "./PipelinedCall.ts"
import { Pipelines } from "./Pipelines.ts"

/** What `effect/rpc` tells a handler of a call. */
export interface Call {
  readonly client: ServerClient
  readonly headers: Headers
  readonly requestId?: RequestId | undefined
  /** The span in which the client has made the call. */
  readonly remoteParentSpan?: ExternalSpan | undefined
  /** Set if the call must commit in the order in which its client sent it (`PipelinedCall.ts`). */
  readonly pipelined?: PipelinedCall | undefined
  /** Set for a keep-alive call that runs although the server is refusing other calls for their load. */
  readonly isOverloaded?: boolean | undefined
  /** Set for a batch. Counts a fiber that may outlive it as one more call of its connection. */
  readonly countUntilEnd?: ((fiber: Fiber.Fiber<unknown, unknown>) => void) | undefined
}

/** Describes the operation that a guard wraps. */
interface GuardedTarget extends Target {
  /** Whether a call has no side effects, so that the server may discard its result and run it again. */
  readonly isRepeatable?: boolean | undefined
  /** Whether its calls may take effect in any order, unless they are mutations. */
  readonly isUnordered?: boolean | undefined
  /** Set if each call of the operation is a batch. Returns the number of calls in the batch. */
  readonly sizeOf?: ((payload: any) => number) | undefined
  /** Called for the calls of a pipeline in the order of their arrival, before any limit can delay them. */
  readonly onArrival?:
    | ((payload: unknown, call: PipelinedCall, fiber: Fiber.Fiber<unknown, unknown>) => void)
    | undefined
  /** The key of the store that the operation uses. */
  readonly storeKey?: string | undefined
  /**
   * Whether the operation uses a partition or another store, so that it can run while the server's own store is down.
   */
  readonly usesOtherStore?: boolean | undefined
  /**
   * Set if the operation runs in partitions. Returns the circuit breaker of a call's partition. Returns `undefined` if
   * the call has no partition, in which case the handler refuses the call.
   */
  readonly circuitBreakerOf?: ((payload: any) => Effect.Effect<PartitionWatch | undefined, never, any>) | undefined
}

/**
 * Wraps the handler of an operation. `target` is `undefined` if its calls need no permission.
 *
 * The handler must wrap its work in `authorize`, which checks the permission. The guard leaves that to the handler, so
 * that a retried call can get its stored result even if the permission has since been revoked.
 */
type Guard<S> = (
  name: string,
  target: GuardedTarget | undefined,
  handler: (payload: unknown, call: Call, authorize: (run: S) => S) => S
) => (payload: unknown, call: Call) => S

/** Returns the lane of a call. Nothing is known of a call without a target, so it counts as one that may wait. */
const laneOf = (target: Target | undefined): LaneName => {
  if (target?.isKeepAlive === true) return "keepAlive"
  if (target === undefined || target.waits) return "wait"
  return target.isWrite ? "write" : "read"
}

/** Returns the position of a call in its pipeline, or `undefined` if the call may take effect in any order. */
const orderToKeep = (target: GuardedTarget | undefined, lane: LaneName, headers: Headers): Order | undefined => {
  if (target?.isRepeatable === true || lane === "wait" || lane === "keepAlive") return undefined
  const order = orderOf(headers[orderHeader])
  // Calls in partitions are not ordered, except mutations. The order is kept by a cell with the number of the last
  // committed call (`pipelineEntries.ts`), and partitions share no cell.
  const isOrdered = target?.circuitBreakerOf === undefined && target?.isUnordered !== true
  return isOrdered || order?.isMutation === true ? order : undefined
}

/**
 * Whether this is a user's call that needs only the read permission. It then runs with low priority (`IsYielding`), so
 * that it never makes writers wait.
 */
const isReadByUser = (caller: Caller, target: Target | undefined): boolean =>
  caller._tag !== "Administrator" && target?.isReading === true

/**
 * Returns `withPermit`, which makes a run of a live query wait in the user's lane of reads. The runs are counted apart
 * from the connection's calls, because their subscription counts towards `maxCalls` already.
 */
const liveQueryLimiter = (workload: Workload) => {
  const connections = new WeakMap<object, InFlight>()
  return (name: string, client: object, user: string | undefined, store: string): WithPermit => {
    const connection = connections.get(client) ?? new InFlight()
    connections.set(client, connection)
    return (run) =>
      workload.call({ name, lane: "read", store, connection, user, bytes: 0, weight: 1 }, () =>
        user === undefined ? run : Effect.provideService(run, IsYielding, true)
      )
  }
}

/**
 * Runs a call as part of its client's trace. If the server has the option `traces`, the call is in a span of that trace
 * already, and nothing more is needed.
 */
const inTraceOf = <A, E, R>(parent: ExternalSpan, call: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber(({ cache }) => (cache.span?.traceId === parent.traceId ? call : Effect.withParentSpan(call, parent)))

/** The guards of one server, for calls with one result and for streams. */
export interface Guards {
  readonly call: Guard<Effect.Effect<any, StoreError, any>>
  readonly stream: Guard<Stream.Stream<any, StoreError, any>>
  readonly withPermit: (name: string, client: object, user: string | undefined, store: string) => WithPermit
}

const authorizerOf =
  (caller: Caller, target: GuardedTarget | undefined) => (run: Effect.Effect<any, StoreError, any>) => {
    if (target === undefined) return run
    const checked = permitted(caller, target, run)
    return target.usesOtherStore === true ? Effect.andThen(requireKnownPermissions(needsOf(target)), checked) : checked
  }

const streamAuthorizerOf =
  (caller: Caller, target: GuardedTarget | undefined) => (run: Stream.Stream<any, StoreError, any>) => {
    if (target === undefined) return run
    const checked = permittedStream(caller, target, run)
    // A stream on another store keeps running while the server's own store is down, and then misses forced disconnects.
    // So an end user's login is confirmed for each chunk. Stored permissions are read for each chunk anyway.
    if (target.usesOtherStore !== true || caller._tag !== "EndUser") return checked
    const known = requireKnownPermissions(needsOf(target))
    return Stream.mapArrayEffect(checked, (elements) => Effect.as(known, elements))
  }

/**
 * Admits a call under the limits of its store. Finding the partition runs code of the application, so that step is
 * limited too, under the placeholder store `unknown`.
 */
const admit = <A>(
  workload: Workload,
  work: Work,
  findBreaker: Effect.Effect<PartitionWatch | undefined, never, any> | undefined,
  isRepeatable: boolean,
  start: (lane: Lane, permit: Permit) => Effect.Effect<A, StoreError, any>
): Effect.Effect<A, StoreError, any> => {
  if (findBreaker === undefined) return workload.call(work, start)
  const found = workload.call({ ...work, lane: "wait", store: "unknown" }, () => findBreaker)
  return Effect.flatMap(found, (breaker) =>
    breaker === undefined
      ? workload.call(work, start)
      : breaker.call(workload.call({ ...work, store: breaker.key }, start), isRepeatable)
  )
}

/** Returns the function that describes a call to the limits. A call that names no store counts as one for `Store`. */
const makeWorkOf = (workload: Workload) => {
  const connections = new WeakMap<ServerClient, InFlight>()
  return (name: string, lane: LaneName, store: Work["store"], { user }: Caller, payload: unknown, call: Call): Work => {
    let connection = connections.get(call.client)
    if (connection === undefined) connections.set(call.client, (connection = new InFlight()))
    const max = workload.limits.maxUserQueueBytes
    return {
      name,
      lane,
      store: store ?? Store.key,
      connection,
      pipeline: call.pipelined?.pipeline,
      user,
      bytes: payloadBytes(payload, max) + payloadBytes(call.headers, max),
      weight: 1
    }
  }
}

/** Adds what the handler of a batch or of a keep-alive call needs of the limits. */
const requestOf = (workload: Workload, work: Work, target: GuardedTarget | undefined, call: Call): Call => {
  if (target?.sizeOf !== undefined)
    return { ...call, countUntilEnd: (fiber) => workload.countUntilEnd({ ...work, calls: 1, bytes: 0 }, fiber) }
  return work.lane === "keepAlive" && workload.isOverloaded(work) ? { ...call, isOverloaded: true } : call
}

/** Runs the call of a function, which may be slow or wait, so that it holds up no other call of its lane. */
const asFunction = <A, E, R>(
  run: Effect.Effect<A, E, R>,
  { pipelined }: Call,
  lane: Lane,
  permit: Permit,
  fiber: Fiber.Fiber<unknown, unknown>
): Effect.Effect<A, E, R> => {
  if (pipelined !== undefined) {
    // While a slow earlier call of its pipeline blocks it, the lane doesn't count it as running.
    pipelined.whileHeldUp = (wait) => lane.whileHeldUp(permit, fiber, wait)
    // If the pipeline's calls conflict instead, the queueing time of those in the lane's queue starts over.
    pipelined.onEarly = () => lane.restartTime(permit)
  }
  // The server can't know beforehand whether a function waits for data. If it does, it frees its slot in the lane and in
  // its pipeline, because a call behind it may bring that data.
  return Effect.provideService(run, OnWait, () => {
    lane.leave(permit, fiber)
    pipelined?.noteWait()
  })
}

export const guards = (limits: WorkLimits): Guards => {
  const workload = new Workload(limits)
  const pipelines = new Pipelines()
  const aborted = new AbortedCalls()
  const reportError = reportDenial(refusals())
  const workOf = makeWorkOf(workload)
  return {
    withPermit: liveQueryLimiter(workload),
    call: (name, target, handler) => {
      const lane = laneOf(target)
      const isRepeatable = target?.isRepeatable === true
      const functionName = target?.kind === "function" ? name : undefined
      const mayBeWithdrawn = lane === "write" && target?.kind === "function"
      const guarded = (payload: unknown, call: Call, withdraws = false) => {
        let isUnderLoad = true
        const admitted = Effect.withFiber((fiber) => {
          const caller = callerOf(fiber)
          const singleCall = workOf(name, withdraws ? "withdrawal" : lane, target?.storeKey, caller, payload, call)
          const calls = target?.sizeOf?.(payload) || 1
          // The client of a cancelled batch sends each call alone, so that only those beyond the limit fail.
          const isCancelled = calls > 1 && workload.fitsInPart({ ...singleCall, calls })
          const work = calls === 1 || isCancelled ? singleCall : { ...singleCall, weight: calls, calls }
          const findBreaker = target?.circuitBreakerOf?.(payload)
          const response = admit(workload, work, findBreaker, isRepeatable, (callLane, permit) => {
            isUnderLoad = callLane.isBusy
            const request = requestOf(workload, work, target, call)
            const body = handler(isCancelled ? cancelled(payload) : payload, request, authorizerOf(caller, target))
            const run = isReadByUser(caller, target) ? Effect.provideService(body, IsYielding, true) : body
            return target?.kind === "function" ? asFunction(run, call, callLane, permit, fiber) : run
          })
          if (caller._tag === "Administrator") return response
          return Effect.tapError(response, (error) => Effect.replicateEffect(reportError(error), calls))
        })
        // Backpressure: the call waits while the client has too many unread responses. If its failure is dropped, the
        // client sends it again, and the later calls of its pipeline must not overtake that copy.
        const onDroppedFailure = call.pipelined && (() => void (call.pipelined!.isFailureDropped = true))
        const response = withoutDefects(name, respondWhenRead(admitted, isRepeatable, onDroppedFailure))
        if (withdraws) return aborted.withdrawOr(call, response)
        return mayBeWithdrawn ? aborted.watch(call, response, () => isUnderLoad && !target?.sizeOf) : response
      }
      return (payload, call) => {
        const { client, headers, remoteParentSpan } = call
        const withdraws = mayBeWithdrawn && isWithdrawal(headers)
        const order = withdraws ? undefined : orderToKeep(target, lane, headers)
        const response =
          order === undefined
            ? guarded(payload, call, withdraws)
            : pipelines.call(
                client,
                order,
                (pipelined, fiber) => {
                  target?.onArrival?.(payload, pipelined, fiber)
                  return guarded(payload, { client, headers, pipelined })
                },
                functionName
              )
        if (remoteParentSpan !== undefined) return inTraceOf(remoteParentSpan, response)
        return lane === "keepAlive" ? untraced(response) : response
      }
    },
    stream: (name, target, handler) => (payload, call) => {
      const opened = Effect.map(currentCaller, (caller) => {
        const elements = Stream.suspend(() => handler(payload, call, streamAuthorizerOf(caller, target)))
        const work = workload.stream(
          workOf(name, "wait", target?.storeKey, caller, payload, call),
          caller._tag === "Administrator" ? elements : Stream.tapError(elements, reportError)
        )
        return isReadByUser(caller, target) ? Stream.provideService(work, IsYielding, true) : work
      })
      return streamWithoutDefects(name, chunksWhenRead(Stream.unwrap(opened)))
    }
  }
}
