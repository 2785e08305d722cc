/**
 * The public types of `PostgresTx.transactOn`: what Weft needs of a SQL client, and how the body runs a query on it.
 */
import type * as Effect from "effect/Effect"
import type { SqlError } from "effect/sql/SqlError"

/**
 * Lets `transactOn` use a SQL client whose transactions have the type `T`. Weft has drivers for Drizzle, Kysely, Prisma and
 * `pg`. Another client needs two functions. Its errors, or their `cause`, must have the server's `code` and `detail`.
 */
export interface Driver<T> {
  /**
   * Begins a transaction on a connection that nothing else uses, and calls `body` once. Commits when its promise is
   * fulfilled, and rolls back when it is rejected.
   */
  readonly transaction: (body: (tx: T) => Promise<void>) => PromiseLike<unknown>
  /** Sends SQL without parameters in one message. It may have several statements. Returns the rows of the first. */
  readonly query: (tx: T, sql: string) => PromiseLike<ReadonlyArray<unknown>>
  /**
   * Only for a client that returns no rows for several statements. Weft then sends those through this function, and
   * gives `query` one at a time. A commit takes one more round trip.
   */
  readonly execute?: (tx: T, sql: string) => PromiseLike<unknown>
}

/**
 * Runs a function on the client's transaction, and waits for its promise. Only one runs at a time. Don't keep `tx`. A
 * write to the store inside the function is refused. If it throws or rejects, that error is the `reason.cause` of the `SqlError`.
 */
export type Query<T> = <A>(run: (tx: T) => PromiseLike<A>) => Effect.Effect<A, SqlError>
