/**
 * The interface of tuple spaces, through which processes exchange data. `out` adds a tuple. `take` and `read`
 * wait for a tuple that matches a template, and `take` also removes it. `LocalTupleSpace` implements it within one
 * process, and `StoreTupleSpace` in a store.
 *
 * Tuple spaces come from Linda (Gelernter 1985, "Generative Communication in Linda"), where `take` is called `in`.
 */
import type * as Duration from "effect/Duration"
import type * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import type * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import type * as Stream from "effect/Stream"
import type * as Types from "effect/Types"
import type { SetOptions } from "@weft/domain/DSet"
import type { Undelivered } from "@weft/domain/DQueue"
import type { WorkerOptions } from "@weft/domain/DJobs"
import type { Transaction } from "@weft/domain/Tx"
import type { Stamp } from "@weft/domain/Key"
import type { StoreError } from "@weft/domain/StoreError"
import type { CallbackArgument, NoPromise, TupleHint, WorkerPolicy } from "@weft/domain/internal/client"
import type { Match, Predicates, Template } from "./core/Template.ts"

export { any, is, where } from "./core/Template.ts"
export type { Any, Is, Match, Template, Where } from "./core/Template.ts"

/** A tuple that `process` or `takeLeased` has taken under a lease. */
export interface Leased<A> {
  /** The matching tuple, which other callers can't take while the lease lasts. */
  readonly tuple: A
  /** The number of deliveries, including this one. Interruptions don't count. */
  readonly deliveries: number
  /**
   * Removes the tuple permanently. In a store, call it in the transaction that stores the work. Then both take effect,
   * or neither does, and nothing is stored twice. A client has no transactions, so it sends its `lease` to a function
   * that calls `ServerFunction.complete`.
   *
   * - Errors: `Unavailable` with the code `LeaseLost` if the lease was lost. The tuple is then delivered again, so take
   *   again, as `process` does by itself. `InvalidInput` for a second call, or one after the handler or the scope has
   *   ended. In a client, `CommitUnknown` as for `process`.
   * - Conflicts: none with other takers.
   * - Cost: 1 commit.
   */
  readonly done: Effect.Effect<void, StoreError>
}

/** A tuple that has failed too often, with its stamp and its last error. `value` is the tuple. */
export type DeadLetter<A> = Pick<Undelivered<A>, "stamp" | "value" | "unreadable" | "deliveries" | "failure">

/** A take or read that waits for a tuple. */
export interface Interest {
  /** `true` for a take, `false` for a read. */
  readonly takes: boolean
  /** The template, with `any`, `is` and `where(name)` as text. */
  readonly template: ReadonlyArray<unknown>
  /** Position in the queue. Smaller is earlier. */
  readonly stamp: number
}

/**
 * A new tuple, or a sign that the listener was too slow and missed some. `count` is how many tuples it missed in a
 * local space. In a store, it is how many versions of the store it missed, or 1 for a tuple that this process can't
 * read.
 */
export type Notice<A> =
  | { readonly _tag: "Out"; readonly tuple: A }
  | { readonly _tag: "Missed"; readonly count: number }

/**
 * A space of tuples `T`, with predicates `Ps`, that requires `R`. `L` is what a client adds to each leased
 * tuple: its `lease`.
 *
 * Conflicts and costs are those of a space in a store. A local space has no conflicts and needs no round trip.
 *
 * - Errors: those of all collections. `Store` lists them, and explains conflicts and costs. A tuple or a template that
 *   does not match the space is `InvalidInput`. A take, read or count fails with `Undecodable` if it encounters a tuple
 *   that this process can't read, and that may match. `Migrations.removeUnreadable` removes such tuples.
 */
