/**
 * What you need to write a store of your own: the contract, its types, and the rules that decide a commit. Test the store
 * with `@weft/domain/testing/BackendSuite`.
 */
export * as Apply from "../core/commits/Apply.ts"
export type {
  Cell,
  Change,
  ChangesRequest,
  CommitId,
  CommitRecord,
  CommitRequest,
  Durability,
  Entry,
  KeyChange,
  Outcome,
  Range,
  RangeCheck,
  ReadCheck,
  ReadReply,
  ReadRequest,
  RecentKeys,
  Reply,
  Write
} from "../core/commits/Commit.ts"
export * as Limits from "../core/commits/Limits.ts"
export * as Version from "../core/commits/Version.ts"
export { outcomeOf, sealRequest } from "../core/machine/Machine.ts"
export { select } from "../core/machine/MachineReads.ts"
export { Value } from "../core/values/Value.ts"
export { checkFormat } from "./format/formatCheck.ts"
export { epochAfter } from "./epochAfter.ts"
export type { CacheRequest, CacheUpdate } from "./cacheUpdates.ts"
export { ReadCache } from "./ReadCache.ts"
export * as ReadBatcher from "./ReadBatcher.ts"
export { StoreClock } from "./time/StoreClock.ts"
export { Backend, type Capabilities } from "./Backend.ts"
