/** What goes into one dispatch of a worker, and what comes out (`Dispatcher.ts`). */
import type * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Entry } from "../../../core/commits/Commit.ts"
import type { Key } from "../../../core/keys/Key.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import type { LeasedHandlers } from "../../../data/leases/LeasedHandlers.ts"
import type { Unreadable } from "../../../data/leases/schemaDigests.ts"
import type * as Sessions from "../../../data/sessions/Sessions.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import type { JobLimits } from "../stored/limits/JobLimits.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import type { ActiveJob, Succeeded } from "./ActiveJob.ts"
import type { PrefetchStep } from "./JobPrefetch.ts"
import type { SharedPermits } from "./SharedPermits.ts"

/** What a dispatcher needs of its queue. */
export interface DispatchQueue<A, B> {
  readonly base: Collection<A>
  readonly cells: JobStates
  readonly limits: JobLimits
  readonly handlers: LeasedHandlers<ActiveJob<A>>
  /** Set if the worker shares its concurrency with other workers. It needs one permit for each job that it takes. */
  readonly permits: SharedPermits | undefined
  /** Returns the priority that jobs of this one must not starve (`SharingOptions`). */
  readonly fairPriority: ((priority: number) => number | undefined) | undefined
  /** Builds the effect that runs a job, which begins with `startInTimeSlice`. It must not call the user's code yet. */
  readonly handler: (job: ActiveJob<A>) => Effect.Effect<B, unknown, any>
  /** Decodes the jobs of entries that the store has moved to the active list. */
  readonly open: (
    tx: TxView,
    entries: ReadonlyArray<Item | Entry>,
    session: Sessions.Session
  ) => ReadonlyArray<ActiveJob<A> | Unreadable>
  /** Completes jobs. Returns the jobs that could not be completed, because they no longer belong to their run. */
  readonly complete: (tx: TxView, succeeded: ReadonlyArray<Succeeded<A, B>>) => ReadonlyArray<Succeeded<A, B>>
  /** Ends a run in a transaction of its own, outside the dispatches. An interruption means that the worker stops. */
  readonly end: (job: ActiveJob<A>, exit: Exit.Exit<B, unknown>) => Effect.Effect<boolean, StoreError, any>
}

/** The plan for one dispatch. */
export interface Dispatch<A, B> {
  /** A session that this dispatch opens is an `Opening`, until the dispatch has committed. */
  session: Sessions.Session | Sessions.Opening
  readonly hasTicks: boolean
  /** Whether the dispatch reads the waiting list before it takes. */
  readonly readsFirst: boolean
  /** Whether the dispatch completes the last jobs of the worker, and closes the session unless it takes more. */
  readonly mayClose: boolean
  readonly attempts: Set<object>
  /** Final only once the commit begins. Until then, another dispatch may complete these jobs. */
  succeeded: ReadonlyArray<Succeeded<A, B>>
  /** How many jobs to take. `joinsIdle` says whether the dispatch also joins the idle workers. */
  readonly count: number
  readonly joinsIdle: boolean
  /** Set while the worker prefetches. Its take is then a reservation. */
  readonly step: PrefetchStep<A> | undefined
  /**
   * The entries of jobs that another process could not read, and has *set aside* (`SetAsideJobs.ts`). The dispatch puts
   * them back into the waiting list, from which the take of the same commit gets them.
   */
  readonly recalls: ReadonlyArray<Key>
  /** How many handlers were running when the dispatch began. The less busy of two idle workers is woken first. */
  readonly running: number
  /** The worker's old cell among the idle workers, if this dispatch removes it. */
  readonly leaves: Key | undefined
  /**
   * The start time of the jobs that this dispatch takes. It is in the keys of their entries. The dispatch's first
   * attempt sets it, and later attempts keep it. So the jobs can be found even if the commit's reply is lost.
   */
  started: number | undefined
  /**
   * Whether the handlers of the taken jobs have started. From then on, a failure of the dispatch must not requeue these
   * jobs.
   */
  isHandedOver: boolean
}

/** What a dispatch has committed, apart from the jobs that it took. */
export interface DispatchResult<A, B> {
  /** The succeeded jobs that the dispatch could not complete, because they no longer belong to their run. */
  readonly lost: ReadonlyArray<Succeeded<A, B>>
  /** Whether the session exists. `false` also if the dispatch takes no jobs, and has not checked that. */
  readonly exists: boolean
  /** How many jobs the limits allowed the dispatch to take. */
  readonly allowed: number
  /** How many jobs were waiting, if the dispatch has read the waiting list. */
  readonly waiting: number | undefined
  /** Set if the dispatch took only jobs of this priority. */
  readonly priority: number | undefined
  /** What `JobPrefetch.write` has returned. */
  readonly cancels: number | undefined
}

/** Whether jobs start because of a dispatch. It must then check its session, and the queue's controls. */
export const startsJobs = ({ count, step }: Dispatch<any, any>): boolean => count > 0 || step?.collects !== undefined

/** Plans a dispatch that takes nothing, and so may be in flight beside another one. */
export const onlyCompleting = <A, B>(
  session: Sessions.Session,
  succeeded: ReadonlyArray<Succeeded<A, B>>
): Dispatch<A, B> => ({
  session,
  hasTicks: true,
  readsFirst: false,
  mayClose: false,
  attempts: new Set(),
  succeeded,
  count: 0,
  joinsIdle: false,
  step: undefined,
  recalls: [],
  running: 0,
  leaves: undefined,
  started: undefined,
  isHandedOver: false
})