export interface TupleSpace<T extends ReadonlyArray<unknown>, Ps = {}, out R = never, out L = unknown> {
  /** In a store, spaces with the same name share their tuples. Local spaces never do. */
  readonly name: string
  /** Adds a tuple. */
  readonly out: {
    /**
     * Adds a tuple. All waiting readers that match get it, and the first waiting taker that matches removes it. Never
     * waits.
     *
     * - Errors: `LimitExceeded` if the space has `maxTuples` tuples. `InvalidInput` if the tuple does not match the
     *   Schema.
     * - Conflicts: none with other new tuples. With `maxTuples`, about one in 16 of the other outs and takes.
     * - Cost: 1 commit, with 1 write for the tuple and 1 per index. Also 1 read the first time, in a transaction, or
     *   with `maxTuples`.
     *
     * @example
     * ```ts run
     * import { Effect, Schema } from "effect"
     * import { Store } from "@weft/domain"
     * import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
     * import { any } from "@weft/tuplespace/TupleSpace"
     *
     * const taxis = StoreTupleSpace.make("taxis", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
     *
     * const program = Effect.gen(function* () {
     *   yield* taxis.out(["airport", 7])
     *   yield* taxis.out(["airport", 9], { timeToLive: "10 minutes" })
     *   console.log(yield* taxis.count(["airport", any])) // => 2
     * })
     *
     * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
     * ```
     */
    (this: never, tuple: T, argument: CallbackArgument & SetOptions): Effect.Effect<void, StoreError, R>
    (tuple: T, options?: SetOptions): Effect.Effect<void, StoreError, R>
  }
  /**
   * Removes and returns the oldest match. Waits in order of arrival if there is none. An interrupted take removes
   * nothing, unless its transaction has other writes than takes, or a `Tx.onCommit`.
   *
   * - Errors: `Overloaded` if more than `maxWaiters` wait. `InvalidInput` for an invalid template. `Undecodable` if
   *   this process can't read a tuple that may match.
   * - Conflicts: other takers of the same tuple.
   * - Cost: 1 or 2 reads and 1 commit if a match is there. Waiting adds a few reads and a commit for a ticket, and no
   *   polling. A new tuple wakes one taker, which has it after 1 commit.
   *
   * @example
   * ```ts run
   * import { Effect, Fiber, Schema } from "effect"
   * import { Store } from "@weft/domain"
   * import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
   * import { any } from "@weft/tuplespace/TupleSpace"
   *
   * const taxis = StoreTupleSpace.make("taxis", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
   *
   * const program = Effect.gen(function* () {
   *   const passenger = yield* Effect.forkChild(taxis.take(["airport", any])) // waits for a match
   *   yield* taxis.out(["station", 3])
   *   yield* taxis.out(["airport", 7])
   *   console.log(yield* Fiber.join(passenger)) // => [ 'airport', 7 ]
   *   console.log(yield* taxis.readAll([any, any])) // => [ [ 'station', 3 ] ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly take: <const P extends Template<T, Ps>>(template: P) => Effect.Effect<Match<T, P>, StoreError, R>
  /**
   * Returns the oldest match and leaves it in the space. Waits if there is none, and then sees every new tuple, even
   * one that is taken immediately.
   *
   * - Errors: `InvalidInput` for an invalid template. `Undecodable` if this process can't read a tuple that may match.
   * - Conflicts: takers of that tuple.
   * - Cost: reads the index entries and tuples that may match, up to the first match.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { Store } from "@weft/domain"
   * import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
   * import { any } from "@weft/tuplespace/TupleSpace"
   *
   * const taxis = StoreTupleSpace.make("taxis", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
   *
   * const program = Effect.gen(function* () {
   *   yield* taxis.out(["airport", 7])
   *   console.log(yield* taxis.read(["airport", any])) // => [ 'airport', 7 ]
   *   console.log(yield* taxis.count(["airport", any])) // => 1
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly read: <const P extends Template<T, Ps>>(template: P) => Effect.Effect<Match<T, P>, StoreError, R>
  /**
   * Removes and returns the oldest match that no waiting taker is due to get, or `None`. Never waits.
   *
   * - Errors: `InvalidInput` for an invalid template. `Undecodable` if this process can't read a tuple that may match.
   * - Conflicts: other takers of the same tuple. Without a match, new tuples that may match.
   * - Cost: as `take` if a match is there.
   */
  readonly takeIfPresent: <const P extends Template<T, Ps>>(
    template: P
  ) => Effect.Effect<Option.Option<Match<T, P>>, StoreError, R>
  /**
   * Returns the oldest match and leaves it in the space, or returns `None`. Never waits.
   *
   * - Errors: `InvalidInput` for an invalid template. `Undecodable` if this process can't read a tuple that may match.
   * - Conflicts: takers of that tuple. Without a match, new tuples that may match.
   * - Cost: reads the index entries and tuples that may match, up to the first match.
   */
  readonly readIfPresent: <const P extends Template<T, Ps>>(
    template: P
  ) => Effect.Effect<Option.Option<Match<T, P>>, StoreError, R>
  /**
   * Removes and returns all current matches, oldest first.
   *
   * - Errors: `LimitExceeded` if they don't fit into one transaction. `InvalidInput` for an invalid template.
   *   `Undecodable` if this process can't read a tuple that may match.
   * - Conflicts: outs and takes of tuples that may match.
   * - Cost: as `readAll`, and for each tuple 1 write and 1 per index.
   */
  readonly takeAll: <const P extends Template<T, Ps>>(
    template: P
  ) => Effect.Effect<ReadonlyArray<Match<T, P>>, StoreError, R>
  /**
   * Returns all current matches, oldest first, and leaves them in the space.
   *
   * - Errors: `InvalidInput` for an invalid template. `Undecodable` if this process can't read a tuple that may match.
   * - Conflicts: outs and takes of tuples that may match.
   * - Cost: reads the index entries and tuples that may match.
   */
  readonly readAll: <const P extends Template<T, Ps>>(
    template: P
  ) => Effect.Effect<ReadonlyArray<Match<T, P>>, StoreError, R>
  /**
   * Returns the number of current matches.
   *
   * - Errors: `InvalidInput` for an invalid template. `Undecodable` if this process can't read a tuple that may match.
   * - Conflicts: as `readAll`.
   * - Cost: as `readAll`.
   */
  readonly count: <const P extends Template<T, Ps>>(template: P) => Effect.Effect<number, StoreError, R>
  /**
   * Handles matches until you interrupt it, each as `process` does. If a handler fails, the worker logs that and
   * continues. It waits through outages. When it stops, running handlers may finish within `grace`. Each call of
   * `handler` has its own Scope, which closes before the tuple is acknowledged or requeued.
   *
   * - Errors: `InvalidInput` for an invalid template, `concurrency` or `grace`. A permanent error of a take, such as
   *   `Denied` or `SchemaMismatch`, which it also logs.
   * - Conflicts: as `process`.
   * - Cost: as `process`, for each tuple. Up to `concurrency` takes wait at a time.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { Store } from "@weft/domain"
   * import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
   * import { any } from "@weft/tuplespace/TupleSpace"
   *
   * const meals = StoreTupleSpace.make("meals", { tuple: Schema.Tuple([Schema.String, Schema.String]) })
   *
   * const program = Effect.gen(function* () {
   *   yield* Effect.forkChild(meals.worker(["ordered", any], ([, dish]) => meals.out(["cooked", dish])))
   *   yield* meals.out(["ordered", "soup"])
   *   console.log(yield* meals.take(["cooked", any])) // => [ 'cooked', 'soup' ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly worker: <const P extends Template<T, Ps>, B, E, R2, R3 = never, R4 = never, R5 = never>(
    template: P,
    handler: (tuple: Match<T, P>, leased: Leased<Match<T, P>> & L) => Effect.Effect<B, E, R2> & NoPromise<B>,
    options?: WorkerOptions & WorkerPolicy<Match<T, P>, E, R3, R4, R5>
  ) => Effect.Effect<
    never,
    StoreError,
    R | Exclude<R2, Scope.Scope> | Types.NoInfer<R3 | R4 | Exclude<R5, Transaction>>
  >
  /**
   * Takes the oldest match under a lease, waiting for one, and runs `handler` with it. If the handler succeeds, the tuple
   * is removed permanently. If it fails or its process dies, the tuple returns after `redeliverAfter`, or becomes a dead
   * letter after the last of `maxDeliveries`. An interruption counts as no delivery, but a tuple that is interrupted
   * again and again gets a backoff.
   *
   * Returns the handler's result once the store has confirmed that the tuple is gone. If the lease is lost, interrupts
   * the handler and takes the next match. It can't run inside a transaction.
   *
   * - Errors: those of the handler, and of `takeLeased`. After `CommitUnknown`, the tuple is either gone or delivered
   *   again.
   * - Conflicts: as `take`. The handler does not run again for a conflict.
   * - Cost: as `takeLeased`.
   *
   * @example
   * ```ts run
   * import { Console, Effect, Schema } from "effect"
   * import { Store } from "@weft/domain"
   * import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
   * import { any } from "@weft/tuplespace/TupleSpace"
   *
   * const rides = StoreTupleSpace.make("rides", { tuple: Schema.Tuple([Schema.String, Schema.String]) })
   *
   * const program = Effect.gen(function* () {
   *   yield* rides.out(["airport", "Ada"])
   *   yield* rides.process(["airport", any], ([, name]) => Console.log("picking up", name)) // => picking up Ada
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly process: <const P extends Template<T, Ps>, B, E, R2>(
    template: P,
    handler: (tuple: Match<T, P>, leased: Leased<Match<T, P>> & L) => Effect.Effect<B, E, R2> & NoPromise<B>,
    options?: {
      /** How long the handler may continue after you interrupt this call. Default: 0. */
      readonly grace?: Duration.Input | undefined
    }
  ) => Effect.Effect<B, E | StoreError, R | Exclude<R2, Scope.Scope>>
  /**
   * Takes the oldest match under a lease, until the scope closes. If the scope closes without `done`, that is a failed
   * delivery, even if the scope succeeds. An interruption counts as in `process`. Prefer `worker` or `process`, because
   * here a lost lease does not interrupt your code. It can't run inside a transaction.
   *
   * - Errors: `InvalidInput` for an invalid template. `Overloaded` beyond `maxWaiters`. It skips a tuple that this
   *   process can't read, and then waits behind the other takers.
   * - Conflicts: as `take`.
   * - Cost: as `take`, a session for the process, and 1 commit to end the lease.
   */
  readonly takeLeased: <const P extends Template<T, Ps>>(
    template: P
  ) => Effect.Effect<Leased<Match<T, P>> & L, StoreError, R | Scope.Scope>
  /**
   * Moves all matches into another space in one step. Returns their number.
   *
   * - Errors: `InvalidInput` if `into` is not in the same store, or not of the same client.
   * - Conflicts: as `takeAll`.
   * - Cost: as `takeAll`, and an `out` for each tuple, in one commit.
   */
  readonly collect: <const P extends Template<T, Ps>>(
    template: P,
    into: TupleSpace<T, any, any>
  ) => Effect.Effect<number, StoreError, R>
  /**
   * Copies all matches into another space in one step. Returns their number.
   *
   * - Errors: those of `collect`.
   * - Conflicts: as `readAll`.
   * - Cost: as `readAll`, and an `out` for each tuple, in one commit.
   */
  readonly copyCollect: <const P extends Template<T, Ps>>(
    template: P,
    into: TupleSpace<T, any, any>
  ) => Effect.Effect<number, StoreError, R>
  /**
   * Emits every new tuple that matches. A listener that falls behind by more than `listenerBuffer` gets `Missed`.
   * `Changes.listen` waits until the stream listens.
   *
   * - Errors: `InvalidInput` for an invalid template. A tuple that this process can't read is emitted as `Missed`.
   * - Conflicts: none. It can't run inside a transaction.
   * - Cost: follows the store's change feed, and decodes every new tuple of the space.
   */
  readonly notify: <const P extends Template<T, Ps>>(template: P) => Stream.Stream<Notice<Match<T, P>>, StoreError, R>
  /**
   * Returns the waiting takes and reads, oldest first. In a store, these are the takes of all processes, and the reads
   * of this one.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: takers that start or stop waiting.
   * - Cost: reads the ticket of each waiting taker.
   */
  readonly interests: Effect.Effect<ReadonlyArray<Interest>, StoreError, R>
  /**
   * Ends the backoffs of all tuples that wait for a redelivery, and returns their number. They go back to their old
   * positions, and keep their counts of deliveries. A tuple that fails during this call keeps its new backoff. Outside a
   * transaction, it commits up to 256 tuples at a time.
   *
   * - Errors: only those of the store. Earlier commits stay, so call it again.
   * - Conflicts: writers of the delayed tuples of one commit.
   * - Cost: 1 range per commit. For each tuple 1 read, 3 writes, and 1 per index.
   */
  readonly retryDelayed: () => Effect.Effect<number, StoreError, R>
  /**
   * Returns up to `limit` (default: 256) dead letters, oldest first, each with its last error. These tuples failed
   * `maxDeliveries` times. For the next page, pass the last stamp as `after`.
   *
   * - Errors: `InvalidInput` if `limit` is not from 1 to 10,000. A tuple that this process can't read is listed as
   *   `unreadable`.
   * - Conflicts: writers of dead letters, up to the last one returned.
   * - Cost: 1 range.
   */
  readonly deadLetters: (page?: {
    readonly after?: Stamp | undefined
    readonly limit?: number | undefined
  }) => Effect.Effect<ReadonlyArray<DeadLetter<T>>, StoreError, R>
  /**
   * Requeues dead letters at their old positions and resets their deliveries. Takes a number (256 by default) or a list
   * of stamps. Returns how many it retried. That is less than the number if they exceed half of `requestBytes`, so repeat
   * it until it returns 0.
   *
   * - Errors: `InvalidInput` for a number that is not from 1 to 10,000, an invalid stamp, or more than 10,000 stamps.
   * - Conflicts: writers of these dead letters.
   * - Cost: 1 range, or 1 per stamp. For each tuple 1 read, 3 writes, and 1 per index.
   */
  readonly retryDeadLetters: (
    ...which: [] | [which: number | ReadonlyArray<Stamp>]
  ) => Effect.Effect<number, StoreError, R>
  /**
   * Deletes dead letters. Takes a number (256 by default) or a list of stamps. Returns how many it deleted.
   *
   * - Errors: `InvalidInput` for a number that is not from 1 to 10,000, an invalid stamp, or more than 10,000 stamps.
   * - Conflicts: writers of these dead letters.
   * - Cost: 1 range, or 1 per stamp. 2 writes per tuple.
   */
  readonly removeDeadLetters: (
    ...which: [] | [which: number | ReadonlyArray<Stamp>]
  ) => Effect.Effect<number, StoreError, R>
}

