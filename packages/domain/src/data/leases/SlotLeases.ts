/** What a collection does for the slots of a worker (`workerSlots.ts`). */
import type * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import type { StoreError } from "../../backend/StoreError.ts"

/** How a slot gets its work, and ends its leases. */
export interface SlotLeases<H, B> {
  /**
   * Waits for one piece of work. It runs uninterruptibly, and wraps its waits in `restore`. If it fails or is
   * interrupted, it has taken nothing. `previous` is the slot's last work, whose `end` has begun in this turn of the
   * event loop. So both can share a transaction.
   */
  readonly take: (
    restore: <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.Effect<A, E, R>,
    previous: H | undefined
  ) => Effect.Effect<H, StoreError, any>
  /**
   * Acknowledges or requeues the work, unless its handler has called `done`. An interruption means that the worker has
   * stopped, and costs no delivery. If the store does not respond, this continues in the background.
   */
  readonly end: (held: H, exit: Exit.Exit<B, unknown>) => Effect.Effect<unknown, never, any>
  /** Returns how to prefetch after work that has `mayPrefetch`. */
  readonly prefetcherOf?: ((last: H) => Prefetcher<H>) | undefined
}

/** How the slots of a collection prefetch. */
export interface Prefetcher<H> {
  /** The store or the connection, and the name of the collection (`revokePrefetched`). */
  readonly owner: object
  readonly name: string
  /** Takes up to `count` pieces of work, together with the ends that are due. It waits for none. */
  readonly take: (count: number) => Effect.Effect<ReadonlyArray<H>, never, any>
  /** Undoes takes, and waits until that has committed. */
  readonly giveBack: (work: ReadonlyArray<H>) => Effect.Effect<unknown, never, any>
  /** Limits for how long a worker that stops waits for that. */
  readonly grace: { readonly waitUnlessDown: (wait: Effect.Effect<unknown>) => Effect.Effect<unknown> }
}
