/** The options and the result of `copyFrom` in `Partitions.ts`. */
import type * as Effect from "effect/Effect"
import type { PartitionKey } from "../../data/collections/base/Placement.ts"
import type { ByKey } from "../../data/collections/DCounter.ts"
import type { DList } from "../../data/collections/DList.ts"
import type { DSet } from "../../data/collections/DSet.ts"
import type { DMap } from "../../data/collections/map/DMap.ts"
import type { DQueue } from "../../data/collections/queue/DQueue.ts"

export type Collections = ReadonlyArray<{ readonly name: string }>

/** A key and a value of a map, an element of a set, a key of counters, or an item of a list or a queue. */
type EntryOf<C> =
  C extends DMap<infer K, infer V, any>
    ? readonly [key: K, value: V]
    : C extends DSet<infer A, any> | ByKey<infer A, any> | DList<infer A, any> | DQueue<infer A, any>
      ? A
      : never

/** Options of `copyFrom`. `leave` takes precedence, followed by a `partitionBy` that is a function. */
export interface CopyOptions<C extends Collections, P extends Collections> {
  /** The collections whose `partitionBy` is a function. */
  readonly collections?: C | undefined
  /**
   * Like `collections`, for those that are too many to list, such as a cart for each customer. Returns the collection
   * with this name. A collection with another name counts as `undefined`.
   */
  readonly byName?: ((name: string) => Collections[number] | undefined) | undefined
  /**
   * Splits `"local"` maps, sets, lists, queues and counters by key. Each pair has a function that returns the partition
   * key of an entry, as in `[orders, ([_id, order]) => order.customer]`.
   */
  readonly byEntry?: { readonly [I in keyof P]: readonly [P[I], (entry: EntryOf<P[I]>) => PartitionKey] } | undefined
  /**
   * The `"local"` maps, sets and refs that go into each partition. In all partitions of the source they must be equal.
   */
  readonly everywhere?: Collections | undefined
  /** The index of the partition that gets all of a `"local"` collection, by its name, as in `{ "weft.rights": 0 }`. */
  readonly at?: Readonly<Record<string, number>> | undefined
  /** The names of what stays behind. */
  readonly leave?: ReadonlyArray<string> | undefined
  /** Called after each page of entries. */
  readonly onProgress?: ((progress: CopyProgress) => Effect.Effect<void>) | undefined
}

/** The progress of `copyFrom`. It reads the source in each phase, and repeats `check` if the source has changed. */
export interface CopyProgress {
  /** `check` comes first, and is repeated if the source has changed. */
  readonly phase: "check" | "copy"
  readonly collection: string
  /** The entries of all collections that this phase has handled. */
  readonly entries: number
  /** `undefined` in the phase `check`, which counts them. */
  readonly total: number | undefined
}

/** What `copyFrom` has done. */
export interface CopySummary {
  /** The number of entries of each collection that is now in the partitions. */
  readonly copied: Readonly<Record<string, number>>
  /** The names in `leave` that the source has. */
  readonly left: ReadonlyArray<string>
}