/** Definition of a space. */
export interface Definition<TS extends Schema.Constraint, Ps extends Predicates> {
  /** A `Schema.Tuple`, or a `Schema.Union` of tuples. */
  readonly tuple: TS & TupleHint
  /** Predicates that templates can use with `where`. */
  readonly predicates?: Ps | undefined
  /**
   * The number of failed deliveries after which a tuple becomes a dead letter. Default: 36, which takes about a day
   * with the default backoffs. A tuple that keeps killing its process is dead after ten crashes, even if this allows
   * more. If you set it, crashes count towards it, and workers don't prefetch. A change also applies to existing tuples,
   * from their next lease on.
   */
  readonly maxDeliveries?: number | undefined
  /**
   * Backoff after a failed lease, or a function from the number of deliveries to the backoff. Default: one second,
   * doubled each time, up to one hour. No take or read sees the tuple meanwhile. Then it returns to its old position.
   * With 0 it returns immediately, so a short outage can use up its deliveries. After a crash the backoff is random, and
   * may be longer.
   */
  readonly redeliverAfter?: Duration.Input | ((deliveries: number) => Duration.Input) | undefined
  /**
   * The maximum number of takes and reads that may wait concurrently. The next one fails with `Overloaded`. Default:
   * 100,000.
   */
  readonly maxWaiters?: number | undefined
  /**
   * The maximum number of tuples in the space, including those that are leased, in backoff or dead. If it is full, `out` fails with
   * `LimitExceeded`, even if a taker waits for the tuple. A returned tuple is never refused. Default: 10,000,000 in a
   * local space, unbounded in a store. You can add, change or remove it while a space in a store is in use. Each
   * process applies its own limit to the tuples of all processes. Lowering the limit removes no tuple.
   */
  readonly maxTuples?: number | undefined
  /** Notices to keep for a slow listener. Default: 1,024. */
  readonly listenerBuffer?: number | undefined
}
