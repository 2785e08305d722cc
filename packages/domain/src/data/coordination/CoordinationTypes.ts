/**
 * The types of the coordination primitives: mutex, read-write lock, weighted semaphore, locks with custom modes,
 * countdown latch, cyclic barrier and leader election. `Coordination` makes them for the processes of a store.
 *
 * Each primitive has a name. Two handles with the same name refer to the same primitive. Waiters are served in order of
 * arrival, and an interrupted waiter leaves nothing behind. Whatever a process holds or waits for is released when its
 * session ends.
 */
import type * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import type * as Stream from "effect/Stream"
import type { NoPromise } from "../../backend/input/promises.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Compatible } from "../../core/locks/ModeRules.ts"
import type { AnyLock, LockError, RequestOptions } from "../locks/LockTree.ts"

export type { Compatible, Holds } from "../../core/locks/ModeRules.ts"

/** A lock for many readers or one writer. */
export interface ReadWriteLock<out R = never> {
  /** Identifies the primitive across all processes of the store. */
  readonly name: string
  /** The shared lock. It excludes writers, but not other readers. */
  readonly read: AnyLock<R>
  /** The exclusive lock. It excludes readers and other writers. */
  readonly write: AnyLock<R>
}

/**
 * A number of permits that callers take and return.
 *
 * Requests are granted in the order of their arrival. Each costs 1 commit to take, and 1 to release. While others
 * use the semaphore, a request also reads those before it, up to about twice as many as there are permits.
 *
 * - Errors: those of `AnyLock`.
 */
export interface Semaphore<out R = never> {
  /** Identifies the primitive across all processes of the store. */
  readonly name: string
  /**
   * All permits, held or not. If another process declares another number, as during a rolling deploy, each request is
   * granted by the number of its own process.
   */
  readonly permits: number
  /**
   * Creates a lock that holds `weight` permits, 1 by default. Fails with `InvalidInput` if the weight is not a whole
   * number from 1 to `permits`.
   *
   * Unlike `take` in Effect, it does not acquire the permits itself. For `withPermits(2)`, write `take(2).withLock`.
   */
  readonly take: (weight?: number, options?: RequestOptions) => AnyLock<R>
  /**
   * Returns the number of permits that are not held, at least 0. The first waiter may need more than these.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: requests and releases of this semaphore.
   * - Cost: reads the requests that are new to this process, or all of them if some wait.
   */
  readonly available: Effect.Effect<number, StoreError, R>
}

/** Options of a request for a lock with modes. */
export interface ModeOptions extends RequestOptions {
  /** Weight of the request, for compatibility functions that count. A positive safe integer, 1 by default. */
  readonly weight?: number | undefined
}

/** A request that holds or waits for a lock with modes. */
export interface ModeStatus<out M extends string = string> {
  /** The requested mode. */
  readonly mode: M
  /** The weight of the request. For a semaphore, this is its number of permits. */
  readonly weight: number
  /** The request's `owner` option, or its default. */
  readonly owner: string
  /** Whether the request has been granted or is still queued. */
  readonly state: "holds" | "waits"
  /** Position in the queue. Smaller is earlier. */
  readonly stamp: number
}

/** A request for one of many locks. */
export interface NamedStatus extends ModeStatus {
  /** The kind of primitive that was requested. */
  readonly kind: "semaphore" | "lock with modes"
  /** The name of the semaphore or lock. */
  readonly name: string
}

/**
 * A lock with custom modes.
 *
 * Requests are granted in the order of their arrival. Each costs 1 or 2 commits to take, and 1 to release.
 *
 * - Errors: those of `AnyLock`.
 */
