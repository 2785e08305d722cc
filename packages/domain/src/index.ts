/**
 * Entry point of `@weft/domain`: stores, transactions and collections. Each module can also be imported by its path,
 * for example `@weft/domain/DMap`.
 */
export { Backend, type Capabilities } from "./backend/Backend.ts"
export * as Backup from "./admin/backup/Backup.ts"
export * as Archive from "./admin/archive/Archive.ts"
export * as Catalog from "./public/Catalog.ts"
export * as Changes from "./public/Changes.ts"
export type { Added, Change, Deleted, Evicted, Gap, Updated } from "./data/collections/base/Changes.ts"
export * as Coordination from "./data/coordination/Coordination.ts"
export * as DBytes from "./data/collections/DBytes.ts"
export * as DCounter from "./data/collections/DCounter.ts"
export * as DDoc from "./data/collections/doc/DDoc.ts"
export * as DList from "./data/collections/DList.ts"
export * as DJobs from "./work/jobs/DJobs.ts"
export * as DMap from "./data/collections/map/DMap.ts"
export { KeyNotFound } from "./data/collections/map/KeyNotFound.ts"
export type { Versioned } from "./data/collections/map/DMap.ts"
export * as DPriorityQueue from "./data/collections/queue/DPriorityQueue.ts"
export * as DQueue from "./data/collections/queue/DQueue.ts"
export type { Delivery } from "./data/collections/queue/DQueue.ts"
export * as DRef from "./data/collections/DRef.ts"
export * as DSet from "./data/collections/DSet.ts"
export * as DTopic from "./data/collections/topic/DTopic.ts"
export * as JobThreads from "./work/jobs/threads/JobThreads.ts"
export * as Key from "./public/Key.ts"
export type { Range } from "./data/schema/KeyRange.ts"
export * as LocalLock from "./data/locks/LocalLock.ts"
export * as Lock from "./data/locks/Lock.ts"
export * as RetryPolicy from "./stm/RetryPolicy.ts"
export type { Conflict } from "./stm/RetryPolicy.ts"
export * as Migrations from "./admin/migrate/Migrations.ts"
export type { Migration } from "./data/schema/SchemaRegistry.ts"
export * as Move from "./admin/move/Move.ts"
export * as Sessions from "./public/Sessions.ts"
export { SessionLost } from "./public/Sessions.ts"
export {
  type ChangesOptions,
  type Contents,
  type NamedStore,
  type Readable,
  Store,
  type StoreOptions,
  type StoreStatics
} from "./stm/store/Store.ts"
export {
  Closed,
  CommitUnknown,
  Corrupt,
  Denied,
  InvalidInput,
  LimitExceeded,
  NotUnique,
  Overloaded,
  SchemaMismatch,
  StoreError,
  Unauthenticated,
  Unavailable,
  Undecodable,
  UnsupportedEffect
} from "./backend/StoreError.ts"
export * as Namespaces from "./tenants/Namespaces.ts"
export * as Partitions from "./partitions/Partitions.ts"
export { Transaction } from "./stm/kernel/Transaction.ts"
export * as Tx from "./stm/Tx.ts"
export type { Fn, NamespaceMismatch, Needs, RetryError, StoreOf, TimeoutError } from "./stm/Tx.ts"
export { RetriesExhausted, TransactionTimeout } from "./stm/contention/TxError.ts"
export * as View from "./data/collections/View.ts"
export type { Viewed } from "./data/collections/View.ts"
