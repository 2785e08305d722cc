/** The public types of `DTopic`, with the documentation of each method. */
import type * as Duration from "effect/Duration"
import type * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import type * as Stream from "effect/Stream"
import type * as Types from "effect/Types"
import type { SchemaHint } from "../../../backend/input/hints.ts"
import type { NoPromise } from "../../../backend/input/promises.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { WorkerPolicy } from "../../leases/WorkerPolicy.ts"
import type { Undelivered } from "../../leases/Undelivered.ts"
import type { Stamp } from "../../../core/keys/Key.ts"
import type { Store } from "../../../stm/store/Store.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import type { Transaction } from "../../../stm/kernel/Transaction.ts"
import type { Migration } from "../../schema/migrations/Migration.ts"
import type { PartitionBy } from "../base/Placement.ts"

/** A message and its position in the topic. */
export interface Message<out A> {
  readonly value: A
  /** Its position. Pass it as `from` to continue after this message. Its Schema is `Key.StampSchema`. */
  readonly position: Stamp
  /**
   * Whether this reader may have missed messages before this one. There are two causes:
   * - Messages expired or were trimmed before the reader came to them.
   * - The store has started a new epoch, and may have lost messages. These may include messages that the reader has
   *   already received. A subscription may also repeat messages then.
   */
  readonly hasMissed: boolean
}

/**
 * Where to start: with the oldest message that is kept, after a position, or with the newest `last` messages (at most
 * 10,000).
 */
export type From = "start" | Stamp | { readonly last: number }

/**
 * A reader whose position is in the store. It keeps that `Store`, even where its caller provides another one, such as a
 * tenant's. In a transaction of another store, its operations die with `StoreMismatch`.
 *
 * - Errors: those of `DTopic`, and `InvalidInput` if the subscription was removed.
 */
