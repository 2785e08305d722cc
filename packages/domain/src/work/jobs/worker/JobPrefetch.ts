/**
 * Plans what the dispatches of a worker do to prefetch jobs (`leases/Prefetch.ts`).
 *
 * A dispatch takes jobs without reading them, so it may get some that must not be prefetched. It therefore only
 * *reserves* them (`leases/reservations.ts`), and a crash counts for none. If all are fit, the next dispatch *collects*
 * them by dropping that reservation, and they may start. It also reserves the next jobs, so each commit still brings a
 * whole take. One such dispatch is in flight at a time, and one that gives jobs back takes none. That keeps the order.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Cell, Entry } from "../../../core/commits/Commit.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import type { SessionRef } from "../../../core/sessions/SessionCells.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import { maxPrefetchBatch, Prefetch, type PrefetchTake } from "../../../data/leases/Prefetch.ts"
import { canGiveBackIn } from "../../../data/leases/reservations.ts"
import type { Capacity } from "../../../data/leases/workerLifecycle.ts"
import type * as Sessions from "../../../data/sessions/Sessions.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import { assume, assumeEmpty } from "../../../stm/reads/guesses.ts"
import { releaseInBackground } from "../../../stm/run/eventually.ts"
import { decodeJob } from "../stored/JobValue.ts"
import { mayPrefetchJob } from "../stored/prefetchRules.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import type { ActiveJob } from "./ActiveJob.ts"
import { addReservation, dropReservation } from "./addCleanup.ts"

interface Reserved<A> {
  readonly take: PrefetchTake
  readonly session: Sessions.Session
  readonly started: number
  /** The version that the wake key of the session's cancels had at the take. */
  readonly cancels: number
  /** The entries of all reserved jobs. `jobs` has fewer if some must not be prefetched. */
  readonly entries: ReadonlyArray<Item | Entry>
  readonly jobs: ReadonlyArray<ActiveJob<A>>
}

/** What one dispatch does instead of its usual take. */
export interface PrefetchStep<A> {
  /** How many jobs it reserves. */
  readonly count: number
  /** Set if it reserves or collects. */
  readonly take?: PrefetchTake | undefined
  readonly collects?: Reserved<A> | undefined
  readonly cancels?: Reserved<A>
  readonly returns?: ReadonlyArray<ActiveJob<A>>
}

const nameOf = (started: number): Key => encodePart("prefetch") + encodePart(started)

/** Adds the keys of the jobs that a step gives back to `keys`, and assumes their cells. */
const assumeReturned = (tx: TxView, { cancels, returns }: Omit<PrefetchStep<unknown>, "count">, keys: Array<Key>) => {
  for (const each of cancels?.entries ?? returns ?? []) {
    const cell = "cell" in each ? each.cell : "entry" in each ? each.entry : undefined
    keys.push(each.key)
    if (cell !== undefined) assume(tx, each.key, cell)
  }
}

export class JobPrefetch<A> {
  readonly held: Prefetch<ActiveJob<A>>
  private readonly cells: JobStates
  private reserved: Reserved<A> | undefined
  /** The wake key of the session's cancels as it was last read, which the next dispatch assumes. */
  private cancelsCell: Cell | undefined

  /** Returns `undefined` if the worker must not prefetch. `notify` asks for a dispatch. */
  static make<A>(
    engine: Engine,
    cells: JobStates,
    capacity: Capacity,
    context: Context.Context<never>,
    notify: () => void
  ): JobPrefetch<A> | undefined {
    const held = canGiveBackIn(engine) ? Prefetch.make<ActiveJob<A>>(capacity, context, notify) : undefined
    held?.register(engine, cells.name)
    return held && new JobPrefetch(held, cells)
  }

  private constructor(held: Prefetch<ActiveJob<A>>, cells: JobStates) {
    this.held = held
    this.cells = cells
  }

  /** Returns `undefined` for a usual dispatch. `completions` counts the jobs that wait to be completed. */
  plan(isBacklog: boolean, completions: number): PrefetchStep<A> | "wait" | undefined {
    const { held, reserved } = this
    if (held.surplus.length > 0) return { count: 0, returns: held.surplus.slice(0, maxPrefetchBatch) }
    if (reserved !== undefined && held.isRevoked(reserved.take)) return { count: 0, cancels: reserved }
    const count = isBacklog ? held.wanted(reserved?.entries.length) : 0
    if (count > 0 || reserved !== undefined) return { count, take: held.begin(), collects: reserved }
    if (completions >= maxPrefetchBatch) return { count }
    // The held jobs soon start or expire, so the completions don't wait for long.
    return held.size > 0 ? "wait" : undefined
  }

