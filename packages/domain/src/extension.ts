/**
 * For packages that build data structures of their own on the engine, as `@weft/tuplespace` does.
 *
 * Start with `Operation.make`: it turns a synchronous function over a `TxView` into an effect that joins transactions
 * and runs on every store. These names may change between minor versions.
 */
export { codecOf, Collection, isExpiredNow } from "./collections/Collection.ts"
export { inSmallSteps } from "./collections/scan.ts"
export { Codec } from "./collections/schema/Codec.ts"
export { ShardedCapacity } from "./collections/ShardedCapacity.ts"
export { outsideLocks, releaseInBackground } from "./transaction/run/eventually.ts"
export type { StoreKey, StoreShape } from "./transaction/engine/StoreKey.ts"
export { inMillis, millisOf } from "./transaction/run/durations.ts"
export { GroupTake, shapeOf, type Source } from "./transaction/run/GroupTake.ts"
export { wholeOption } from "./transaction/run/numbers.ts"
export * as Operation from "./transaction/run/Operation.ts"
export { limitsOf } from "./transaction/run/refusals.ts"
export { type Item, retry, type TxView } from "./transaction/run/TxView.ts"
export { versionedOf } from "./transaction/run/withVersion.ts"