export interface ModeLock<in out M extends string, out R = never> {
  /** Identifies the primitive across all processes of the store. */
  readonly name: string
  /**
   * Creates a lock in one of the modes. Fails with `AlreadyHeld` if the caller holds this lock in a way that could
   * never let the request through. If a compatibility function throws, only the request it was called for fails, with
   * `InvalidInput`.
   */
  readonly lock: (mode: M, options?: ModeOptions) => AnyLock<R>
  /**
   * Returns all holders and waiters, in the order of their requests.
   *
   * - Errors: `InvalidInput` if other processes use this lock with a different definition.
   * - Conflicts: requests and releases of this lock.
   * - Cost: reads all its requests.
   */
  readonly status: Effect.Effect<ReadonlyArray<ModeStatus<M>>, StoreError, R>
}

/**
 * Opens after it was counted down to zero, and stays open.
 *
 * Unlike Effect's `Latch`, it counts down. To open and close it, use a `count` of 1 with `countDown` and `reset`.
 *
 * - Errors: `StoreError`, with the reasons `Unavailable`, `Overloaded` and `Denied` if the store does not respond or
 *   refuses, and `InvalidInput` for a bad argument.
 */
export interface Latch<out R = never> {
  /** Identifies the primitive across all processes of the store. */
  readonly name: string
  /**
   * Counts down, by 1 by default. Counting below zero has no effect. It takes part in the current transaction.
   *
   * - Errors: `InvalidInput` unless `by` is a positive whole number.
   * - Conflicts: none.
   * - Cost: 1 addition, and no read.
   */
  readonly countDown: (by?: number) => Effect.Effect<void, StoreError, R>
  /**
   * Returns what is left to count.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: counts and resets.
   * - Cost: 1 read.
   */
  readonly count: Effect.Effect<number, StoreError, R>
  /**
   * Waits until the latch is open. Each count wakes the waiters.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: counts and resets.
   * - Cost: 1 read after each count, and no polling.
   */
  readonly await: Effect.Effect<void, StoreError, R>
  /**
   * Closes the latch again, with its full count. Waiters keep waiting. A waiter can miss an opening that a reset
   * follows immediately.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Denied` and `CommitUnknown`.
   * - Conflicts: none.
   * - Cost: 1 write.
   */
  readonly reset: Effect.Effect<void, StoreError, R>
}

/** One release of a barrier. */
export interface Passage {
  /** Number of the release, from 0. In a store, it may restart at 0 after 40 days without a release. */
  readonly generation: number
  /** Order of arrival, from 0. The last party has `parties - 1`. */
  readonly index: number
}

/**
 * Makes parties wait until all of them have arrived. It is reusable.
 *
 * - Errors: `StoreError`, with the reasons `Unavailable`, `Overloaded` and `Denied` if the store does not respond or
 *   refuses, and `InvalidInput` for a bad argument. `await` fails with `LockLost` if the process loses its session, and
 *   with `InvalidInput` if others wait with another number of parties.
 */
export interface Barrier<out R = never> {
  /** Identifies the primitive across all processes of the store. */
  readonly name: string
  /** Must be the same in all processes. */
  readonly parties: number
  /**
   * Arrives and waits for the others. A party that is interrupted or dies before the last one arrives doesn't count.
   *
   * - Errors: `LockLost` if the process loses its session. `InvalidInput` if others use a different number of parties.
   * - Conflicts: other arrivals.
   * - Cost: 1 commit to arrive, and 1 to continue. It reads the earlier arrivals.
   */
  readonly await: Effect.Effect<Passage, LockError | StoreError, R>
  /**
   * Returns the number of parties that wait.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: arrivals.
   * - Cost: 1 range of the arrivals.
   */
  readonly waiting: Effect.Effect<number, StoreError, R>
}

/** A leader's term. */
export interface Term {
  /**
   * Number of the term. It never decreases. Usually it is 1 more than that of the term before. It jumps by more after a
   * loss of commits, a move to another store, a time in which no process had a session, or 40 days without a new term.
   * So if it has grown by exactly 1, you have missed no term.
   */
  readonly number: number
  /** The `owner` of the leader's request. */
  readonly leader: string
  /** Fencing token, greater than that of every earlier term. Check it with a `FenceVerifier`. */
  readonly token: number
}

