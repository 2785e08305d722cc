/**
 * Corrects the times that a process has stored while its clock was ahead. After the clock has been set back, a
 * schedule, a backoff or a *hold* (a pause of the queue until a time) would otherwise last too long by as much as the
 * clock was ahead: hours, or years.
 *
 * The *scheduler* makes these repairs: the one worker that does the queue's timed work (`Maintenance.ts`). It reads the
 * first delayed job and the queue's controls in each tick anyway. So a queue whose clocks are right pays nothing.
 *
 * If that first job has a wrong time, the scheduler goes through the delayed list until it finds a page without a wrong
 * time. If the scheduler has seen the time go back, it goes through the whole list.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import { maxSkewMillis } from "../../../backend/time/clockWarnings.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import type { Cell, Entry } from "../../../core/commits/Commit.ts"
import { type Key, prefixEnd, successor } from "../../../core/keys/Key.ts"
import { futureTimesOf } from "../../../data/expiry/FutureTimes.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { maxTimedJobs } from "../stored/JobCells.ts"
import type { JobMetadata } from "../stored/JobValue.ts"
import { controlsKey, controlsOf, storedControls, writeControls } from "../stored/limits/controls.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import { timeAfter, unlessFarAhead } from "../stored/times/StoredSchedule.ts"

/** What a tick of the scheduler has read. */
export interface Seen {
  readonly firstDelayed: Entry | undefined
  readonly controls: Cell | undefined
}

/** Returns the metadata of a delayed job with its right time, or `undefined` if it has that time already. */
const corrected = (metadata: JobMetadata, now: number): JobMetadata | undefined => {
  const { delayedAt = now, ready, schedule } = metadata
  if (ready <= now + maxSkewMillis) return undefined
  // The delay began "in the future", so nobody knows how much of it has really passed. It begins again, so that the job
  // can't start early.
  if (delayedAt > now + maxSkewMillis) return { ...metadata, ready: ready - (delayedAt - now), delayedAt: now }
  const next = schedule && timeAfter(schedule, now)
  if (next === undefined) return undefined
  // A schedule whose next time is too far away gets its first time from now on. But a clock that is only slightly ahead
  // may have added the jobs for the next few times of a frequent schedule. Going back would add them twice, so the
  // comparison allows for `maxSkewMillis`.
  const first = timeAfter(schedule!, now + maxSkewMillis) ?? next
  return unlessFarAhead(schedule!, ready, first) === ready ? undefined : { ...metadata, ready: next }
}

/** The repairs of one worker. */
export class ClockRepair {
  private readonly base: Collection<any>
  private readonly cells: JobStates
  private lastMillis = Number.NEGATIVE_INFINITY
  /** The first delayed job of the last tick. The times of a `Cron` are slow to compute, so it is checked once. */
  private checked: Key | undefined
  /** Where the pass through the delayed list goes on, and whether it goes to the end. */
  private pass: { readonly from: Key; readonly isWhole: boolean } | undefined

  constructor(base: Collection<any>, cells: JobStates) {
    this.base = base
    this.cells = cells
  }

  /**
   * Starts a pass through the delayed list if the times look wrong. Every worker calls this in each tick, even if it
   * is not the scheduler, because it may become the scheduler later.
   */
  notice({ firstDelayed }: Seen, now: number): void {
    const from = this.cells.lists.delayed
    if (now < this.lastMillis - maxSkewMillis) this.pass = { from, isWhole: true }
    else if (firstDelayed !== undefined && firstDelayed.key !== this.checked && this.isWrong(firstDelayed, now))
      this.pass ??= { from, isWhole: false }
    this.checked = firstDelayed?.key
    this.lastMillis = now
  }

  private isWrong({ cell: { value }, key }: Entry, now: number): boolean {
    return corrected(this.cells.jobAt({ key, value }).metadata, now) !== undefined
  }

  /** Corrects the hold, and one page of delayed jobs, as far as needed. Returns whether it has had work. */
  step({ controls }: Seen, now: number): Effect.Effect<boolean, StoreError, any> {
    const key = controlsKey(this.base.name)
    const hasWrongHold =
      controls !== undefined && (storedControls(controls.value).writtenMillis ?? 0) > now + maxSkewMillis
    // `controlsOf` corrects the hold as it reads it, so writing its result back is the repair.
    if (hasWrongHold)
      return Effect.as(
        this.base.operation("repair", (tx) => writeControls(tx, key, controlsOf(tx, key))),
        true
      )
    const pass = this.pass
    if (pass === undefined) return Effect.succeed(false)
    return Effect.gen({ self: this }, function* () {
      const page = (max: number) => this.base.operation("repair", (tx) => this.correctPage(tx, pass.from, max))
      const { aheadMillis, next } = yield* inSmallSteps(maxTimedJobs, page)
      const goesOn = next !== undefined && (pass.isWhole || aheadMillis > 0)
      this.pass = goesOn ? { ...pass, from: next } : undefined
      const { engine }: StoreShape = yield* this.base.store
      futureTimesOf(engine).report(now + aheadMillis, yield* Clock.Clock)
      return true
    })
  }

  /** Returns where the next page begins, and the largest correction. */
  private correctPage(tx: TxView, from: Key, max: number) {
    const cells = this.cells
    const { isMore, jobs } = cells.listBatch(tx, "delayed", from, prefixEnd(cells.lists.delayed), max)
    const last = jobs.at(-1)
    let aheadMillis = 0
    for (const job of jobs) {
      const metadata = corrected(job.metadata, tx.nowMillis())
      if (metadata === undefined) continue
      aheadMillis = Math.max(aheadMillis, job.metadata.ready - metadata.ready)
      cells.move(tx, job, metadata)
    }
    return { aheadMillis, next: isMore ? successor(cells.listKey(last!.id, last!.metadata)) : undefined }
  }
}
