/**
 * Entry point of `@weft/domain`: stores, transactions and collections. Each module can also be imported by its path,
 * for example `@weft/domain/DMap`.
 */
export { Backend, type Capabilities } from "./backend/Backend.ts"
export * as Backup from "./admin/backup/Backup.ts"
export * as Archive from "./admin/archive/Archive.ts"
export * as Catalog from "./public/Catalog.ts"
export * as Changes from "./public/Changes.ts"
export type { Added, Change, Deleted, Evicted, Gap, Updated } from "./collections/base/Changes.ts"
export * as Coordination from "./coordination/Coordination.ts"
export * as DBytes from "./collections/DBytes.ts"
export * as DCounter from "./collections/DCounter.ts"
export * as DDoc from "./collections/doc/DDoc.ts"
export * as DList from "./collections/DList.ts"
export * as DJobs from "./jobs/DJobs.ts"
export * as DMap from "./collections/map/DMap.ts"
export { KeyNotFound } from "./collections/map/KeyNotFound.ts"
export type { Versioned } from "./collections/map/DMap.ts"
export * as DPriorityQueue from "./collections/queue/DPriorityQueue.ts"
export * as DQueue from "./collections/queue/DQueue.ts"
export type { Delivery } from "./collections/queue/DQueue.ts"
export * as DRef from "./collections/DRef.ts"
export * as DSet from "./collections/DSet.ts"
export * as DStruct from "./collections/DStruct.ts"
export * as DTopic from "./collections/topic/DTopic.ts"
export * as JobThreads from "./jobs/threads/JobThreads.ts"
export * as Key from "./public/Key.ts"
export type { Range } from "./schema/KeyRange.ts"
export * as LocalLock from "./locks/LocalLock.ts"
export * as Lock from "./locks/Lock.ts"
export * as RetryPolicy from "./transaction/RetryPolicy.ts"
export type { Conflict } from "./transaction/RetryPolicy.ts"
export * as Migrations from "./admin/migrate/Migrations.ts"
export type { Migration } from "./schema/SchemaRegistry.ts"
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
} from "./store/Store.ts"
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
export * as Namespaces from "./store/Namespaces.ts"
export * as Partitions from "./partitions/Partitions.ts"
export { Transaction } from "./transaction/kernel/Transaction.ts"
export * as Tx from "./transaction/Tx.ts"
export type { Fn, NamespaceMismatch, Needs, RetryError, StoreOf, TimeoutError } from "./transaction/Tx.ts"
export { RetriesExhausted, TransactionTimeout } from "./transaction/contention/TxError.ts"
export * as View from "./live/View.ts"
export type { Viewed } from "./live/View.ts"
