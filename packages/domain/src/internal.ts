/** What only Weft's own packages need. These names can change in any version. */
export * as Description from "./collections/Description.ts"
export * as JsonCodec from "./collections/json/JsonCodec.ts"
export { toJsonBy } from "./collections/json/toJson.ts"
export { DocNode } from "./collections/doc/DocNode.ts"
export { cronOf, storedCron, StoredCron } from "./collections/jobs/schedules/StoredCron.ts"
export { buildingValue, entryValue, requeueTuple, readyValue } from "./sessions/tupleCleanup.ts"
export { endWith as endSessionWith } from "./sessions/afterSession.ts"
export { checkAction } from "./sessions/cleanup.ts"
export { recoverAbandoned } from "./sessions/recovery.ts"
export * as sessionOps from "./sessions/sessionOps.ts"
export {
  type ContendedTransaction,
  contendedOn,
  maxContended,
  maxContendedKeys
} from "./transaction/engine/ContendedTransactions.ts"
export { IsYielding } from "./transaction/engine/Policy.ts"
export { inBackground } from "./transaction/engine/timers.ts"
export { NamespaceMismatch } from "./transaction/run/defects.ts"
export { type InTurn, liveQuery, readOnly } from "./transaction/run/liveQuery.ts"
export { attemptOf } from "./transaction/run/runTransaction.ts"
export { isPauseNear, withoutYield } from "./transaction/run/withoutYield.ts"
export { outsideTransactions } from "./transaction/run/outsideTransactions.ts"
export * as ClientLocks from "./coordination/internal/ClientLocks.ts"
export * as ClientRequests from "./sessions/ClientRequests.ts"
export * as ClientSessions from "./sessions/ClientSessions.ts"
export { type Fence, Fences } from "./transaction/run/LockFences.ts"
export { Backlog, burstFactor, defaultMaxQueueMillis } from "./backend/Backlog.ts"
export { OnWait } from "./transaction/run/OnWait.ts"
export type { JobsForClients } from "./collections/jobs/JobsImpl.ts"
export type { QueueForClients } from "./collections/queue/QueueImpl.ts"
