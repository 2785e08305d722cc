/**
 * Runs the mutations of a browser client in the order of their pipeline (`protocol/live/mutations.ts`), each one once.
 * When its turn comes, a mutation is *tried*: it succeeds, fails or begins to wait for data. In all three cases, its
 * number is committed to the store, unless it is denied.
 *
 * A browser client retries a mutation after each temporary refusal, on any server. So no server knows whether an
 * earlier mutation will come again, and only the store can decide which one is next. The store has an *entry* for each
 * pipeline, with the number of the last mutation that was tried, and the numbers of those that wait
 * (`pipelineEntries.ts`).
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { StoreKey } from "@weft/domain/unstable"
import { isDenial, limitExceeded } from "@weft/domain/internal/errors"
import * as Tx from "@weft/domain/Tx"
import { currentCaller } from "../../auth/Caller.ts"
import { reserved } from "../../auth/needs.ts"
import { visibleCaller } from "../../auth/visibleCaller.ts"
import type { QueryBody } from "../../collections/Kind.ts"
import { deduplicationMillis } from "../../protocol/calls/callId.ts"
import type { Order } from "../../protocol/calls/callOrder.ts"
import { Name } from "../../protocol/calls/sessionHeaders.ts"
import { includes, maxWaitingMutations, mutationExpiryMillis, type Progress } from "../../protocol/live/mutations.ts"
import { isTooEarly, OutOfOrder } from "../../protocol/protocolError.ts"
import type { AnyEffect, PipelinedCall } from "./PipelinedCall.ts"
import { type PipelineEntry, readEntry, writeEntry } from "./pipelineEntries.ts"

/**
 * How long the store keeps the number and the outcome of a mutation. That is longer than any copy of it can still run.
 */
export const keepMutationMillis = mutationExpiryMillis + deduplicationMillis

/**
 * A mutation must not wait before the entry lists it as waiting, or it would hold up all later ones. So its first try
 * fails with this marker instead. `Mutation.run` catches it, writes the entry, and tries again.
 */
const wouldWait = new OutOfOrder({ isPast: false })

/**
 * The last denied mutation of each connection. A caller without permission stores nothing, not even the number. Each
 * later mutation of a burst would then be too early, and wait for a backoff. So the next one takes over the predecessor of
 * the denied one, as its client would when it retries.
 */
const lastDenied = new WeakMap<object, Order>()

export class Mutation {
  private readonly connection: object
  private readonly call: PipelinedCall
  private readonly store: StoreKey<any>
  private readonly mayWait: boolean

  constructor(connection: object, call: PipelinedCall, store: StoreKey<any>, mayWait: boolean) {
    this.connection = connection
    this.call = call
    this.store = store
    this.mayWait = mayWait
  }

  /**
   * Runs `transactions`, which compute and store the outcome of the mutation. Unless they find a stored outcome, they
   * must wrap their work in `inOrder`.
   */
  run<A>(transactions: AnyEffect<A>): AnyEffect<A> {
    const recordWaitAndRetry = () => {
      const marked = Effect.flatMap(this.entry, (entry) =>
        this.refusal(entry) === undefined ? this.write(entry, true) : Effect.void
      )
      return Effect.andThen(Tx.transactWith(marked, { store: this.store }), tried)
    }
    const tried: AnyEffect<A> = Effect.catchIf(transactions, (error) => error === wouldWait, recordWaitAndRetry)
    return Effect.tapError(this.call.afterEarlierWrite(tried, isTooEarly), (error) => {
      if (isDenial(error)) lastDenied.set(this.connection, { ...this.call.order, previous: this.previous })
      return Effect.void
    })
  }

  /** Runs the step that makes and stores the outcome, if it is this mutation's turn, and records its number. */
  inOrder<A>(step: AnyEffect<A>): AnyEffect<A> {
    return Effect.flatMap(this.entry, (entry) => {
      const refusal = this.refusal(entry)
      if (refusal !== undefined) return Effect.fail(refusal)
      const insteadOfWait = () =>
        Effect.fail(this.otherWaiters(entry).length < maxWaitingMutations ? wouldWait : tooManyWaitingError())
      const isFirstTry = this.call.order.number > entry.last
      return Effect.tap(this.mayWait && isFirstTry ? Tx.orElse(step, insteadOfWait) : step, this.write(entry, false))
    })
  }

  private get entry(): AnyEffect<PipelineEntry> {
    return Effect.flatMap(currentCaller, ({ user }) => readEntry(this.store, user, this.call.order.pipeline))
  }

  /** The number of the mutation that must have been tried before this one. */
  private get previous(): number {
    const { pipeline, previous } = this.call.order
    const denied = lastDenied.get(this.connection)
    return denied?.pipeline === pipeline && denied.number === previous ? denied.previous : previous
  }

  /** Refuses a copy if the mutation has ended already, or if the previous mutation was not tried yet. */
  private refusal(progress: Progress): OutOfOrder | undefined {
    const isPast = includes(progress, this.call.order.number)
    return isPast || progress.last < this.previous ? new OutOfOrder({ isPast }) : undefined
  }

  /**
   * Returns the numbers of the other mutations that wait. If this mutation has no `previous`, the client has given up
   * all earlier mutations, so they are left out.
   */
  private otherWaiters({ waiting }: Progress): ReadonlyArray<number> {
    const { number, previous } = this.call.order
    return waiting.filter((other) => (previous === 0 ? other > number : other !== number))
  }

  private write(entry: PipelineEntry, waits: boolean): AnyEffect {
    return Effect.suspend(() => {
      const { number } = this.call.order
      const waiting = waits ? [...this.otherWaiters(entry), number] : this.otherWaiters(entry)
      this.call.noteWrite()
      return writeEntry(this.store, { ...entry, last: Math.max(entry.last, number), waiting }, keepMutationMillis)
    })
  }
}

const tooManyWaitingError = () =>
  limitExceeded(
    `The mutation would wait for data, and ${maxWaitingMutations} others from this client are already waiting (maxWaitingMutations). Nothing was changed. Give the function a timeout, or let it fail`,
    { limit: "maxWaitingMutations", max: maxWaitingMutations, actual: maxWaitingMutations + 1 }
  )

const progressSchemas = {
  payload: { pipeline: Name },
  success: Schema.Struct({ last: Schema.Int, waiting: Schema.Array(Schema.Int) })
}

/** The live query by which a browser client learns which of its mutations a snapshot includes. */
export const progressQuery = (
  store: StoreKey<any>,
  locatePartition: QueryBody<unknown, never, never>["locatePartition"]
): QueryBody<any, Progress, never> => ({
  name: `${reserved}mutations`,
  locatePartition,
  ...progressSchemas,
  body: ({ pipeline }: { readonly pipeline: string }) =>
    Effect.flatMap(visibleCaller, ({ user }) =>
      Effect.map(readEntry(store, user, pipeline), ({ last, waiting }) => ({ last, waiting }))
    )
})