export interface Subscription<out A, out R = Store> {
  /** Identifies the subscription within its topic. */
  readonly name: string
  /**
   * Returns the next message and moves on, in the transaction around it. Waits for a message. If you record the result
   * in the same transaction, each message counts exactly once.
   *
   * - Errors: `InvalidInput` if the subscription was removed. `Undecodable` if this process can't read the message.
   * - Conflicts: other readers of this subscription, and removals of old messages.
   * - Cost: 4 reads, 1 range, 1 write.
   */
  readonly take: Effect.Effect<Message<A>, StoreError, R | Transaction>
  /**
   * Runs a handler with the next message, then moves on. For work outside the store. If the handler fails or the
   * process dies, the message is redelivered, so the handler must be idempotent. Two concurrent calls would both handle
   * the same message, so use `worker` in a service with replicas.
   *
   * - Errors: those of the handler. `InvalidInput` if the subscription was removed. `Undecodable` if this process can't
   *   read the message.
   * - Conflicts: as `take`. The handler does not run again for a conflict.
   * - Cost: 2 transactions.
   */
  readonly process: <B, E, R2>(
    handler: (message: Message<A>) => Effect.Effect<B, E, R2> & NoPromise<B>
  ) => Effect.Effect<B, E | StoreError, R | Exclude<R2, Scope.Scope>>
  /**
   * Handles the messages in order, until you interrupt it. Run it in each replica: only one worker of a subscription is
   * active at a time. It waits through outages. A message may be handled again after a crash, so the handler must be
   * idempotent. A worker that has lost its turn commits no write of its handler to the subscription's store.
   *
   * If the handler fails, the worker logs that and retries the message, while later messages wait. By default it never
   * gives up, and its backoff doubles from 100 ms to a minute. With `retry`, that Schedule gets each error and gives the
   * backoffs. When it ends, the message becomes a dead letter, `onDead` runs, and the next one follows. A worker that
   * can't decode a message lets the others try.
   *
   * `deliveries` is 1 the first time, and continues in the next worker. A crash counts, and a graceful stop does not.
   * The Schedule gets no crashes. With `retry`, a message is a dead letter after ten of them.
   *
   * After an interruption, a running handler may continue for `grace`. Default: 10 seconds.
   *
   * - Errors: `InvalidInput` if the subscription was removed, or an option is invalid. `Denied` without the permission
   *   to write the topic.
   * - Conflicts: as `process`.
   * - Cost: 2 transactions per message, and a lock while messages arrive. 2 commits per repeated delivery. An idle
   *   worker makes no calls.
   *
   * @example
   * ```ts run
   * import { Effect, Queue, Schema } from "effect"
   * import { DTopic, Store } from "@weft/domain"
   *
   * const placed = DTopic.make("placed", { value: Schema.Int })
   *
   * const program = Effect.gen(function* () {
   *   const bills = yield* Queue.unbounded<number>()
   *   const billing = yield* placed.subscribe("billing")
   *   yield* Effect.forkChild(billing.worker(({ value }) => Queue.offer(bills, value)))
   *   yield* placed.publish(17)
   *   console.log(yield* Queue.take(bills)) // => 17
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly worker: <B, E, R2, R3 = never, R4 = never, R5 = never>(
    handler: (message: Message<A>, delivery: { readonly deliveries: number }) => Effect.Effect<B, E, R2> & NoPromise<B>,
    options?: { readonly grace?: Duration.Input | undefined } & WorkerPolicy<Message<A>, E, R3, R4, R5>
  ) => Effect.Effect<
    never,
    StoreError,
    R | Exclude<R2, Scope.Scope> | Types.NoInfer<R3 | R4 | Exclude<R5, Transaction>>
  >
  /**
   * Returns up to `limit` (default: 256) dead letters, oldest first. The `retry` of a worker has given up on these
   * messages. They are copies, and never expire. For the next page, pass the last stamp as `after`.
   *
   * - Errors: `InvalidInput` if the subscription was removed, or `limit` is not from 1 to 10,000.
   * - Conflicts: other readers of this subscription, and writers of its dead letters.
   * - Cost: 1 read, 1 range.
   */
  readonly deadLetters: (page?: {
    readonly after?: Stamp | undefined
    readonly limit?: number | undefined
  }) => Effect.Effect<ReadonlyArray<Undelivered<A>>, StoreError, R>
  /**
   * Delivers dead letters again, only to this subscription and before its next message, and resets their deliveries.
   * Takes a number (256 by default) or a list of stamps. Returns how many it retried.
   *
   * - Errors: `InvalidInput` if the subscription was removed, and as `retryDeadLetters` of a `DQueue`.
   * - Conflicts: as `deadLetters`.
   * - Cost: 2 reads, and 1 range or 1 per stamp. 2 writes per letter.
   */
  readonly retryDeadLetters: (
    ...which: [] | [which: number | ReadonlyArray<Stamp>]
  ) => Effect.Effect<number, StoreError, R>
  /**
   * Deletes dead letters. Takes a number (256 by default) or a list of stamps. Returns how many it deleted.
   *
   * - Errors: as `retryDeadLetters`.
   * - Conflicts: as `deadLetters`.
   * - Cost: 1 read, and 1 range or 1 per stamp. 1 write per letter.
   */
  readonly removeDeadLetters: (
    ...which: [] | [which: number | ReadonlyArray<Stamp>]
  ) => Effect.Effect<number, StoreError, R>
  /**
   * Moves to another position, and resets the deliveries of the next message. Dead and retried letters stay.
   *
   * - Errors: `InvalidInput` if the subscription was removed, the position is unknown, or `last` is above 10,000.
   * - Conflicts: other readers of this subscription. With `last`, also publishers.
   * - Cost: as `subscribe` for a new subscription.
   */
  readonly seek: (to: From) => Effect.Effect<void, StoreError, R>
  /**
   * Deletes the subscription and its dead letters. Its operations fail from then on. Outside a transaction it removes
   * the letters in steps.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Denied` and `CommitUnknown`.
   * - Conflicts: writers of its dead letters.
   * - Cost: 2 ranges and 3 writes. Reads and deletes each letter, 256 in a step.
   */
  readonly remove: Effect.Effect<void, StoreError, R>
}

/**
 * A topic in a store. Each method is a transaction, or joins the one that it runs in.
 *
 * No reader skips a message that its process cannot read, perhaps because a newer one published it. The reader fails
 * with `Undecodable` there, and continues once it is upgraded.
 *
 * A message gets its position at its commit. So the transaction that publishes it can't take it, trim it away, or put a
 * subscription after it. Such a call fails with `InvalidInput`.
 *
 * - Errors: those of all collections. {@link Store} lists them, and explains conflicts and costs.
 */
