/** What only Weft's own packages need. These names can change in any version. */
export * as Description from "./collections/base/Description.ts"
export * as JsonCodec from "./schema/json/JsonCodec.ts"
export { tryRead } from "./schema/CollectionValues.ts"
export { newerReads } from "./schema/newerValues.ts"
export { toJsonBy } from "./schema/json/toJson.ts"
export { DocNode } from "./collections/doc/DocNode.ts"
export { cronOf, storedCron, StoredCron } from "./jobs/stored/StoredCron.ts"
export { buildingValue, entryValue, requeueTuple, readyValue } from "./sessions/tupleCleanup.ts"
export { endSession, endWith as endSessionWith } from "./sessions/afterSession.ts"
export { checkAction } from "./sessions/cleanup.ts"
export { recoverAbandoned } from "./sessions/recovery.ts"
export * as sessionOps from "./sessions/sessionOps.ts"
export { clearReports } from "./admin/migrate/drop.ts"
export { rollUp as rollUpReports } from "./transaction/reports/rollUp.ts"
export { storeIn } from "./transaction/engine/StoreKey.ts"
export { IsYielding } from "./transaction/engine/Policy.ts"
export { inBackground } from "./transaction/engine/timers.ts"
export type { ExternalCommit } from "./transaction/external/ExternalCommit.ts"
export { beginSavepoint, endSavepoint, transactExternally } from "./transaction/external/transactExternally.ts"
export type { Attempt } from "./transaction/run/Attempt.ts"
export { NamespaceMismatch } from "./transaction/run/defects.ts"
export {
  hasExpired,
  holdsAt,
  isUntouched,
  type InTurn,
  liveQuery,
  type QueryResult,
  readOnly,
  runQuery,
  untilOutdated
} from "./transaction/run/liveQuery.ts"
export { attemptOf, isInTransaction } from "./transaction/run/runTransaction.ts"
export { isPauseNear, withoutYield } from "./transaction/run/withoutYield.ts"
export { outsideTransactions } from "./transaction/run/outsideTransactions.ts"
export * as ClientLocks from "./coordination/internal/ClientLocks.ts"
export * as ClientRequests from "./sessions/ClientRequests.ts"
export * as ClientSessions from "./sessions/ClientSessions.ts"
export { type Fence, Fences } from "./transaction/run/LockFences.ts"
export { Backlog, burstFactor, defaultMaxQueueMillis } from "./backend/Backlog.ts"
export { OnPosition } from "./collections/base/OnPosition.ts"
export { OnWait } from "./transaction/run/OnWait.ts"
export type { JobsForClients } from "./jobs/JobsImpl.ts"
export type { QueueForClients } from "./collections/queue/QueueImpl.ts"
export * as InspectCollections from "./admin/inspect/collections.ts"
export * as InspectHistory from "./admin/inspect/history.ts"
export * as InspectInbox from "./admin/inspect/inbox.ts"
export * as InspectJobs from "./admin/inspect/jobs.ts"
export * as InspectMaps from "./admin/inspect/maps.ts"
export * as InspectProcesses from "./admin/inspect/processes.ts"
export * as InspectTopics from "./admin/inspect/topics.ts"
export { cacheUpdateOf } from "./backend/cacheUpdates.ts"
export { monotonicMillis } from "./backend/StoreClock.ts"
export { storeMillis, storeNow } from "./backend/storeTime.ts"
export { millisOption } from "./transaction/run/durations.ts"
export { StepLimit } from "./transaction/StepLimit.ts"
export { despiteOutages, patiently } from "./transaction/run/patiently.ts"
export { wasCommitted } from "./transaction/run/eventually.ts"
