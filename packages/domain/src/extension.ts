/**
 * For packages that build data structures of their own on the engine, as `@weft/tuplespace` does.
 *
 * Start with `Operation.make`: it turns a synchronous function over a `TxView` into an effect that joins transactions
 * and runs on every store. These names may change in any version.
 */

// Operations: read and write cells, wait for a change, and name the store that they run on.
export * as Operation from "./stm/operations/Operation.ts"
export { type Item, retry, type TxView } from "./stm/kernel/TxView.ts"
export type { StoreKey, StoreShape } from "./stm/engine/StoreKey.ts"
export { versionedOf } from "./stm/operations/withVersion.ts"

// Values with a Schema, which the store records, and with an expiry time.
export { codecOf, Collection, isExpiredNow } from "./data/collections/base/Collection.ts"
export { Codec } from "./data/schema/Codec.ts"

// Work that must stay within the limits of a store, or within a capacity.
export { limitsOf } from "./stm/kernel/refusals.ts"
export { inSmallSteps } from "./stm/store/StepLimit.ts"
export { ShardedCapacity } from "./data/collections/base/ShardedCapacity.ts"

// Takes of many fibers in one commit, and cleanup that must happen although its caller is interrupted.
export { GroupTake, shapeOf, type Source } from "./data/collections/queue/GroupTake.ts"
export { outsideLocks, releaseInBackground } from "./stm/run/eventually.ts"

// Options that are durations or whole numbers.
export { inMillis, millisOf } from "./backend/input/durations.ts"
export { wholeOption } from "./backend/input/numbers.ts"
