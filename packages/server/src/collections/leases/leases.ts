/**
 * Leases over RPC, for the tables and handles of queues, job queues and tuple spaces. Here a *lease* is one item, job
 * or tuple that a client holds under its session while it handles it. If the session ends, the item is requeued.
 *
 * For example, a client calls `mails.process(send)`:
 *
 * 1. It waits until a server leases it a mail, and decodes that mail (`acquire.ts`).
 * 2. It runs `send`, which gets the mail and the `LeaseName` (`remoteHandlers.ts`).
 * 3. It tells a server how `send` has ended (`HeldLease.ts`). The server removes the mail, or requeues it.
 *
 * This file has what a collection provides for these steps, and what its handlers and functions see of a lease.
 */
import type * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import type { StoreError } from "@weft/domain/StoreError"
import type { ClientSession } from "../../client/ClientSession.ts"
import type { Remote } from "../../client/Remote.ts"
import { Name } from "../../protocol/calls/sessionHeaders.ts"
import type { ExchangeCalls, Exchanger } from "./Exchanger.ts"
import type { DecideRetry } from "./HeldLease.ts"

/**
 * Identifies an item, a tuple or a job that a client holds. Put it into the payload of a function that calls
 * `ServerFunction.complete`. Only the user whose client holds the lease can use it. A function gets the id of its job
 * from `ServerFunction.withRun`.
 */
export const LeaseName = Schema.Struct({
  /** The session of the client. */
  session: Name,
  /** Identifies the delivery within that session. */
  id: Schema.String
}).annotate({ isLease: true })

/** What a client adds to the work that it gives to a handler. */
export type WithLease = {
  /** Identifies this lease. Send it to a function that calls `ServerFunction.complete`. */
  readonly lease: typeof LeaseName.Type
}

/** The Schema of a result that the queue does not keep. It sends `null` in the place of any value. */
export const Dropped = Schema.Null.pipe(
  Schema.decodeTo(Schema.Unknown, {
    decode: SchemaGetter.succeed(undefined),
    encode: SchemaGetter.transform(() => null)
  })
)

/**
 * An `Exchanger` gathers the takes and ends of many fibers into one RPC. These are the shared ones of one collection,
 * by session and by the template of a tuple.
 */
export type Exchangers = WeakMap<ClientSession, Map<string | undefined, Exchanger<any, any>>>

/** How a client leases the items of one collection. `A` is an item, and `B` the result of its handler. */
export interface LeaseCalls<A, B> extends ExchangeCalls<A, B> {
  readonly name: string
  /** Key of the collection's store. */
  readonly store: string | undefined
  /** Without these, each taker has calls of its own. */
  readonly exchangers?: Exchangers | undefined
  /**
   * Waits without a session until there may be an item. If this is set, a take that has waited long lets its session
   * close. Tuple spaces don't set it, because their takers would lose their positions in the wait queue.
   */
  readonly park?: ((schemaDigest: number | undefined) => Effect.Effect<unknown, StoreError, Remote>) | undefined
  /** Whether an error of a handler matches the collection's Schema of errors, and so can be sent as it is. */
  readonly isTyped?: ((error: unknown) => boolean) | undefined
  /** Runs the retry schedule of a job, if this client has one. */
  readonly decide?: DecideRetry | undefined
  /** Set for a queue, whose `clear` removes prefetched items even if they have started. That deserves no warning. */
  readonly clearsPrefetched?: boolean | undefined
  /** Returns the name of an item in messages, with that of its collection. */
  readonly labelOf: (item: A) => string
}