  /** Adds the keys that a step reads to `keys`, and assumes their cells. */
  assumeReads(tx: TxView, step: PrefetchStep<A>, session: SessionRef, keys: Array<Key>): void {
    assumeReturned(tx, step, keys)
    if (step.take === undefined) return
    const key = this.cells.cancelledRuns.wakeKeyOf(session.id)
    keys.push(key)
    assume(tx, key, this.cancelsCell)
  }

  /**
   * Runs a step, apart from its take. `isOpen` says that the session exists, and the queue has no pause or limit.
   * Returns `Reserved.cancels` for that take, or `undefined` if prefetching must stop.
   */
  write(tx: TxView, step: PrefetchStep<A>, session: SessionRef, isOpen: boolean): number | undefined {
    const { cells } = this
    const { collects, take } = step
    this.giveBack(tx, step)
    if (take === undefined) return 0
    const key = cells.cancelledRuns.wakeKeyOf(session.id)
    const [value, version] = [tx.get(key), tx.versionOf(key)]
    this.cancelsCell = value && { value, version }
    if (!isOpen) return undefined
    if (collects === undefined) return version
    const urgent = { start: cells.lists.waiting, end: cells.waitingRange(0).start, limit: 1 }
    const hasUrgent = !assumeEmpty(tx, [urgent]) && tx.range(urgent).length > 0
    if (collects.session !== session || collects.cancels !== version || hasUrgent) return undefined
    dropReservation(tx, session, cells, nameOf(collects.started))
    return version
  }

  private giveBack(tx: TxView, { cancels, returns = [] }: Omit<PrefetchStep<A>, "count">): void {
    const { cells } = this
    for (const job of returns) {
      const stored = cells.activeJobOf(tx, job)
      if (stored !== undefined) cells.undoTake(tx, stored)
    }
    if (cancels === undefined) return
    // A search by the time of the take would read the active jobs of all workers.
    for (const { key } of cancels.entries) {
      const stored = cells.jobWithKey(tx, key)
      if (stored !== undefined) cells.undoTake(tx, { ...stored, isUnstarted: true })
    }
    this.unreserve(tx, cancels.session, cancels.started)
  }

  /** Makes a take a reservation. */
  reserve(tx: TxView, session: SessionRef, started: number): void {
    addReservation(tx, session, this.cells, nameOf(started), started)
  }

  unreserve(tx: TxView, session: SessionRef, started: number): void {
    dropReservation(tx, session, this.cells, nameOf(started))
  }

  /** Call this when a step has committed. `mayGoOn` is `false` if `write` has returned `undefined`. */
  committed({ cancels, collects, returns = [], take }: Omit<PrefetchStep<A>, "count">, mayGoOn: boolean): void {
    for (const { session } of this.held.surplus.splice(0, returns.length)) session.countJobs?.(-1)
    cancels?.session.countJobs?.(-cancels.entries.length)
    if (!mayGoOn) return this.held.giveBack()
    if ((cancels ?? collects) !== undefined) this.reserved = undefined
    if (collects !== undefined) this.held.add(take!, collects.jobs)
    else if (take !== undefined) this.held.noteResponse(take)
  }

  /** Whether all jobs of a take may be prefetched. This needs none of their values. */
  areFit(entries: ReadonlyArray<Item | Entry>): boolean {
    return entries.every((each) =>
      mayPrefetchJob(decodeJob(("cell" in each ? each.cell : each).value).metadata, this.cells.priorityAt(each.key))
    )
  }

  noteReserved(reserved: Reserved<A>): void {
    this.reserved = reserved
    if (reserved.jobs.length < reserved.entries.length) this.held.giveBack()
  }

  /** Gives back all jobs, after the last dispatch. */
  stop(base: Collection<A>): Effect.Effect<void, never, any> {
    this.held.close()
    const steps: Array<Omit<PrefetchStep<A>, "count">> = this.reserved ? [{ cancels: this.reserved }] : []
    for (let i = 0; i < this.held.surplus.length; i += maxPrefetchBatch)
      steps.push({ returns: this.held.surplus.slice(i, i + maxPrefetchBatch) })
    const release = (step: (typeof steps)[number]) => {
      const operation = base.operation("worker.stop", (tx) => {
        tx.prefetch(
          (step.cancels?.entries ?? step.returns ?? []).map(({ key }) => key),
          []
        )
        this.giveBack(tx, step)
      })
      return releaseInBackground(
        base.store,
        Effect.map(operation, () => this.committed(step, true))
      )
    }
    return Effect.forEach(steps, release, { discard: true })
  }
}
