/**
 * For authors of stores and of data structures. These names may change in any version.
 *
 * A store implements `@weft/domain/Backend`. Test it with `@weft/domain/testing/BackendSuite`.
 *
 * For a data structure, such as those of `@weft/tuplespace`, start with `Operation.make`. It turns a synchronous function
 * over a `TxView` into an effect that joins transactions and runs on every store.
 */

// Stores: the types of commits, the rules that decide a commit, and the parts that most stores need.
export * as Apply from "./core/commits/Apply.ts"
export { DefaultLimits } from "./backend/DefaultLimits.ts"
export * as LogAge from "./core/commits/LogAge.ts"
export type {
  AskedId,
  Cell,
  CommitRecord,
  Durability,
  Entry,
  KeyChange,
  Range,
  RangeCheck,
  ReadCheck,
  RecentKeys,
  Write
} from "./core/commits/Commit.ts"
export * as Limits from "./core/commits/Limits.ts"
export * as Version from "./core/commits/Version.ts"
export type { Channel } from "./core/keys/Channels.ts"
export type { Key, KeySpan } from "./core/keys/Key.ts"
export type { Location } from "./core/StoreIdentity.ts"
export { outcomeOf, sealRequest } from "./core/machine/Machine.ts"
export { select } from "./core/machine/MachineReads.ts"
export { Value } from "./core/values/Value.ts"
export { checkEffect } from "./stm/interop/checkEffect.ts"
export { epochAfter } from "./backend/epochAfter.ts"
export type { CacheRequest, CacheUpdate } from "./backend/cacheUpdates.ts"
export { ReadCache } from "./backend/ReadCache.ts"
export * as ReadBatcher from "./backend/ReadBatcher.ts"
export { StoreClock } from "./backend/time/StoreClock.ts"

// Operations: read and write cells, wait for a change, and name the store that they run on.
export * as Operation from "./stm/operations/Operation.ts"
export { type Item, retry, type TxView } from "./stm/kernel/TxView.ts"
export type { StoreKey } from "./stm/engine/StoreKey.ts"
export { versionedOf } from "./stm/operations/withVersion.ts"

// Values with a Schema, which the store records, and with an expiry time.
export { codecOf, Collection, isExpiredNow } from "./data/collections/base/Collection.ts"
export { Codec } from "./data/schema/codec/Codec.ts"

// Work that must stay within the limits of a store, or within a capacity.
export { limitsOf } from "./stm/kernel/refusals.ts"
export { inSmallSteps } from "./stm/store/StepLimit.ts"
export { ShardedCapacity } from "./data/collections/base/ShardedCapacity.ts"

// Takes of many fibers in one commit, and cleanup that must happen even if its caller is interrupted.
export { GroupTake, shapeOf, type Source } from "./data/leases/GroupTake.ts"
export { outsideLocks, releaseInBackground } from "./stm/run/eventually.ts"

// Options that are durations or whole numbers.
export { inMillis, millisOf } from "./backend/input/durations.ts"
export { wholeOption } from "./backend/input/numbers.ts"
