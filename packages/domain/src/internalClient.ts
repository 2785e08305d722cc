/** What only Weft's own clients need. Nothing here imports the engine. These names can change in any version. */
export { mapClaims } from "./locks/internal/claims.ts"
export { Guard } from "./locks/internal/Guard.ts"
export { heldLocksOf, holdInScope, type Restore } from "./locks/internal/heldLocks.ts"
export * as lockErrors from "./locks/internal/lockErrors.ts"
export {
  type CoordinationDescription,
  lockDescriptionOf,
  type Tool,
  type TreeDescription
} from "./locks/internal/LockDescription.ts"
export { Lease, Owner, ownerOf, SessionEnd, SessionLost } from "./sessions/SessionEnd.ts"
export { inMillis } from "./transaction/run/durations.ts"
export * as JobSchemas from "./collections/jobs/JobSchemas.ts"
export { CancelWatch } from "./collections/jobs/control/CancelWatch.ts"
export { Controls, type QueueControls } from "./collections/jobs/control/ControlTypes.ts"
export { withTimeLimit } from "./collections/jobs/control/timeLimit.ts"
export { NoJobResult } from "./collections/jobs/finished/NoJobResult.ts"
export { JobLost } from "./collections/jobs/JobTypes.ts"
export { runWorker } from "./collections/jobs/runWorker.ts"
export { RunObserver, spanOf, traceOf } from "./collections/jobs/observe/observeRun.ts"
export { describeCause, messageOf, RemoteFailure, shorten } from "./collections/leases/describeCause.ts"
export { failIfInterruptedByItself, runWhileLeased } from "./collections/leases/leasedRuns.ts"
