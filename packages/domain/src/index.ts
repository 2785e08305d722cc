/**
 * Entry point of `@weft/domain`: stores, transactions and collections. Each module can also be imported by its path,
 * for example `@weft/domain/DMap`.
 */
export { Backend, type Capabilities } from "./backend/Backend.ts"
export * as Backup from "./backup/Backup.ts"
export * as Archive from "./collections/Archive.ts"
export * as Catalog from "./collections/Catalog.ts"
export * as Changes from "./collections/Changes.ts"
export type { Added, Change, Deleted, Evicted, Gap, Updated } from "./collections/Changes.ts"
export * as DBytes from "./collections/DBytes.ts"
export * as DCounter from "./collections/DCounter.ts"
export * as DDoc from "./collections/DDoc.ts"
export * as DList from "./collections/DList.ts"
export * as DJobs from "./collections/DJobs.ts"
export * as DMap from "./collections/DMap.ts"
export type { Versioned } from "./collections/DMap.ts"
export * as DPriorityQueue from "./collections/DPriorityQueue.ts"
export * as DQueue from "./collections/DQueue.ts"
export type { Delivery } from "./collections/DQueue.ts"
export * as DRef from "./collections/DRef.ts"
export * as DSet from "./collections/DSet.ts"
export * as DStruct from "./collections/DStruct.ts"
export * as DTopic from "./collections/DTopic.ts"
export * as Key from "./collections/schema/Key.ts"
export type { Range } from "./collections/schema/KeyRange.ts"
export * as RetryPolicy from "./transaction/RetryPolicy.ts"
export type { Conflict } from "./transaction/RetryPolicy.ts"
export * as Migrations from "./collections/Migrations.ts"
export type { Migration } from "./collections/schema/SchemaRegistry.ts"
export * as Sessions from "./sessions/Sessions.ts"
export { type Session, SessionLost } from "./sessions/Sessions.ts"
export {
  type ChangesOptions,
  type Contents,
  type NamedStore,
  type Readable,
  Store,
  type StoreOptions,
  type StoreStatics
} from "./transaction/Store.ts"
export {
  CommitUnknown,
  Corrupt,
  Denied,
  InvalidInput,
  LimitExceeded,
  NotUnique,
  Overloaded,
  SchemaMismatch,
  StoreError,
  Unavailable,
  Undecodable,
  UnsupportedEffect
} from "./backend/StoreError.ts"
export * as Namespaces from "./transaction/Namespaces.ts"
export * as Partitions from "./partitions/Partitions.ts"
export { Transaction } from "./transaction/Transaction.ts"
export * as Tx from "./transaction/Tx.ts"
export type { Fn, NamespaceMismatch, Needs, RetryError, StoreOf, TimeoutError } from "./transaction/Tx.ts"
export { RetriesExhausted, TransactionTimeout } from "./transaction/TxError.ts"
export * as View from "./collections/View.ts"
export type { Viewed } from "./collections/View.ts"
