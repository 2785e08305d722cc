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
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import * as Sessions from "../../../data/sessions/Sessions.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { addEncoded } from "../operations/addJobs.ts"
import type { JobQueue } from "../operations/JobQueue.ts"
import type { JobMetadata } from "../stored/JobValue.ts"
import type { JobLimits } from "../stored/limits/JobLimits.ts"
import { startMillis } from "../stored/newJob.ts"
import type { AddOptions } from "../types/AddTypes.ts"
import type { ActiveJob } from "./ActiveJob.ts"
import type { JobTaker } from "./JobTaker.ts"
import type { Rivals } from "./Rivals.ts"

/** A slot that an idle worker keeps free for one transaction. Exactly one of its methods must be called. */
export interface Reservation<A> {
  readonly session: Sessions.Session
  /** The worker's cell among the idle workers. */
  readonly idleKey: Key
  /** Whether other slots are in use. */
  readonly isBusy: boolean
  /** Starts the handler. Calls `onEnd` when that has ended or lost its lease, or if the worker has given the job back. */
  readonly start: (job: ActiveJob<A>, onEnd: () => void) => void
  /** Frees the slot. Requeues `job` if the transaction has leased it in spite of its `exit`. */
  readonly cancel: (exit: Exit.Exit<unknown, unknown>, job: ActiveJob<A> | undefined) => void
}

interface Worker<A> {
  readonly rivals: Rivals
  readonly reserve: () => Reservation<A> | undefined
}

/** What the handler of a leased job gets instead of the stored value, and the `onEnd` of its `Reservation`. */
export interface Handover<A> {
  readonly value: A
  readonly onEnd: () => void
}

/** Like `add`, but leases the job if it may start now. Returns whether it does. Call it at most once in an attempt. */
export type AddEagerly<A> = (
  value: A,
  options: Pick<AddOptions, "group" | "id" | "priority">,
  handover: Effect.Effect<Handover<A>, StoreError, any>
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

  /**
   * Runs `transact`, which must be an outermost transaction. If this process has a worker, it gets a function that adds
   * a job. A handler starts after the commit, even if the caller is interrupted by then.
   */
  during<B, E, R>(transact: (add: AddEagerly<A> | undefined) => Effect.Effect<B, E, R>): Effect.Effect<B, E, any> {
    return Effect.uninterruptibleMask((restore) =>
      Effect.flatMap(this.queue.base.store, ({ engine }: StoreShape) => {
        const [worker] = this.workers.get(engine) ?? []
        if (worker === undefined) return restore(transact(undefined))
        const slot = worker.reserve()
        if (slot === undefined) return restore(transact((value, options) => this.add(worker, value, options)))
        let leased: ActiveJob<A> | undefined
        let end = (exit: Exit.Exit<B, E>) => slot.cancel(exit, leased)
        const add: AddEagerly<A> = (value, options, handover) =>
          Effect.flatMap(handover, ({ onEnd, value: given }) =>
            this.add(worker, value, options, (tx, id, waiting) => {
              if (!this.mayLease(tx, worker, slot)) return waiting
              const job = (leased = this.lease(tx, slot.session, id, waiting, given))
              // The caller continues first, as it does after any other add.
              const start = () => queueMicrotask(() => slot.start(job, onEnd))
              tx.onCommit({ effect: Effect.sync(() => (end = start)) })
              return job.metadata
            })
          )
        return Effect.onExit(restore(transact(add)), (exit) => Effect.sync(() => end(exit)))
      })
    )
  }

  private mayLease(tx: TxView, { rivals }: Worker<A>, { idleKey, isBusy, session }: Reservation<A>): boolean {
    const { limits, queue } = this
    tx.prefetch([idleKey, session.existsKey, limits.controls, queue.cells.scheduler], [])
    if (tx.get(idleKey) === undefined || !Sessions.exists(tx, session) || limits.isLimited(tx)) return false
    return rivals.areAbsent(tx) || !isBusy
  }

  private lease(tx: TxView, session: Sessions.Session, id: string, waiting: JobMetadata, value: A): ActiveJob<A> {
    const metadata: JobMetadata = { ...waiting, state: "active", session: session.id, started: startMillis(tx) }
    return this.taker.activeJob(tx, { id, metadata, value: undefined }, value, session, undefined)
  }

  /** Adds a job, which `lease` may make active. Returns whether it has. */
  private add(
    { rivals }: Worker<A>,
    value: A,
    options: AddOptions,
    lease?: (tx: TxView, id: string, waiting: JobMetadata) => JobMetadata
  ): Effect.Effect<boolean, StoreError, any> {
    const { queue } = this
    return queue.base.operation("add", (tx) => {
      let isLeased = false
      addEncoded(queue, tx, queue.base.values.encode(tx, value, queue.cells.jobs), options, value, (id, waiting) => {
        // Only its group decides when such a job starts.
        if (waiting.group !== undefined) return waiting
        const metadata = lease?.(tx, id, waiting) ?? waiting
        isLeased = metadata !== waiting
        if (!isLeased) tx.onCommit({ effect: Effect.sync(() => rivals.noteAdded(id)) })
        return metadata
      })
      return isLeased
    })
  }
}

/** Reaches the eager starts of a job queue from its public handle, whose type hides them. The queue must have no inbox. */
export const eagerStartsOf = <A>(handle: object): EagerStarts<A> =>
  (handle as { readonly eagerStarts: EagerStarts<A> }).eagerStarts
