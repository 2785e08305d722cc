/**
 * `DPriorityQueue`: a queue in a store that takes items by priority, and items of equal priority oldest first.
 *
 * ```ts
 * const alarms = DPriorityQueue.make("alarms", { value: Schema.String })
 * yield* alarms.offer("disk almost full", { priority: 5 })
 * yield* alarms.offer("server down", { priority: 1 })
 * yield* alarms.take // => "server down"
 * ```
 *
 * Conflicts and costs are those of `DQueue`, with one addition: a take also conflicts with an offer whose item comes
 * before those that it takes.
 */
import type * as Schema from "effect/Schema"
import type * as Types from "effect/Types"
import type { Hint } from "../../../backend/input/hints.ts"
import type { Store } from "../../../stm/store/Store.ts"
import { checkFeatures } from "../base/features.ts"
import { priorityQueueOptionNames } from "../base/optionNames.ts"
import { makeQueue } from "./makeQueue.ts"
import type { DPriorityQueue, MakeOptions as QueueOptions } from "./QueueTypes.ts"

export type { DPriorityQueue, PriorityOptions } from "./QueueTypes.ts"

/** Options of `DPriorityQueue.make`. */
export interface MakeOptions<S extends Schema.Constraint, Id> extends Omit<QueueOptions<S, Id>, "strategy"> {
  /**
   * Which priority is taken first. Default: `lowest`. It can't change once the queue was written to: all operations
   * then fail with `SchemaMismatch`. For another order, move the items to a queue with another name.
   */
  readonly first?: "lowest" | "highest" | undefined
  /** What an offer does when the queue is full: `suspend` waits, `dropping` refuses the item. Default: `suspend`. */
  readonly strategy?: "suspend" | "dropping" | undefined
}

/** Creates a priority queue called `name`. Nothing is read or written until its first operation. */
export const make = <S extends Schema.Constraint, Id = Store>(
  name: string,
  options: Hint<"For retry or timeout, use DJobs.make"> & MakeOptions<S, Id>
): DPriorityQueue<S["Type"], Types.NoInfer<Id> | S["DecodingServices"] | S["EncodingServices"]> => {
  checkFeatures("DPriorityQueue.make", options, priorityQueueOptionNames)
  return makeQueue(name, "DPriorityQueue", options, options.first ?? "lowest")
}
