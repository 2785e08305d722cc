/**
 * Lets the commit that adds a job also lease it to a worker of this process, as Temporal's eager workflow start does.
 * That saves the worker's wake-up and its take. Workflows use this.
 *
 * Such a job must overtake none, so the worker must be idle. The commit checks that the worker's cell among the idle
 * workers is still there (`IdleWorkers.ts`), which shows that every waiting job has woken another worker. Like a take, the
 * commit also checks the session and the queue's controls.
 *
 * The least busy worker should get a new job. So the worker must also run no job, or be the only one (`Rivals.ts`).
 */
/// <reference lib="es2026.collection" />
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import * as Sessions from "../../../data/sessions/Sessions.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { addEncoded } from "../operations/addJobs.ts"
import type { JobQueue } from "../operations/JobQueue.ts"
import { Leases, type ReservedSlot } from "../operations/Leases.ts"
import type { JobMetadata } from "../stored/JobValue.ts"
import type { JobLimits } from "../stored/limits/JobLimits.ts"
import { startMillis } from "../stored/newJob.ts"
import type { AddOptions } from "../types/AddTypes.ts"
import type { ActiveJob } from "./ActiveJob.ts"
import type { JobTaker } from "./JobTaker.ts"
import type { Rivals } from "./Rivals.ts"

export type Reservation<A> = ReservedSlot<ActiveJob<A>>

interface Worker<A> {
  readonly rivals: Rivals
  readonly reserve: () => Reservation<A> | undefined
}

/** What the handler of a leased job gets instead of the stored value, and the `onEnd` of its `Reservation`. */
export interface Handover<A> {
  readonly value: A
  readonly onEnd: () => void
}

/** Like `add`, but leases the job if it may start now. Returns whether it does. */
export type AddEagerly<A> = (
  value: A,
  options: Pick<AddOptions, "group" | "id" | "priority">,
  handover: Handover<A>
) => Effect.Effect<boolean, StoreError, any>

export class EagerStarts<A> {
  private readonly queue: JobQueue<A>
  private readonly limits: JobLimits
  private readonly taker: JobTaker<A>
  /** The workers that are not parked, by their engines. */
  private readonly workers = new WeakMap<object, Set<Worker<A>>>()

  constructor(queue: JobQueue<A>, limits: JobLimits, taker: JobTaker<A>) {
    this.queue = queue
    this.limits = limits
    this.taker = taker
  }

  /** Offers jobs to a worker, until the returned effect has run. */
  register(context: Context.Context<any>, worker: Worker<A>): Effect.Effect<unknown> {
    const { engine }: StoreShape = Context.getUnsafe(context, this.queue.base.store)
    const workers = this.workers.getOrInsertComputed(engine, () => new Set())
    workers.add(worker)
    return Effect.sync(() => workers.delete(worker))
  }

  /** Returns the key that is absent if no job has this id, unless that is a generated one. */
  locatorOf(id: string): Key {
    return this.queue.cells.jobs + encodePart(id)
  }

  /** Returns the function that adds a job in an attempt, if that has `Leases` and this process has a worker. */
  adderIn(attempt: TxView): AddEagerly<A> | undefined {
    const [leases, [worker] = []] = [Leases.of(attempt), this.workers.get(attempt.store)]
    if (leases === undefined || worker === undefined) return undefined
    const { queue } = this
    return (value, options, handover) =>
      queue.base.operation("add", (tx) => {
        let isLeased = false
        addEncoded(queue, tx, queue.base.values.encode(tx, value, queue.cells.jobs), options, value, (id, waiting) => {
          // Only its group decides when such a job starts.
          const isFree = waiting.group === undefined
          const mayStart = isFree && leases.overtakesNone(queue.cells.name, waiting.priority)
          const active = mayStart ? this.lease(tx, leases, worker, id, waiting, handover) : undefined
          isLeased = active !== undefined
          if (isFree && !isLeased) tx.onCommit({ effect: Effect.sync(() => worker.rivals.noteAdded(id)) })
          return active ?? waiting
        })
        return isLeased
      })
  }

  /** Returns the metadata of the active job, if it may start now. */
  private lease(
    tx: TxView,
    leases: Leases,
    worker: Worker<A>,
    id: string,
    waiting: JobMetadata,
    { onEnd, value }: Handover<A>
  ): JobMetadata | undefined {
    const lease = leases.reserve(this.locatorOf(id), () => worker.reserve())
    if (lease === undefined || !this.mayLease(tx, worker, lease.slot)) return undefined
    const { session } = lease.slot
    const metadata: JobMetadata = { ...waiting, state: "active", session: session.id, started: startMillis(tx) }
    lease.job = this.taker.activeJob(tx, { id, metadata, value: undefined }, value, session, undefined)
    tx.onCommit({ effect: Effect.sync(() => (lease.onEnd = onEnd)) })
    return metadata
  }

  private mayLease(tx: TxView, { rivals }: Worker<A>, { idleKey, isBusy, session }: Reservation<A>): boolean {
    const { limits, queue } = this
    tx.prefetch([idleKey, session.existsKey, limits.controls, queue.cells.scheduler], [])
    if (tx.get(idleKey) === undefined || !Sessions.exists(tx, session) || limits.isLimited(tx)) return false
    return rivals.areAbsent(tx) || !isBusy
  }
}

/** Reaches the eager starts of a job queue from its public handle, whose type hides them. The queue must have no inbox. */
export const eagerStartsOf = <A>(handle: object): EagerStarts<A> =>
  (handle as { readonly eagerStarts: EagerStarts<A> }).eagerStarts
