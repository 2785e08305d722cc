/**
 * `DQueue`: a queue in a store, oldest item first.
 *
 * Conflicts:
 * - Offers to an unbounded queue read nothing, so they never conflict with each other.
 * - Offers to a bounded queue must find capacity. Two concurrent ones conflict in one of 16 cases, and more often when
 *   the queue is nearly full.
 * - A take reads up to the last item that it returns, so it conflicts only with other takes.
 * - Takes from an empty queue, `size` and `isEmpty` also conflict with offers.
 *
 * Cost, whatever the length: an offer appends the item and adds to a counter. If the queue is bounded, it also reads a
 * second counter and adds to it. A take is two reads and two writes.
 *
 * `worker`, `process` and `takeLeased` deliver at least once. If the handler fails or its process dies, the item is
 * delivered again after a backoff (`redeliverAfter`). After `maxDeliveries` deliveries it becomes a dead letter. So
 * handlers must be idempotent. For exactly once, use a plain `take` and do the work in the same transaction.
 *
 * An item that this process cannot read, for example because a newer version wrote it, is never skipped. A plain take
 * fails with `Undecodable` when it comes to that item. `process` and `takeLeased` leave it to others, and continue.
 */
import type * as Schema from "effect/Schema"
import type * as Types from "effect/Types"
import type { Hint } from "../../../backend/input/hints.ts"
import type { Store } from "../../../stm/store/Store.ts"
import { checkFeatures } from "../base/features.ts"
import { queueOptionNames } from "../base/optionNames.ts"
import { makeQueue } from "./makeQueue.ts"
import type { DQueue, MakeOptions } from "./QueueTypes.ts"

export type { Undelivered } from "../../leases/Undelivered.ts"
export type { Delivery, DQueue, MakeOptions, OfferOptions } from "./QueueTypes.ts"

/**
 * Creates a queue called `name`. Nothing is read or written until its first operation. The store does not keep the
 * options `capacity` and `strategy`. Each process applies its own to its offers.
 *
 * @example
 * ```ts run
 * import { Effect, Schema } from "effect"
 * import { DQueue, Store } from "@weft/domain"
 *
 * const uploads = DQueue.make("uploads", { value: Schema.String, capacity: 1000 })
 *
 * const program = Effect.gen(function* () {
 *   yield* uploads.offerAll(["a.png", "b.png"])
 *   console.log(yield* uploads.take, yield* uploads.size) // => a.png 1
 * })
 *
 * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
 * ```
 */
export const make = <S extends Schema.Constraint, Id = Store>(
  name: string,
  options: Hint<"For first, use DPriorityQueue.make. For retry or timeout, use DJobs.make"> & MakeOptions<S, Id>
): DQueue<S["Type"], Types.NoInfer<Id> | S["DecodingServices"] | S["EncodingServices"]> => {
  checkFeatures("DQueue.make", options, queueOptionNames)
  return makeQueue(name, "DQueue", options)
}
