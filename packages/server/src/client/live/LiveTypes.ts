/**
 * The types by which a browser client uses live queries: a query with its payload, the snapshot with all results, and
 * the client that keeps them. `LiveQueries.ts` implements them, and `Live.ts` exports the public ones.
 */
import type * as Effect from "effect/Effect"
import type * as Context from "effect/Context"
import type * as Exit from "effect/Exit"
import type { StoreError } from "@weft/domain/StoreError"
import type { ApiIdentity } from "../apiIdentity.ts"

/** A query with its payload, as `remote.leaders.with({ limit: 10 })` returns it. */
export interface LiveQuery<out A, out E> {
  /** Equal for the same query with an equal payload. */
  readonly key: string
  readonly "~request": {
    /** The key of its store. */
    readonly store: string
    readonly tag: string
    readonly api: ApiIdentity
    /** Runs the query's Schemas in the context of a client's Layer. Returns the same object for the same context. */
    readonly encodeWith: (context: Context.Context<never>) => {
      /** JSON. */
      readonly payload: string
      /** Set if the payload does not match its Schema. The query is then never sent. */
      readonly refusal: Exit.Exit<never, StoreError> | undefined
      /** The result shares its unchanged parts with `earlier`. */
      readonly decode: (text: string, earlier?: Exit.Exit<unknown, unknown>) => Exit.Exit<A, E | StoreError>
    }
    /** Returns an error if the payload, or else the result `text`, depends on a setting that only the caller has. */
    readonly checkSettings: (context: Context.Context<never>, text?: string) => Exit.Exit<never, StoreError> | undefined
  }
}

/** A query as a `LiveFeed` gets it: already encoded for its connection. */
export interface EncodedQuery {
  readonly key: string
  readonly "~request": { readonly tag: string } & ReturnType<LiveQuery<unknown, unknown>["~request"]["encodeWith"]>
}

/** The result of a query, and whether it is current at the version of the snapshot. */
export interface QueryResult {
  readonly exit: Exit.Exit<unknown, unknown>
  readonly isCurrent: boolean
  /** The failure of a query that the server declares differently. `exit` is then the last compatible result, if any. */
  readonly mismatch?: Exit.Exit<unknown, unknown> | undefined
}

/** The results of all live queries of a client. It is immutable. */
export interface Snapshot {
  /**
   * Returns the result of a query. All results of one store come from one version. A result that has not changed is the
   * same object as in the previous snapshot, and so is each unchanged row of a result that has changed.
   *
   * Returns `undefined` if the query has no subscriber, is still loading, or is blocked. A query is blocked while it
   * waits with `Tx.retry`, when a run takes more than a second, and when it has had a result and is no longer
   * compatible with the server.
   */
  get<A, E>(query: LiveQuery<A, E>): Exit.Exit<A, E | StoreError> | undefined
  /** Like `get`. For a blocked query it returns the last result, which may be from an older version than the others. */
  latest<A, E>(query: LiveQuery<A, E>): Exit.Exit<A, E | StoreError> | undefined
  /**
   * `"reconnecting"`: the connection is broken or silent. Results are kept meanwhile.
   *
   * `"denied"`: the server has refused the client, usually because its login is missing or has expired. All queries
   * then fail, until a later attempt to connect succeeds.
   *
   * `"unavailable"`: the server's store does not respond, so results may be stale.
   *
   * `"outdated"`: the server runs another release, or has another store, and some calls or results are incompatible.
   * All others keep working. Offer a reload.
   */
  readonly connection: "connecting" | "connected" | "reconnecting" | "denied" | "unavailable" | "outdated"
}

/** The live queries of one connection. */
export interface LiveClient {
  /** Returns the current snapshot. It is the same object until the listeners are notified of the next one. */
  snapshot(): Snapshot
  /**
   * Adds a query to the snapshots, until the returned function is called. Equal queries share one subscription. An error
   * of the query is a result like any other, and a later commit may replace it.
   */
  subscribe(query: LiveQuery<unknown, unknown>): () => void
  /** Calls `listener` once for each new snapshot, until the returned function is called. */
  onSnapshot(listener: (snapshot: Snapshot) => void): () => void
  /**
   * Runs a call that makes one remote write as a mutation. The mutations of a client in one store take effect in the
   * order in which they started, each once. They wait out outages and overload without a timeout, and continue if their
   * caller is interrupted. One that fails, or waits with `Tx.retry`, holds up no other.
   *
   * `onEnd` tells you when to drop the optimistic update. It runs once: when the first snapshot that includes the
   * mutation has become the current one, before the listeners are notified of it. If the call ends before that, or the
   * client has no queries, `onEnd` runs when the call ends, and the listeners are notified of a snapshot after that,
   * too. A call that fails with its declared error or `NotUnique` ends only when the snapshot includes the data that
   * made it fail.
   *
   * - Errors: those of the call. `Overloaded` beyond `maxPendingMutations`. `CommitUnknown` if it was sent, and no
   *   response arrived for a day, or the client was closed.
   * - Cost: one more write in the call's transaction, and one more live query until 10 seconds after it.
   */
  mutate<A, E, R>(call: Effect.Effect<A, E, R>, onEnd?: () => void): Effect.Effect<A, E | StoreError, R>
}
