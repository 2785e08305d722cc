/**
 * A lease that this client holds (`leases.ts`). Its holder ends it in one of two ways:
 *
 * - `acknowledge` is for a caller that must know whether the item was still its own, such as `process` after a success.
 *   It waits until a server tells that, and may fail.
 * - `end` is for all others, such as a worker, or `process` after a failure. It never fails. In an outage it stops
 *   waiting after the connection's grace period, and leaves the retries to the background.
 *
 * For example, a handler calls `done` to remove its item early, which runs `acknowledge`. The handler is interrupted
 * before the response. So `done` calls `end`, or the item might be held forever. Once the handler has stopped,
 * `process` calls `end`, too. That second `end` sends nothing.
 */
import type * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as RpcClient from "effect/rpc/RpcClient"
import { isInTransaction, isUnderLock } from "@weft/domain/internal"
import { type Decision, isTraced, LeaseLost, Owner } from "@weft/domain/internal/client"
import type { StoreError } from "@weft/domain/StoreError"
import { steadyMillis } from "../../client/callTimeouts.ts"
import type { ClientSession } from "../../client/ClientSession.ts"
import { retryEachTransaction } from "../../client/outageRetries.ts"
import { pinnedTo } from "../../client/ownConnection.ts"
import type { Remote } from "../../client/Remote.ts"
import type { Ending, Exchanger, Grant, Outcome } from "./Exchanger.ts"
import type { End } from "./exchanges.ts"

/** Runs this client's retry schedule for a job whose handler has failed. */
export type DecideRetry = (
  lease: HeldLease<any, any>,
  cause: Cause.Cause<unknown>
) => Effect.Effect<Decision | undefined>

/**
 * For how long `end` waits for a response. `grace`: for the grace period. `untilStop`: until its fiber is interrupted,
 * and then for the grace period. That suits a worker, which ends each lease in a fiber of its own.
 */
export type EndWait = "grace" | "untilStop"

/**
 * Whether a fiber's takes and ends may share an RPC with those of other fibers. They can't if the RPC needs the fiber's
 * context: its locks, its headers, its span, or its transaction, in which the call must be refused.
 */
export const mayShareCalls = (fiber: Fiber.Fiber<unknown, unknown>): boolean =>
  !isUnderLock(fiber) &&
  Object.keys(fiber.getRef(RpcClient.CurrentHeaders)).length === 0 &&
  !isTraced(fiber) &&
  !isInTransaction(fiber.context)

/** The error for a call, such as `complete`, that names a lease which is no longer held. */
export const leaseLost = (collection: string, job?: string): LeaseLost => {
  const work = job === undefined ? "The job, item or tuple" : `Job ${JSON.stringify(job)}`
  const message = `${work} of ${JSON.stringify(collection)} no longer belongs to this handler. It was completed, requeued or removed, or its client lost its lease. Nothing was done`
  return new LeaseLost({ id: job, message })
}

export class HeldLease<A, B> {
  readonly item: A
  readonly grant: Grant
  readonly exchanger: Exchanger<A, B>
  readonly session: ClientSession
  /**
   * `done`: the handler has called `done`, and a server has confirmed it. `ended`: the handler or scope has ended
   * first. `remoteHandlers.ts` sets both.
   */
  state: "held" | "done" | "ended" = "held"
  /** What the `retry` of a worker has decided for an item or a tuple. */
  decision: Decision | undefined
  /** Set by the first `end`. */
  ending: Ending<B> | undefined
  readonly isPrefetched: boolean
  private readonly decide: DecideRetry | undefined
  private readonly receivedMillis: number

  constructor(
    item: A,
    grant: Grant,
    exchanger: Exchanger<A, B>,
    decide: DecideRetry | undefined,
    isPrefetched = false
  ) {
    this.isPrefetched = isPrefetched
    this.item = item
    this.grant = grant
    this.exchanger = exchanger
    this.session = exchanger.session
    this.decide = decide
    this.receivedMillis = steadyMillis(this.session.connection.clock)
  }

  get mayPrefetch(): boolean {
    return this.grant.mayPrefetch
  }

  /** How long ago the lease has arrived. */
  get heldMillis(): number {
    return steadyMillis(this.session.connection.clock) - this.receivedMillis
  }

  /**
   * Runs a call of the handler under the session. Returns `ifLost` if the session has ended. It retries in an outage or
   * under overload. Otherwise the handler would fail, and its work would be done again.
   */
  call<C>(call: Effect.Effect<C, StoreError, Remote>, ifLost: C): Effect.Effect<C, StoreError> {
    const { remote } = this.exchanger
    const retried = pinnedTo(remote, retryEachTransaction(Effect.succeed(remote), call))
    return Effect.catchTag(this.session.run(retried), "SessionLost", () => Effect.succeed(ifLost))
  }

  /**
   * Ends the lease, and returns whether this client still held the item. It also returns `true` if no server has
   * responded in time. An end that says `Failed` needs its `cause`.
   */
  end(end: End<B>, wait: EndWait = "grace", cause?: Cause.Cause<unknown>): Effect.Effect<boolean> {
    return Effect.withFiber((fiber) => {
      // An interrupted `done` has removed the item already. A scope that closes now ends with `WithoutDone`. It gets
      // `false`, so that it does not warn of a missing `done`.
      if (this.ending !== undefined) return Effect.succeed(!this.session.isLost() && end._tag !== "WithoutDone")
      const [{ context }, worker] = [fiber, fiber.getRef(Owner)]
      const decide =
        this.decide && ((why: Cause.Cause<unknown>) => Effect.provideContext(this.decide!(this, why), context))
      const ending = (this.ending = this.exchanger.end("end", this.grant, end, { worker, decide, cause }))
      const untilStop =
        wait === "untilStop" ? Effect.exit(Effect.interruptible(Deferred.await(ending.outcome))) : Effect.void
      const outcome = Effect.flatMap(untilStop, () => this.exchanger.withinGrace(ending))
      return Effect.map(outcome, (known) => known === undefined || known === "acknowledged")
    })
  }

  /** Acknowledges the item, and waits until a server tells the outcome. */
  acknowledge(result: B): Effect.Effect<Outcome, StoreError> {
    return Effect.withFiber((fiber) => {
      const caller = { context: fiber.context, isAlone: !mayShareCalls(fiber) }
      return Deferred.await(
        this.exchanger.end("acknowledge", this.grant, { _tag: "Succeeded", result }, caller).outcome
      )
    })
  }
}