export interface DTopic<in out A, out R = Store> {
  /** Identifies the collection in its store. Handles with the same name share their data. */
  readonly name: string
  /**
   * Adds a message. Readers see it once the transaction has committed.
   *
   * - Errors: `InvalidInput` if a value does not match the Schema.
   * - Conflicts: none.
   * - Cost: 1 append per message, and no read.
   *
   * @example
   * ```ts run
   * import { Console, Effect, Schema } from "effect"
   * import { DMap, DTopic, Store, Tx } from "@weft/domain"
   *
   * const orders = DMap.make("orders", { key: Schema.Int, value: Schema.String })
   * const placed = DTopic.make("placed", { value: Schema.Int })
   *
   * // Readers hear of the order if, and only if, it was stored.
   * const place = Tx.fn("place")(function* (id: number, item: string) {
   *   yield* orders.set(id, item)
   *   yield* placed.publish(id)
   * })
   *
   * const program = Effect.gen(function* () {
   *   const billing = yield* placed.subscribe("billing")
   *   yield* place(17, "a kettle")
   *   yield* billing.process(({ value }) => Console.log("bill", value)) // => bill 17
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly publish: (value: A) => Effect.Effect<void, StoreError, R>
  /**
   * Adds messages, in order.
   *
   * - Errors: `InvalidInput` if a value does not match the Schema.
   * - Conflicts: none.
   * - Cost: 1 append per message, and no read.
   */
  readonly publishAll: (values: Iterable<A>) => Effect.Effect<void, StoreError, R>
  /**
   * Streams messages: those published from now on, or from a position on. Fails with `InvalidInput` if the position is
   * from another store, or an import has replaced its message. To be sure that the stream has started before you
   * publish, use `Changes.listen`.
   *
   * - Errors: `Undecodable` at a message that this process can't read. `InvalidInput` if `last` is above 10,000.
   * - Conflicts: none, each page is its own transaction.
   * - Cost: 1 read and up to 2 ranges per page of at most 256 messages.
   */
  readonly messages: (options?: { readonly from?: From | undefined }) => Stream.Stream<Message<A>, StoreError, R>
  /**
   * Returns the subscription called `name`. If there is none, creates it, beginning with messages published from now
   * on, or at `from`. It keeps its position across restarts.
   *
   * Unlike a subscription to Effect's `PubSub`, it outlives the scope, and is stored until you `remove` it.
   * `messages()` stores nothing.
   *
   * - Errors: `InvalidInput` if the position is unknown to this topic, or `last` is above 10,000.
   * - Conflicts: writers of this subscription. If it is new and begins now or at `last`, also publishers.
   * - Cost: 1 read. A new one costs 2 writes, and the search for its position, which reads the `last` messages.
   */
  readonly subscribe: (
    name: string,
    options?: { readonly from?: From | undefined }
  ) => Effect.Effect<Subscription<A, R>, StoreError, R>
  /**
   * Returns the names of all subscriptions.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: writers of any subscription, including its takes.
   * - Cost: 1 range.
   */
  readonly subscriptions: Effect.Effect<ReadonlyArray<string>, StoreError, R>
  /**
   * Returns up to `limit` of the oldest messages. To read all, use `messages({ from: "start" })`.
   *
   * - Errors: `Undecodable` if this process can't read a value. `InvalidInput` for a missing or invalid `limit`.
   * - Conflicts: writers up to the last message returned. With fewer than `limit`, also publishers.
   * - Cost: 1 range.
   */
  readonly values: (page: { readonly limit: number }) => Effect.Effect<ReadonlyArray<A>, StoreError, R>
  /**
   * Removes old messages, whether or not they were read: all up to and including a position, or all but the newest
   * `last`. You need it only for messages that would stay too long. Outside a transaction it removes them in
   * steps.
   *
   * - Errors: `InvalidInput` if the position is unknown to this topic, or `last` is above 10,000.
   * - Conflicts: other removals of these messages. With `last`, also publishers.
   * - Cost: reads and deletes each message, 256 in a step.
   */
  readonly trim: (to: Exclude<From, "start">) => Effect.Effect<void, StoreError, R>
}

/** Options of `DTopic.make`. */
export interface MakeOptions<S extends Schema.Constraint, Id> {
  /** The Schema of one message. Each write is validated against it. */
  readonly value: S & SchemaHint
  /** The service key of the store that holds the data. Default: `Store`. */
  readonly store?: StoreKey<Id> | undefined
  /** Selects the partition of the topic in `Partitions`: `() => customer`, or `"local"`. A single store ignores it. */
  readonly partitionBy?: PartitionBy<void> | undefined
  /**
   * How long a message stays after it was published, read or not. Default: 7 days, and until each subscription has read
   * it. A change applies to messages that are published from then on. So one that was published with
   * `Duration.infinity` stays until `trim`. Later messages still expire and are removed.
   */
  readonly timeToLive?: Duration.Input | undefined
  /** Converts values that were stored under other Schemas when they are read. See `Migrations.migration`. */
  readonly migrations?: ReadonlyArray<Migration<any, S["Type"]>> | undefined
}
