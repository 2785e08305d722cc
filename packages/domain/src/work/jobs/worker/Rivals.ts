/**
 * Finds out whether a worker is the only one of its queue. A worker that runs jobs may take eager starts
 * (`EagerStarts.ts`) only then, because a less busy worker must get the job otherwise.
 *
 * A parked worker has nothing in the store, and shows itself only by taking a waiting job. So a worker must first pass
 * a *trial*, in which it gets all the jobs that its own process adds. The trial begins anew if another worker is among
 * the idle workers, or if the queue's scheduler has changed, as it does when any worker starts. That misses a
 * worker without ticks that is full during the whole trial, and then parks. It gets work again once any job has to wait.
 */
import type { Version } from "../../../core/commits/Version.ts"
import { prefixEnd } from "../../../core/keys/Key.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { JobCells } from "../stored/JobCells.ts"

/** The takes of a trial. A parked worker that loses the race for a few of them stays awake (`IdlePolicy.ts`). */
const trialTakes = 32

/** Large takes last longer, which gives such a worker more time. So this many jobs count as one take, up to four. */
const jobsOfTake = 8

/** A trial that has not been passed after this many jobs begins anew, because the other workers may have gone. */
const maxTrialJobs = 4_096

export class Rivals {
  private readonly cells: JobCells
  /** The ids of the jobs that this process has added, and this worker has not taken. */
  private readonly untaken = new Set<string>()
  private jobs = 0
  private takes = 0
  private schedulerVersion: Version | undefined

  constructor(cells: JobCells) {
    this.cells = cells
  }

  /** Whether the worker has passed its trial. */
  get seemAbsent(): boolean {
    return this.takes >= trialTakes && this.untaken.size === 0
  }

  noteAdded(id: string): void {
    if (++this.jobs > maxTrialJobs && !this.seemAbsent) this.beginTrial()
    this.untaken.add(id)
  }

  noteTake(jobs: ReadonlyArray<{ readonly id: string }>): void {
    if (this.untaken.size === 0) return
    const own = jobs.filter(({ id }) => this.untaken.delete(id)).length
    this.takes += Math.min(4, Math.ceil(own / jobsOfTake))
  }

  /** Like `seemAbsent`, but first looks at the store. The worker must be idle. */
  areAbsent(tx: TxView): boolean {
    const { idleWorkers, scheduler } = this.cells
    const version = tx.versionOf(scheduler)
    const idle = { start: idleWorkers.list, end: prefixEnd(idleWorkers.list), limit: 2 }
    if (version !== this.schedulerVersion || (this.seemAbsent && tx.peek(idle).length > 1)) this.beginTrial()
    this.schedulerVersion = version
    return this.seemAbsent
  }

  private beginTrial(): void {
    this.untaken.clear()
    this.jobs = this.takes = 0
  }
}