/**
 * Elects one leader at a time.
 *
 * - Errors: those of `AnyLock`.
 */
export interface Election<out R = never> {
  /** Identifies the primitive across all processes of the store. */
  readonly name: string
  /**
   * Waits to become the leader, runs the work, then resigns. Candidates lead in the order in which they asked.
   * Transactions of the work check that it still leads, as under any lock. If it loses leadership, it is interrupted
   * with `LockLost`. Retry the call to stay a candidate. `owner` is the leader's name.
   *
   * - Errors: `LockError` (`LockLost`, `Deadlock`, `AlreadyHeld`, `LockTimeout`). `Overloaded` beyond `maxWaiters`.
   * - Conflicts: waits for the leader and all earlier candidates.
   * - Cost: as `withLock`, and 1 commit per term.
   *
   * @example
   * ```ts run
   * import { Console, Effect } from "effect"
   * import { Coordination, Store } from "@weft/domain"
   *
   * const scheduler = Coordination.election("scheduler")
   *
   * const program = Effect.gen(function* () {
   *   // Each process calls this. One of them leads until its work ends, and then the next one does.
   *   yield* scheduler.lead((term) => Console.log(term.leader, "leads"), { owner: "web-1" }) // => web-1 leads
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly lead: <A, E, R2>(
    self: (term: Term) => Effect.Effect<A, E, R2> & NoPromise<A>,
    options?: RequestOptions
  ) => Effect.Effect<A, E | LockError | StoreError, R | R2>
  /**
   * Returns the current term, or `None` if there is no leader. A leader that has died counts until its lease has expired.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: the start and the end of a term.
   * - Cost: 2 reads.
   */
  readonly leader: Effect.Effect<Option.Option<Term>, StoreError, R>
  /**
   * Emits the current term and each later one, `None` while there is no leader. A slow reader skips to the newest.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: none. It can't run inside a transaction.
   * - Cost: 2 reads at each change of the leader. While there is one, the process also watches the heartbeats.
   */
  readonly terms: Stream.Stream<Option.Option<Term>, StoreError, R>
}

/** Creates coordination primitives by name. */
export interface Coordination<out R = never> {
  /**
   * Creates a lock for one holder at a time. A mutex and a read-write lock with the same name are the same lock. A
   * request that would close a cycle of waits fails with `Deadlock`.
   */
  readonly mutex: (name: string, options?: RequestOptions) => AnyLock<R>
  /** Creates a lock for many readers or one writer. Requests are granted in the order of their arrival. */
  readonly readWriteLock: (name: string, options?: RequestOptions) => ReadWriteLock<R>
  /** Creates a semaphore. Throws `RangeError` unless `permits` is a whole number of at least 1. */
  readonly semaphore: (name: string, options: { readonly permits: number }) => Semaphore<R>
  /**
   * Creates a lock from modes and their compatibility functions, such as
   * `{ read: (holds) => holds.count("write") === 0, ... }`.
   */
  readonly modes: <M extends string>(
    name: string,
    modes: { readonly [K in M]: Compatible<NoInfer<M>> }
  ) => ModeLock<M, R>
  /**
   * Creates a latch. Throws `RangeError` unless `count` is a whole number of at least 0.
   *
   * Unlike Effect's `Latch`, it counts down. To open and close it, use a `count` of 1 with `countDown` and `reset`.
   */
  readonly latch: (name: string, options: { readonly count: number }) => Latch<R>
  /** Creates a barrier. Throws `RangeError` unless `parties` is a whole number from 1 to 1,000. */
  readonly barrier: (name: string, options: { readonly parties: number }) => Barrier<R>
  /** Creates an election. All processes that use this name compete for leadership. */
  readonly election: (name: string) => Election<R>
}
