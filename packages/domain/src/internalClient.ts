/**
 * The entry `@weft/domain/internal/client`: what the clients of a server need of this package. Browsers load it, so
 * nothing here imports the engine. These names can change in any version.
 */
export { mapClaims } from "./locks/internal/claims.ts"
export { Guard } from "./locks/internal/Guard.ts"
export { heldLocksOf, holdInScope, type Restore } from "./locks/internal/heldLocks.ts"
export { type RequestDeadline, withDeadline } from "./locks/internal/RequestDeadline.ts"
// These are single names, because with `export * as`, esbuild would keep the messages of all errors in a bundle.
export { alwaysFailing, countOption, invalidModeRequest, lost as lockLost } from "./locks/internal/lockErrors.ts"
export {
  type CoordinationDescription,
  lockDescriptionOf,
  type Tool,
  type TreeDescription
} from "./locks/internal/LockDescription.ts"
export { Lease, Owner, ownerOf, SessionEnd, SessionLost } from "./sessions/SessionEnd.ts"
export { Renewals } from "./sessions/Renewals.ts"
export { defaultGraceMillis, Grace } from "./transaction/client/Grace.ts"
export { HolderSessions, untilCutOff } from "./transaction/client/cutOff.ts"
export type { SchemaHint, TupleHint } from "./backend/input/hints.ts"
export type { KnownOptions } from "./backend/input/knownOptions.ts"
export { inMillis } from "./backend/input/durations.ts"
export * as JobSchemas from "./jobs/types/JobSchemas.ts"
export { BulkAction, bulkActions, BulkStep, Criteria, type Search, searchOf } from "./jobs/operations/bulkSteps.ts"
export { unknownOption } from "./jobs/types/optionNames.ts"
export { keepDeclared, Look, Standing } from "./jobs/operations/keepDeclared.ts"
export { Batches } from "./jobs/worker/Batches.ts"
export { CancelWatch } from "./jobs/worker/CancelWatch.ts"
export { Controls, type QueueControls } from "./jobs/types/ControlTypes.ts"
export { withTimeLimit } from "./jobs/worker/timeLimit.ts"
export { NoJobResult } from "./jobs/types/NoJobResult.ts"
export { JobLost } from "./jobs/types/JobTypes.ts"
export { type NoPromise, withoutPromise } from "./backend/input/promises.ts"
export { runWorker } from "./jobs/worker/runWorker.ts"
export { RunObserver, tracedSpanOf } from "./jobs/worker/observeRun.ts"
export { describeCause, messageOf, RemoteFailure, shorten } from "./collections/queue/leases/describeCause.ts"
export {
  exitWithinGrace,
  failIfInterruptedByItself,
  failUnlessGone,
  runWhileLeased,
  withGraceOf
} from "./collections/queue/leases/leasedRuns.ts"
export { chain, Holding, LockError } from "./locks/LockTree.ts"
export { backendLogs, makeBackendLog } from "./backend/backendLogs.ts"
export { OutageLog } from "./backend/OutageLog.ts"
export { asPatient, IsPatient, Outages } from "./backend/Outages.ts"
export { ReadCacheBytes } from "./backend/ReadCache.ts"
export { failIfMissing } from "./collections/map/KeyNotFound.ts"
export { reportListening } from "./live/listen.ts"
export { RetriesExhausted, TransactionTimeout } from "./transaction/contention/TxError.ts"
export { byFields, type IndexKey } from "./collections/map/fieldKeys.ts"
export type { IndexOf } from "./collections/map/MapTypes.ts"
export { boundsOf, firstPartsOf } from "./schema/keyParts.ts"
export { inAnyOrder } from "./schema/KeyRange.ts"
export { removeByIndex, removeByKeys, removeFirstByIndex } from "./collections/base/removeByKeys.ts"
export { boundFields, ifBounded, unlessUndefined, withOptionalSelection } from "./backend/selections.ts"
export { lossInWords, lossWarning, otherStore } from "./backend/identityMessages.ts"
export { onlyInStep, refuseInWorkflow } from "./transaction/run/inWorkflow.ts"
